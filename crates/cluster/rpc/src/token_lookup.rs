//! Token lookups, which work with servers of every release.

use model::{Error, ResolvedToken, Text, operation};

use crate::{Cluster, OperateOptions};

impl Cluster {
    /// Asks the servers what a token may do in their datacenter.
    ///
    /// # Errors
    /// As [`Cluster::operate`]. An unknown token is no error, but a grant.
    pub async fn resolve_token(&self, token: Text) -> Result<ResolvedToken, Error> {
        let options = OperateOptions { token, ..OperateOptions::default() };
        let mut result =
            self.operate(operation::ResolveRules(Text::default()), options.clone()).await;
        if result.as_ref().is_err_and(Error::is_server_too_old) {
            result = self.operate(operation::ResolveToken, options).await;
        }
        Ok(*result?)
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
        Ok(*self.operate(operation::ResolveRules(datacenter), options).await?)
    }
}
