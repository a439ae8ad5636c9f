//! A certificate authority for tests of TLS. It writes its certificates to a temporary directory.

use std::fs;
use std::path::{Path, PathBuf};

use rcgen::{
    BasicConstraints, CertificateParams, CertifiedIssuer, DnType, ExtendedKeyUsagePurpose, IsCa,
    KeyPair, KeyUsagePurpose, date_time_ymd,
};
use tempfile::TempDir;

/// Why the calls below don't fail: their inputs are valid, and the temporary directory is writable.
const INVARIANT: &str = "a certificate can be made and written";

/// A certificate authority with a temporary directory for its own certificate and the ones that it signs.
#[derive(Debug)]
pub struct Authority {
    directory: TempDir,
    issuer: CertifiedIssuer<'static, KeyPair>,
}

/// The files of a certificate and its private key.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CertificateFiles {
    /// The certificate, in PEM.
    pub certificate: PathBuf,
    /// The private key, in PEM.
    pub key: PathBuf,
}

/// The validity period of a certificate.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Validity {
    /// From 2000 to 2090.
    Valid,
    /// Ended in 2001.
    Expired,
    /// Begins in 2090.
    NotYetValid,
}

impl Authority {
    /// Creates an authority with a new key and a self-signed certificate.
    pub fn new() -> Self {
        let mut params = CertificateParams::new(Vec::new()).expect(INVARIANT);
        params.distinguished_name.push(DnType::CommonName, "test authority");
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
        let issuer = CertifiedIssuer::self_signed(params, KeyPair::generate().expect(INVARIANT))
            .expect(INVARIANT);
        let room = tempfile::tempdir().expect(INVARIANT);
        fs::write(room.path().join("ca.pem"), issuer.pem()).expect(INVARIANT);
        fs::write(room.path().join("ca.key"), issuer.key().serialize_pem()).expect(INVARIANT);
        Self { directory: room, issuer }
    }

    /// The directory of the files.
    pub fn directory(&self) -> &Path {
        self.directory.path()
    }

    /// The file of the authority's certificate.
    pub fn ca_file(&self) -> PathBuf {
        self.directory.path().join("ca.pem")
    }

    /// The file of the authority's private key.
    pub fn ca_key_file(&self) -> PathBuf {
        self.directory.path().join("ca.key")
    }

    /// Signs a certificate for these DNS names, for servers and clients.
    ///
    /// `name` is the common name and the name of the files: a second certificate of the same name replaces the first.
    pub fn sign(&self, name: &str, names: &[&str]) -> CertificateFiles {
        self.sign_with_validity(name, names, Validity::Valid)
    }

    /// Like [`sign`](Self::sign), with this validity period.
    pub fn sign_with_validity(
        &self,
        name: &str,
        names: &[&str],
        validity: Validity,
    ) -> CertificateFiles {
        let names: Vec<_> = names.iter().map(|&name| name.to_owned()).collect();
        let mut params = CertificateParams::new(names).expect(INVARIANT);
        params.distinguished_name.push(DnType::CommonName, name);
        params.extended_key_usages =
            vec![ExtendedKeyUsagePurpose::ServerAuth, ExtendedKeyUsagePurpose::ClientAuth];
        let (from, to) = match validity {
            Validity::Valid => (2000, 2090),
            Validity::Expired => (2000, 2001),
            Validity::NotYetValid => (2090, 2091),
        };
        params.not_before = date_time_ymd(from, 1, 1);
        params.not_after = date_time_ymd(to, 1, 1);
        let key = KeyPair::generate().expect(INVARIANT);
        let certificate = params.signed_by(&key, &self.issuer).expect(INVARIANT);
        let pair = CertificateFiles {
            certificate: self.directory.path().join(format!("{name}.pem")),
            key: self.directory.path().join(format!("{name}.key")),
        };
        fs::write(&pair.certificate, certificate.pem()).expect(INVARIANT);
        fs::write(&pair.key, key.serialize_pem()).expect(INVARIANT);
        pair
    }
}

impl Default for Authority {
    fn default() -> Self {
        Self::new()
    }
}
