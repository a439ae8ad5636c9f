//! Error messages for rejected certificates, with subject, reason and remedy.

use std::error::Error as StdError;
use std::fmt;
use std::io;
use std::sync::Arc;
use std::time::{Duration, UNIX_EPOCH};

use rustls::{AlertDescription, CertificateError, Error, OtherError};
use rustls_pki_types::{CertificateDer, ServerName, UnixTime};

use crate::{Certificate, Purpose};

/// A rejected certificate, with the data it was verified against.
pub(crate) struct RejectedCertificate<'a> {
    pub(crate) certificate: &'a CertificateDer<'a>,
    pub(crate) intermediates: &'a [CertificateDer<'a>],
    pub(crate) purpose: Purpose,
    /// Where the trusted certificates come from, for the message.
    pub(crate) source: &'a str,
    pub(crate) now: UnixTime,
}

/// A cause of a rejected certificate that the settings of the verifying side can mend.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Mismatch {
    /// None of the trusted authorities has signed the certificate.
    Authority,
    /// The certificate is for other names.
    Name,
}

/// Error with a message for users, within an error of rustls.
struct ErrorText(String, Option<Mismatch>);

/// Prints the plain message, since rustls formats errors of this kind with `Debug`.
impl fmt::Debug for ErrorText {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

impl fmt::Display for ErrorText {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

impl StdError for ErrorText {}

fn invalid_certificate(text: String, mismatch: Option<Mismatch>) -> Error {
    let inner = OtherError(Arc::new(ErrorText(text, mismatch)));
    Error::InvalidCertificate(CertificateError::Other(inner))
}

impl Mismatch {
    /// Returns the mismatch behind an error of a handshake, if there is one.
    pub fn of(error: &Error) -> Option<Self> {
        let Error::InvalidCertificate(CertificateError::Other(OtherError(inner))) = error else {
            return None;
        };
        inner.downcast_ref::<ErrorText>()?.1
    }
}

impl RejectedCertificate<'_> {
    /// Adds a message for users to an error about the certificate. Returns other errors unchanged.
    pub(crate) fn explain(&self, reason: Error) -> Error {
        match reason {
            Error::InvalidCertificate(reason) => {
                let mismatch = self.is_untrusted(&reason).then_some(Mismatch::Authority);
                invalid_certificate(self.text(&reason), mismatch)
            }
            other => other,
        }
    }

    fn is_untrusted(&self, reason: &CertificateError) -> bool {
        match reason {
            CertificateError::UnknownIssuer | CertificateError::BadSignature => true,
            // An authority's own certificate is accepted only if it is itself trusted.
            CertificateError::Other(_) => {
                Certificate::read(self.certificate).is_some_and(|read| read.is_authority)
            }
            _ => false,
        }
    }

    fn text(&self, reason: &CertificateError) -> String {
        let Some(read) = Certificate::read(self.certificate) else {
            return format!("the certificate is malformed ({reason}): create a new one");
        };
        let (subject, source, now) = (quoted_subject(&read), self.source, self.now.as_secs());
        match reason {
            CertificateError::Expired | CertificateError::ExpiredContext { .. } => {
                let expired = self.find_in_chain(read, |read| read.not_after < now);
                format!(
                    "{} has expired on {}: renew it",
                    self::quoted_subject(&expired),
                    date(expired.not_after)
                )
            }
            CertificateError::NotValidYet | CertificateError::NotValidYetContext { .. } => {
                let early = self.find_in_chain(read, |read| read.not_before > now);
                format!(
                    "{} is not valid before {}, but the clock of this machine is at {}: set the clock, or wait",
                    self::quoted_subject(&early),
                    date(early.not_before),
                    date(now)
                )
            }
            CertificateError::InvalidPurpose | CertificateError::InvalidPurposeContext { .. } => {
                let (peer_role, usage) = match self.purpose {
                    Purpose::Server => ("servers", "serverAuth"),
                    Purpose::Client => ("clients", "clientAuth"),
                };
                format!(
                    "{subject} is not valid for {peer_role}: create one whose extendedKeyUsage includes {usage}, or is absent"
                )
            }
            CertificateError::UnknownIssuer if read.subject == read.issuer => {
                format!("{subject} is self-signed and not among {source}: add it there")
            }
            CertificateError::UnknownIssuer => format!(
                "{subject} was issued by {:?}, which is neither among {source} nor in the chain of the peer: add that authority there, or append the intermediate certificates to the peer's certificate file",
                read.issuer
            ),
            CertificateError::BadSignature => format!(
                "{subject} names {:?} as its issuer, but was not signed by the authority of that name among {source}: add the one that signed it, or use a certificate from the trusted one",
                read.issuer
            ),
            _ if read.version < 3 => format!(
                "{subject} has X.509 version {}, which is not supported: create one of version 3, for example with openssl req -x509 -addext",
                read.version
            ),
            _ if read.is_authority => format!(
                "{subject} is a CA certificate (CA:TRUE) and not itself among {source}: add it there, or use it to sign another certificate for this purpose"
            ),
            other => format!("{subject} can't be used: {other}"),
        }
    }

