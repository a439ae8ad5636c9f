//! A cache for credentials that expire, which refreshes them in time.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::Mutex;
use tokio::time::Instant;

use crate::Error;

/// A value with an optional lifetime.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Expiring<T> {
    /// The value.
    pub value: T,
    /// The remaining lifetime; `None` if the value doesn't expire.
    pub expires_in: Option<Duration>,
}

/// The longest and the shortest time until credentials are refreshed.
const REFRESH_AFTER_MAX: Duration = Duration::from_secs(3600);
const REFRESH_AFTER_MIN: Duration = Duration::from_secs(30);

/// How long before they expire credentials are refreshed.
const REFRESH_MARGIN: Duration = Duration::from_secs(300);

/// Holds the current credentials and refreshes them before they expire.
pub struct CredentialCache<T> {
    entry: Mutex<Option<Entry<T>>>,
}

struct Entry<T> {
    value: Arc<T>,
    /// When to refresh the value.
    refresh_at: Instant,
    /// When the value expires; `None` if it doesn't.
    expires_at: Option<Instant>,
}

impl<T> Default for CredentialCache<T> {
    fn default() -> Self {
        Self { entry: Mutex::new(None) }
    }
}

impl<T> fmt::Debug for CredentialCache<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("CredentialCache").finish_non_exhaustive()
    }
}

impl<T> CredentialCache<T> {
    /// Returns the cached value, or fetches a new one if it expires soon.
    ///
    /// If fetching fails, the cached value is used until it expires, as AWS tools do (botocore, `RefreshableCredentials`).
    ///
    /// # Errors
    /// Those of `fetch`, if no valid value is cached.
    pub async fn get(
        &self,
        lease: impl Future<Output = Result<Expiring<T>, Error>>,
    ) -> Result<Arc<T>, Error> {
        // The lock is held while fetching, so concurrent callers cause one request.
        let mut kept = self.entry.lock().await;
        if let Some(kept) = kept.as_ref().filter(|kept| Instant::now() < kept.refresh_at) {
            return Ok(Arc::clone(&kept.value));
        }
        match lease.await {
            Ok(lease) => {
                let now = Instant::now();
                let value = Arc::new(lease.value);
                *kept = Some(Entry {
                    value: Arc::clone(&value),
                    refresh_at: now + refresh_after(lease.expires_in),
                    expires_at: lease.expires_in.map(|lasts| now + lasts),
                });
                Ok(value)
            }
            Err(error) => {
                let now = Instant::now();
                let last =
                    kept.as_mut().filter(|kept| kept.expires_at.is_none_or(|ends| now < ends));
                let Some(last) = last else { return Err(error) };
                tracing::warn!(
                    "cannot refresh credentials, using the current ones until they expire: {error}"
                );
                last.refresh_at = now + REFRESH_AFTER_MIN;
                Ok(Arc::clone(&last.value))
            }
        }
    }
}

/// Returns the time until a value with this lifetime is refreshed.
///
/// The minimum avoids a request on each use if the value seems to have expired because this machine's clock is wrong.
fn refresh_after(expires_in: Option<Duration>) -> Duration {
    let lasts = expires_in.unwrap_or(REFRESH_AFTER_MAX).min(REFRESH_AFTER_MAX);
    lasts.saturating_sub(REFRESH_MARGIN).max(lasts / 2).max(REFRESH_AFTER_MIN)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn credentials_are_refreshed_before_they_expire() {
        let seconds = |lasts: u64| refresh_after(Some(Duration::from_secs(lasts))).as_secs();
        assert_eq!(refresh_after(None).as_secs(), 3300);
        assert_eq!(seconds(1 << 40), 3300);
        assert_eq!(seconds(900), 600);
        assert_eq!(seconds(400), 200);
        assert_eq!(seconds(0), 30);
    }

    #[tokio::test(start_paused = true)]
    async fn cached_credentials_are_used_until_they_expire() {
        let lease = |value: u32| async move {
            Ok(Expiring { value, expires_in: Some(Duration::from_secs(900)) })
        };
        let failure = || async { Err(Error::Credentials("no".to_owned())) };
        let renewed = CredentialCache::default();
        assert!(renewed.get(failure()).await.is_err());
        assert_eq!(*renewed.get(lease(1)).await.unwrap(), 1);
        // A valid value is returned without fetching.
        assert_eq!(*renewed.get(lease(2)).await.unwrap(), 1);
        tokio::time::advance(Duration::from_secs(601)).await;
        assert_eq!(*renewed.get(failure()).await.unwrap(), 1);
        tokio::time::advance(Duration::from_secs(31)).await;
        assert_eq!(*renewed.get(lease(3)).await.unwrap(), 3);
        tokio::time::advance(Duration::from_secs(901)).await;
        assert!(renewed.get(failure()).await.is_err());
    }
}
