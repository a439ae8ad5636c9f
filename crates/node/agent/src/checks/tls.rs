//! TLS configurations of checks and of connections to the Docker engine.

use std::error::Error;
use std::fs::File;
use std::io::{self, Read};
use std::path::{Path, PathBuf};
use std::sync::{Arc, OnceLock, Weak};

use locks::Mutex;
use rustls::client::Resumption;
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::{AlertDescription, ClientConfig, DigitallySignedStruct, SignatureScheme};
use tls::{ExpectedName, ServerVerifier, Tls};
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;

use super::{Config, dial};
use crate::definition::TlsOptions;

/// The largest certificate file that is read.
const FILE_SIZE_MAX: u64 = 1 << 20;

/// Why no TLS connection was established.
#[derive(Debug, thiserror::Error)]
pub(super) enum TlsError {
    #[error(transparent)]
    NoAuthorities(#[from] tls::NoSystemAuthorities),
    #[error("{}: {cause}", path.display())]
    File { path: PathBuf, cause: Box<dyn Error + Send + Sync> },
    #[error(transparent)]
    Config(#[from] rustls::Error),
    #[error("{0:?} is not a valid server name")]
    ServerName(String),
    #[error("{}", handshake_text(.0))]
    Handshake(io::Error),
}

/// Describes a failed handshake, and says what checks need if the server may lack it.
fn handshake_text(error: &io::Error) -> String {
    use AlertDescription::{HandshakeFailure, InsufficientSecurity, ProtocolVersion};
    let text = tls::io_reason(error).unwrap_or_else(|| dial::error_text(error));
    match error.get_ref().and_then(|cause| cause.downcast_ref::<rustls::Error>()) {
        Some(
            rustls::Error::PeerIncompatible(_)
            | rustls::Error::AlertReceived(HandshakeFailure | InsufficientSecurity | ProtocolVersion),
        ) => format!(
            "{text}; checks need TLS 1.2 or 1.3 with ECDHE on X25519, P-256 or P-384, and AES-GCM or ChaCha20; a key on P-521 needs TLS 1.3 and tls_skip_verify; the server may also want a client certificate"
        ),
        _ => text,
    }
}

/// Accepts every server without reading its certificate, whatever its version, its extensions and its key.
///
/// The signature of the handshake is not verified either: where any certificate is accepted, an attacker can present
/// one whose key it has. That differs from [`tls::InsecureServerVerifier`], whose callers may look at the certificate later.
#[derive(Debug)]
struct AnyServer;

impl ServerCertVerifier for AnyServer {
    fn verify_server_cert(
        &self,
        _: &CertificateDer<'_>,
        _: &[CertificateDer<'_>],
        _: &ServerName<'_>,
        _: &[u8],
        _: UnixTime,
    ) -> Result<ServerCertVerified, rustls::Error> {
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        _: &[u8],
        _: &CertificateDer<'_>,
        _: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        Ok(HandshakeSignatureValid::assertion())
    }

    fn verify_tls13_signature(
        &self,
        _: &[u8],
        _: &CertificateDer<'_>,
        _: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        Ok(HandshakeSignatureValid::assertion())
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        let mut schemes = tls::provider().signature_verification_algorithms.supported_schemes();
        schemes.extend([
            SignatureScheme::ECDSA_NISTP521_SHA512,
            SignatureScheme::RSA_PKCS1_SHA1,
            SignatureScheme::ECDSA_SHA1_Legacy,
        ]);
        schemes
    }
}

/// How the server's certificate is verified.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Verification {
    /// It must be signed by one of the system's authorities.
    SystemRoots,
    /// It is not verified.
    Disabled,
}

/// One shared TLS configuration for each way of verification. It is dropped with the last check
/// that uses it, and the system's authorities are read again for the next one.
#[derive(Debug, Default)]
pub(super) struct TlsConfigs {
    verified: Mutex<Weak<ClientConfig>>,
    unverified: Mutex<Weak<ClientConfig>>,
}

impl TlsConfigs {
    /// Returns the configuration. Callers keep the reference as long as they need it.
    pub(super) fn config(&self, trust: Verification) -> Result<Arc<ClientConfig>, TlsError> {
        let cached = match trust {
            Verification::SystemRoots => &self.verified,
            Verification::Disabled => &self.unverified,
        };
        let mut cached = cached.lock();
        if let Some(config) = cached.upgrade() {
            return Ok(config);
        }
        let verifier: Arc<dyn ServerCertVerifier> = match trust {
            Verification::SystemRoots => Arc::new(ServerVerifier::from_system()?),
            Verification::Disabled => Arc::new(AnyServer),
        };
        let config =
            builder()?.dangerous().with_custom_certificate_verifier(verifier).with_no_client_auth();
        let config = Arc::new(without_resumption(config));
        *cached = Arc::downgrade(&config);
        Ok(config)
    }
}

/// The TLS settings of one check.
#[derive(Debug)]
pub(super) struct Client {
    options: TlsOptions,
    /// See [`Config::agent_tls`].
    agent: Option<Tls>,
    /// Created when first needed.
    config: OnceLock<Arc<ClientConfig>>,
}

impl Client {
    pub(super) fn new(options: &TlsOptions, config: &Config) -> Self {
        Self { options: options.clone(), agent: config.agent_tls.clone(), config: OnceLock::new() }
    }

    pub(super) fn config(&self, shared: &TlsConfigs) -> Result<Arc<ClientConfig>, TlsError> {
        let skips = self.options.skip_verify;
        // Read for each connection, since a reload may have replaced the files.
        let (authorities, certificate) =
            self.agent.as_ref().map(Tls::credentials).unwrap_or_default();
        let mut config = if let Some(authorities) = authorities.filter(|_| !skips) {
            let verifier = Arc::new(ServerVerifier::new(authorities, ExpectedName::Dialled));
            let builder = builder()?.dangerous().with_custom_certificate_verifier(verifier);
            Arc::new(without_resumption(builder.with_no_client_auth()))
        } else {
            let trust = if skips { Verification::Disabled } else { Verification::SystemRoots };
            let config = shared.config(trust)?;
            Arc::clone(self.config.get_or_init(|| config))
        };
        if let Some(certificate) = certificate {
            Arc::make_mut(&mut config).client_auth_cert_resolver = certificate;
        }
        Ok(config)
    }

    /// The configured server name.
    pub(super) fn server_name(&self) -> Option<&str> {
        Some(self.options.server_name.as_str()).filter(|name| !name.is_empty())
    }
}

/// A host as certificates contain it: without the zone of an IPv6 address.
pub(super) fn name_of_host(host: &str) -> &str {
    match host.split_once('%') {
        Some((address, _)) => address,
        None if host.is_empty() => "localhost",
        None => host,
    }
}

/// Reads `ca.pem`, `cert.pem` and `key.pem` from a directory, as Docker's own tools do.
pub(super) fn docker_config(directory: &Path) -> Result<Arc<ClientConfig>, TlsError> {
    let invalid = |name: &str, cause: Box<dyn Error + Send + Sync>| TlsError::File {
        path: directory.join(name),
        cause,
    };
    let file =
        |name: &str| read(&directory.join(name)).map_err(|error| invalid(name, error.into()));
    let certificates = |name: &str| {
        wire::pem::certificates(&file(name)?).map_err(|error| invalid(name, error.into()))
    };
    let key = wire::pem::private_key(&file("key.pem")?)
        .map_err(|error| invalid("key.pem", error.into()))?;
    let path = directory.join("ca.pem");
    let mut authorities = tls::Authorities::new(format!("the authorities of {}", path.display()));
    for authority in certificates("ca.pem")? {
        authorities.add(authority).map_err(|error| invalid("ca.pem", error.into()))?;
    }
    let verifier = ServerVerifier::new(authorities, ExpectedName::Dialled);
    let config = builder()?
        .dangerous()
        .with_custom_certificate_verifier(Arc::new(verifier))
        .with_client_auth_cert(certificates("cert.pem")?, key)?;
    Ok(Arc::new(without_resumption(config)))
}

/// Returns a configuration that trusts the authorities in `pem`; those of the system if it is empty.
pub(super) fn trusting(
    pem: &[u8],
    shared: &TlsConfigs,
) -> Result<Arc<ClientConfig>, Box<dyn Error + Send + Sync>> {
    if pem.is_empty() {
        return Ok(shared.config(Verification::SystemRoots)?);
    }
    let mut authorities = tls::Authorities::new("the auth method's authorities");
    for certificate in wire::pem::certificates(pem)? {
        authorities.add(certificate)?;
    }
    let verifier = Arc::new(tls::ServerVerifier::new(authorities, tls::ExpectedName::Dialled));
    let config =
        builder()?.dangerous().with_custom_certificate_verifier(verifier).with_no_client_auth();
    Ok(Arc::new(without_resumption(config)))
}

/// Returns a configuration that trusts no server, for an HTTP client that requires one and never encrypts.
pub(super) fn trusting_none() -> Result<Arc<ClientConfig>, Box<dyn Error + Send + Sync>> {
    let roots = rustls::RootCertStore::empty();
    Ok(Arc::new(builder()?.with_root_certificates(roots).with_no_client_auth()))
}

/// Performs the TLS handshake with `host`.
pub(super) async fn encrypt(
    connection: TcpStream,
    host: &str,
    config: Arc<ClientConfig>,
) -> Result<TlsStream<TcpStream>, TlsError> {
    let name =
        ServerName::try_from(host.to_owned()).map_err(|_| TlsError::ServerName(host.to_owned()))?;
    let handshake = TlsConnector::from(config).connect(name, connection);
    handshake.await.map_err(TlsError::Handshake)
}

fn builder() -> Result<rustls::ConfigBuilder<ClientConfig, rustls::WantsVerifier>, TlsError> {
    ClientConfig::builder_with_provider(tls::provider())
        .with_safe_default_protocol_versions()
        .map_err(TlsError::Config)
}

/// Disables session resumption: every run performs a full handshake, and no sessions are stored.
fn without_resumption(mut config: ClientConfig) -> ClientConfig {
    config.resumption = Resumption::disabled();
    config
}

fn read(path: &Path) -> io::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    File::open(path)?.take(FILE_SIZE_MAX + 1).read_to_end(&mut bytes)?;
    if bytes.len() as u64 > FILE_SIZE_MAX {
        return Err(io::Error::other(format!("larger than {FILE_SIZE_MAX} bytes")));
    }
    Ok(bytes)
}
