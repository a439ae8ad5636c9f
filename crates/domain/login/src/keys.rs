//! Reads public keys from key sets (RFC 7517) and from PEM.

use jsonwebtoken::jwk::{Jwk, PublicKeyUse};
use jsonwebtoken::{AlgorithmFamily, DecodingKey};
use serde_json::Value;
use x509_parser::oid_registry::{
    OID_KEY_TYPE_EC_PUBLIC_KEY, OID_PKCS1_RSAENCRYPTION, OID_SIG_ED25519,
};
use x509_parser::prelude::{FromDer as _, SubjectPublicKeyInfo};

use crate::issuer::IssuerError;

/// The most keys of an auth method. A token without a key id is tried with each.
pub(crate) const KEYS_MAX: usize = 100;

#[derive(Debug, Clone)]
pub(crate) struct Key {
    pub(crate) id: Option<String>,
    pub(crate) key: DecodingKey,
}

/// The error of a text that is no supported key.
#[derive(Debug, thiserror::Error)]
#[error("expected a public key or a certificate in PEM, for RSA, ECDSA or Ed25519")]
pub(crate) struct InvalidKey;

/// Reads a key set. Keys of unknown kinds are skipped (RFC 7517, section 5).
pub(crate) fn from_jwks(json: &[u8]) -> Result<Vec<Key>, IssuerError> {
    let json = wire::text::decode(json)?;
    let mut set: Value = serde_json::from_str(&json).map_err(|_| IssuerError::NotJson)?;
    let Some(Value::Array(keys)) = set.get_mut("keys").map(Value::take) else {
        return Err(IssuerError::NoKeys);
    };
    let usable = |key| {
        let key: Jwk = serde_json::from_value(key).ok()?;
        let decoded =
            DecodingKey::from_jwk(&key).ok().filter(|it| it.family() != AlgorithmFamily::Hmac)?;
        (key.common.public_key_use != Some(PublicKeyUse::Encryption))
            .then_some(Key { id: key.common.key_id, key: decoded })
    };
    Ok(keys.into_iter().filter_map(usable).take(KEYS_MAX).collect())
}

/// Reads a public key, or that of a certificate.
pub(crate) fn from_pem(pem: &[u8]) -> Result<Key, InvalidKey> {
    let text = wire::text::decode(pem).map_err(|_| InvalidKey)?;
    let (_, block) =
        x509_parser::pem::parse_x509_pem(text.trim().as_bytes()).map_err(|_| InvalidKey)?;
    let certificate = block.parse_x509().ok();
    let info = certificate.as_ref().map_or(&*block.contents, |it| it.public_key().raw);
    let (_, info) = SubjectPublicKeyInfo::from_der(info).map_err(|_| InvalidKey)?;
    let (kind, bytes) = (&info.algorithm.algorithm, &*info.subject_public_key.data);
    let key = match kind {
        _ if *kind == OID_PKCS1_RSAENCRYPTION => DecodingKey::from_rsa_der(bytes),
        _ if *kind == OID_KEY_TYPE_EC_PUBLIC_KEY => DecodingKey::from_ec_der(bytes),
        _ if *kind == OID_SIG_ED25519 => DecodingKey::from_ed_der(bytes),
        _ => return Err(InvalidKey),
    };
    Ok(Key { id: None, key })
}
