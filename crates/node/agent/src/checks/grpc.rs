//! gRPC checks: call `grpc.health.v1.Health/Check`. `SERVING` is passing, everything else critical.
//!
//! Request and response have one field each, which does not justify a Protocol Buffers library.

use bytes::Bytes;
use futures::FutureExt;
use futures::future::BoxFuture;
use h2::client::SendRequest;
use http::header::{CONTENT_TYPE, TE, USER_AGENT};
use http::{HeaderMap, Request, StatusCode};

use super::http2::{self, Http2Error};
use super::target::Target;
use super::{Config, Probe, ProbeResult, tls, url};
use crate::definition::{Timing, TlsOptions};

/// The largest response body. It is below the initial flow-control window.
const BODY_SIZE_MAX: usize = 4096;

/// The tag of `HealthCheckRequest.service`: field 1, length-delimited.
const SERVICE_TAG: u8 = 0x0a;

/// The tag of `HealthCheckResponse.status`: field 1, varint.
const STATUS_TAG: u8 = 0x08;

/// Why a server does not count as serving.
#[derive(Debug, thiserror::Error)]
enum GrpcError {
    #[error(transparent)]
    Http2(#[from] Http2Error),
    #[error(transparent)]
    Request(#[from] http::Error),
    #[error("unexpected HTTP status {0}")]
    HttpStatus(StatusCode),
    #[error("the response exceeds {BODY_SIZE_MAX} bytes")]
    TooLarge,
    #[error("the response has no grpc-status")]
    NoStatus,
    #[error("rpc error: code = {code} desc = {message}")]
    Call { code: String, message: String },
    #[error("the response is not one uncompressed message")]
    Framing,
    #[error("serving status: {0}")]
    NotServing(&'static str),
}

impl From<h2::Error> for GrpcError {
    fn from(error: h2::Error) -> Self {
        Self::Http2(error.into())
    }
}

#[derive(Debug)]
pub(super) struct Grpc {
    target: Target,
    /// The name of the gRPC service; empty for the whole server.
    service: String,
    user_agent: String,
}

impl Grpc {
    pub(super) fn new(
        target: &str,
        tls: Option<&TlsOptions>,
        timing: &Timing,
        config: &Config,
    ) -> Self {
        let (address, service) = target.split_once('/').unwrap_or((target, ""));
        let target = Target::new(address, tls, timing, config);
        Self { target, service: service.to_owned(), user_agent: config.user_agent.clone() }
    }

    async fn run(&self) -> ProbeResult {
        let call = async {
            let (sender, driver) = http2::connect(&self.target).await?;
            require_serving(&http2::drive(driver, self.call(sender)).await?)
        };
        let slash = if self.service.is_empty() { "" } else { "/" };
        let subject = format!("gRPC check {}{slash}{}", self.target.address, self.service);
        match http2::with_timeout(&self.target, call.boxed()).await {
            Ok(()) => ProbeResult::passing(format!("{subject}: success")),
            Err(error) => ProbeResult::critical(format!("{subject}: {error}")),
        }
    }

    fn request(&self) -> Result<Request<()>, http::Error> {
        let Target { address, tls, .. } = &self.target;
        let scheme = if tls.is_some() { "https" } else { "http" };
        let authority = tls.as_ref().and_then(tls::Client::server_name).unwrap_or(address);
        let host = if authority.starts_with(':') { "localhost" } else { "" };
        Request::post(format!("{scheme}://{host}{authority}/grpc.health.v1.Health/Check"))
            .header(CONTENT_TYPE, "application/grpc")
            .header(TE, "trailers")
            .header(USER_AGENT, &self.user_agent)
            .body(())
    }

    /// Returns the response body of a successful call.
    async fn call(&self, sender: SendRequest<Bytes>) -> Result<Vec<u8>, GrpcError> {
        let mut sender = sender.ready().await?;
        let (response, mut upload) = sender.send_request(self.request()?, false)?;
        upload.send_data(request_body(&self.service).into(), true)?;
        let (head, mut stream) = response.await?.into_parts();
        if head.status != StatusCode::OK {
            return Err(GrpcError::HttpStatus(head.status));
        }
        // A call that fails at once has its status in the headers.
        if head.headers.contains_key("grpc-status") {
            require_ok(&head.headers)?;
        }
        let mut body = Vec::new();
        while let Some(chunk) = stream.data().await {
            body.extend_from_slice(&chunk?);
            if body.len() > BODY_SIZE_MAX {
                return Err(GrpcError::TooLarge);
            }
        }
        require_ok(&stream.trailers().await?.unwrap_or(head.headers))?;
        Ok(body)
    }
}

impl Probe for Grpc {
    fn check(&self) -> BoxFuture<'_, ProbeResult> {
        self.run().boxed()
    }
}

/// Encodes a `HealthCheckRequest` behind its prefix: the compression flag and the length.
fn request_body(service: &str) -> Vec<u8> {
    let mut message = vec![SERVICE_TAG];
    let mut length = service.len();
    while length >= 0x80 {
        message.push(length.to_le_bytes()[0] | 0x80);
        length >>= 7;
    }
    message.push(length.to_le_bytes()[0]);
    message.extend_from_slice(service.as_bytes());
    let length = u32::try_from(message.len()).unwrap_or(u32::MAX);
    [&[0][..], &length.to_be_bytes(), &message].concat()
}

fn require_ok(trailers: &HeaderMap) -> Result<(), GrpcError> {
    let text = |name: &str| trailers.get(name).and_then(|value| value.to_str().ok());
    let code = match text("grpc-status").ok_or(GrpcError::NoStatus)? {
        "0" => return Ok(()),
        "5" => "NotFound",
        "12" => "Unimplemented",
        "14" => "Unavailable",
        number => number,
    };
    let message = url::percent_decoded(text("grpc-message").unwrap_or_default());
    Err(GrpcError::Call {
        code: code.to_owned(),
        message: String::from_utf8_lossy(&message).into_owned(),
    })
}

fn require_serving(body: &[u8]) -> Result<(), GrpcError> {
    let message = body.strip_prefix(&[0]).and_then(<[u8]>::split_first_chunk::<4>);
    let message = message.filter(|(length, it)| u32::from_be_bytes(**length) as usize == it.len());
    let status = match message.map(|(_, message)| message) {
        Some([STATUS_TAG, 1, ..]) => return Ok(()),
        Some([STATUS_TAG, 2, ..]) => "NOT_SERVING",
        Some([STATUS_TAG, 3, ..]) => "SERVICE_UNKNOWN",
        Some(_) => "UNKNOWN",
        None => return Err(GrpcError::Framing),
    };
    Err(GrpcError::NotServing(status))
}
