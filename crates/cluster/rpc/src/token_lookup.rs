//! Token lookups.

use model::{Error, ResolvedToken, Text, operation};

use crate::{Cluster, OperateOptions};

impl Cluster {
    /// Asks the servers what a token may do in their datacenter.
    ///
    /// # Errors
    /// As [`Cluster::operate`]. An unknown token is no error, but a grant.
    pub async fn resolve_token(&self, token: Text) -> Result<ResolvedToken, Error> {
        let options = OperateOptions { token, ..OperateOptions::default() };
        Ok(*self.operate(operation::ResolveRules(Text::default()), options).await?)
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
