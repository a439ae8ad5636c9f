//! The connection on which an agent without a valid certificate asks a server for one.
//!
//! The server sends its roots, the agent verifies it and sends an application, and the server responds. Each message is
//! a length of four bytes and a value in format 2. A refusal is followed by its [kind](Unenrolled), if it has one.

use std::io;
use std::time::Duration;

use locks::Mutex;
use model::trust::{Issued, Roots, SignedApplication, TrustRequest, TrustResponse, Unenrolled};
use model::{Error, Operation, OperationResponse, Text};
use rustls_pki_types::CertificateDer;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use tls::{Connector, Stream};
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tokio::time::{Instant, timeout};

use crate::preface::ENROLLMENT;
use crate::{HashicorpProtocol, Hop, OperateOptions, Request, Response, RpcHandler, ServerError};

/// The largest application.
const APPLICATION_MAX: u32 = 32 << 10;

/// The largest message of a server; enough for a thousand roots.
pub const RESPONSE_MAX: u32 = 4 << 20;

/// The timeout for connecting, and for each message that needs no leader.
const STEP_TIMEOUT: Duration = Duration::from_secs(5);

/// The timeout of the response to an application.
pub const RESPONSE_TIMEOUT: Duration = Duration::from_secs(20);

/// Why an agent got no certificate.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error, Serialize, Deserialize)]
#[serde(from = "SentFailure", into = "SentFailure")]
pub enum Failure {
    /// The cluster has refused; another attempt would fail too.
    #[error("{0}")]
    Refused(String),
    /// The peer is not a server of the expected cluster. Nothing was sent to it.
    #[error("not a trusted server: {0}")]
    Untrusted(String),
    /// Another attempt, or another server, may succeed.
    #[error("{0}")]
    Unavailable(String),
    /// The cluster has revoked this agent, or has given its name to another.
    #[error("{}", Unenrolled::Revoked)]
    Revoked,
    /// The cluster has no record of this agent, as after a rebuild from an older snapshot.
    #[error("{}", Unenrolled::Unknown)]
    UnknownNode,
}

impl Failure {
    /// Returns what the leader's error means for an applicant.
    pub fn of(error: &Error) -> Self {
        match error.kind() {
            Error::Unenrolled(kind) => (*kind).into(),
            Error::Invalid(cause) => Self::Refused(cause.clone()),
            other => unavailable(other),
        }
    }
}

impl From<Unenrolled> for Failure {
    fn from(kind: Unenrolled) -> Self {
        match kind {
            Unenrolled::Revoked => Self::Revoked,
            Unenrolled::Unknown => Self::UnknownNode,
        }
    }
}

/// A [`Failure`] as it is sent. The kind of a refusal follows it.
#[derive(Debug, PartialEq, Eq, Serialize, Deserialize)]
enum SentFailure {
    Refused(String),
    Untrusted(String),
    Unavailable(String),
}

impl From<SentFailure> for Failure {
    fn from(sent: SentFailure) -> Self {
        match sent {
            SentFailure::Refused(cause) => Self::Refused(cause),
            SentFailure::Untrusted(cause) => Self::Untrusted(cause),
            SentFailure::Unavailable(cause) => Self::Unavailable(cause),
        }
    }
}

impl From<Failure> for SentFailure {
    fn from(failure: Failure) -> Self {
        match failure {
            Failure::Refused(cause) => Self::Refused(cause),
            Failure::Untrusted(cause) => Self::Untrusted(cause),
            Failure::Unavailable(cause) => Self::Unavailable(cause),
            Failure::Revoked | Failure::UnknownNode => Self::Refused(failure.to_string()),
        }
    }
}

fn unavailable(cause: impl ToString) -> Failure {
    Failure::Unavailable(cause.to_string())
}

/// How an agent recognizes a server.
#[derive(Debug, Clone, Copy)]
pub enum Expected<'a> {
    /// By the configured authorities, as a server of this datacenter.
    Configured(&'a Connector, &'a str),
    /// By roots of the cluster's own authority.
    Roots {
        /// The hashes of the known roots.
        hashes: &'a [Text],
        /// The name in the servers' certificates.
        name: &'a str,
        /// The time, in milliseconds since 1970.
        now_ms: u64,
        /// Whether the server is of another datacenter, so that the dates of its certificate count.
        is_foreign: bool,
    },
}

/// A connection to a verified server.
#[derive(Debug)]
pub struct Connection(Stream<TcpStream>);

