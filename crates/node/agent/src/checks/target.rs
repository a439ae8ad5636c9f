//! The `host:port` that a check contacts, with its TLS settings and its timeout.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use super::exchange::Connection;
use super::{Config, Shared, dial, network_timeout, tls};
use crate::definition::{Timing, TlsOptions};

/// Why a target was not reached.
#[derive(Debug, thiserror::Error)]
pub(super) enum DialError {
    #[error(transparent)]
    Address(#[from] dial::AddressError),
    #[error("{address}: {}", dial::error_text(cause))]
    Io { address: String, cause: io::Error },
}

/// Why there is no connection to a target.
#[derive(Debug, thiserror::Error)]
pub(super) enum ConnectError {
    #[error("dial tcp {0}")]
    Dial(#[from] DialError),
    #[error(transparent)]
    Config(#[from] tls::TlsError),
    #[error("TLS handshake with {address}: {cause}")]
    Handshake { address: String, cause: tls::TlsError },
}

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
            tls: tls.map(|options| tls::Client::new(options, config)),
            shared: Arc::clone(&config.shared),
        }
    }

    /// Resolves the host to at least one address.
    pub(super) async fn resolve(&self) -> Result<Vec<SocketAddr>, DialError> {
        let (host, port) = dial::split_host_port(&self.address)?;
        self.shared.resolver.addresses(host, port).await.map_err(|error| self.dial_error(error))
    }

    /// Opens a TCP connection. With TLS, it offers the application protocol `alpn` (RFC 7301).
    pub(super) async fn connect(
        &self,
        alpn: Option<&str>,
    ) -> Result<Box<dyn Connection>, ConnectError> {
        let stream = dial::connect(&self.resolve().await?).await;
        let stream = stream.map_err(|error| self.dial_error(error))?;
        // HTTP/2 sends several small writes in a row. A failure here only delays them.
        let _ = stream.set_nodelay(true);
        let Some(client) = &self.tls else { return Ok(Box::new(stream)) };
        let mut config = client.config(&self.shared.tls)?;
        if let Some(protocol) = alpn {
            Arc::make_mut(&mut config).alpn_protocols = vec![protocol.into()];
        }
        let (host, _) = dial::split_host_port(&self.address).map_err(DialError::Address)?;
        let name = client.server_name().unwrap_or_else(|| tls::name_of_host(host));
        match tls::encrypt(stream, name, config).await {
            Ok(stream) => Ok(Box::new(stream)),
            Err(cause) => Err(ConnectError::Handshake { address: self.address.clone(), cause }),
        }
    }

    /// Adds the address to an error.
    pub(super) fn dial_error(&self, cause: io::Error) -> DialError {
        DialError::Io { address: self.address.clone(), cause }
    }
}
