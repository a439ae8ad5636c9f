//! TLS between members and for the HTTPS listener: validates the settings, reads the certificate
//! files, and provides the configuration of new connections.
//!
//! [`Tls::load`] rejects settings that would leave connections unencrypted that they seem to
//! protect; `docs/reference/by-hand.md` has the complete table. [`Tls::reload`] and [`Tls::reload_from`] read the
//! files again and replace the configuration of new connections; invalid files change nothing.
//! Each configuration names its cryptography provider ([`provider`], which is ring), so that none
//! depends on a process-wide default.

mod config;
mod handshake;
mod identity;
mod material;
mod stream;
#[cfg(test)]
mod tests;

use std::collections::BTreeSet;
use std::fmt;
use std::path::PathBuf;
use std::sync::Arc;

use arc_swap::ArcSwap;
use locks::{Mutex, watch};
use rustls::client::{ResolvesClientCert, Resumption};
use rustls::crypto::CryptoProvider;
use rustls::server::NoServerSessionStorage;
use rustls::{ClientConfig, ServerConfig, SupportedProtocolVersion, version};
use rustls_pki_types::{ServerName, UnixTime};

use crate::{Authorities, Certificate, ClientVerifier, ExpectedName, ServerVerifier, provider};

pub use config::{Config, MinVersion, UnknownVersion};
pub use handshake::{
    Accepted, Acceptor, Connector, HANDSHAKE_TIMEOUT, HandshakeError, connect_unverified,
};
pub use identity::PeerIdentity;
pub use material::{FileProblem, TlsError, Warning, WarningKind};
pub use stream::Stream;

use handshake::Handshakes;
use material::{Contents, Material};

/// The TLS configuration of an agent. Clones share it.
#[derive(Clone)]
pub struct Tls(Arc<Inner>);

struct Inner {
    config: Config,
    current: ArcSwap<TlsConfigs>,
    /// What [`Tls::supply`] has put in place of files. It is locked while `current` is replaced.
    supplied: Mutex<Contents>,
    /// Handshakes with other members.
    rpc_handshakes: Arc<Handshakes>,
    /// Handshakes with HTTPS clients. They are counted separately, so that neither kind evicts the
    /// other.
    https_handshakes: Arc<Handshakes>,
    /// Handshakes with agents that ask for a certificate.
    applicant_handshakes: Arc<Handshakes>,
    /// The hashes of the public keys that are barred.
    revoked: watch::Sender<stream::RevokedKeys>,
}

/// The configurations of new connections, built from the files.
struct TlsConfigs {
    /// The settings with the paths of those files.
    source: Config,
    contents: Contents,
    applicant_server: Option<Arc<ServerConfig>>,
    rpc_server: Option<Arc<ServerConfig>>,
    https_server: Option<Arc<ServerConfig>>,
    client: Option<Arc<ClientConfig>>,
    authorities: Option<Authorities>,
    authority_certificates: Vec<Vec<u8>>,
    certificate: Option<Arc<dyn ResolvesClientCert>>,
    certificate_fields: Option<Certificate>,
    demands_server_name: bool,
}

/// Validated configurations that are not in use yet.
pub struct Prepared(Arc<TlsConfigs>);

impl Tls {
    /// Validates the settings and reads their files. Logs a warning for settings that are valid but
    /// probably unintended.
    ///
    /// # Errors
    /// If TLS is only partly configured, or a file is invalid; the text names the settings or the
    /// file.
    pub fn load(config: Config) -> Result<Self, TlsError> {
        for warning in config.check()? {
            tracing::warn!("{warning}");
        }
        let loaded = TlsConfigs::new(&config, Contents::new(), log)?;
        Ok(Self(Arc::new(Inner {
            config,
            current: ArcSwap::from_pointee(loaded),
            supplied: Mutex::default(),
            rpc_handshakes: Arc::default(),
            https_handshakes: Arc::default(),
            applicant_handshakes: Arc::default(),
            revoked: watch::Sender::default(),
        })))
    }

    /// Validates the settings and the files like [`Tls::load`], and returns the warnings about the files.
    ///
    /// # Errors
    /// As for [`Tls::load`].
    pub fn inspect(config: &Config) -> Result<Vec<Warning>, TlsError> {
        config.check()?;
        let mut warnings = Vec::new();
        TlsConfigs::new(config, Contents::new(), |warning| warnings.push(warning))?;
        Ok(warnings)
    }

