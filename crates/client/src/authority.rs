//! The cluster's certificate authority.

use crate::request::ApiRequest;
use crate::{Client, Error, Method, WriteOptions};

impl Client {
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
