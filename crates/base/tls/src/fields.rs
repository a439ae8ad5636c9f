//! The fields of a certificate (RFC 5280) that error messages and the rule for directly trusted certificates need.
//!
//! Chains and signatures are verified by rustls, which doesn't expose these fields.

use std::net::IpAddr;

use x509_parser::extensions::GeneralName;
use x509_parser::time::ASN1Time;

/// Purpose of a certificate.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Purpose {
    /// Authenticates a server.
    Server,
    /// Authenticates a client.
    Client,
}

/// The fields of a certificate that decide whether it is accepted.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Certificate {
    /// X.509 version, 1 or 3 in practice.
    pub version: u8,
    /// Subject, for example `CN=web, O=Acme`.
    pub subject: String,
    /// Issuer, in the same form.
    pub issuer: String,
    /// Start of the validity period, in seconds since 1970.
    pub not_before: u64,
    /// End of the validity period, in seconds since 1970.
    pub not_after: u64,
    /// DNS names and IP addresses in its subject alternative names.
    pub names: Vec<String>,
    /// Whether it is a CA certificate (`CA:TRUE`).
    pub is_authority: bool,
    /// Whether the extended key usage allows this purpose, or is absent.
    is_for_servers: bool,
    is_for_clients: bool,
}

impl Certificate {
    /// Parses a certificate in DER; `None` if it is malformed.
    pub fn read(certificate: &[u8]) -> Option<Self> {
        let (_, parsed) = x509_parser::parse_x509_certificate(certificate).ok()?;
        let names = parsed.subject_alternative_name().ok()?;
        let names = names.iter().flat_map(|it| &it.value.general_names);
        let usage = parsed.extended_key_usage().ok()?.map(|it| it.value);
        // Times before 1970 are treated as 1970.
        let seconds = |time: ASN1Time| u64::try_from(time.timestamp()).unwrap_or(0);
        Some(Self {
            // The encoding counts from 0.
            version: u8::try_from(parsed.version().0).ok()?.checked_add(1)?,
            subject: parsed.subject().to_string(),
            issuer: parsed.issuer().to_string(),
            not_before: seconds(parsed.validity().not_before),
            not_after: seconds(parsed.validity().not_after),
            names: names.filter_map(host).collect(),
            is_authority: parsed.is_ca(),
            is_for_servers: usage.is_none_or(|it| it.any || it.server_auth),
            is_for_clients: usage.is_none_or(|it| it.any || it.client_auth),
        })
    }

    /// Returns whether it is valid for this purpose.
    pub fn is_for(&self, purpose: Purpose) -> bool {
        match purpose {
            Purpose::Server => self.is_for_servers,
            Purpose::Client => self.is_for_clients,
        }
    }

    /// Returns whether a time, in seconds since 1970, is in its validity period.
    pub fn is_valid_at(&self, now: u64) -> bool {
        (self.not_before..=self.not_after).contains(&now)
    }
}

/// Returns a DNS name or an IP address as text.
fn host(name: &GeneralName<'_>) -> Option<String> {
    match *name {
        GeneralName::DNSName(name) => Some(name.to_owned()),
        GeneralName::IPAddress(bytes) => {
            let v4 = <[u8; 4]>::try_from(bytes).map(IpAddr::from);
            let v6 = <[u8; 16]>::try_from(bytes).map(IpAddr::from);
            Some(v4.or(v6).ok()?.to_string())
        }
        _ => None,
    }
}
