//! Errors of cloud services and credentials.

/// The names of the services that only the machines of their cloud have.
pub(crate) const EC2_METADATA: &str = "the EC2 metadata service";
pub(crate) const GCE_METADATA: &str = "the GCE metadata service";
pub(crate) const AZURE_METADATA: &str = "the Azure managed identity service";

/// Why a request to a cloud service failed, or no credentials are available.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    /// No connection was made.
    #[error("request to {service} failed: {reason}")]
    Unreachable {
        /// The service.
        service: &'static str,
        /// The cause.
        reason: String,
    },
    /// The connection broke, or no complete response arrived in time.
    #[error("request to {service} failed: {reason}")]
    Interrupted {
        /// The service.
        service: &'static str,
        /// The cause.
        reason: String,
    },
    /// The service returned an error status.
    #[error("{service} returned status {status}{reason}")]
    Status {
        /// The service.
        service: &'static str,
        /// The HTTP status.
        status: u16,
        /// The service's error code, such as `AccessDenied`; may be empty.
        code: String,
        /// The error code and message, each after a colon; may be empty.
        reason: String,
    },
    /// The response doesn't have the documented form.
    #[error("invalid response from {service}: {reason}")]
    Malformed {
        /// The service.
        service: &'static str,
        /// What is wrong with it.
        reason: String,
    },
    /// The response exceeds the size limit.
    #[error("response from {service} exceeds {max} bytes")]
    TooLarge {
        /// The service.
        service: &'static str,
        /// The limit in bytes.
        max: usize,
    },
    /// There are no credentials, or they are unusable.
    #[error("{0}")]
    Credentials(String),
    /// An error with the step that it ended.
    #[error("{context}: {cause}")]
    Context {
        /// The step, as in `cannot assume the role arn:…`.
        context: String,
        /// The original error.
        cause: Box<Self>,
    },
}

/// What an error says to a caller that could go on asking for a minute.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Outlook {
    /// The service exists, and is overloaded, silent or out of order.
    Passing,
    /// No connection was made. The service is down, or its address is wrong.
    Unreachable,
    /// No connection was made to a metadata service. Unless it has answered before, this is no machine of that cloud.
    Absent,
    /// Another attempt would end the same way.
    Lasting,
}

impl Error {
    /// Adds the step that failed.
    #[must_use]
    pub fn context(self, context: impl Into<String>) -> Self {
        Self::Context { context: context.into(), cause: Box::new(self) }
    }

    /// Returns the service's error code, or an empty string.
    pub fn code(&self) -> &str {
        match self {
            Self::Status { code, .. } => code,
            Self::Context { cause: reason, .. } => reason.code(),
            Self::Unreachable { .. }
            | Self::Interrupted { .. }
            | Self::Malformed { .. }
            | Self::TooLarge { .. }
            | Self::Credentials(_) => "",
        }
    }

    /// Returns the HTTP status of an error response.
    pub fn status(&self) -> Option<u16> {
        match self {
            Self::Status { status, .. } => Some(*status),
            Self::Context { cause: reason, .. } => reason.status(),
            Self::Unreachable { .. }
            | Self::Interrupted { .. }
            | Self::Malformed { .. }
            | Self::TooLarge { .. }
            | Self::Credentials(_) => None,
        }
    }

    /// Returns whether a few retries may succeed.
    ///
    /// The statuses and codes are those that AWS tools retry (botocore, `data/_retry.json`, `retries/standard.py` and
    /// `retries/special.py`), Google's codes for rate limits (Compute Engine, "Handling API errors"), and those of OAuth for a
    /// service that is out of order (RFC 6749, section 4.1.2.1).
    pub fn is_transient(&self) -> bool {
        match self {
            Self::Unreachable { .. } | Self::Interrupted { .. } => true,
            Self::Status { status, code, .. } => {
                matches!(status, 408 | 429 | 500 | 502 | 503 | 504 | 509) || is_transient_code(code)
            }
            Self::Context { cause: reason, .. } => reason.is_transient(),
            Self::Malformed { .. } | Self::TooLarge { .. } | Self::Credentials(_) => false,
        }
    }

    /// Returns whether it is worth asking again after those few retries.
    pub fn outlook(&self) -> Outlook {
        match self {
            Self::Context { cause, .. } => cause.outlook(),
            Self::Unreachable { service: EC2_METADATA | GCE_METADATA | AZURE_METADATA, .. } => {
                Outlook::Absent
            }
            Self::Unreachable { .. } => Outlook::Unreachable,
            Self::Interrupted { .. } => Outlook::Passing,
            // STS learns a new key within the few retries, so by now the token is wrong.
            Self::Status { code, .. } if code == "InvalidIdentityToken" => Outlook::Lasting,
            Self::Status { .. } if self.is_transient() => Outlook::Passing,
            Self::Status { .. }
            | Self::Malformed { .. }
            | Self::TooLarge { .. }
            | Self::Credentials(_) => Outlook::Lasting,
        }
    }
}

fn is_transient_code(code: &str) -> bool {
    matches!(
        code,
        "Throttling"
            | "ThrottlingException"
            | "ThrottledException"
            | "RequestThrottledException"
            | "RequestThrottled"
            | "TooManyRequestsException"
            | "RequestLimitExceeded"
            | "BandwidthLimitExceeded"
            | "EC2ThrottledException"
            | "SlowDown"
            | "PriorRequestNotComplete"
            | "RequestTimeout"
            | "RequestTimeoutException"
            // STS couldn't reach the identity provider, or doesn't see its new keys yet (AWS SDK for Go, `stscreds`).
            | "IDPCommunicationError"
            | "InvalidIdentityToken"
            // Google
            | "rateLimitExceeded"
            | "userRateLimitExceeded"
            // OAuth. Google's token service also has `internal_failure` (google-auth-library-python, `oauth2/_client.py`).
            | "temporarily_unavailable"
            | "server_error"
            | "internal_failure"
    )
}
