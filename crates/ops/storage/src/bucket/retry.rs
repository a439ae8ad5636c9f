//! The one loop that repeats requests to a bucket. Time ends it, not a number of attempts.
//!
//! An attempt includes getting its credentials, so a token service that is busy is outlasted like the bucket itself.
//!
//! The library's own retries are off. They end after a number of pauses, keep a signature that may have expired, and miss
//! responses that break off (`object_store` 0.14.2, `client::retry`).
//!
//! Every request may be repeated although it has taken effect. Reads, deletions and uploads of the same bytes are
//! idempotent, and a second start of a multipart upload leaves an empty one. A store may refuse to create, replace or
//! complete an object again, so the callers of those requests look for the object after an error.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use locks::Mutex;
use tokio::time::{Instant, sleep, timeout};

use crate::errors::{Cause, TimedOut, cause, store_error};
use crate::http::with_patience;
use crate::{StoreError, Timeouts};

/// The first and the longest pause. Each is shortened at random by up to a half, so that concurrent requests spread.
const PAUSE_MIN: Duration = Duration::from_millis(100);
const PAUSE_MAX: Duration = Duration::from_secs(4);

/// How long a request is repeated after an error that is more likely a mistake in the settings than an outage.
const BRIEF_PERIOD: Duration = Duration::from_secs(3);

/// Returns the library's settings for no retries.
pub(crate) fn no_retries() -> object_store::RetryConfig {
    object_store::RetryConfig { max_retries: 0, ..object_store::RetryConfig::default() }
}

/// Repeats the requests to one bucket.
#[derive(Debug)]
pub(super) struct Retries {
    pub(super) timeouts: Timeouts,
    /// Names the credentials in errors, where a user can't tell which of several were chosen.
    pub(super) credentials: Option<String>,
    /// Whether a request has succeeded, which proves the address.
    is_reached: AtomicBool,
    /// When a request last used up the retry period. For one more period nothing is repeated, so that work of many
    /// requests waits for a dead store only once.
    exhausted_at: Mutex<Option<Instant>>,
}

/// The failures of one request in a row.
#[derive(Debug, Default)]
pub(super) struct Failures {
    first_at: Option<Instant>,
    count: u32,
    /// How many of them were timeouts.
    silences: u32,
}

impl Retries {
    pub(super) fn new(timeouts: Timeouts) -> Self {
        let is_reached = AtomicBool::new(false);
        Self { timeouts, credentials: None, is_reached, exhausted_at: Mutex::new(None) }
    }

    /// Sends a request until it succeeds, fails for good, or has failed for the retry period. `limit` bounds each attempt.
    pub(super) async fn send<T, F>(
        &self,
        what: &str,
        limit: Duration,
        request: impl FnMut() -> F,
    ) -> Result<T, StoreError>
    where
        F: Future<Output = object_store::Result<T>>,
    {
        self.send_after(&mut Failures::default(), what, limit, request).await
    }

    /// Like [`Self::send`], for a request that continues one with these failures.
    pub(super) async fn send_after<T, F>(
        &self,
        failures: &mut Failures,
        what: &str,
        limit: Duration,
        mut request: impl FnMut() -> F,
    ) -> Result<T, StoreError>
    where
        F: Future<Output = object_store::Result<T>>,
    {
        loop {
            // A lost request is repeated soon, and a slow store still gets its time.
            let patience = self.timeouts.response.saturating_mul(1 << failures.silences.min(8));
            let error = match timeout(limit, with_patience(patience, request())).await {
                Ok(Ok(done)) => {
                    self.is_reached.store(true, Ordering::Relaxed);
                    return Ok(done);
                }
                Ok(Err(error)) => error,
                Err(_) => TimedOut(limit).into(),
            };
            self.pause(failures, what, error).await?;
        }
    }

    /// Waits until the next attempt is due, or returns the error if there is to be none.
    pub(super) async fn pause(
        &self,
        failures: &mut Failures,
        what: &str,
        error: object_store::Error,
    ) -> Result<(), StoreError> {
        let cause = cause(&error);
        let error = store_error(what.to_owned(), error);
        let Some(pause) = self.next_pause(failures, cause, Instant::now()) else {
            return Err(self.final_error(cause, error));
        };
        tracing::debug!("{error}; trying again");
        sleep(pause.mul_f64(rand::random_range(0.5..=1.0))).await;
        Ok(())
    }

    /// Completes the error of the last attempt: an outage gets its own kind, and a refusal names the credentials.
    fn final_error(&self, cause: Cause, error: StoreError) -> StoreError {
        let is_outage = match cause {
            Cause::Busy | Cause::Silent | Cause::Unreachable => true,
            Cause::NoMetadataService => self.is_reached.load(Ordering::Relaxed),
            Cause::Unauthenticated | Cause::Lasting => false,
        };
        let with_credentials = |text: String| match &self.credentials {
            Some(credentials) => format!("{text} (using {credentials})"),
            None => text,
        };
        match error {
            StoreError::Failed { what, why } if is_outage => StoreError::Unavailable { what, why },
            StoreError::Failed { what, why } => {
                StoreError::Failed { what, why: with_credentials(why) }
            }
            StoreError::AccessDenied { action, reason } => {
                StoreError::AccessDenied { action, reason: with_credentials(reason) }
            }
            other => other,
        }
    }

