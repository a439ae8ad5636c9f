//! Responses that are passed on without being decoded.

use bytes::Bytes;
use reqwest::Method;

use crate::request::ApiRequest;
use crate::{Client, Error};

impl Client {
    /// Returns the body of a `GET` of a path such as `/v1/agent/self`.
    ///
    /// # Errors
    /// If the request fails, or the status is not 200.
    pub async fn document(
        &self,
        path: &str,
        parameters: &[(&'static str, &str)],
    ) -> Result<Bytes, Error> {
        let parameters = parameters.iter().map(|&(name, value)| (name, value.to_owned()));
        let request = ApiRequest::new(Method::GET, path).parameters(parameters.collect());
        self.bytes(self.send_ok(request).await?).await
    }
}
