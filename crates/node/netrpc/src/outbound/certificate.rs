//! The call `AutoEncrypt.Sign`, on a connection of its own.

use authority::{PrivateKey, spiffe};
use model::trust::{Application, Credential, Roots};
use rpc::enrollment::{Failure, RESPONSE_MAX, RESPONSE_TIMEOUT};
use tokio::io::{AsyncRead, AsyncWrite};

use crate::codec::trust::{SignRequest, SignedResponse};
use crate::codec::{WriteRequest, decode, encode};
use crate::connection_error::ConnectionError;
use crate::reader;

/// Asks the HashiCorp server of an [`rpc::enrollment::Issuer`] for a certificate. Returns the chain in PEM, and its root.
///
/// # Errors
/// Their errors are texts that don't tell what is final, so only an application that can't be sent is [`Failure::Refused`].
pub async fn certificate(
    stream: impl AsyncRead + AsyncWrite + Unpin,
    application: &Application,
    (datacenter, domain): (&str, &str),
    key: &PrivateKey,
) -> Result<(String, Roots), Failure> {
    let Credential::AutoEncrypt(token) = &application.credential else {
        return Err(Failure::Refused("HashiCorp's servers have no join tokens".to_owned()));
    };
    let csr = spiffe::make_request(application, datacenter, domain, key)
        .map_err(|error| Failure::Refused(error.to_string()))?;
    let options = WriteRequest { datacenter: datacenter.into(), token: token.0.clone() };
    let request = encode(&SignRequest { csr: csr.into(), options });
    let call = reader::call(stream, "AutoEncrypt.Sign", &request, RESPONSE_MAX as usize);
    let body = tokio::time::timeout(RESPONSE_TIMEOUT, call).await;
    let body = body.unwrap_or_else(|_| Err(ConnectionError::NoResponse(RESPONSE_TIMEOUT)));
    body.and_then(|body| read_response(&body, key))
        .map_err(|error| Failure::Unavailable(error.to_string()))
}

fn read_response(body: &[u8], key: &PrivateKey) -> Result<(String, Roots), ConnectionError> {
    let SignedResponse { issued, roots, .. } =
        decode(body).map_err(ConnectionError::invalid_response)?;
    // Their former roots have no order. With more than one, our servers would take the agent for one that follows a rotation.
    let active = roots.roots.iter().find(|it| it.active);
    let active = active.ok_or_else(|| ConnectionError::invalid_response("no root is active"))?;
    spiffe::accept(&issued.chain, &active.certificate, key)
        .map_err(ConnectionError::invalid_response)
}