impl Connection {
    /// Connects to `host:port`, and verifies the server.
    ///
    /// # Errors
    /// If that fails.
    pub async fn open(address: &str, expected: Expected<'_>) -> Result<Self, Failure> {
        let (stream, chain) = secure(connect(address).await?, ENROLLMENT, expected).await?;
        Self::verify(stream, &chain, expected).await
    }

    async fn verify(
        mut stream: Stream<TcpStream>,
        chain: &[CertificateDer<'_>],
        expected: Expected<'_>,
    ) -> Result<Self, Failure> {
        let roots: Roots =
            within(STEP_TIMEOUT, receive(&mut stream, RESPONSE_MAX)).await.map_err(unavailable)?;
        if let Expected::Roots { hashes, name, now_ms, is_foreign } = expected {
            if roots.all.is_empty() {
                return Err(unavailable("the server has no certificate authority yet"));
            }
            authority::roots::verify_server(chain, &roots, hashes, name, (now_ms, is_foreign))
                .map_err(|error| Failure::Untrusted(error.to_string()))?;
        }
        Ok(Self(stream))
    }

    /// Returns whether the server has one of these keys, which are given as SHA-256 hashes.
    pub fn has_key_of(&self, key_hashes: &[Text]) -> bool {
        self.0.peer_key_hash().is_some_and(|hash| key_hashes.contains(&hash.into()))
    }

    /// Sends an application, and returns the response.
    ///
    /// # Errors
    /// If it is refused, or the connection fails.
    pub async fn apply(mut self, application: &SignedApplication) -> Result<Issued, Failure> {
        let exchange = async {
            send(&mut self.0, application).await?;
            receive(&mut self.0, RESPONSE_MAX).await
        };
        let outcome = within(RESPONSE_TIMEOUT, exchange).await.map_err(unavailable)?;
        let Err(failure) = outcome else { return outcome };
        let kind = within(STEP_TIMEOUT, receive::<Unenrolled>(&mut self.0, APPLICATION_MAX)).await;
        Err(kind.map_or(failure, Failure::from))
    }
}

/// A connection to a verified server of either program.
#[derive(Debug)]
pub enum Issuer {
    /// One of ours.
    Own(Connection),
    /// One of HashiCorp's, which expects a call of `AutoEncrypt.Sign`.
    Hashicorp(Stream<TcpStream>),
}

impl Issuer {
    /// Like [`Connection::open`], but [`Expected::Configured`] also accepts a server of HashiCorp's.
    ///
    /// An agent without a certificate hasn't joined the pool, which would tell the kind. Their servers hang up on our first byte.
    ///
    /// # Errors
    /// If neither protocol works.
    pub async fn open(address: &str, expected: Expected<'_>) -> Result<Self, Failure> {
        match secure(connect(address).await?, ENROLLMENT, expected).await {
            Ok((stream, chain)) => {
                Connection::verify(stream, &chain, expected).await.map(Self::Own)
            }
            Err(_) if matches!(expected, Expected::Configured(..)) => {
                let first = HashicorpProtocol::InsecureCalls.byte();
                Ok(Self::Hashicorp(secure(connect(address).await?, first, expected).await?.0))
            }
            Err(failure) => Err(failure),
        }
    }
}

async fn connect(address: &str) -> Result<TcpStream, Failure> {
    let socket = within(STEP_TIMEOUT, TcpStream::connect(address)).await.map_err(unavailable)?;
    let _ = socket.set_nodelay(true);
    Ok(socket)
}

/// Sends the first byte, and starts TLS. Returns the server's chain if that is yet to be verified.
async fn secure(
    mut socket: TcpStream,
    first: u8,
    expected: Expected<'_>,
) -> Result<(Stream<TcpStream>, Vec<CertificateDer<'static>>), Failure> {
    socket.write_all(&[first]).await.map_err(unavailable)?;
    let handshake = match expected {
        Expected::Configured(connector, datacenter) => {
            connector.connect(socket, datacenter).await.map(|(stream, _)| (stream, Vec::new()))
        }
        Expected::Roots { .. } => tls::connect_unverified(socket).await,
    };
    handshake.map_err(|error| {
        unavailable(format!("{error}; the server may still wait for its cluster, or this is not the server port of a cluster that issues certificates"))
    })
}

/// Spaces the handshakes of applicants. A thousand at once would delay other requests by a tenth of a second.
#[derive(Debug, Default)]
pub(crate) struct Pace(Mutex<Option<Instant>>);

impl Pace {
    const INTERVAL: Duration = Duration::from_millis(4);
    const WAIT_MAX: Duration = Duration::from_secs(4);

