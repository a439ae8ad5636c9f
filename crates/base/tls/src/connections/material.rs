//! Reads and validates the files with certificates and keys.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::{self, Read};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use rustls::client::ResolvesClientCert;
use rustls::crypto::CryptoProvider;
use rustls::server::{ParsedCertificate, ResolvesServerCert};
use rustls::sign::{CertifiedKey, SingleCertAndKey};
use rustls::{Error, InconsistentKeys};
use rustls_pki_types::{CertificateDer, UnixTime};
use wire::pem::{self, FILE_BYTES_MAX, PemError};

use super::{Config, PeerIdentity};
use crate::{Authorities, Certificate};

/// A warning about a certificate that other members will reject.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Warning {
    /// What it is about.
    pub kind: WarningKind,
    /// The message, which names the setting and the file.
    pub text: String,
}

/// The subject of a [`Warning`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum WarningKind {
    /// An authority is outside of its validity period.
    Authority,
    /// The agent's certificate is outside of its validity period, or lacks a server's name.
    Invalid,
    /// The authorities don't accept the agent's certificate as a server's.
    Untrusted,
}

/// Why TLS can't be configured.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum TlsError {
    /// The settings are inconsistent, or would leave connections unencrypted that they seem to
    /// protect.
    #[error("{0}")]
    Inconsistent(String),
    /// A file is invalid.
    #[error("{setting} {}: {problem}", file.display())]
    File {
        /// The setting that names the file.
        setting: &'static str,
        /// The path of the file.
        file: PathBuf,
        /// What is wrong with it.
        problem: FileProblem,
    },
    /// The setting `server_name` is not a valid name.
    #[error("invalid server_name {0:?}")]
    ServerName(String),
    /// The TLS library rejected the configuration.
    #[error("cannot set up TLS: {0}")]
    Cryptography(String),
}

