//! Errors of calls to an agent.

mod response;

use std::error::Error as _;
use std::io;
use std::path::PathBuf;
use std::sync::Arc;

/// Why a call failed. Texts that scripts may match are those of Consul 0.7.1's tools.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum Error {
    /// The address is invalid.
    #[error("invalid address {0:?}")]
    Address(String),
    /// The TLS configuration is invalid.
    #[error("{0}")]
    Tls(String),
    /// A file with certificates, a key or a token can't be used.
    #[error("{what} {}: {why}", wire::secrets::shown_path(file))]
    File {
        /// What the file should contain.
        what: &'static str,
        /// The path of the file.
        file: PathBuf,
        /// The reason.
        why: String,
    },
    /// A [`TokenSource`](crate::TokenSource) has no token, because its login has failed.
    #[error("login with auth method {method:?}: {why}{}", login_hint(why))]
    Login {
        /// The name of the auth method.
        method: String,
        /// The reason, which all requests share until the next attempt.
        why: Arc<Self>,
    },
    /// The token or another value has characters that are not allowed in an HTTP header.
    #[error("the {0} can't be sent in an HTTP header")]
    Header(&'static str),
    /// The key can't be part of a URL.
    #[error("the key {0:?} can't be part of a URL")]
    Key(String),
    /// The request failed before a response arrived.
    #[error("{verb} {url}: {why}")]
    Request {
        /// The method, as Consul 0.7.1 writes it: `Get`, `Put` or `Delete`.
        verb: &'static str,
        /// The URL of the request.
        url: String,
        /// The reason.
        why: String,
    },
    /// The response has a status that is not a success. For a mistake in the request, the text is only the agent's reason.
    #[error("{}", response::describe(*code, body))]
    Unexpected {
        /// The HTTP status code.
        code: u16,
        /// The beginning of the body.
        body: String,
    },
    /// The server of a [`Webhook`](crate::Webhook) has responded with a status that is not a success.
    #[error("{}", response::with_status(*code, body))]
    Webhook {
        /// The HTTP status code.
        code: u16,
        /// The beginning of the body.
        body: String,
    },
    /// The server can restore only whole snapshots.
    #[error("the agent can't restore a part of a snapshot; nothing was changed")]
    NoParts,
    /// The agent has no routes for history.
    #[error("the agent is one of HashiCorp's, which have no history; ask another agent")]
    NoHistory,
    /// No budget can be set for the lane with this name.
    #[error("the lane {0} can't have a budget")]
    NoBudget(&'static str),
    /// The body of the response ended early or timed out.
    #[error("{0}")]
    Body(String),
    /// The response can't be decoded.
    #[error("invalid response from the agent: {0}")]
    Decode(String),
    /// The response is larger than [`Config::answer_size_max`](crate::Config::answer_size_max).
    #[error("the agent's response is larger than {0} bytes")]
    TooLarge(u64),
}

impl Error {
    /// Returns the text for a report that no script for Consul reads: the agent's reason alone, whatever the status.
    pub fn plain_text(&self) -> String {
        if let Self::Unexpected { body, .. } = self
            && let Some(reason) = response::reason(body)
        {
            return reason.to_owned();
        }
        self.to_string()
    }

    /// Returns whether the servers or the agent have no room for a write. Nothing was changed, and repeating it doesn't help.
    pub fn is_full(&self) -> bool {
        matches!(self, Self::Unexpected { code: 507, .. })
    }

    /// Returns whether the agent has refused the request, so that it has certainly changed nothing.
    pub fn is_refusal(&self) -> bool {
        self.is_full() || matches!(self, Self::Unexpected { code: 400..500, .. })
    }
}

/// Explains Consul 0.7.1's response to a login with an unknown auth method.
fn login_hint(why: &Error) -> &'static str {
    match why {
        Error::Unexpected { code: 403, body } if body.contains("ACL not found") => {
            "; there is no such auth method"
        }
        _ => "",
    }
}

/// A common cause of a request without a response.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum ConnectionFault {
    /// Nothing listens at the address.
    NoListener,
    /// The response is no HTTP, as from a port with TLS.
    NotHttp,
    /// The address has `https://`, but the port has no TLS.
    NotTls,
    /// None of the trusted authorities has signed the agent's certificate.
    UnknownAuthority,
    /// The agent's certificate is for other names.
    WrongName,
    /// The agent demands a client certificate.
    NoCertificate,
    /// The other side has closed a connection with TLS abruptly.
    CutOff,
}

