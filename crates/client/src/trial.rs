//! The call of `/v1/agent/takeover/trial`.

use std::net::SocketAddr;

use bodies::takeover::TrialOutcome;
use reqwest::Method;

use crate::request::ApiRequest;
use crate::{Client, Error};

impl Client {
    /// Makes a server try a connection of this kind, such as `gossip` or `tls`. Returns why that has failed, if it has.
    ///
    /// An empty `datacenter` is the server's. With a `domain`, the other side of `tls` must have a server's name in it.
    ///
    /// # Errors
    /// If the request fails, or the response is not the expected one.
    pub async fn takeover_trial(
        &self,
        kind: &str,
        address: SocketAddr,
        datacenter: &str,
        domain: &str,
    ) -> Result<Option<String>, Error> {
        let address = address.to_string();
        let parameters =
            [("kind", kind), ("address", &address), ("peer-dc", datacenter), ("domain", domain)];
        let given = parameters.into_iter().filter(|(_, value)| !value.is_empty());
        let request = ApiRequest::new(Method::POST, "/v1/agent/takeover/trial")
            .parameters(given.map(|(name, value)| (name, value.to_owned())).collect());
        let TrialOutcome { connected, error } = self.json(self.send_ok(request).await?).await?;
        Ok((!connected).then_some(error))
    }
}