/// What is wrong with a file.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum FileProblem {
    /// It can't be read.
    #[error("{0}")]
    Unreadable(#[source] io::Error),
    /// It exceeds the size limit.
    #[error("larger than {FILE_BYTES_MAX} bytes")]
    TooLarge,
    /// It doesn't contain the expected PEM sections.
    #[error("{0}")]
    Pem(#[source] PemError),
    /// A certificate in it is invalid.
    #[error("invalid certificate {number}: {why}")]
    Certificate {
        /// The position in the file, from 1.
        number: usize,
        /// The reason.
        why: String,
    },
    /// The private key is invalid or of an unsupported type.
    #[error("unsupported private key: {0}")]
    Key(String),
    /// The key belongs to another certificate.
    #[error("the key doesn't match the certificate in {}", .0.display())]
    Mismatch(PathBuf),
}

impl TlsError {
    pub(super) fn cryptography(reason: impl std::fmt::Display) -> Self {
        Self::Cryptography(reason.to_string())
    }
}

/// The bytes of files. One that is here is not read again.
pub(super) type Contents = BTreeMap<PathBuf, Arc<[u8]>>;

/// The contents of the configured files.
#[derive(Clone)]
pub(super) struct Material {
    pub(super) roots: Option<Authorities>,
    pub(super) identity: Option<Identity>,
    pub(super) authorities: Vec<CertificateDer<'static>>,
}

/// This agent's certificate with its key.
#[derive(Clone)]
pub(super) struct Identity {
    pub(super) resolver: Arc<dyn ResolvesServerCert>,
    pub(super) client_resolver: Arc<dyn ResolvesClientCert>,
    chain: Vec<CertificateDer<'static>>,
}

impl Material {
    /// Returns the fields of the agent's own certificate.
    pub(super) fn certificate(&self) -> Option<Certificate> {
        Certificate::read(self.identity.as_ref()?.chain.first()?)
    }

    /// Returns whether the agent's own certificate is valid for the name of its datacenter's servers.
    pub(super) fn has_server_name(&self, config: &Config) -> bool {
        let chain = self.identity.as_ref().map(|own| own.chain.as_slice());
        PeerIdentity::from_chain(chain).is_server_of(&config.datacenter, &config.domain)
    }

    pub(super) fn read(
        config: &Config,
        provider: &CryptoProvider,
        contents: &mut Contents,
    ) -> Result<Self, TlsError> {
        let mut authorities = Vec::new();
        let mut roots = None;
        if let Some((setting, path)) = config.authorities() {
            let mut files =
                if config.ca_file.is_some() { vec![path.clone()] } else { files_in(path)? };
            let issuer = config.issuer_file.clone();
            files.extend(issuer.filter(|file| contents.contains_key(file) || file.exists()));
            let mut store = Authorities::new(format!("the authorities of {}", path.display()));
            for file in &files {
                for (place, authority) in
                    certificates(setting, file, contents)?.into_iter().enumerate()
                {
                    store
                        .add(authority.clone())
                        .map_err(|error| bad_certificate(setting, file, place, &error))?;
                    authorities.push(authority);
                }
            }
            roots = Some(store);
        }
        let own = match (&config.cert_file, &config.key_file) {
            (Some(cert), Some(key)) => Some(Identity::read(cert, key, provider, contents)?),
            _ => None,
        };
        Ok(Self { roots, identity: own, authorities })
    }

    /// Returns warnings about certificates that other members will reject.
    pub(super) fn warnings(&self, config: &Config, now: UnixTime) -> Vec<Warning> {
        let mut warnings = Vec::new();
        let mut check_validity = |kind, setting: &str, file: &Path, der: &[u8]| {
            let why = match Certificate::read(der) {
                Some(read) if read.not_after < now.as_secs() => "the certificate has expired",
                Some(read) if read.not_before > now.as_secs() => "the certificate is not valid yet",
                Some(_) => return,
                None => "cannot read the certificate's validity period",
            };
            warnings.push(Warning { kind, text: format!("{setting} {}: {why}", file.display()) });
        };
        if let Some((setting, path)) = config.authorities() {
            for authority in &self.authorities {
                check_validity(WarningKind::Authority, setting, path, authority);
            }
        }
        let Some((own, cert_file)) = self.identity.as_ref().zip(config.cert_file.as_ref()) else {
            return warnings;
        };
        let Some((end, between)) = own.chain.split_first() else {
            return warnings;
        };
        check_validity(WarningKind::Invalid, "cert_file", cert_file, end);

        let file = cert_file.display();
        if let (Some(roots), Some((_, ca))) = (&self.roots, config.authorities()) {
            // Its validity period was checked above.
            let is_valid = Certificate::read(end).is_some_and(|it| it.is_valid_at(now.as_secs()));
            if is_valid && let Err(error) = roots.verify_server(end, between, now) {
                let text = format!(
                    "cert_file {file}: members that trust only {} will reject this certificate: {}",
                    ca.display(),
                    crate::reason(&error)
                );
                warnings.push(Warning { kind: WarningKind::Untrusted, text });
            }
        }
        if config.server && config.verify_server_hostname && !self.has_server_name(config) {
            let name = config.server_certificate_name(&config.datacenter);
            let text = format!(
                "cert_file {file}: members with verify_server_hostname will reject this certificate: it is not valid for {name}"
            );
            warnings.push(Warning { kind: WarningKind::Invalid, text });
        }
        warnings
    }
}

impl Identity {
    fn read(
        cert: &Path,
        key: &Path,
        provider: &CryptoProvider,
        contents: &mut Contents,
    ) -> Result<Self, TlsError> {
        let chain = certificates("cert_file", cert, contents)?;
        for (place, certificate) in chain.iter().enumerate() {
            ParsedCertificate::try_from(certificate)
                .map_err(|error| crate::explain(certificate, error))
                .map_err(|error| bad_certificate("cert_file", cert, place, &error))?;
        }
        let bad_key =
            |problem| TlsError::File { setting: "key_file", file: key.to_owned(), problem };
        let der = pem::private_key(&read("key_file", key, contents)?)
            .map_err(|error| bad_key(FileProblem::Pem(error)))?;
        let signer = provider
            .key_provider
            .load_private_key(der)
            .map_err(|error| bad_key(FileProblem::Key(error.to_string())))?;
        let certified = CertifiedKey::new(chain.clone(), signer);
        match certified.keys_match() {
            // Some providers don't expose the public key.
            Ok(()) | Err(Error::InconsistentKeys(InconsistentKeys::Unknown)) => {}
            Err(_) => return Err(bad_key(FileProblem::Mismatch(cert.to_owned()))),
        }
        let single = Arc::new(SingleCertAndKey::from(certified));
        Ok(Self {
            resolver: Arc::clone(&single) as Arc<dyn ResolvesServerCert>,
            client_resolver: single,
            chain,
        })
    }
}

/// Lists the files of `ca_path`, without those of subdirectories.
fn files_in(directory: &Path) -> Result<Vec<PathBuf>, TlsError> {
    const FILES_MAX: usize = 1000;
    let bad = |error| TlsError::File {
        setting: "ca_path",
        file: directory.to_owned(),
        problem: FileProblem::Unreadable(error),
    };
    let paths = directory.read_dir().map_err(bad)?.map(|entry| entry.map(|entry| entry.path()));
    let files = paths.filter(|path| !path.as_ref().is_ok_and(|path| path.is_dir()));
    let mut files = files.take(FILES_MAX + 1).collect::<io::Result<Vec<_>>>().map_err(bad)?;
    if !(1..=FILES_MAX).contains(&files.len()) {
        return Err(bad(io::Error::other(format!(
            "expected 1 to {FILES_MAX} files with certificates"
        ))));
    }
    files.sort();
    Ok(files)
}

fn certificates(
    setting: &'static str,
    file: &Path,
    contents: &mut Contents,
) -> Result<Vec<CertificateDer<'static>>, TlsError> {
    pem::certificates(&read(setting, file, contents)?).map_err(|error| TlsError::File {
        setting,
        file: file.to_owned(),
        problem: FileProblem::Pem(error),
    })
}

fn bad_certificate(setting: &'static str, file: &Path, place: usize, why: &Error) -> TlsError {
    TlsError::File {
        setting,
        file: file.to_owned(),
        problem: FileProblem::Certificate { number: place + 1, why: crate::reason(why) },
    }
}

/// Reads a file of limited size.
fn read(
    setting: &'static str,
    file: &Path,
    contents: &mut Contents,
) -> Result<Arc<[u8]>, TlsError> {
    if let Some(known) = contents.get(file) {
        return Ok(Arc::clone(known));
    }
    let bad = |problem| TlsError::File { setting, file: file.to_owned(), problem };
    let unreadable = |error| bad(FileProblem::Unreadable(error));
    let mut bytes = Vec::new();
    File::open(file)
        .map_err(unreadable)?
        .take(FILE_BYTES_MAX + 1)
        .read_to_end(&mut bytes)
        .map_err(unreadable)?;
    if bytes.len() as u64 > FILE_BYTES_MAX {
        return Err(bad(FileProblem::TooLarge));
    }
    Ok(Arc::clone(contents.entry(file.to_owned()).or_insert(bytes.into())))
}
