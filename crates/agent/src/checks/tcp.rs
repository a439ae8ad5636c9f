//! TCP checks: open a connection and close it. The status is passing if it succeeds, else critical,
//! and never warning.
//!
//! Both IPv4 and IPv6 addresses are tried. Without a configured timeout it is the interval, at most
//! 10 s.

use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt;
use futures::future::BoxFuture;
use tokio::time::timeout;

use super::{Config, Probe, ProbeResult, Shared, dial, network_timeout};
use crate::definition::{Status, Timing};

#[derive(Debug)]
pub(super) struct Tcp {
    address: String,
    timeout: Duration,
    shared: Arc<Shared>,
}

impl Tcp {
    pub(super) fn new(address: &str, timing: &Timing, config: &Config) -> Self {
        Self {
            address: address.to_owned(),
            timeout: network_timeout(timing),
            shared: Arc::clone(&config.shared),
        }
    }

    async fn connect(&self) -> Result<(), String> {
        let (host, port) = dial::split_host_port(&self.address)?;
        let reason = |error| format!("{}: {}", self.address, dial::error_text(&error));
        let addresses = self.shared.resolver.addresses(host, port).await;
        let addresses = addresses.map_err(reason)?;
        dial::connect(&addresses).await.map_err(reason)?;
        Ok(())
    }

    async fn run(&self) -> ProbeResult {
        let address = &self.address;
        match timeout(self.timeout, self.connect()).await {
            Ok(Ok(())) => ProbeResult {
                status: Status::Passing,
                output: format!("TCP connect {address}: Success").into_bytes(),
            },
            Ok(Err(error)) => ProbeResult::critical(format!("dial tcp {error}")),
            Err(_) => ProbeResult::critical(format!(
                "dial tcp {address}: no connection within {:?}",
                self.timeout
            )),
        }
    }
}

impl Probe for Tcp {
    fn check(&self) -> BoxFuture<'_, ProbeResult> {
        self.run().boxed()
    }
}