impl ConnectionFault {
    fn of(why: &reqwest::Error) -> Option<Self> {
        let mut causes = std::iter::successors(why.source(), |&cause| cause.source());
        causes.find_map(|cause| {
            let Some(system) = cause.downcast_ref::<io::Error>() else {
                // reqwest doesn't expose the kinds of hyper's errors.
                return cause
                    .to_string()
                    .starts_with("invalid HTTP version")
                    .then_some(Self::NotHttp);
            };
            let Some(error) = tls_error(system) else {
                // These are the words of rustls, whose kind of error every early end has.
                if system.to_string().contains("close_notify") {
                    return Some(Self::CutOff);
                }
                let is_absent = matches!(
                    system.kind(),
                    io::ErrorKind::ConnectionRefused | io::ErrorKind::NotFound
                );
                return is_absent.then_some(Self::NoListener);
            };
            match error {
                rustls::Error::InvalidMessage(_) => Some(Self::NotTls),
                rustls::Error::AlertReceived(rustls::AlertDescription::CertificateRequired) => {
                    Some(Self::NoCertificate)
                }
                _ => tls::Mismatch::of(error).map(|mismatch| match mismatch {
                    tls::Mismatch::Authority => Self::UnknownAuthority,
                    tls::Mismatch::Name => Self::WrongName,
                }),
            }
        })
    }

    /// Returns the fault in an error of [`unanswered`].
    pub(crate) fn within(error: &io::Error) -> Option<Self> {
        error.get_ref()?.downcast_ref::<Unanswered>()?.fault
    }
}

#[derive(Debug, thiserror::Error)]
#[error("{reason}")]
struct Unanswered {
    reason: String,
    fault: Option<ConnectionFault>,
}

/// Returns the error of the transport for a request without a response.
pub(crate) fn unanswered(why: &reqwest::Error, dialled: &str) -> io::Error {
    io::Error::other(Unanswered { reason: reason(why, dialled), fault: ConnectionFault::of(why) })
}

/// Returns a short reason for a failed request: the innermost error that says something.
pub(crate) fn reason(why: &reqwest::Error, dialled: &str) -> String {
    let mut innermost = why.source();
    let mut system = None;
    while let Some(cause) = innermost {
        if let Some(found) = cause.downcast_ref::<io::Error>() {
            system = Some(found);
        }
        match cause.source() {
            Some(next) => innermost = Some(next),
            None => break,
        }
    }
    if let Some(text) = system.and_then(tls_reason) {
        return text;
    }
    let text = match (system.map(io::Error::kind), innermost) {
        (Some(io::ErrorKind::ConnectionRefused), _) => "connection refused".to_owned(),
        (Some(io::ErrorKind::ConnectionReset), _) => "connection reset by peer".to_owned(),
        (Some(io::ErrorKind::NotFound), _) => "no such file or directory".to_owned(),
        (Some(io::ErrorKind::PermissionDenied), _) => "permission denied".to_owned(),
        // Consul 0.7.1 distinguishes a response that never began from one that broke off.
        (Some(io::ErrorKind::UnexpectedEof), _) if why.is_request() => "EOF".to_owned(),
        (Some(io::ErrorKind::UnexpectedEof), _) => "unexpected EOF".to_owned(),
        _ if why.is_timeout() => "i/o timeout".to_owned(),
        (_, Some(cause)) => cause.to_string(),
        (_, None) => why.to_string(),
    };
    if why.is_connect() { format!("dial {dialled}: connect: {text}") } else { text }
}

/// Returns the error of TLS within an I/O error.
fn tls_error(error: &io::Error) -> Option<&rustls::Error> {
    // `io::Error` may contain another one, which `source` would skip.
    let inner = error.get_ref()?;
    inner.downcast_ref::<io::Error>().map_or_else(|| inner.downcast_ref(), tls_error)
}

/// Returns the reason of a TLS error; `None` for other errors.
fn tls_reason(error: &io::Error) -> Option<String> {
    use rustls::{AlertDescription, Error};

    let reason = tls_error(error)?;
    Some(match reason {
        Error::InvalidMessage(_) => "TLS: the server doesn't speak TLS on this port".to_owned(),
        Error::AlertReceived(AlertDescription::CertificateRequired) => {
            "TLS: the agent demands a client certificate".to_owned()
        }
        Error::AlertReceived(alert) => format!("TLS: the agent refused: {alert:?}"),
        _ => format!("TLS: {}", tls::reason(reason)),
    })
}