    /// Returns when a new applicant may begin, or `None` if it has to try again later.
    pub(crate) fn reserve(&self, now: Instant) -> Option<Instant> {
        let mut next = self.0.lock();
        let turn = next.map_or(now, |it| it.max(now));
        (turn <= now + Self::WAIT_MAX).then(|| {
            *next = Some(turn + Self::INTERVAL);
            turn
        })
    }
}

/// Serves an agent. Returns whether it got a certificate.
pub(crate) async fn serve(
    mut stream: Stream<TcpStream>,
    handler: &dyn RpcHandler,
) -> io::Result<Result<(), Failure>> {
    let roots = match ask(handler, TrustRequest::Roots).await {
        Ok(TrustResponse::Roots(roots)) => roots,
        _ => Roots::default(),
    };
    within(STEP_TIMEOUT, send(&mut stream, &roots)).await?;
    let application = within(STEP_TIMEOUT, receive(&mut stream, APPLICATION_MAX)).await?;
    let response = ask(handler, TrustRequest::Apply(application)).await;
    let outcome = match &response {
        Ok(TrustResponse::Issued(issued)) => Ok(issued),
        Ok(_) => Err(unavailable("unexpected response type from the leader")),
        Err(error) => Err(Failure::of(error)),
    };
    within(STEP_TIMEOUT, send(&mut stream, &outcome)).await?;
    if let Some(Error::Unenrolled(kind)) = response.as_ref().err().map(Error::kind) {
        // The outcome is the same if the agent has hung up by now.
        let _ = within(STEP_TIMEOUT, send(&mut stream, kind)).await;
    }
    Ok(outcome.map(drop))
}

async fn ask(handler: &dyn RpcHandler, request: TrustRequest) -> Result<TrustResponse, Error> {
    let request = Request::Operate(Operation::Trust(Box::new(request)), OperateOptions::default());
    match handler.handle(Hop::First, request).await {
        Ok(Response::Operate(OperationResponse::Trust(response))) => Ok(*response),
        Ok(_) => Err(Error::Internal("unexpected response type from the leader".to_owned())),
        Err(ServerError::NotLeader) => Err(Error::NoLeader),
        Err(ServerError::Failed(error)) => Err(error),
    }
}

async fn within<T>(limit: Duration, work: impl Future<Output = io::Result<T>>) -> io::Result<T> {
    timeout(limit, work).await.map_err(|_| io::ErrorKind::TimedOut)?
}

/// Sends a message.
///
/// # Errors
/// If the connection fails.
pub async fn send(
    stream: &mut (impl AsyncWrite + Unpin),
    value: &impl Serialize,
) -> io::Result<()> {
    let mut bytes = vec![0; 4];
    wire::compact::write_tagged(&mut bytes, value).map_err(io::Error::other)?;
    let length = u32::try_from(bytes.len() - 4).map_err(io::Error::other)?;
    bytes[..4].copy_from_slice(&length.to_le_bytes());
    stream.write_all(&bytes).await?;
    stream.flush().await
}

/// Receives a message of at most `limit` bytes.
///
/// # Errors
/// If the connection fails, or the message is too long or malformed.
pub async fn receive<T: DeserializeOwned>(
    stream: &mut (impl AsyncRead + Unpin),
    limit: u32,
) -> io::Result<T> {
    let length = stream.read_u32_le().await?;
    if length > limit {
        return Err(io::Error::other(format!(
            "a message of {length} bytes exceeds the limit of {limit}"
        )));
    }
    let mut bytes = Vec::new();
    stream.take(length.into()).read_to_end(&mut bytes).await?;
    wire::compact::from_slice_skipping(&bytes).map_err(io::Error::other)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_error_of_the_leader_decides_the_kind_of_a_failure() {
        for (error, failure) in [
            (Error::Unenrolled(Unenrolled::Revoked), Failure::Revoked),
            (Error::Unenrolled(Unenrolled::Unknown), Failure::UnknownNode),
            (Error::invalid("a cause"), Failure::Refused("a cause".to_owned())),
        ] {
            assert_eq!(Failure::of(&error.into_remote()), failure);
        }
        assert_eq!(Failure::of(&Error::NoLeader), unavailable("No cluster leader"));
    }

    #[test]
    fn applicants_wait_in_turn_for_a_limited_time() {
        let (pace, now) = (Pace::default(), Instant::now());
        let turns = Vec::from_iter(std::iter::from_fn(|| pace.reserve(now)));
        assert_eq!((turns.len(), turns[0], turns[1]), (1001, now, now + Pace::INTERVAL));
        let later = now + 2 * Pace::WAIT_MAX;
        assert_eq!(pace.reserve(later), Some(later));
    }
}
