//! TLS options of a client: trusted authorities and the client certificate.

use std::fs::File;
use std::io::{self, Read};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use rustls::client::danger::ServerCertVerifier;
use rustls::{ClientConfig, RootCertStore};
use rustls_pki_types::{CertificateDer, ServerName};
use tls::{Authorities, ExpectedName, InsecureServerVerifier, ServerVerifier};
use wire::pem::{self, FILE_BYTES_MAX};

use crate::{Address, Error};

/// TLS options for HTTPS addresses. The default trusts the system's authorities and presents no certificate.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Tls {
    /// A PEM file with the authorities to trust, instead of the system's.
    pub ca_file: Option<PathBuf>,
    /// A folder of such files, which are trusted in addition to `ca_file`.
    pub ca_path: Option<PathBuf>,
    /// A PEM file with the client certificate, followed by its intermediate certificates.
    pub cert_file: Option<PathBuf>,
    /// A PEM file with the key of the client certificate.
    pub key_file: Option<PathBuf>,
    /// The name that the agent's certificate must have. Default: the host in the address.
    ///  It is not sent to the agent as SNI.
    pub server_name: Option<String>,
    /// Whether every certificate is accepted. This makes man-in-the-middle attacks possible.
    pub skip_verification: bool,
}

impl Tls {
    /// Builds the TLS configuration for connections to this address.
    ///
    /// Plain HTTP needs one as well, because the HTTP library has no usable default; it reads no file then.
    pub(crate) fn client_config(&self, address: &Address) -> Result<ClientConfig, Error> {
        let builder = ClientConfig::builder_with_provider(tls::provider())
            .with_safe_default_protocol_versions()
            .map_err(|reason| Error::Tls(reason.to_string()))?;
        if !matches!(address, Address::Https(_)) {
            // Never used for a handshake.
            return Ok(builder
                .with_root_certificates(RootCertStore::empty())
                .with_no_client_auth());
        }
        let builder = builder.dangerous().with_custom_certificate_verifier(self.verifier()?);
        let mut config = match (&self.cert_file, &self.key_file) {
            (None, None) => builder.with_no_client_auth(),
            (Some(cert), Some(key)) => {
                let chain = certificates(CERTIFICATE, cert)?;
                let client_certificate = chain.first().cloned();
                let private = pem::private_key(&read(KEY, key)?)
                    .map_err(|reason| file_error(KEY, key, reason))?;
                builder.with_client_auth_cert(chain, private).map_err(|reason| match reason {
                    rustls::Error::InconsistentKeys(_) => {
                        let of = format!("doesn't match the certificate in {}", cert.display());
                        file_error(KEY, key, of)
                    }
                    rustls::Error::InvalidCertificate(_) => {
                        let reason = match &client_certificate {
                            Some(client_certificate) => tls::explain(client_certificate, reason),
                            None => reason,
                        };
                        file_error(CERTIFICATE, cert, tls::reason(&reason))
                    }
                    _ => file_error(KEY, key, reason),
                })?
            }
            (Some(_), None) => {
                return Err(Error::Tls("a client certificate needs its key".to_owned()));
            }
            (None, Some(_)) => {
                return Err(Error::Tls("a client key needs its certificate".to_owned()));
            }
        };
        // The host in the address is not the name of the agent, so don't send it as SNI.
        config.enable_sni = self.server_name.is_none();
        Ok(config)
    }

    fn verifier(&self) -> Result<Arc<dyn ServerCertVerifier>, Error> {
        if self.skip_verification {
            return Ok(Arc::new(InsecureServerVerifier::new()));
        }
        let authorities = match self.authorities()? {
            Some(authorities) => authorities,
            None => Authorities::from_system().map_err(|error| Error::Tls(error.to_string()))?,
        };
        let expected = match &self.server_name {
            None => ExpectedName::Dialled,
            Some(name) => ServerName::try_from(name.clone())
                .map(ExpectedName::Fixed)
                .map_err(|_| Error::Tls(format!("{name:?} can't be the name in a certificate")))?,
        };
        Ok(Arc::new(ServerVerifier::new(authorities, expected)))
    }

    /// Reads the authorities to trust; `None` for the system's.
    fn authorities(&self) -> Result<Option<Authorities>, Error> {
        let named: Vec<_> = self.ca_file.iter().chain(&self.ca_path).collect();
        if named.is_empty() {
            return Ok(None);
        }
        let named: Vec<_> = named.iter().map(|path| path.display().to_string()).collect();
        let mut authorities =
            Authorities::new(format!("the authorities of {}", named.join(" and ")));
        let mut files: Vec<PathBuf> = self.ca_file.iter().cloned().collect();
        if let Some(folder) = &self.ca_path {
            files.extend(files_of(folder)?);
        }
        for file in files {
            for authority in certificates(AUTHORITIES, &file)? {
                authorities
                    .add(authority)
                    .map_err(|error| file_error(AUTHORITIES, &file, error))?;
            }
        }
        Ok(Some(authorities))
    }
}

/// The maximum number of files in a folder of authorities.
const FILES_MAX: usize = 1000;

/// Returns the files of a folder of authorities, at least one. Hidden files are ignored.
fn files_of(folder: &Path) -> Result<Vec<PathBuf>, Error> {
    let failed = |reason: io::Error| file_error(AUTHORITIES, folder, reason);
    let mut files = Vec::new();
    for entry in std::fs::read_dir(folder).map_err(failed)? {
        let entry = entry.map_err(failed)?;
        let is_hidden = entry.file_name().as_encoded_bytes().starts_with(b".");
        if !is_hidden && !entry.path().is_dir() {
            files.push(entry.path());
        }
        if files.len() > FILES_MAX {
            return Err(file_error(AUTHORITIES, folder, format!("more than {FILES_MAX} files")));
        }
    }
    if files.is_empty() {
        return Err(file_error(AUTHORITIES, folder, "the folder contains no files"));
    }
    files.sort();
    Ok(files)
}

const AUTHORITIES: &str = "CA file";
const CERTIFICATE: &str = "client certificate";
const KEY: &str = "client key";

fn file_error(what: &'static str, file: &Path, why: impl std::fmt::Display) -> Error {
    Error::File { what, file: file.to_owned(), why: why.to_string() }
}

fn certificates(what: &'static str, file: &Path) -> Result<Vec<CertificateDer<'static>>, Error> {
    pem::certificates(&read(what, file)?).map_err(|error| file_error(what, file, error))
}

fn read(what: &'static str, file: &Path) -> Result<Vec<u8>, Error> {
    let mut bytes = Vec::new();
    let size =
        File::open(file).and_then(|opened| opened.take(FILE_BYTES_MAX + 1).read_to_end(&mut bytes));
    match size {
        Ok(size) if size as u64 <= FILE_BYTES_MAX => Ok(bytes),
        Ok(_) => Err(file_error(what, file, format!("larger than {FILE_BYTES_MAX} bytes"))),
        Err(error) if error.kind() == io::ErrorKind::NotFound => {
            Err(file_error(what, file, "no such file or directory"))
        }
        Err(error) => Err(file_error(what, file, error)),
    }
}
