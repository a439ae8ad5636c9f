//! The call that samples who loads the servers: `/v1/operator/top`.

use std::time::Duration;

use bodies::top::Top;

use crate::operator::read_request;
use crate::{Client, Error, QueryOptions};

impl Client {
    /// Has all servers count their requests for `sample`, which is at most 30 s. Check [`Top::complete`].
    ///
    /// # Errors
    /// If the request fails, or the response is not the expected one.
    pub async fn top(&self, sample: Duration, options: &QueryOptions) -> Result<Top, Error> {
        let request = read_request("/v1/operator/top", options)
            .parameter("sample", format!("{}ms", sample.as_millis()));
        self.json(self.send_ok(request).await?).await
    }
}