    /// Returns the first certificate of the chain that matches.
    fn find_in_chain(
        &self,
        end: Certificate,
        is_cause: impl Fn(&Certificate) -> bool,
    ) -> Certificate {
        if is_cause(&end) {
            return end;
        }
        let mut chain = self.intermediates.iter().filter_map(|der| Certificate::read(der));
        chain.find(is_cause).unwrap_or(end)
    }
}

/// Adds a message for users to an error about a certificate without a chain.
pub fn explain(certificate: &CertificateDer<'_>, reason: Error) -> Error {
    let refused = RejectedCertificate {
        certificate,
        intermediates: &[],
        purpose: Purpose::Server,
        source: "the trusted authorities",
        now: UnixTime::now(),
    };
    refused.explain(reason)
}

/// Returns the error for a certificate that isn't valid for the expected name.
pub(crate) fn wrong_name(certificate: &CertificateDer<'_>, expected: &ServerName<'_>) -> Error {
    let expected = expected.to_str();
    let Some(read) = Certificate::read(certificate) else {
        return invalid_certificate(format!("the certificate is not valid for {expected}"), None);
    };
    let subject = quoted_subject(&read);
    let kind = if expected.parse::<std::net::IpAddr>().is_ok() { "IP" } else { "DNS" };
    let text = if read.names.is_empty() {
        format!(
            "{subject} has no subject alternative names, and the common name is not checked: create one with subjectAltName={kind}:{expected}"
        )
    } else {
        format!(
            "{subject} is valid for {}, but not for {expected}: use one of these names, or create a certificate with subjectAltName={kind}:{expected}",
            read.names.join(", ")
        )
    };
    invalid_certificate(text, (!read.names.is_empty()).then_some(Mismatch::Name))
}

fn quoted_subject(read: &Certificate) -> String {
    // Quoted, since the subject may contain control characters.
    format!("{:?}", read.subject)
}

fn date(seconds: u64) -> String {
    // The latest time that the date format supports.
    let latest = 253_402_300_799;
    httpdate::fmt_http_date(UNIX_EPOCH + Duration::from_secs(seconds.min(latest)))
}

/// Returns a message for users about a TLS error.
pub fn reason(error: &Error) -> String {
    match error {
        Error::InvalidCertificate(CertificateError::Other(OtherError(text))) => {
            format!("invalid peer certificate: {text}")
        }
        Error::NoCertificatesPresented => {
            "the peer sent no certificate, but one is required: configure a certificate there"
                .to_owned()
        }
        Error::InvalidMessage(_) => "the peer does not speak TLS".to_owned(),
        Error::AlertReceived(AlertDescription::CertificateRequired) => {
            "the peer requires a certificate, but none was sent: configure one".to_owned()
        }
        Error::AlertReceived(
            alert @ (AlertDescription::BadCertificate
            | AlertDescription::UnsupportedCertificate
            | AlertDescription::CertificateRevoked
            | AlertDescription::CertificateExpired
            | AlertDescription::CertificateUnknown
            | AlertDescription::UnknownCA),
        ) => format!(
            "the peer rejected the certificate of this side ({alert:?}); see the peer's log for the reason"
        ),
        other => other.to_string(),
    }
}

/// Returns the [`reason`] of an I/O error that is caused by TLS.
pub fn io_reason(error: &io::Error) -> Option<String> {
    let held = error.get_ref()?;
    // I/O errors may be nested, and `source` would skip the inner error itself.
    match held.downcast_ref::<io::Error>() {
        Some(deeper) => io_reason(deeper),
        None => held.downcast_ref().map(reason),
    }
}
