//! Checks that a server's certificate has the servers' name, in a cluster whose handshakes don't demand it.

use std::net::SocketAddr;

use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::time::timeout;

use crate::{Dialer, MaybeTlsStream};

/// The check that a server applies to new servers, because its own certificate has the servers' name.
#[derive(Debug, Clone)]
pub struct ServerNameCheck(Dialer);

/// Why a server has not passed a [`ServerNameCheck`].
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ServerNameError {
    /// There was no handshake, so its certificate is unknown.
    #[error("cannot read its certificate: {0}")]
    Unknown(String),
    /// Its certificate lacks this name.
    #[error(
        "its certificate is not valid for {0}; if it is meant to be a server, give it one from 'consul tls cert create \
         -server', or set verify_server_hostname = false on all servers"
    )]
    Missing(String),
}

impl ServerNameCheck {
    /// Returns the check, if the dialer's TLS settings [demand the name](tls::Tls::demands_server_name).
    pub fn new(dialer: &Dialer) -> Option<Self> {
        dialer.tls.as_ref()?.demands_server_name().then(|| Self(dialer.clone()))
    }

    /// Returns the check for a member that nobody has called yet, if certificates tell servers from client agents at all.
    pub fn of_stranger(dialer: &Dialer) -> Option<Self> {
        let tls = dialer.tls.as_ref()?;
        let has_names = tls.demands_server_name() || tls.config().verify_server_hostname;
        has_names.then(|| Self(dialer.clone()))
    }

    /// Makes a handshake with the server at this address, on a connection of its own.
    ///
    /// # Errors
    /// Unless its certificate has the name.
    pub async fn verify(&self, address: SocketAddr) -> Result<(), ServerNameError> {
        let dialer = &self.0;
        let dialed = Box::pin(dialer.dial(address, &dialer.datacenter)).await;
        let stream = dialed.map_err(ServerNameError::Unknown)?;
        let (MaybeTlsStream::Tls(mut stream), Some(tls)) = (stream, &dialer.tls) else {
            return Err(ServerNameError::Unknown("TLS is not configured".to_owned()));
        };
        let peer = stream.peer();
        // An orderly end keeps the connection out of that server's log.
        let close = async {
            stream.shutdown().await?;
            stream.read_u8().await
        };
        let _ = timeout(dialer.timeout, close).await;
        let config = tls.config();
        if !peer.is_server_of(&config.datacenter, &config.domain) {
            let name = config.server_certificate_name(&config.datacenter);
            return Err(ServerNameError::Missing(name));
        }
        Ok(())
    }
}
