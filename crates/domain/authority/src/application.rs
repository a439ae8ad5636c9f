//! Signs and verifies requests for certificates.
//!
//! Unlike PKCS #10, the signature also covers the credential, so the leader can check a request that another server has received.

use model::Secret;
use model::trust::{Application, SignedApplication};
use rcgen::{PublicKeyData as _, SigningKey as _, SubjectPublicKeyInfo};
use ring::signature::{ECDSA_P256_SHA256_ASN1, UnparsedPublicKey};

use crate::{Error, PrivateKey};

/// Keeps the signature from being valid for anything else that the key signs.
const CONTEXT: &[u8] = b"consul certificate request 1\0";

/// The most further names in a certificate.
pub const NAMES_MAX: usize = 64;

/// The longest name of a node, or in a certificate.
const NAME_MAX: usize = 255;

/// Signs an application with the key that it names.
///
/// # Errors
/// If the key can't sign.
pub fn sign(application: &Application, key: &PrivateKey) -> Result<SignedApplication, Error> {
    let mut body = Vec::new();
    wire::compact::write_tagged(&mut body, application).expect("texts can be encoded");
    let signature = key.sign(&[CONTEXT, &body].concat())?.into();
    Ok(SignedApplication { body: Secret(body.into()), signature })
}

/// Decodes an application. Nothing may be granted before [`verify`] has accepted it.
///
/// # Errors
/// If it is malformed or exceeds a limit.
pub fn decode(signed: &SignedApplication) -> Result<Application, Error> {
    let decoded: Application = wire::compact::from_slice_skipping(&signed.body.0)
        .map_err(|_| Error("malformed certificate request".to_owned()))?;
    let is_valid = |name: &String| (1..=NAME_MAX).contains(&name.len());
    if decoded.names.len() > NAMES_MAX
        || !decoded.names.iter().all(is_valid)
        || !is_valid(&decoded.node)
    {
        return Err(Error(format!(
            "a certificate has at most {NAMES_MAX} further names of 1 to {NAME_MAX} bytes"
        )));
    }
    Ok(decoded)
}

/// Checks that the holder of the application's key has signed it.
///
/// # Errors
/// If not, or if the key is not on the curve P-256.
pub fn verify(signed: &SignedApplication, application: &Application) -> Result<(), Error> {
    let key = SubjectPublicKeyInfo::from_der(&application.public_key)?;
    // A key must have one encoding, since it is revoked by its hash.
    let is_canonical = key.algorithm() == &rcgen::PKCS_ECDSA_P256_SHA256
        && key.subject_public_key_info() == *application.public_key;
    let verifier = UnparsedPublicKey::new(&ECDSA_P256_SHA256_ASN1, key.der_bytes());
    if is_canonical
        && verifier.verify(&[CONTEXT, &signed.body.0].concat(), &signed.signature).is_ok()
    {
        return Ok(());
    }
    Err(Error("the certificate request is not signed with its key".to_owned()))
}
