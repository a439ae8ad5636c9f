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
        let OperationResponse::Policy(resolved) = result? else {
            return Err(Error::Internal("unexpected response to a token lookup".to_owned()));
        };
        Ok(*resolved)
    }
}
