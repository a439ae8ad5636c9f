//! Verifies bearer tokens, and keeps the public keys of the auth methods.

use std::collections::BTreeMap;
use std::fmt::Display;
use std::sync::Arc;
use std::time::Duration;

use locks::Mutex;
use model::{AuthMethod, Error, Text};
use scheduler::Priority;
use serde_json::Value;
use tokio::time::Instant;

use crate::config::{Config, Jwt, KeySource};
use crate::issuer::{Fetch, IssuerClient, IssuerError, Request};
use crate::jwt::{self, Rejection};
use crate::keys::{self, InvalidKey, KEYS_MAX, Key};
use crate::{Identity, claims, kubernetes};

/// The longest bearer token, in bytes.
pub const BEARER_MAX: usize = 64 << 10;

/// The shortest time between two fetches of a key set, however many unknown keys are presented.
const REFRESH_MIN: Duration = Duration::from_secs(5);

/// The age at which a key set is fetched again, so that a withdrawn key stops working.
const REFRESH_MAX: Duration = Duration::from_secs(300);

/// The age until which a key set is used while its issuer is away.
const KEPT_MAX: Duration = Duration::from_secs(24 * 3600);

/// The most cached key sets.
const CACHED_MAX: usize = 1024;

/// The range of `MaxTokenTTL`.
const TTLS: std::ops::RangeInclusive<Duration> =
    Duration::from_secs(60)..=Duration::from_secs(24 * 3600);

/// Why the keys of an auth method can't be read.
#[derive(Debug, thiserror::Error)]
enum SourceError {
    #[error("JWTValidationPubKeys has more than {KEYS_MAX} keys")]
    TooManyKeys,
    #[error("JWTValidationPubKeys: {0}")]
    Fixed(InvalidKey),
    // Nomad looks for these words.
    #[error("error checking JWKSURL: {0}")]
    KeySet(IssuerError),
    #[error("error checking OIDCDiscoveryURL: {0}")]
    Discovery(IssuerError),
    #[error("the last request for the keys was interrupted")]
    Interrupted,
}

/// A server's verifier of bearer tokens.
#[derive(Debug, Default)]
pub struct Verifier {
    client: IssuerClient,
    /// By the name of the method.
    cache: Mutex<BTreeMap<Text, Arc<CachedKeys>>>,
}

#[derive(Debug)]
struct CachedKeys {
    source: KeySource,
    /// The last keys that were read, and when.
    keys: Mutex<Option<(Instant, Arc<Vec<Key>>)>>,
    /// The end of the last attempt, and its error. Locked during an attempt.
    attempt: tokio::sync::Mutex<Option<(Instant, Option<SourceError>)>>,
}

impl CachedKeys {
    fn younger_than(&self, age: Duration) -> Option<Arc<Vec<Key>>> {
        let keys = self.keys.lock();
        keys.as_ref().filter(|(at, _)| at.elapsed() < age).map(|(_, keys)| Arc::clone(keys))
    }
}

impl Verifier {
    /// Sets the way to other programs, once.
    pub fn set_fetcher(&self, fetcher: Arc<dyn Fetch>) {
        self.client.set_fetcher(fetcher);
    }

    /// Checks a method that is about to be written, and reads its keys.
    ///
    /// # Errors
    /// [`Error::Invalid`] with the cause.
    pub async fn validate(&self, method: &AuthMethod) -> Result<(), Error> {
        let is_name_byte = |it: &u8| it.is_ascii_alphanumeric() || b"-_".contains(it);
        if !(1..=128).contains(&method.name.len()) || !method.name.iter().all(is_name_byte) {
            return Err(invalid(
                &"invalid Name. Use 1 to 128 alphanumeric characters, '-' and '_'",
            ));
        }
        if !method.max_token_ttl.is_zero() && !TTLS.contains(&method.max_token_ttl) {
            return Err(invalid(&"MaxTokenTTL must be between 1m and 24h"));
        }
        if !matches!(method.token_locality.as_bytes(), b"" | b"local" | b"global") {
            return Err(invalid(&"TokenLocality should be one of 'local' or 'global'"));
        }
        if let Config::Jwt(config) = Config::parse(method).map_err(|it| invalid(&it))? {
            self.read_keys(&config.source).await.map_err(|it| invalid(&it))?;
        }
        Ok(())
    }

    /// Returns what a bearer token proves. `now_ms` is in milliseconds since 1970.
    ///
    /// # Errors
    /// [`Error::Invalid`] if it is rejected, and [`Error::Unavailable`] if its issuer can't be asked.
    pub async fn verify(
        &self,
        method: &AuthMethod,
        bearer: &[u8],
        now_ms: u64,
    ) -> Result<Identity, Error> {
        if !(1..=BEARER_MAX).contains(&bearer.len()) {
            return Err(Error::Invalid(format!("BearerToken must have 1 to {BEARER_MAX} bytes")));
        }
        match Config::parse(method).map_err(|it| invalid(&it))? {
            Config::Kubernetes(config) => kubernetes::verify(&self.client, &config, bearer).await,
            Config::Jwt(config) => {
                let claims = self.verify_signature(&method.name, &config, bearer).await?;
                claims::identity(&config, &claims, i64::try_from(now_ms / 1000).unwrap_or(0))
                    .map_err(|it| rejected(&it))
            }
        }
    }

