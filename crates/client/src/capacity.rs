//! Calls for how full a cluster is: `/v1/operator/capacity` and `/v1/kv-usage`.

use bodies::capacity::{Capacity, KvUsage};
use reqwest::Method;

use crate::request::ApiRequest;
use crate::{Answer, Client, Error, QueryOptions};

impl Client {
    /// Returns how full the cluster is.
    ///
    /// # Errors
    /// If the request fails, or the response is not the expected one.
    pub async fn capacity(&self, options: &QueryOptions) -> Result<Capacity, Error> {
        self.operator_read("/v1/operator/capacity", options).await
    }

    /// Returns the `limit` largest folders and keys directly below a prefix. A server visits every key with that prefix.
    ///
    /// # Errors
    /// If the request fails, or the response is not the expected one.
    pub async fn kv_usage(
        &self,
        prefix: &str,
        limit: u64,
        options: &QueryOptions,
    ) -> Result<Answer<KvUsage>, Error> {
        let request = ApiRequest::new(Method::GET, "/v1/kv-usage")
            .parameter("prefix", prefix)
            .parameter("limit", limit.to_string());
        self.read(request, options).await
    }
}