    /// The period begins at the first failure, so an attempt is repeated however long it took.
    fn next_pause(&self, failures: &mut Failures, cause: Cause, now: Instant) -> Option<Duration> {
        let whole = self.timeouts.retry_period;
        let is_reached = self.is_reached.load(Ordering::Relaxed);
        let period = match cause {
            Cause::Busy | Cause::Silent => whole,
            Cause::Unreachable | Cause::NoMetadataService if is_reached => whole,
            Cause::Unreachable | Cause::Unauthenticated => whole.min(BRIEF_PERIOD),
            Cause::Lasting | Cause::NoMetadataService => return None,
        };
        let mut exhausted_at = self.exhausted_at.lock();
        if exhausted_at.is_some_and(|at| now - at < whole) {
            return None;
        }
        let spent = now - *failures.first_at.get_or_insert(now);
        if spent >= period {
            *exhausted_at = (period == whole).then_some(now);
            return None;
        }
        let pause = PAUSE_MIN.saturating_mul(1 << failures.count.min(8)).min(PAUSE_MAX);
        failures.count += 1;
        failures.silences += u32::from(cause == Cause::Silent);
        Some(pause.min((period - spent).max(PAUSE_MIN)))
    }
}

#[cfg(test)]
mod tests {
    use object_store::client::{HttpError, HttpErrorKind};

    use super::*;

    fn status(code: u16) -> object_store::Error {
        let source = format!("Server returned non-2xx status code: {code} Text: body").into();
        object_store::Error::Generic { store: "S3", source }
    }

    fn conflict(code: &str) -> object_store::Error {
        let text =
            format!("Server returned non-2xx status code: 409 Conflict: <Code>{code}</Code>");
        object_store::Error::AlreadyExists { path: "key".to_owned(), source: text.into() }
    }

    fn transport(kind: HttpErrorKind) -> object_store::Error {
        let source = Box::new(HttpError::new(kind, std::io::Error::other("cause")));
        object_store::Error::Generic { store: "S3", source }
    }

    fn token_refused(status: u16, code: &str) -> object_store::Error {
        let code = code.to_owned();
        let error = cloud::Error::Status { service: "STS", status, code, reason: String::new() };
        crate::errors::credentials_error("S3", &error.context("cannot assume a role"))
    }

    fn token_unreachable(service: &'static str) -> object_store::Error {
        let error = cloud::Error::Unreachable { service, reason: "refused".to_owned() };
        crate::errors::credentials_error("S3", &error)
    }

    fn no_metadata_service() -> object_store::Error {
        token_unreachable("the EC2 metadata service")
    }

    /// Sends a request to a store that fails for some seconds. Returns the outcome, and the seconds that it took.
    async fn outage(
        retries: &Retries,
        seconds: u64,
        error: fn() -> object_store::Error,
    ) -> (Result<(), StoreError>, u64) {
        let began = Instant::now();
        let request =
            || async { if began.elapsed().as_secs() < seconds { Err(error()) } else { Ok(()) } };
        (
            retries.send("cannot x", Duration::from_secs(180), request).await,
            began.elapsed().as_secs(),
        )
    }

    #[tokio::test(start_paused = true)]
    async fn the_cause_decides_how_long_a_request_is_repeated() {
        let cases: [(fn() -> _, _, _); 20] = [
            (|| token_refused(400, "Throttling"), 60, true),
            (|| token_refused(503, ""), 60, true),
            (|| token_unreachable("STS"), 3, true),
            (no_metadata_service, 0, false),
            (|| token_refused(403, "AccessDenied"), 0, false),
            (|| token_refused(400, "InvalidIdentityToken"), 0, false),
            (|| status(503), 60, true),
            (|| status(500), 60, true),
            (|| status(429), 60, true),
            (|| status(408), 60, true),
            (|| conflict("ConditionalRequestConflict"), 60, true),
            (|| conflict("BlobImmutableDueToPolicy"), 0, false),
            (|| transport(HttpErrorKind::Timeout), 60, true),
            (|| transport(HttpErrorKind::Interrupted), 60, true),
            (|| transport(HttpErrorKind::Connect), 3, true),
            (|| status(401), 3, false),
            (|| status(403), 0, false),
            (|| status(501), 0, false),
            (|| status(507), 0, false),
            (|| transport(HttpErrorKind::Decode), 0, false),
        ];
        for (error, seconds, is_unavailable) in cases {
            let (outcome, took) = outage(&Retries::new(Timeouts::default()), 999, error).await;
            let found = matches!(outcome.unwrap_err(), StoreError::Unavailable { .. });
            assert_eq!((took, found), (seconds, is_unavailable), "{}", error());
        }
    }

    #[tokio::test(start_paused = true)]
    async fn an_outage_is_outlasted_and_a_dead_store_is_waited_for_once() {
        let retries = Retries::new(Timeouts::default());
        outage(&retries, 55, || status(503)).await.0.unwrap();
        outage(&retries, 55, || transport(HttpErrorKind::Connect)).await.0.unwrap();
        outage(&retries, 55, no_metadata_service).await.0.unwrap();
        for expected in [60, 0, 0] {
            assert_eq!(outage(&retries, 999, || status(503)).await.1, expected);
        }
        tokio::time::advance(Duration::from_secs(60)).await;
        outage(&retries, 55, || status(503)).await.0.unwrap();
    }

    #[tokio::test(start_paused = true)]
    async fn an_attempt_is_repeated_however_long_it_took() {
        let (retries, mut attempts) = (Retries::new(Timeouts::default()), 0);
        let request = || {
            attempts += 1;
            let is_lost = attempts == 1;
            async move { if is_lost { std::future::pending().await } else { Ok(()) } }
        };
        retries.send("cannot x", Duration::from_secs(900), request).await.unwrap();
        assert_eq!(attempts, 2);
    }
}
