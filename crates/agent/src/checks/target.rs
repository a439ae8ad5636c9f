//! The `host:port` that a check contacts, with its TLS settings and its timeout.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use super::exchange::Connection;
use super::{Config, Shared, dial, network_timeout, tls};
use crate::definition::{Timing, TlsOptions};

#[derive(Debug)]
pub(super) struct Target {
    pub(super) address: String,
    pub(super) timeout: Duration,
    pub(super) tls: Option<tls::Client>,
    shared: Arc<Shared>,
}

impl Target {
    pub(super) fn new(
        address: &str,
        tls: Option<&TlsOptions>,
        timing: &Timing,
        config: &Config,
    ) -> Self {
        Self {
            address: address.to_owned(),
            timeout: network_timeout(timing),
            tls: tls.map(tls::Client::new),
            shared: Arc::clone(&config.shared),
        }
    }

    /// Resolves the host to at least one address.
    pub(super) async fn resolve(&self) -> Result<Vec<SocketAddr>, String> {
        let (host, port) = dial::split_host_port(&self.address)?;
        self.shared.resolver.addresses(host, port).await.map_err(|error| self.describe(&error))
    }

    /// Opens a TCP connection. With TLS, it offers the application protocol `alpn` (RFC 7301).
    pub(super) async fn connect(&self, alpn: Option<&str>) -> Result<Box<dyn Connection>, String> {
        let failed = |cause: String| format!("dial tcp {cause}");
        let stream = dial::connect(&self.resolve().await.map_err(failed)?).await;
        let stream = stream.map_err(|error| failed(self.describe(&error)))?;
        // HTTP/2 sends several small writes in a row. A failure here only delays them.
        let _ = stream.set_nodelay(true);
        let Some(client) = &self.tls else { return Ok(Box::new(stream)) };
        let mut config = client.config(&self.shared.tls)?;
        if let Some(protocol) = alpn {
            Arc::make_mut(&mut config).alpn_protocols = vec![protocol.into()];
        }
        let (host, _) = dial::split_host_port(&self.address)?;
        let name = client.server_name().unwrap_or_else(|| tls::name_of_host(host));
        match tls::encrypt(stream, name, config).await {
            Ok(stream) => Ok(Box::new(stream)),
            Err(error) => Err(format!("TLS handshake with {}: {error}", self.address)),
        }
    }

    /// Formats an error with the address.
    pub(super) fn describe(&self, error: &io::Error) -> String {
        format!("{}: {}", self.address, dial::error_text(error))
    }
}