    async fn verify_signature(
        &self,
        method: &Text,
        config: &Jwt,
        bearer: &[u8],
    ) -> Result<Value, Error> {
        let cached = self.cached(method, &config.source);
        let check = |keys: Arc<Vec<Key>>| {
            let (token, algorithms) = (bearer.to_vec(), config.algorithms.clone());
            scheduler::offload(Priority::Low, move || jwt::verify(&token, &algorithms, &keys))
        };
        let mut outcome = match cached.younger_than(REFRESH_MAX) {
            Some(keys) => check(keys).await,
            None => Err(Rejection::NoKey),
        };
        if outcome == Err(Rejection::NoKey) {
            outcome = check(self.refresh(&cached).await?).await;
        }
        outcome.map_err(|it| rejected(&it))
    }

    fn cached(&self, method: &Text, source: &KeySource) -> Arc<CachedKeys> {
        let mut cache = self.cache.lock();
        if let Some(cached) = cache.get(method).filter(|it| it.source == *source) {
            return Arc::clone(cached);
        }
        if cache.len() >= CACHED_MAX {
            cache.pop_first();
        }
        let new = Arc::new(CachedKeys {
            source: source.clone(),
            keys: Mutex::default(),
            attempt: tokio::sync::Mutex::default(),
        });
        cache.insert(method.clone(), Arc::clone(&new));
        new
    }

    /// Returns the keys, after reading them again unless that was just tried.
    async fn refresh(&self, cached: &CachedKeys) -> Result<Arc<Vec<Key>>, Error> {
        let mut attempt = cached.attempt.lock().await;
        if attempt.as_ref().is_none_or(|(at, _)| at.elapsed() >= REFRESH_MIN) {
            // This also counts if the caller gives up.
            *attempt = Some((Instant::now(), Some(SourceError::Interrupted)));
            let read = self.read_keys(&cached.source).await.map(|keys| {
                *cached.keys.lock() = Some((Instant::now(), Arc::new(keys)));
            });
            *attempt =
                Some((Instant::now(), read.err().inspect(|cause| tracing::warn!("{cause}"))));
        }
        let error = attempt.as_ref().and_then(|(_, error)| error.as_ref());
        let cause = || error.map(ToString::to_string).unwrap_or_default();
        cached.younger_than(KEPT_MAX).ok_or_else(|| Error::Unavailable(cause()))
    }

    async fn read_keys(&self, source: &KeySource) -> Result<Vec<Key>, SourceError> {
        match source {
            KeySource::Fixed(keys) if keys.len() > KEYS_MAX => Err(SourceError::TooManyKeys),
            KeySource::Fixed(keys) => {
                keys.iter().map(|pem| keys::from_pem(pem).map_err(SourceError::Fixed)).collect()
            }
            KeySource::KeySet { url, authorities } => {
                self.key_set(url.clone(), authorities).await.map_err(SourceError::KeySet)
            }
            KeySource::Discovery { issuer, authorities } => {
                self.discover(issuer, authorities).await.map_err(SourceError::Discovery)
            }
        }
    }

    async fn key_set(&self, url: String, authorities: &Text) -> Result<Vec<Key>, IssuerError> {
        let json = self.client.fetch(get(url, authorities)).await?;
        scheduler::offload(Priority::Low, move || keys::from_jwks(&json)).await
    }

    /// Finds the key set of an issuer, and reads it (OpenID Connect Discovery 1.0, section 4).
    async fn discover(&self, issuer: &str, authorities: &Text) -> Result<Vec<Key>, IssuerError> {
        let issuer = issuer.trim_end_matches('/');
        let request = get(format!("{issuer}/.well-known/openid-configuration"), authorities);
        let document = self.client.fetch_json(request).await?;
        if document["issuer"].as_str().map(|it| it.trim_end_matches('/')) != Some(issuer) {
            return Err(IssuerError::OtherIssuer);
        }
        let url = document["jwks_uri"].as_str().ok_or(IssuerError::NoKeySetUrl)?;
        if issuer.starts_with("https://") && !url.starts_with("https://") {
            return Err(IssuerError::UnencryptedKeySetUrl);
        }
        self.key_set(url.to_owned(), authorities).await
    }
}

fn get(url: String, authorities: &Text) -> Request {
    Request { url, authorities: authorities.clone(), ..Request::default() }
}

fn invalid(cause: &dyn Display) -> Error {
    Error::Invalid(format!("Invalid Auth Method: {cause}"))
}

fn rejected(cause: &dyn Display) -> Error {
    Error::Invalid(format!("the bearer token is rejected: {cause}"))
}
