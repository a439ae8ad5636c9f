//! Makes certificates.

use std::net::IpAddr;
use std::time::Duration;

use rcgen::ExtendedKeyUsagePurpose::{ClientAuth, ServerAuth};
use rcgen::KeyUsagePurpose::{CrlSign, DigitalSignature, KeyCertSign};
use rcgen::{
    BasicConstraints, CertificateParams, DistinguishedName, DnType, GeneralSubtree, IsCa, Issuer,
    NameConstraints, SanType, SubjectPublicKeyInfo,
};

use crate::{Error, PrivateKey};

/// How long before its making a certificate is valid, for clocks that are behind.
pub const BACKDATING: Duration = Duration::from_secs(10 * 60);

/// The last second that X.509 can express, since 1970.
const TIME_MAX: Duration = Duration::from_secs(253_402_300_799);

/// What a certificate is for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Usage {
    /// It signs certificates. Its names, if it has any, limit theirs.
    Authority,
    /// Both ends of a connection.
    Agent,
    /// Anything but signing certificates.
    Cli,
}

/// The contents of a certificate.
#[derive(Debug, Clone)]
pub struct Profile {
    /// What it is for.
    pub usage: Usage,
    /// The common name.
    pub common_name: String,
    /// DNS names, IP addresses and SPIFFE ids.
    pub names: Vec<String>,
    /// The current time, in milliseconds since 1970.
    pub now_ms: u64,
    /// How long it is valid.
    pub lifetime: Duration,
}

impl Profile {
    /// Returns the profile of an authority with a name that no other has.
    pub fn authority(now_ms: u64, lifetime: Duration) -> Self {
        let common_name = format!("Consul Agent CA {}", u128::from_be_bytes(crate::random()));
        Self { usage: Usage::Authority, common_name, names: Vec::new(), now_ms, lifetime }
    }

    /// Returns the self-signed certificate of a key.
    ///
    /// # Errors
    /// If a name is invalid.
    pub fn self_sign(&self, key: &PrivateKey) -> Result<Vec<u8>, Error> {
        Ok(self.parameters()?.self_signed(key)?.der().to_vec())
    }

    /// Returns the certificate of a public key, signed by an authority.
    ///
    /// # Errors
    /// If a name or the key is invalid, or `issuer` is no authority with the key `signer`.
    pub fn sign(
        &self,
        public_key: &[u8],
        issuer: &[u8],
        signer: &PrivateKey,
    ) -> Result<Vec<u8>, Error> {
        let (_, parsed) = x509_parser::parse_x509_certificate(issuer)
            .map_err(|error| Error(format!("invalid certificate of the authority: {error}")))?;
        if !parsed.is_ca() {
            return Err(Error("the signing certificate is not that of an authority".to_owned()));
        }
        if parsed.public_key().raw != signer.public_key() {
            return Err(Error("the key doesn't belong to the authority's certificate".to_owned()));
        }
        let mut parameters = self.parameters()?;
        parameters.use_authority_key_identifier_extension = true;
        let issuer = Issuer::from_ca_cert_der(&issuer.into(), signer)?;
        Ok(parameters
            .signed_by(&SubjectPublicKeyInfo::from_der(public_key)?, &issuer)?
            .der()
            .to_vec())
    }

    /// Returns a request (RFC 2986) with the names alone, since the authority decides the rest.
    pub(crate) fn request(&self, key: &PrivateKey) -> Result<Vec<u8>, Error> {
        let (full, mut it) = (self.parameters()?, CertificateParams::default());
        (it.distinguished_name, it.subject_alt_names) =
            (full.distinguished_name, full.subject_alt_names);
        Ok(it.serialize_request(key)?.der().to_vec())
    }

    fn parameters(&self) -> Result<CertificateParams, Error> {
        let mut it = CertificateParams::default();
        let (epoch, now) =
            (rcgen::date_time_ymd(1970, 1, 1), Duration::from_secs(self.now_ms / 1000));
        it.not_before = epoch + now.saturating_sub(BACKDATING).min(TIME_MAX);
        it.not_after = epoch + now.saturating_add(self.lifetime).min(TIME_MAX);
        it.serial_number = Some(crate::random::<16>().to_vec().into());
        it.distinguished_name = DistinguishedName::new();
        it.distinguished_name.push(DnType::CommonName, self.common_name.as_str());
        (it.is_ca, it.key_usages) = (IsCa::ExplicitNoCa, vec![DigitalSignature]);
        let mut permitted_subtrees = Vec::new();
        for name in &self.names {
            let san = match name.parse::<IpAddr>() {
                Ok(address) => SanType::IpAddress(address),
                Err(_) if name.starts_with("spiffe://") => SanType::URI(name.as_str().try_into()?),
                Err(_) if self.usage == Usage::Authority => {
                    permitted_subtrees.push(GeneralSubtree::DnsName(name.clone()));
                    continue;
                }
                Err(_) => SanType::DnsName(name.as_str().try_into()?),
            };
            if !it.subject_alt_names.contains(&san) {
                it.subject_alt_names.push(san);
            }
        }
        match self.usage {
            Usage::Authority => {
                it.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
                it.key_usages.extend([KeyCertSign, CrlSign]);
                it.name_constraints = (!permitted_subtrees.is_empty())
                    .then(|| NameConstraints { permitted_subtrees, excluded_subtrees: Vec::new() });
            }
            Usage::Agent => it.extended_key_usages = vec![ServerAuth, ClientAuth],
            Usage::Cli => {}
        }
        Ok(it)
    }
}

/// Returns the name in the certificates of a datacenter's servers, clients or commands.
pub fn role_name(role: &str, datacenter: &str, domain: &str) -> String {
    format!("{role}.{datacenter}.{}", domain.trim_end_matches('.'))
}

/// Returns whether a client agent's certificate may have this name. Only the name tells a server from a client.
pub fn is_safe_name(name: &str) -> bool {
    name.parse::<IpAddr>().is_ok()
        || (rustls_pki_types::DnsName::try_from(name).is_ok()
            && !name.to_ascii_lowercase().starts_with("server."))
}
