//! The errors of calls that meet a limit on pending requests. Such a call was not executed.

use model::Error;

// Members recognize the errors by these endings, so they must never change.
pub(crate) const TOO_MANY_REQUESTS: &str = "this server has too many concurrent requests";
pub(crate) const TOO_MANY_BYTES: &str = "the concurrent requests of this server are too large";
pub(crate) const CALLS_PENDING: &str = "calls to this server are already pending";
pub(crate) const BYTES_QUEUED: &str = "bytes are already queued for this server";

/// Gives such an error a time to retry. Only for writes: lock holders retry their reads after status 500 alone.
pub(crate) fn with_retry_after(error: Error) -> Error {
    let endings = [TOO_MANY_REQUESTS, TOO_MANY_BYTES, CALLS_PENDING, BYTES_QUEUED];
    match error.kind() {
        Error::Unavailable(text) if endings.iter().any(|ending| text.ends_with(ending)) => {
            Error::overloaded(text, 1)
        }
        _ => error,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_errors_of_limits_get_a_time_to_retry() {
        for (text, is_refusal) in [
            ("this server has too many concurrent requests", true),
            ("16384 calls to this server are already pending", true),
            ("connection refused", false),
        ] {
            let error = with_retry_after(Error::Unavailable(text.to_owned()).into_remote());
            assert_eq!(error.retry_after().is_some(), is_refusal, "{error}");
        }
    }
}
