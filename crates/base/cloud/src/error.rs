//! Errors of cloud services and credentials.

/// Why a request to a cloud service failed, or no credentials are available.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    /// No response arrived in time.
    #[error("request to {service} failed: {reason}")]
    Unreachable {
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
            | Self::Malformed { .. }
            | Self::TooLarge { .. }
            | Self::Credentials(_) => None,
        }
    }

    /// Returns whether a retry may succeed.
    ///
    /// The statuses and codes are those that AWS tools retry (botocore, `data/_retry.json`, `retries/standard.py` and
    /// `retries/special.py`), and Google's codes for rate limits (Compute Engine, "Handling API errors").
    pub fn is_transient(&self) -> bool {
        match self {
            Self::Unreachable { .. } => true,
            Self::Status { status, code, .. } => {
                matches!(status, 429 | 500 | 502 | 503 | 504 | 509) || is_transient_code(code)
            }
            Self::Context { cause: reason, .. } => reason.is_transient(),
            Self::Malformed { .. } | Self::TooLarge { .. } | Self::Credentials(_) => false,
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
    )
}
