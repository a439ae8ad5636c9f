//! The identity of a TLS peer.

use rustls::client::verify_server_name;
use rustls::server::ParsedCertificate;
use rustls_pki_types::{CertificateDer, ServerName};

/// The identity of a TLS peer: its verified certificate, if it has one.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct PeerIdentity {
    certificate: Option<CertificateDer<'static>>,
}

impl PeerIdentity {
    /// Creates the identity from the chain that the handshake has verified.
    pub(super) fn from_chain(chain: Option<&[CertificateDer<'_>]>) -> Self {
        Self {
            certificate: chain.and_then(|chain| chain.first()).map(|end| end.clone().into_owned()),
        }
    }

    /// Returns the SHA-256 hash of the peer's SubjectPublicKeyInfo.
    pub(super) fn key_hash(&self) -> Option<Vec<u8>> {
        let key =
            ParsedCertificate::try_from(self.certificate.as_ref()?).ok()?.subject_public_key_info();
        Some(ring::digest::digest(&ring::digest::SHA256, &key).as_ref().to_vec())
    }

    /// Whether the peer has a certificate.
    pub fn is_authenticated(&self) -> bool {
        self.certificate.is_some()
    }

    /// Whether the peer's certificate is valid for `server.<datacenter>.<domain>`.
    ///
    /// The same authority signs the certificates of client agents, so only the name identifies a
    /// server.
    pub fn is_server_of(&self, datacenter: &str, domain: &str) -> bool {
        let Some(certificate) = &self.certificate else {
            return false;
        };
        let name = format!("server.{datacenter}.{}", domain.trim_end_matches('.'));
        let (Ok(parsed), Ok(name)) =
            (ParsedCertificate::try_from(certificate), ServerName::try_from(name))
        else {
            return false;
        };
        verify_server_name(&parsed, &name).is_ok()
    }
}