    /// Reads the files again. New connections use their contents.
    ///
    /// # Errors
    /// If a file is invalid. Nothing has changed in that case.
    pub fn reload(&self) -> Result<(), TlsError> {
        self.reload_from(&self.0.current.load().source)
    }

    /// Reads the files named by `settings`. New connections use their contents. The other settings
    /// are ignored: they can't change while the agent runs.
    ///
    /// # Errors
    /// If a file is invalid, or TLS would be only partly configured with these files. Nothing has
    /// changed in that case.
    pub fn reload_from(&self, settings: &Config) -> Result<(), TlsError> {
        self.apply(self.prepare(settings)?);
        Ok(())
    }

    /// The first step of [`Tls::reload_from`]: reads and validates the files, and changes nothing.
    ///
    /// # Errors
    /// As for [`Tls::reload_from`].
    pub fn prepare(&self, settings: &Config) -> Result<Prepared, TlsError> {
        let config = self.0.config.with_files_of(settings);
        // The warnings were logged at the start.
        config.check()?;
        let supplied = self.0.supplied.lock().clone();
        Ok(Prepared(Arc::new(TlsConfigs::new(&config, supplied, log)?)))
    }

    /// The second step of [`Tls::reload_from`]: new connections use the prepared configurations.
    pub fn apply(&self, prepared: Prepared) {
        let supplied = self.0.supplied.lock();
        // A certificate may have been supplied since the first step.
        match prepared.0.with(&supplied) {
            Ok(configs) => self.0.current.store(configs),
            Err(error) => tracing::warn!("keeping the previous TLS files: {error}"),
        }
    }

    /// Uses these contents in place of the files with their paths, for new connections and in later reloads.
    ///
    /// The other files are not read again, so a renewed certificate needs no working disk.
    ///
    /// # Errors
    /// If the contents are invalid. Nothing has changed in that case.
    pub fn supply(&self, files: Vec<(PathBuf, String)>) -> Result<(), TlsError> {
        let mut supplied = self.0.supplied.lock();
        let mut new = supplied.clone();
        new.extend(files.into_iter().map(|(path, text)| (path, Arc::from(text.into_bytes()))));
        self.0.current.store(self.0.current.load_full().with(&new)?);
        *supplied = new;
        Ok(())
    }

    /// Returns the acceptor for TLS connections of other members; `None` on a client, and without a
    /// certificate.
    pub fn acceptor(&self) -> Option<Acceptor> {
        self.0.current.load().rpc_server.as_ref()?;
        Some(Acceptor::rpc(self.clone()))
    }

    /// Returns the acceptor for agents that ask for a certificate, and so show none; `None` without
    /// [`Config::admits_applicants`].
    pub fn applicant_acceptor(&self) -> Option<Acceptor> {
        self.0.current.load().applicant_server.as_ref()?;
        Some(Acceptor::applicants(self.clone()))
    }

    /// Replaces the barred keys, as SHA-256 hashes of their SubjectPublicKeyInfo. All streams to and from their holders fail.
    pub fn set_revoked(&self, hashes: BTreeSet<Vec<u8>>) {
        if *self.0.revoked.borrow() != hashes {
            self.0.revoked.send_replace(hashes);
        }
    }

    /// Completes when the peer's key is barred.
    pub async fn revoked(&self, peer: &PeerIdentity) {
        let Some(hash) = peer.key_hash() else { return std::future::pending().await };
        stream::revoked(self.0.revoked.subscribe(), hash).await;
    }

    /// Returns the acceptor for HTTPS connections; `None` if [`Config::https`] is not set.
    pub fn https_acceptor(&self) -> Option<Acceptor> {
        self.0.current.load().https_server.as_ref()?;
        Some(Acceptor::https(self.clone()))
    }

    /// Returns the connector for TLS connections to servers; `None` if calls are unencrypted.
    pub fn connector(&self) -> Option<Connector> {
        self.0.current.load().client.as_ref()?;
        Some(Connector::new(self.clone()))
    }

    /// Returns the current authorities and certificate of calls between members, for connections to other programs.
    pub fn credentials(&self) -> (Option<Authorities>, Option<Arc<dyn ResolvesClientCert>>) {
        let current = self.0.current.load();
        (current.authorities.clone(), current.certificate.clone())
    }

    /// Returns the certificates of the trusted authorities, in DER.
    pub fn authorities(&self) -> Vec<Vec<u8>> {
        self.0.current.load().authority_certificates.clone()
    }

