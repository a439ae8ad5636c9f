//! Trusted certificates.

use std::{env, fs};

use ring::digest::{SHA256, digest};
use rustls::client::verify_server_cert_signed_by_trust_anchor;
use rustls::server::ParsedCertificate;
use rustls::{Error, RootCertStore};
use rustls_pki_types::{CertificateDer, UnixTime};
use wire::pem::PemError;

use crate::rejection::RejectedCertificate;
use crate::{Certificate, Purpose, provider};

/// Trusted certificates: authorities, and certificates that are trusted themselves.
#[derive(Clone, Debug)]
pub struct Authorities {
    pub(crate) roots: RootCertStore,
    /// Sorted SHA-256 fingerprints of the certificates. `roots` keeps only their names and keys.
    fingerprints: Vec<[u8; 32]>,
    /// Where they come from, for error messages.
    pub(crate) source: String,
    /// The names in whose certificates the dates don't count, each with whether that includes the end.
    undated: Vec<(String, bool)>,
}

/// The system has no usable certificate authority.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "the system's certificate authorities can't be used: none were found; install their package (ca-certificates), or name a file of them in SSL_CERT_FILE"
)]
pub struct NoSystemAuthorities;

impl Authorities {
    /// Creates an empty set. `source` is used in error messages, for example `the authorities of /etc/consul/ca.pem`.
    pub fn new(source: impl Into<String>) -> Self {
        let (fingerprints, undated) = Default::default();
        Self { roots: RootCertStore::empty(), fingerprints, source: source.into(), undated }
    }

    /// Accepts certificates for this name before their start, and with `even_expired` after their end.
    ///
    /// That is for an authority that renews and bars by key, so that the dates would only let one wrong clock cut agents off.
    #[must_use]
    pub fn ignoring_dates_of(mut self, name: String, even_expired: bool) -> Self {
        self.undated.push((name, even_expired));
        self
    }

    /// Returns the time at which a chain is verified.
    pub(crate) fn time_for(
        &self,
        end: &CertificateDer<'_>,
        between: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> UnixTime {
        let read = (!self.undated.is_empty()).then_some(end).and_then(|it| Certificate::read(it));
        let Some(read) = read else { return now };
        let is_undated = |(name, even_expired): &(String, bool)| {
            read.names.contains(name) && (*even_expired || now.as_secs() <= read.not_after)
        };
        if !self.undated.iter().any(is_undated) {
            return now;
        }
        let starts = between.iter().filter_map(|it| Certificate::read(it)).map(|it| it.not_before);
        let time = starts.fold(read.not_before.max(now.as_secs()), u64::max).min(read.not_after);
        UnixTime::since_unix_epoch(std::time::Duration::from_secs(time))
    }

    /// Loads the certificate authorities of the system, or those in `SSL_CERT_FILE` and `SSL_CERT_DIR`.
    ///
    /// # Errors
    /// If there are none.
    pub fn from_system() -> Result<Self, NoSystemAuthorities> {
        let mut found = rustls_native_certs::load_native_certs();
        found.certs.extend(read_cert_file().unwrap_or_default());
        found.certs.sort_unstable_by(|a, b| a[..].cmp(b));
        found.certs.dedup();
        for error in &found.errors {
            tracing::warn!("reading the system's certificate authorities: {error}");
        }
        let mut authorities = Self::new("the system's certificate authorities");
        for certificate in found.certs {
            // An unusable certificate doesn't prevent the use of the others.
            if let Err(cause) = authorities.add(certificate) {
                tracing::debug!("ignoring one of the system's certificate authorities: {cause}");
            }
        }
        if authorities.roots.is_empty() {
            return Err(NoSystemAuthorities);
        }
        Ok(authorities)
    }

    /// Adds a trusted certificate.
    ///
    /// # Errors
    /// If it can't be parsed.
    pub fn add(&mut self, certificate: CertificateDer<'_>) -> Result<(), Error> {
        let fingerprint = fingerprint(&certificate);
        self.roots.add(certificate.into_owned())?;
        if let Err(place) = self.fingerprints.binary_search(&fingerprint) {
            self.fingerprints.insert(place, fingerprint);
        }
        Ok(())
    }

    /// Verifies that a server's certificate is trusted. Doesn't check its names.
    ///
    /// # Errors
    /// If it isn't trusted; [`reason`](crate::reason) returns the text.
    pub fn verify_server(
        &self,
        certificate: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<(), Error> {
        let algorithms = provider().signature_verification_algorithms;
        let now = self.time_for(certificate, intermediates, now);
        let verified = ParsedCertificate::try_from(certificate).and_then(|parsed| {
            verify_server_cert_signed_by_trust_anchor(
                &parsed,
                &self.roots,
                intermediates,
                now,
                algorithms.all,
            )
        });
        verified.or_else(|error| {
            let refused = RejectedCertificate {
                certificate,
                intermediates,
                purpose: Purpose::Server,
                source: &self.source,
                now,
            };
            self.accept_if_trusted(&refused, error)
        })
    }

    /// Accepts a certificate whose chain was rejected if it is itself trusted, within its validity period and for its purpose.
    /// Otherwise returns `reason` with a readable text.
    pub(crate) fn accept_if_trusted(
        &self,
        refused: &RejectedCertificate<'_>,
        reason: Error,
    ) -> Result<(), Error> {
        let der = refused.certificate;
        let is_trusted = self.fingerprints.binary_search(&fingerprint(der)).is_ok();
        let is_valid = |read: Certificate| {
            read.is_valid_at(refused.now.as_secs()) && read.is_for(refused.purpose)
        };
        // If rustls can't parse the certificate, it can't verify that the peer has its key.
        if is_trusted
            && ParsedCertificate::try_from(der).is_ok()
            && Certificate::read(der).is_some_and(is_valid)
        {
            Ok(())
        } else {
            Err(refused.explain(reason))
        }
    }
}

/// Reads `SSL_CERT_FILE` again, because the library silently skips certificates in UTF-16 or after a byte-order mark.
///
/// The library reports a file that is unreadable or damaged.
fn read_cert_file() -> Option<Vec<CertificateDer<'static>>> {
    let path = env::var_os("SSL_CERT_FILE")?;
    // A pipe can be read only once.
    fs::metadata(&path).ok().filter(|it| it.is_file() && it.len() <= wire::pem::FILE_BYTES_MAX)?;
    let certificates = wire::pem::certificates(&fs::read(path).ok()?);
    if let Err(error @ PemError::MisplacedBoundary(_)) = certificates {
        tracing::warn!("certificates in SSL_CERT_FILE are skipped: {error}");
    }
    certificates.ok()
}

fn fingerprint(certificate: &[u8]) -> [u8; 32] {
    let mut bytes = [0; 32];
    bytes.copy_from_slice(digest(&SHA256, certificate).as_ref());
    bytes
}
