//! Verifies bearer tokens, and keeps the public keys of the auth methods.

use std::collections::BTreeMap;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use locks::Mutex;
use model::{AuthMethod, Error, Text};
use scheduler::Priority;
use serde_json::Value;
use tokio::sync::Semaphore;
use tokio::time::{Instant, timeout};

use crate::config::{Config, Jwt, KeySource};
use crate::jwt::{self, Rejection};
use crate::keys::{self, KEYS_MAX, Key};
use crate::{Fetch, Identity, Request, claims, kubernetes};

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

/// The most requests to other programs at a time, and how long a further one waits.
const FETCHES_MAX: usize = 32;
const TURN_TIMEOUT: Duration = Duration::from_secs(2);

/// The range of `MaxTokenTTL`.
const TTLS: std::ops::RangeInclusive<Duration> =
    Duration::from_secs(60)..=Duration::from_secs(24 * 3600);

/// A server's verifier of bearer tokens.
#[derive(Debug)]
pub struct Verifier {
    fetcher: OnceLock<Arc<dyn Fetch>>,
    fetches: Semaphore,
    /// By the name of the method.
    cache: Mutex<BTreeMap<Text, Arc<CachedKeys>>>,
}

#[derive(Debug)]
struct CachedKeys {
    source: KeySource,
    /// The last keys that were read, and when.
    keys: Mutex<Option<(Instant, Arc<Vec<Key>>)>>,
    /// The end of the last attempt, and its error. Locked during an attempt.
    attempt: tokio::sync::Mutex<Option<(Instant, Option<String>)>>,
}

impl CachedKeys {
    fn younger_than(&self, age: Duration) -> Option<Arc<Vec<Key>>> {
        let keys = self.keys.lock();
        keys.as_ref().filter(|(at, _)| at.elapsed() < age).map(|(_, keys)| Arc::clone(keys))
    }
}

impl Default for Verifier {
    fn default() -> Self {
        Self {
            fetcher: OnceLock::new(),
            fetches: Semaphore::new(FETCHES_MAX),
            cache: Mutex::default(),
        }
    }
}

impl Verifier {
    /// Sets the way to other programs, once.
    pub fn set_fetcher(&self, fetcher: Arc<dyn Fetch>) {
        self.fetcher.get_or_init(|| fetcher);
    }

    /// Checks a method that is about to be written, and reads its keys.
    ///
    /// # Errors
    /// [`Error::Invalid`] with the cause.
    pub async fn validate(&self, method: &AuthMethod) -> Result<(), Error> {
        let invalid = |cause: &str| Error::Invalid(format!("Invalid Auth Method: {cause}"));
        let is_name_byte = |it: &u8| it.is_ascii_alphanumeric() || b"-_".contains(it);
        if !(1..=128).contains(&method.name.len()) || !method.name.iter().all(is_name_byte) {
            return Err(invalid("invalid Name. Use 1 to 128 alphanumeric characters, '-' and '_'"));
        }
        if !method.max_token_ttl.is_zero() && !TTLS.contains(&method.max_token_ttl) {
            return Err(invalid("MaxTokenTTL must be between 1m and 24h"));
        }
        if !matches!(method.token_locality.as_bytes(), b"" | b"local" | b"global") {
            return Err(invalid("TokenLocality should be one of 'local' or 'global'"));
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
        match Config::parse(method)
            .map_err(|it| Error::Invalid(format!("Invalid Auth Method: {it}")))?
        {
            Config::Kubernetes(config) => kubernetes::verify(self, &config, bearer).await,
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
        outcome.map_err(|rejection| match rejection {
            Rejection::NoKey => rejected("no key of the auth method has signed it"),
            Rejection::Invalid(cause) => rejected(&cause),
        })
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
            *attempt = Some((
                Instant::now(),
                Some("the last request for the keys was interrupted".to_owned()),
            ));
            let read = self.read_keys(&cached.source).await.map(|keys| {
                *cached.keys.lock() = Some((Instant::now(), Arc::new(keys)));
            });
            *attempt =
                Some((Instant::now(), read.err().inspect(|cause| tracing::warn!("{cause}"))));
        }
        let cause = || attempt.as_ref().and_then(|(_, cause)| cause.clone()).unwrap_or_default();
        cached.younger_than(KEPT_MAX).ok_or_else(|| Error::Unavailable(cause()))
    }

    async fn read_keys(&self, source: &KeySource) -> Result<Vec<Key>, String> {
        let get = |url: String, authorities: &Text| {
            self.fetch(Request { url, authorities: authorities.clone(), ..Request::default() })
        };
        let key_set = async |url: String, authorities: &Text| {
            let json = get(url, authorities).await?;
            scheduler::offload(Priority::Low, move || keys::from_jwks(&json)).await
        };
        match source {
            KeySource::Fixed(keys) if keys.len() > KEYS_MAX => {
                Err(format!("JWTValidationPubKeys has more than {KEYS_MAX} keys"))
            }
            KeySource::Fixed(keys) => keys
                .iter()
                .map(|pem| keys::from_pem(pem).map_err(|it| format!("JWTValidationPubKeys: {it}")))
                .collect(),
            // Nomad looks for these words.
            KeySource::KeySet { url, authorities } => key_set(url.clone(), authorities)
                .await
                .map_err(|it| format!("error checking JWKSURL: {it}")),
            // OpenID Connect Discovery 1.0, section 4.
            KeySource::Discovery { issuer, authorities } => {
                let discover = async {
                    let issuer = issuer.trim_end_matches('/');
                    let document =
                        get(format!("{issuer}/.well-known/openid-configuration"), authorities)
                            .await?;
                    let document: Value = serde_json::from_slice(&document)
                        .map_err(|_| "the response is not JSON")?;
                    if document["issuer"].as_str().map(|it| it.trim_end_matches('/'))
                        != Some(issuer)
                    {
                        return Err("the response names another issuer".to_owned());
                    }
                    let url =
                        document["jwks_uri"].as_str().ok_or("the response has no jwks_uri")?;
                    if issuer.starts_with("https://") && !url.starts_with("https://") {
                        return Err("its jwks_uri doesn't use HTTPS".to_owned());
                    }
                    key_set(url.to_owned(), authorities).await
                };
                discover.await.map_err(|it| format!("error checking OIDCDiscoveryURL: {it}"))
            }
        }
    }

    pub(crate) async fn fetch(&self, request: Request) -> Result<Vec<u8>, String> {
        let fetcher = self.fetcher.get().ok_or("this server sends no HTTP requests")?;
        let turn = timeout(TURN_TIMEOUT, self.fetches.acquire()).await;
        let _turn =
            turn.map_err(|_| format!("{FETCHES_MAX} requests of auth methods are pending"))?;
        fetcher.fetch(request).await
    }
}

fn rejected(cause: &str) -> Error {
    Error::Invalid(format!("the bearer token is rejected: {cause}"))
}
