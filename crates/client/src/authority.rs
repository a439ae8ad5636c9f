//! The cluster's certificate authority, and its join tokens.

use bodies::authority::{
    Authority, CreatedJoinToken, JoinAddresses, JoinAddressesInput, JoinToken, JoinTokenInput,
};

use crate::request::ApiRequest;
use crate::{Client, Error, Method, QueryOptions, WriteOptions};

impl Client {
    /// Returns the roots of the authority, what its changes wait for, and the nodes that have joined.
    ///
    /// # Errors
    /// If the request fails, or the cluster has no authority.
    pub async fn authority(&self, options: &QueryOptions) -> Result<Authority, Error> {
        self.operator_read("/v1/operator/authority", options).await
    }

    /// Starts to replace the authority.
    ///
    /// # Errors
    /// If the request fails, or the servers refuse it.
    pub async fn rotate_authority(&self, options: &WriteOptions) -> Result<Authority, Error> {
        let request = write_request(Method::PUT, "/v1/operator/authority/rotate", options);
        self.json(self.send_ok(request).await?).await
    }

    /// Returns the SHA-256 hash of the authority's first root, in hexadecimal. No rotation changes it.
    ///
    /// It is `None` if the cluster has no authority, or the agent is of a release before 0.8.0.
    ///
    /// # Errors
    /// If the request fails, or the response is not the expected one.
    pub async fn first_root(&self, options: &QueryOptions) -> Result<Option<String>, Error> {
        match self.authority(options).await {
            Err(Error::Unexpected { code: 400 | 404 | 501, .. }) => Ok(None),
            authority => Ok(authority?.first_root),
        }
    }

    /// Bars a node that has joined with a token. That token ends too, unless it is kept.
    ///
    /// # Errors
    /// If the request fails, or the servers refuse it, as they do if a lasting token would end.
    pub async fn revoke_node(
        &self,
        node: &str,
        keeps_join_token: bool,
        options: &WriteOptions,
    ) -> Result<(), Error> {
        let mut request = revocation(node, options);
        if keeps_join_token {
            request = request.parameter("keep-join-token", "true");
        }
        self.send_ok(request).await.map(drop)
    }

    /// Bars a node, and ends the join token that has admitted it even if that is lasting.
    ///
    /// # Errors
    /// If the request fails, or the servers refuse it.
    pub async fn revoke_node_and_join_token(
        &self,
        node: &str,
        options: &WriteOptions,
    ) -> Result<(), Error> {
        let request = revocation(node, options).parameter("revoke-join-token", "true");
        self.send_ok(request).await.map(drop)
    }

    /// Creates a join token. Only this response has its text.
    ///
    /// # Errors
    /// If the request fails, or the servers refuse it.
    pub async fn create_join_token(
        &self,
        wanted: &JoinTokenInput,
        options: &WriteOptions,
    ) -> Result<CreatedJoinToken, Error> {
        let request = write_request(Method::PUT, "/v1/operator/join-token", options).json(wanted);
        self.json(self.send_ok(request).await?).await
    }

    /// Lists the join tokens that have not expired.
    ///
    /// # Errors
    /// If the request fails, or the cluster has no authority.
    pub async fn join_tokens(&self, options: &QueryOptions) -> Result<Vec<JoinToken>, Error> {
        self.operator_read("/v1/operator/join-tokens", options).await
    }

    /// Revokes the join token with this id.
    ///
    /// # Errors
    /// If the request fails, or there is no such token.
    pub async fn revoke_join_token(&self, id: &str, options: &WriteOptions) -> Result<(), Error> {
        let mut path = "/v1/operator/join-token/".to_owned();
        crate::path::push(&mut path, id, b"-");
        self.send_ok(write_request(Method::DELETE, &path, options)).await.map(drop)
    }

    /// Returns the addresses that the cluster gives out.
    ///
    /// # Errors
    /// If the request fails, or the cluster admits no machines with join tokens.
    pub async fn join_addresses(&self, options: &QueryOptions) -> Result<JoinAddresses, Error> {
        self.operator_read("/v1/operator/join-addresses", options).await
    }

    /// Replaces the addresses that the cluster gives out.
    ///
    /// # Errors
    /// If the request fails, or an address is invalid.
    pub async fn set_join_addresses(
        &self,
        wanted: &JoinAddressesInput,
        options: &WriteOptions,
    ) -> Result<JoinAddresses, Error> {
        let request = write_request(Method::PUT, "/v1/operator/join-addresses", options);
        self.json(self.send_ok(request.json(wanted)).await?).await
    }
}

fn write_request(method: Method, path: &str, options: &WriteOptions) -> ApiRequest {
    ApiRequest::new(method, path).parameters(options.parameters()).token(&options.token)
}

fn revocation(node: &str, options: &WriteOptions) -> ApiRequest {
    let mut path = "/v1/operator/authority/node/".to_owned();
    crate::path::push(&mut path, node, b"-_/");
    write_request(Method::DELETE, &path, options)
}
