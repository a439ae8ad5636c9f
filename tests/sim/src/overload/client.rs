//! A client that sends each request to a random server, and records its outcome.

use std::net::IpAddr;
use std::ops::Range;
use std::time::Duration;

use model::{Command, CommandResponse, Error};
use rand::{RngExt, SeedableRng};
use rand_chacha::ChaCha8Rng;
use rpc::{Cluster, Source, WriteOptions};
use tokio::time::sleep;

use crate::check::Violation;
use crate::history::overload::{Call, Kind, Outcome};
use crate::world::{CallOutcome, ServerHandle, TIMEOUT, World};

/// A short timeout leaves a renewal time for other servers.
const RENEWAL_TIMEOUT: Duration = Duration::from_secs(1);

/// The pause after a failure, in milliseconds.
const RETRY_MS: Range<u64> = 100..500;

pub(super) struct Client {
    pub(super) world: World,
    pub(super) rng: ChaCha8Rng,
}

impl Client {
    /// Returns another client with its own random numbers.
    pub(super) fn fork(&mut self) -> Self {
        Self { world: self.world.clone(), rng: ChaCha8Rng::seed_from_u64(self.rng.random()) }
    }

    pub(super) async fn pause(&mut self, millis: Range<u64>) {
        sleep(Duration::from_millis(self.rng.random_range(millis))).await;
    }

    /// Sends a request. After a failure, waits until a retry is due and returns `None`.
    pub(super) async fn call<T, F>(
        &mut self,
        kind: Kind,
        send: impl FnOnce(Cluster) -> F,
    ) -> Option<T>
    where
        F: Future<Output = Result<T, Error>>,
    {
        let called = self.world.now();
        let timeout = if kind == Kind::Renewal { RENEWAL_TIMEOUT } else { TIMEOUT };
        let result = match self.server() {
            Some(handle) => {
                let request = rpc::with_source(source(kind), send(handle.cluster.clone()));
                self.world.call(&handle, timeout, Box::pin(request)).await
            }
            None => CallOutcome::Refused(Error::NoServers),
        };
        let (outcome, response, retry_after) = match result {
            CallOutcome::Answer(response) => (Outcome::Acknowledged, Some(response), None),
            CallOutcome::Refused(error) => match error.retry_after() {
                Some(delay) => (Outcome::OverBudget, None, Some(delay)),
                None => (Outcome::Failed, None, None),
            },
            CallOutcome::Unknown => (Outcome::Unknown, None, None),
        };
        let call = Call { kind, called, returned: self.world.now(), outcome };
        self.world.record("call", || format!("{call:?}"));
        self.world.with(|state| state.overload.push(call));
        if let Some(delay) = retry_after {
            sleep(delay).await;
        } else if response.is_none() {
            self.pause(RETRY_MS).await;
        }
        response
    }

    /// Picks a server, usually the leader.
    fn server(&mut self) -> Option<ServerHandle> {
        let leader = if self.rng.random_bool(0.5) { self.world.leader() } else { None };
        leader.or_else(|| self.world.any(self.rng.random()))
    }

    pub(super) async fn write(&mut self, kind: Kind, command: Command) -> Option<CommandResponse> {
        self.call(
            kind,
            |cluster| async move { cluster.write(command, WriteOptions::default()).await },
        )
        .await
    }

    /// Repeats a write until it is acknowledged.
    pub(super) async fn ensure(&mut self, command: Command) -> Result<CommandResponse, Violation> {
        const TRIES: usize = 20;
        for _ in 0..TRIES {
            if let Some(response) = self.write(Kind::Operator, command.clone()).await {
                return Ok(response);
            }
        }
        Err(Violation::new("writes succeed without faults", command.name()))
    }
}

/// Sessions share the address of the greediest bulk writer, so that only their lane protects them.
fn source(kind: Kind) -> Source {
    let host = match kind {
        Kind::Bulk { source, .. } => source,
        Kind::Renewal | Kind::Lock | Kind::Operator => 0,
    };
    Source::Address(IpAddr::from([10, 1, 1, u8::try_from(host).expect("there are few sources")]))
}
