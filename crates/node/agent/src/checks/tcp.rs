//! TCP checks: open a connection and close it. The status is passing if it succeeds, else critical,
//! and never warning. With TLS, the handshake must succeed too.
//!
//! Both IPv4 and IPv6 addresses are tried. The default timeout is 10 s.

use futures::FutureExt;
use futures::future::BoxFuture;
use tokio::time::timeout;

use super::target::Target;
use super::{Probe, ProbeResult};

#[derive(Debug)]
pub(super) struct Tcp(pub(super) Target);

impl Tcp {
    async fn run(&self) -> ProbeResult {
        let Target { address, timeout: limit, tls, .. } = &self.0;
        let protocol = if tls.is_some() { "TCP+TLS" } else { "TCP" };
        match timeout(*limit, self.0.connect(None)).await {
            Ok(Ok(_)) => ProbeResult::passing(format!("{protocol} connect {address}: Success")),
            Ok(Err(error)) => ProbeResult::critical(error.to_string()),
            Err(_) => {
                ProbeResult::critical(format!("dial tcp {address}: no connection within {limit:?}"))
            }
        }
    }
}

impl Probe for Tcp {
    fn check(&self) -> BoxFuture<'_, ProbeResult> {
        self.run().boxed()
    }
}
