//! Protects what is said on the server port where no side may have a certificate.
//!
//! Servers with the same join token derive the keys of a [`Session`] from its secret, which they never send. A client agent
//! has another token, so it signs its [`Testimony`] with the key of its certificate.

use model::trust::Roots;
use model::{Secret, Text};
use rcgen::SigningKey as _;
use ring::aead::{Aad, CHACHA20_POLY1305, LessSafeKey, NONCE_LEN, Nonce, UnboundKey};
use ring::hmac;
use ring::signature::{ECDSA_P256_SHA256_ASN1, UnparsedPublicKey};
use serde::{Deserialize, Serialize};

use crate::{Error, PrivateKey, roots};

/// Keep the keys and the signature from being valid for anything else.
const QUESTION_CONTEXT: &[u8] = b"consul meeting question 1\0";
const ANSWER_CONTEXT: &[u8] = b"consul meeting answer 1\0";
const TESTIMONY_CONTEXT: &[u8] = b"consul testimony 1\0";

/// One side's random contribution to a session, so that no recorded message is valid in it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Challenge([u8; 16]);

impl Challenge {
    /// Returns a new one.
    pub fn random() -> Self {
        Self(crate::random())
    }
}

/// The key of one message. It is used up by sealing or opening that, so its nonce is constant.
#[derive(Debug)]
pub struct MessageKey(LessSafeKey);

impl MessageKey {
    /// Encrypts the message.
    pub fn seal(self, mut message: Vec<u8>) -> Text {
        let sealed = self.0.seal_in_place_append_tag(nonce(), Aad::empty(), &mut message);
        sealed.expect("a message is far below the cipher's limit");
        message.into()
    }

    /// Decrypts the message; `None` if its sender has another token.
    pub fn open(self, sealed: &[u8]) -> Option<Vec<u8>> {
        let mut buffer = sealed.to_vec();
        Some(self.0.open_in_place(nonce(), Aad::empty(), &mut buffer).ok()?.to_vec())
    }
}

fn nonce() -> Nonce {
    Nonce::assume_unique_for_key([0; NONCE_LEN])
}

/// The keys of one question and its answer.
#[derive(Debug)]
pub struct Session {
    /// That of the caller's message.
    pub question: MessageKey,
    /// That of the response.
    pub answer: MessageKey,
}

impl Session {
    /// Derives them from the secret of a join token.
    pub fn new(secret: &Secret, of_listener: Challenge, of_caller: Challenge) -> Self {
        let secret = hmac::Key::new(hmac::HMAC_SHA256, &secret.0);
        let derive = |context: &[u8]| {
            let key = hmac::sign(&secret, &[context, &of_listener.0, &of_caller.0].concat());
            let key = UnboundKey::new(&CHACHA20_POLY1305, key.as_ref());
            MessageKey(LessSafeKey::new(key.expect("SHA-256 has the length of the cipher's key")))
        };
        Self { question: derive(QUESTION_CONTEXT), answer: derive(ANSWER_CONTEXT) }
    }
}

/// A statement of a client agent, with what proves that the cluster has admitted it. It has no secret.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Testimony {
    roots: Roots,
    /// The agent's chain in PEM.
    chain: String,
    statement: Text,
    signature: Text,
}

impl Testimony {
    /// Signs a statement for the listener that has sent this challenge.
    ///
    /// # Errors
    /// If the key can't sign.
    pub fn sign(
        statement: Vec<u8>,
        challenge: Challenge,
        key: &PrivateKey,
        chain: String,
        roots: Roots,
    ) -> Result<Self, Error> {
        let signature = key.sign(&[TESTIMONY_CONTEXT, &challenge.0, &statement].concat())?.into();
        Ok(Self { roots, chain, statement: statement.into(), signature })
    }

    /// Returns the statement, if its signer has a certificate for `name` from the root with this hash, or from a successor.
    ///
    /// The certificate may have expired, since no server has renewed it.
    pub fn verify(
        &self,
        challenge: Challenge,
        root_hash: &Text,
        name: &str,
        now_ms: u64,
    ) -> Option<&[u8]> {
        let chain = wire::pem::certificates(self.chain.as_bytes()).ok()?;
        let known = std::slice::from_ref(root_hash);
        roots::verify_server(&chain, &self.roots, known, name, (now_ms, false)).ok()?;
        let (_, certificate) = x509_parser::parse_x509_certificate(chain.first()?).ok()?;
        let key = &certificate.public_key().subject_public_key.data;
        let signed = [TESTIMONY_CONTEXT, &challenge.0, &self.statement].concat();
        UnparsedPublicKey::new(&ECDSA_P256_SHA256_ASN1, key)
            .verify(&signed, &self.signature)
            .ok()?;
        Some(&self.statement)
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;
    use crate::roots::Subject;

    #[test]
    fn a_message_opens_only_with_its_token_its_session_and_its_direction() {
        let [own, other] = ["own", "other"].map(|text| Secret(text.into()));
        let [first, second, third] = [(); 3].map(|()| Challenge::random());
        let sealed = Session::new(&own, first, second).question.seal(b"report".to_vec());
        assert_eq!(Session::new(&own, first, second).question.open(&sealed).unwrap(), b"report");
        assert_eq!(Session::new(&other, first, second).question.open(&sealed), None);
        assert_eq!(Session::new(&own, third, second).question.open(&sealed), None);
        assert_eq!(Session::new(&own, first, second).answer.open(&sealed), None);
    }

    #[test]
    fn a_testimony_needs_a_certificate_of_the_cluster_and_a_fresh_signature() {
        const NOW_MS: u64 = 1_800_000_000_000;
        const NAME: &str = "client.dc1.consul";
        let first = roots::rotate(None, NOW_MS).unwrap();
        let authority = roots::rotate(Some(&first), NOW_MS).unwrap();
        let key = PrivateKey::generate();
        let subject = Subject {
            is_server: false,
            datacenter: "dc1",
            domain: "consul",
            names: &[],
            public_key: &key.public_key(),
            spiffe_id: None,
        };
        let certificate = roots::issue(&authority, subject, NOW_MS, Duration::from_hours(1));
        let chain = roots::chain_pem(&certificate.unwrap(), &authority.roots);
        let challenge = Challenge::random();
        let sign = |key| {
            Testimony::sign(
                b"seen".to_vec(),
                challenge,
                key,
                chain.clone(),
                authority.roots.clone(),
            )
            .unwrap()
        };
        let root = crate::hash(&first.roots.all[0].certificate);
        let week_later = NOW_MS + 7 * 86_400_000;

        assert_eq!(sign(&key).verify(challenge, &root, NAME, week_later).unwrap(), b"seen");
        assert_eq!(sign(&key).verify(Challenge::random(), &root, NAME, NOW_MS), None);
        assert_eq!(sign(&key).verify(challenge, &crate::hash(b"other"), NAME, NOW_MS), None);
        assert_eq!(sign(&key).verify(challenge, &root, "client.dc2.consul", NOW_MS), None);
        let stranger = PrivateKey::generate();
        assert_eq!(sign(&stranger).verify(challenge, &root, NAME, NOW_MS), None);
    }
}
