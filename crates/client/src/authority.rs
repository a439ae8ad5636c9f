//! The cluster's certificate authority.

use bodies::authority::Authority;

use crate::request::ApiRequest;
use crate::{Client, Error, Method, QueryOptions, WriteOptions};

impl Client {
    /// Returns the SHA-256 hash of the authority's first root, in hexadecimal. No rotation changes it.
    ///
    /// It is `None` if the cluster has no authority, or the agent is of a release before 0.8.0.
    ///
    /// # Errors
    /// If the request fails, or the response is not the expected one.
    pub async fn first_root(&self, options: &QueryOptions) -> Result<Option<String>, Error> {
        match self.operator_read::<Authority>("/v1/operator/authority", options).await {
            Err(Error::Unexpected { code: 400 | 404 | 501, .. }) => Ok(None),
            authority => Ok(authority?.first_root),
        }
    }

    /// Bars a node that has joined with a token. That token ends too, unless it is kept.
    ///
    /// # Errors
    /// If the request fails, or the servers refuse it.
    pub async fn revoke_node(
        &self,
        node: &str,
        keeps_join_token: bool,
        options: &WriteOptions,
    ) -> Result<(), Error> {
        let mut path = "/v1/operator/authority/node/".to_owned();
        crate::path::push(&mut path, node, b"-_/");
        let mut request = ApiRequest::new(Method::DELETE, path).parameters(options.parameters());
        if keeps_join_token {
            request = request.parameter("keep-join-token", "true");
        }
        self.send_ok(request.token(&options.token)).await.map(drop)
    }
}
