//! Private keys.

use rcgen::{PublicKeyData, SignatureAlgorithm, SubjectPublicKeyInfo};
use ring::rand::SystemRandom;
use ring::signature::{ECDSA_P256_SHA256_ASN1_SIGNING, EcdsaKeyPair};
use rustls::SignatureScheme::{
    ECDSA_NISTP256_SHA256, ECDSA_NISTP384_SHA384, ED25519, RSA_PKCS1_SHA256,
};
use rustls::sign::Signer;
use rustls_pki_types::PrivateKeyDer;

use crate::Error;

/// A private key. It signs through rustls, which reads more formats than rcgen does.
pub struct PrivateKey {
    der: Vec<u8>,
    signer: Box<dyn Signer>,
    public: SubjectPublicKeyInfo,
}

impl PrivateKey {
    /// Generates a key on the curve P-256, in the format of RFC 5915, as Consul does.
    pub fn generate() -> Self {
        let made =
            EcdsaKeyPair::generate_pkcs8(&ECDSA_P256_SHA256_ASN1_SIGNING, &SystemRandom::new());
        let pkcs8 = made.expect("the system has random numbers");
        // ring's document has a fixed layout, whose inner key doesn't name its curve.
        let (scalar, point) = (&pkcs8.as_ref()[36..68], &pkcs8.as_ref()[73..]);
        let curve = b"\xa0\x0a\x06\x08\x2a\x86\x48\xce\x3d\x03\x01\x07\xa1\x44\x03\x42\x00";
        let der = [b"\x30\x77\x02\x01\x01\x04\x20", scalar, curve, point].concat();
        Self::from_der(&der).expect("a generated key is valid")
    }

    /// Reads a key in PKCS #8, SEC 1 or PKCS #1.
    ///
    /// # Errors
    /// If it is invalid, or of an unsupported kind.
    pub fn from_der(der: &[u8]) -> Result<Self, Error> {
        let invalid = |why: &dyn std::fmt::Display| Error(format!("invalid private key: {why}"));
        let parsed = PrivateKeyDer::try_from(der.to_vec()).map_err(|why| invalid(&why))?;
        let key =
            tls::provider().key_provider.load_private_key(parsed).map_err(|why| invalid(&why))?;
        // These are the algorithms that rcgen infers from a public key.
        let signer = key.choose_scheme(&[
            ECDSA_NISTP256_SHA256,
            ECDSA_NISTP384_SHA384,
            RSA_PKCS1_SHA256,
            ED25519,
        ]);
        let (signer, public) =
            signer.zip(key.public_key()).ok_or_else(|| invalid(&"unsupported kind"))?;
        Ok(Self { der: der.to_vec(), signer, public: SubjectPublicKeyInfo::from_der(&public)? })
    }

    /// Reads the first key of a PEM file.
    ///
    /// # Errors
    /// As [`Self::from_der`].
    pub fn from_pem(pem: &[u8]) -> Result<Self, Error> {
        Self::from_der(
            wire::pem::private_key(pem).map_err(|why| Error(why.to_string()))?.secret_der(),
        )
    }

    /// Returns the key as it was read or generated.
    pub fn der(&self) -> &[u8] {
        &self.der
    }

    /// Returns a generated key in PEM.
    pub fn pem(&self) -> String {
        crate::pem("EC PRIVATE KEY", &self.der)
    }

    /// Returns the public key, as a SubjectPublicKeyInfo in DER.
    pub fn public_key(&self) -> Vec<u8> {
        self.public.subject_public_key_info()
    }
}

impl PublicKeyData for PrivateKey {
    fn der_bytes(&self) -> &[u8] {
        self.public.der_bytes()
    }

    fn algorithm(&self) -> &'static SignatureAlgorithm {
        self.public.algorithm()
    }
}

impl rcgen::SigningKey for PrivateKey {
    fn sign(&self, message: &[u8]) -> Result<Vec<u8>, rcgen::Error> {
        self.signer.sign(message).map_err(|_| rcgen::Error::RemoteKeyError)
    }
}

impl std::fmt::Debug for PrivateKey {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("PrivateKey").finish_non_exhaustive()
    }
}
