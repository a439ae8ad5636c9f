//! Counts a request for the running samples.
//!
//! The server that a request reaches first counts it. Each server that works on it adds its CPU time, and the leader its growth.

use std::sync::Arc;

use futures::future::BoxFuture;
use model::operation::top::{Caller, Endpoint};
use model::{Command, Error, Operation, ReadRequest, Text, TokenCheck};
use rpc::{Hop, Request, RestoreOptions, SaveOptions, Source};

use super::core::Core;
use crate::acl::outcome::Outcome;
use crate::local::own;
use crate::traffic::endpoint;

/// What a sample needs to know of a request.
pub(super) struct Description {
    endpoint: Endpoint,
    token: Text,
    check: TokenCheck,
    /// The client, if the request names it itself.
    source: Option<Source>,
}

impl Description {
    fn new(endpoint: Endpoint, token: &Text, check: TokenCheck) -> Self {
        Self { endpoint, token: token.clone(), check, source: None }
    }

    pub(super) fn of_read(request: &ReadRequest, token: &Text) -> Self {
        Self::new(endpoint::of_read(request), token, request.token_check())
    }

    pub(super) fn of_write(command: &Command, token: &Text) -> Self {
        Self::new(endpoint::of_write(command), token, command.token_check())
    }

    pub(super) fn of_operation(operation: &Operation, token: &Text) -> Self {
        Self::new(endpoint::named(operation.name()), token, operation.token_check())
    }

    pub(super) fn of_save(options: &SaveOptions) -> Self {
        Self::new(endpoint::named("Save"), &options.token, TokenCheck::Management)
    }

    pub(super) fn of_restore(options: &RestoreOptions) -> Self {
        let restore = Self::new(endpoint::named("Restore"), &options.token, TokenCheck::Management);
        Self { source: options.source.clone(), ..restore }
    }

    pub(super) fn of_call(request: &Request) -> Self {
        match request {
            Request::Read(read, options) => Self::of_read(read, &options.token),
            Request::Write(command, options) => Self::of_write(command, &options.token),
            Request::Operate(operation, options) => Self::of_operation(operation, &options.token),
            Request::Ping => Self::new(endpoint::named("Ping"), &Text::default(), TokenCheck::Skip),
        }
    }

    fn caller(&self, core: &Core) -> Caller {
        let needs_token = self.check != TokenCheck::Skip && !own::is_current();
        if !core.local.config.acl.is_enabled() || (self.token.is_empty() && !needs_token) {
            return Caller::Nobody;
        }
        let accessor = core.resolver.accessor(&core.local.state.view(), &self.token);
        accessor.map_or(Caller::Unknown, Caller::Token)
    }
}

/// A request that a sample counts, or nothing while there is no sample.
pub(super) struct Counted(Option<Box<(Arc<Core>, Hop, Description)>>);

impl Counted {
    /// Calls `describe` only during a sample.
    #[inline]
    pub(super) fn new(core: &Arc<Core>, hop: Hop, describe: impl FnOnce() -> Description) -> Self {
        Self(core.traffic.is_sampled().then(|| Box::new((Arc::clone(core), hop, describe()))))
    }

    /// Returns the future of the request, with its counting.
    #[inline]
    pub(super) fn run<T: Outcome + 'static>(
        self,
        request: BoxFuture<'static, T>,
    ) -> BoxFuture<'static, T> {
        let Some(counted) = self.0 else { return request };
        let (core, hop, description) = *counted;
        Box::pin(count(core, hop, description, request))
    }
}

async fn count<T: Outcome>(
    core: Arc<Core>,
    hop: Hop,
    description: Description,
    request: BoxFuture<'static, T>,
) -> T {
    // The source and the server's own authority are set only while the future is polled.
    let caller = description.caller(&core);
    let machine = core.local.machine(description.source.or_else(rpc::current_source));
    let account = core.traffic.account(caller, &machine, &description.endpoint);
    if hop == Hop::Forwarded {
        return account.run(request).await;
    }
    // At its start, since a blocking query may outlast the sample.
    account.update(|load| load.requests += 1);
    let outcome = account.run(request).await;
    let error = outcome.error().map(Error::kind);
    if outcome.is_handed_back() {
        account.update(|load| load.requests -= 1);
    } else if outcome.denial().is_some() {
        account.update(|load| load.denied += 1);
    } else if matches!(error, Some(Error::Overloaded { .. } | Error::Busy(_) | Error::Full(_))) {
        account.update(|load| load.refused += 1);
    }
    outcome
}
