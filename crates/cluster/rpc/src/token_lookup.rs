//! Token lookups, which work with servers of every release.

use model::{Error, Operation, OperationResponse, ResolvedToken, Text};

use crate::{Cluster, OperateOptions};

impl Cluster {
    /// Asks the servers what a token may do in their datacenter.
    ///
    /// # Errors
    /// As [`Cluster::operate`]. An unknown token is no error, but a grant.
    pub async fn resolve_token(&self, token: Text) -> Result<ResolvedToken, Error> {
        let options = OperateOptions { token, ..OperateOptions::default() };
        let mut result =
            self.operate(Operation::ResolveRules(Text::default()), options.clone()).await;
        if result.as_ref().is_err_and(Error::is_server_too_old) {
            result = self.operate(Operation::ResolveToken, options).await;
        }
        resolved(result?)
    }

    /// Asks what a token may do in another datacenter. Only the ACL datacenter evaluates policies for one that isn't its own.
    ///
    /// # Errors
    /// As [`Cluster::resolve_token`].
    pub async fn resolve_token_in(
        &self,
        token: Text,
        datacenter: Text,
        acl_datacenter: Text,
    ) -> Result<ResolvedToken, Error> {
        let options = OperateOptions { token, datacenter: acl_datacenter, stale: false };
        resolved(self.operate(Operation::ResolveRules(datacenter), options).await?)
    }
}

fn resolved(response: OperationResponse) -> Result<ResolvedToken, Error> {
    match response {
        OperationResponse::Policy(resolved) => Ok(*resolved),
        _ => Err(Error::Internal("unexpected response to a token lookup".to_owned())),
    }
}
