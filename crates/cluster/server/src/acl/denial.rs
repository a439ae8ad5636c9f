//! What the log and the caller are told of a denial.

use acl::Refusal;
use model::{Error, NOT_BOOTSTRAPPED, ReadRequest, Text};
use rpc::{ReadOptions, Source};
use state::View;

use super::Acls;
use super::outcome::Outcome;
use crate::local::config::Config;

const ANONYMOUS_READ: &str = "anonymous token lacks permission 'acl:read'. \
    The anonymous token is used implicitly when a request does not specify a token.";

impl Acls {
    /// Logs the running request if this server has denied it.
    pub(crate) fn log_denial(&self, request: &str, token: &Text, outcome: &impl Outcome) {
        self.log_denial_from(rpc::current_source, request, token, outcome);
    }

    /// Like [`Self::log_denial`], for a request that names its source itself.
    pub(crate) fn log_denial_from(
        &self,
        source: impl FnOnce() -> Option<Source>,
        request: &str,
        token: &Text,
        outcome: &impl Outcome,
    ) {
        let Some(reason) = outcome.denial() else { return };
        // The server that has decided has logged it.
        if matches!(outcome.error(), Some(Error::Remote(_))) {
            return;
        }
        let accessor = self.resolver.accessor(&self.local.state.view(), token);
        let machine = self.local.machine(source());
        self.refusal_log.write(Refusal { request, accessor, machine: &machine, reason: &reason });
    }
}

/// Rewords the denial of a read of tokens, policies or roles as a current Consul does. Tools that bootstrap match its texts.
pub(crate) fn reword(
    config: &Config,
    view: &View,
    request: &ReadRequest,
    options: &ReadOptions,
    error: Error,
) -> Error {
    use ReadRequest::{PolicyGet, PolicyList, RoleGet, RoleList, TokenGet, TokenList};
    let reads_acls = matches!(
        request,
        TokenGet(_) | TokenList(_) | PolicyGet(_) | PolicyList(_) | RoleGet(_) | RoleList(_)
    );
    if !(reads_acls && config.is_acl_datacenter()) {
        return error;
    }
    Error::PermissionDeniedBecause(match error {
        Error::AclNotFound if !view.is_bootstrapped() => NOT_BOOTSTRAPPED.to_owned(),
        Error::PermissionDeniedBecause(_) if options.token.is_empty() => ANONYMOUS_READ.to_owned(),
        error => return error,
    })
}
