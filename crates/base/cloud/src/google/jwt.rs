//! JSON Web Tokens signed with the key of a service account.

use ring::{rand, signature};

use crate::{Error, Secret};

/// Creates a JSON Web Token with these claims, signed with RS256.
///
/// # Errors
/// If `private_key` isn't a valid RSA key in PEM format. The message doesn't quote it.
pub(super) fn sign(header: &str, claims: &str, private_key: &Secret) -> Result<String, Error> {
    let key = rsa_key(private_key.reveal())?;
    let encode = |bytes: &[u8]| base64_simd::URL_SAFE_NO_PAD.encode_to_string(bytes);
    let signed = format!("{}.{}", encode(header.as_bytes()), encode(claims.as_bytes()));
    let mut signature = vec![0; key.public().modulus_len()];
    key.sign(
        &signature::RSA_PKCS1_SHA256,
        &rand::SystemRandom::new(),
        signed.as_bytes(),
        &mut signature,
    )
    .map_err(|_| Error::Credentials("signing with the private key failed".to_owned()))?;
    Ok(format!("{signed}.{}", encode(&signature)))
}

fn rsa_key(pem: &str) -> Result<signature::RsaKeyPair, Error> {
    let refused =
        || Error::Credentials("the private key is not an RSA key in PEM format".to_owned());
    let (kind, rest) = pem
        .split_once("-----BEGIN ")
        .and_then(|(_, rest)| rest.split_once("-----"))
        .ok_or_else(refused)?;
    let (body, _) = rest.split_once("-----END ").ok_or_else(refused)?;
    let body: String = body.split_ascii_whitespace().collect();
    let der = base64_simd::STANDARD.decode_to_vec(body).map_err(|_| refused())?;
    match kind {
        "PRIVATE KEY" => signature::RsaKeyPair::from_pkcs8(&der),
        "RSA PRIVATE KEY" => signature::RsaKeyPair::from_der(&der),
        _ => return Err(refused()),
    }
    .map_err(|error| Error::Credentials(format!("invalid private key: {error}")))
}

#[cfg(test)]
pub(super) mod tests {
    use super::*;

    /// A key that only these tests use.
    pub(in super::super) const PRIVATE_KEY: &str =
        include_str!("../../tests/fixtures/private-key.pem");
    const PUBLIC_KEY: &[u8] = include_bytes!("../../tests/fixtures/public-key.der");

    /// Returns whether `token` is signed with the test key.
    pub(in super::super) fn is_ours(token: &str) -> bool {
        let Some((signed, proof)) = token.rsplit_once('.') else {
            return false;
        };
        let proof = base64_simd::URL_SAFE_NO_PAD.decode_to_vec(proof).unwrap();
        signature::UnparsedPublicKey::new(&signature::RSA_PKCS1_2048_8192_SHA256, PUBLIC_KEY)
            .verify(signed.as_bytes(), &proof)
            .is_ok()
    }

    #[test]
    fn a_token_is_signed_and_bad_keys_are_refused_silently() {
        let token = sign(r#"{"alg":"RS256"}"#, "{}", &Secret::new(PRIVATE_KEY)).unwrap();
        assert!(is_ours(&token));
        assert!(!is_ours(&token.replacen("e30", "e31", 1)));
        for broken in [
            "",
            "-----BEGIN PRIVATE KEY-----",
            "-----BEGIN PRIVATE KEY-----\nc2VjcmV0\n-----END PRIVATE KEY-----",
            "-----BEGIN CERTIFICATE-----\nc2VjcmV0\n-----END CERTIFICATE-----",
            &PRIVATE_KEY[..400],
        ] {
            let reason = sign("{}", "{}", &Secret::new(broken)).unwrap_err().to_string();
            assert!(!reason.contains("c2VjcmV0"), "{reason}");
        }
    }
}