    /// Returns the certificate that new connections use: that for members, or else that for HTTPS.
    pub fn certificate(&self) -> Option<Certificate> {
        self.0.current.load().certificate_fields.clone()
    }

    /// Whether members may call this agent without TLS. If not, listeners close unencrypted
    /// connections.
    pub fn accepts_plaintext(&self) -> bool {
        !self.0.config.verify_incoming
    }

    /// Whether only peers with a server certificate may send Raft messages; see
    /// [`PeerIdentity::is_server_of`].
    pub fn raft_needs_server_certificate(&self) -> bool {
        self.0.config.verify_server_hostname
    }

    /// Whether this server admits a new server only if that has the servers' name in its certificate, as this one has.
    ///
    /// It is false with `verify_server_hostname`, where each handshake demands the name.
    pub fn demands_server_name(&self) -> bool {
        self.0.current.load().demands_server_name
    }

    /// The settings from the start.
    pub fn config(&self) -> &Config {
        &self.0.config
    }
}

impl fmt::Debug for Prepared {
    /// Omits the keys.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Prepared").finish_non_exhaustive()
    }
}

impl fmt::Debug for Tls {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Tls").field(&self.0.config).finish()
    }
}

fn log(warning: Warning) {
    tracing::warn!("{}", warning.text);
}

impl TlsConfigs {
    /// Returns these configurations with other contents for some files.
    fn with(self: Arc<Self>, files: &Contents) -> Result<Arc<Self>, TlsError> {
        if files.iter().all(|(path, bytes)| self.contents.get(path) == Some(bytes)) {
            return Ok(self);
        }
        let mut contents = self.contents.clone();
        contents.extend(files.clone());
        Self::new(&self.source, contents, log).map(Arc::new)
    }

    /// Reads the files that `contents` lacks.
    fn new(
        config: &Config,
        mut contents: Contents,
        warn: impl FnMut(Warning),
    ) -> Result<Self, TlsError> {
        let provider = provider();
        let https = config.for_https();
        let material = Material::read(config, &provider, &mut contents)?;
        let demands_server_name = config.infers_server_name && material.has_server_name(config);
        if config.infers_server_name && config.verify_incoming && !demands_server_name {
            let name = config.server_certificate_name(&config.datacenter);
            return Err(TlsError::Inconsistent(format!(
                "this server's certificate is not valid for {name}, so any agent's certificate would make a server, \
                 which gets all secrets; give each server a certificate from 'consul tls cert create -server', or set \
                 verify_server_hostname = false"
            )));
        }
        let https_material = config
            .https_override
            .as_ref()
            .map(|https| Material::read(https, &provider, &mut contents))
            .transpose()?;
        let mut warnings = material.warnings(config, UnixTime::now());
        if let Some(material) = &https_material
            && https.cert_file != config.cert_file
        {
            // Members never see this certificate, so any authority may have signed it.
            let alone = Config { cert_file: https.cert_file.clone(), ..Config::default() };
            warnings.extend(material.warnings(&alone, UnixTime::now()));
        }
        warnings.into_iter().for_each(warn);
        let https_material = https_material.as_ref().unwrap_or(&material);
        let undated = |roots: Authorities| {
            config
                .undated
                .iter()
                .fold(roots, |roots, (name, all)| roots.ignoring_dates_of(name.clone(), *all))
        };
        let members = Material { roots: material.roots.clone().map(undated), ..material.clone() };
        let https_versions = versions(https.min_version);
        let versions = versions(config.min_version);
        Ok(Self {
            source: config.clone(),
            demands_server_name,
            contents,
            applicant_server: (config.admits_applicants)
                .then(|| server_config(&material, ClientAuth::None, &provider, versions))
                .transpose()?
                .flatten(),
            authorities: material.roots.clone(),
            authority_certificates: material.authorities.iter().map(|it| it.to_vec()).collect(),
            certificate: material.identity.as_ref().map(|own| Arc::clone(&own.client_resolver)),
            certificate_fields: material.certificate().or_else(|| https_material.certificate()),
            rpc_server: (config.server)
                .then(|| server_config(&members, ClientAuth::rpc(config), &provider, versions))
                .transpose()?
                .flatten(),
            https_server: (config.https)
                .then(|| {
                    server_config(
                        https_material,
                        ClientAuth::https(https),
                        &provider,
                        https_versions,
                    )
                })
                .transpose()?
                .flatten()
                .map(with_http_protocols),
            client: (config.verifies_outgoing())
                .then(|| client_config(&members, config, &provider, versions))
                .transpose()?
                .flatten(),
        })
    }
}

