//! Runs the providers of `reqsign`.
//!
//! The library gets no HTTP client, no files, no programs and none of the process's variables. It hands each request to its
//! caller, so the caller's rules for proxies, timeouts and retries apply, and no default of the library is contacted by itself.

use std::time::{Duration, SystemTime};

use bytes::Bytes;
use http::{Request, Response};
use reqsign_core::crypto::CryptoProvider;
use reqsign_core::time::Timestamp;
use reqsign_core::{Context, HttpSend, ProvideCredential};
use ring::rand::SystemRandom;
use ring::signature::{RSA_PKCS1_SHA256, RsaKeyPair};
use ring::{digest, hmac};
use rustls::pki_types::PrivateKeyDer;
use rustls::pki_types::pem::PemObject as _;
use tokio::sync::{mpsc, oneshot};

use crate::http::sanitize;
use crate::{Error, Expiring, Secret, is_visible_ascii};

/// Returns a context that has only cryptography.
pub(crate) fn context() -> Context {
    Context::new().with_crypto(Ring)
}

/// Returns the credentials of a provider. `send` returns the body of the successful response to each of its requests.
///
/// An error of `send` ends the provider and is returned as it is. The library's own errors would lack the service's reason.
pub(crate) async fn fetch<P, F>(
    provider: P,
    context: Context,
    send: impl Fn(Request<Bytes>) -> F,
) -> Result<P::Credential, Error>
where
    P: ProvideCredential,
    F: Future<Output = Result<Vec<u8>, Error>>,
{
    let (relay, mut requests) = mpsc::channel(1);
    let context = context.with_http_send(Relay(relay));
    let mut fetched = Box::pin(provider.provide_credential(&context));
    loop {
        let (request, reply) = tokio::select! {
            biased;
            result = &mut fetched => {
                let none = || Error::Credentials("no credentials".to_owned());
                return result.map_err(error)?.ok_or_else(none);
            }
            Some(next) = requests.recv() => next,
        };
        let body = Box::pin(send(request)).await?;
        let _ = reply.send(body);
    }
}

/// Adds the headers and the body of the library's request to one of ours.
pub(crate) fn with_content(
    builder: reqwest::RequestBuilder,
    request: &Request<Bytes>,
) -> reqwest::RequestBuilder {
    builder.headers(request.headers().clone()).body(request.body().clone())
}

/// Converts an error of the library. Its causes are left out, because a parser's error may quote a secret.
pub(crate) fn error(error: reqsign_core::Error) -> Error {
    Error::Credentials(sanitize(&error.to_string(), 300, |c| !c.is_control()))
}

/// Converts an access token that the library has fetched.
pub(crate) fn token(text: &str, expires_at: Option<Timestamp>) -> Result<Expiring<Secret>, Error> {
    // The token is sent in a header.
    if !is_visible_ascii(text) {
        return Err(Error::Credentials("the response has no valid token".to_owned()));
    }
    Ok(Expiring { value: Secret::new(text), expires_in: expires_at.map(time_until) })
}

/// Returns the time from now until `moment`, or zero if that has passed.
pub(crate) fn time_until(moment: Timestamp) -> Duration {
    moment.as_system_time().duration_since(SystemTime::now()).unwrap_or_default()
}

/// Passes requests to [`fetch`].
#[derive(Debug)]
struct Relay(mpsc::Sender<(Request<Bytes>, oneshot::Sender<Vec<u8>>)>);

impl HttpSend for Relay {
    async fn http_send(&self, request: Request<Bytes>) -> reqsign_core::Result<Response<Bytes>> {
        let (reply, body) = oneshot::channel();
        // If the channel is closed, `reply` is dropped.
        let _ = self.0.send((request, reply)).await;
        let body = body.await.map_err(|_| reqsign_core::Error::unexpected("cancelled"))?;
        Ok(Response::new(body.into()))
    }
}

/// The algorithms of the three clouds.
#[derive(Debug)]
struct Ring;

impl CryptoProvider for Ring {
    fn sha1(&self, _: &[u8]) -> reqsign_core::Result<[u8; 20]> {
        Err(reqsign_core::Error::config_invalid("SHA-1 is not supported"))
    }

    fn hmac_sha1(&self, _: &[u8], _: &[u8]) -> reqsign_core::Result<[u8; 20]> {
        Err(reqsign_core::Error::config_invalid("SHA-1 is not supported"))
    }

    fn sha256(&self, input: &[u8]) -> reqsign_core::Result<[u8; 32]> {
        let hash = digest::digest(&digest::SHA256, input);
        Ok(hash.as_ref().try_into().expect("SHA-256 has 32 bytes"))
    }

    fn hmac_sha256(&self, key: &[u8], input: &[u8]) -> reqsign_core::Result<[u8; 32]> {
        let tag = hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, key), input);
        Ok(tag.as_ref().try_into().expect("SHA-256 has 32 bytes"))
    }

    fn rsa_pkcs1v15_sha256_sign(
        &self,
        pem: &[u8],
        message: &[u8],
    ) -> reqsign_core::Result<Vec<u8>> {
        let invalid = |reason: &str| reqsign_core::Error::credential_invalid(reason);
        let key = match PrivateKeyDer::from_pem_slice(pem) {
            Ok(PrivateKeyDer::Pkcs8(key)) => RsaKeyPair::from_pkcs8(key.secret_pkcs8_der()),
            Ok(PrivateKeyDer::Pkcs1(key)) => RsaKeyPair::from_der(key.secret_pkcs1_der()),
            _ => return Err(invalid("the private key is not an RSA key in PEM format")),
        };
        let key = key.map_err(|error| invalid(&format!("invalid private key: {error}")))?;
        let mut signature = vec![0; key.public().modulus_len()];
        key.sign(&RSA_PKCS1_SHA256, &SystemRandom::new(), message, &mut signature)
            .map_err(|_| invalid("signing with the private key failed"))?;
        Ok(signature)
    }
}