/// Whether a listener requests a certificate from clients.
#[derive(Clone, Copy, PartialEq, Eq)]
enum ClientAuth {
    None,
    /// Requested, but clients without one are accepted.
    Optional,
    Required,
}

impl ClientAuth {
    fn rpc(config: &Config) -> Self {
        if config.verify_incoming {
            Self::Required
        } else if config.verify_server_hostname {
            // The certificate decides whether the peer may send Raft messages.
            Self::Optional
        } else {
            Self::None
        }
    }

    fn https(config: &Config) -> Self {
        if config.verify_incoming {
            Self::Required
        } else {
            // Browsers would ask their users for a certificate.
            Self::None
        }
    }
}

fn versions(min: MinVersion) -> &'static [&'static SupportedProtocolVersion] {
    static BOTH: [&SupportedProtocolVersion; 2] = [&version::TLS13, &version::TLS12];
    match min {
        MinVersion::Tls10 | MinVersion::Tls11 | MinVersion::Tls12 => &BOTH,
        MinVersion::Tls13 => &BOTH[..1],
    }
}

fn server_config(
    material: &Material,
    client_auth: ClientAuth,
    provider: &Arc<CryptoProvider>,
    versions: &[&'static SupportedProtocolVersion],
) -> Result<Option<Arc<ServerConfig>>, TlsError> {
    let Some(own) = &material.identity else {
        return Ok(None);
    };
    let builder = ServerConfig::builder_with_provider(Arc::clone(provider))
        .with_protocol_versions(versions)
        .map_err(TlsError::cryptography)?;
    let builder = match (&material.roots, client_auth) {
        (None, _) | (_, ClientAuth::None) => builder.with_no_client_auth(),
        (Some(roots), _) => {
            let is_mandatory = client_auth != ClientAuth::Optional;
            let verifier =
                ClientVerifier::new(roots.clone(), is_mandatory).map_err(TlsError::cryptography)?;
            builder.with_client_cert_verifier(Arc::new(verifier))
        }
    };
    let mut server = builder.with_cert_resolver(Arc::clone(&own.resolver));
    if client_auth != ClientAuth::None {
        // A resumed session could outlive the client's certificate.
        server.session_storage = Arc::new(NoServerSessionStorage {});
        server.send_tls13_tickets = 0;
    }
    Ok(Some(Arc::new(server)))
}

/// Offers the versions of HTTP (RFC 7301). A client that names only other protocols fails its handshake.
fn with_http_protocols(mut server: Arc<ServerConfig>) -> Arc<ServerConfig> {
    Arc::make_mut(&mut server).alpn_protocols =
        ["h2", "http/1.1", "http/1.0"].map(|it| it.as_bytes().to_vec()).into();
    server
}

fn client_config(
    material: &Material,
    config: &Config,
    provider: &Arc<CryptoProvider>,
    versions: &[&'static SupportedProtocolVersion],
) -> Result<Option<Arc<ClientConfig>>, TlsError> {
    let Some(roots) = &material.roots else {
        return Ok(None);
    };
    let expected = if config.verify_server_hostname {
        ExpectedName::Dialled
    } else {
        match &config.server_name {
            Some(name) => ServerName::try_from(name.clone())
                .map(ExpectedName::Fixed)
                .map_err(|_| TlsError::ServerName(name.clone()))?,
            // Certificates of members don't necessarily contain their names.
            None => ExpectedName::Any,
        }
    };
    let verifier = ServerVerifier::new(roots.clone(), expected);
    let builder = ClientConfig::builder_with_provider(Arc::clone(provider))
        .with_protocol_versions(versions)
        .map_err(TlsError::cryptography)?
        // Custom verifiers can be dangerous. This one always verifies the chain, and the name as
        // configured.
        .dangerous()
        .with_custom_certificate_verifier(Arc::new(verifier));
    let mut client = match &material.identity {
        Some(own) => builder.with_client_cert_resolver(Arc::clone(&own.client_resolver)),
        None => builder.with_no_client_auth(),
    };
    // Connections between members are few and long-lived, so each one has a full handshake.
    client.resumption = Resumption::disabled();
    Ok(Some(Arc::new(client)))
}
