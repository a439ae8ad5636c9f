//! A token from a login, which is repeated before the token expires, and when it is denied.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use client::{Client, Denial, Error, Method, TokenSource, WriteOptions};
use futures::FutureExt as _;
use futures::future::BoxFuture;
use jiff::Timestamp;
use locks::Mutex;
use model::Secret;
use serde_json::{Value, json};
use tokio::time::{Instant, timeout};

use crate::token_file;

/// The shortest time between two logins.
const PAUSE: Duration = Duration::from_secs(2);

/// The age from which a token that lacks a permission is replaced, since the binding rules may have been mended.
const DENIED_AGE: Duration = Duration::from_secs(60);

/// The timeout of a login: longer than a server waits for a leader, and then for the issuer.
const LOGIN_TIMEOUT: Duration = Duration::from_secs(20);

/// The timeout of a logout.
const LOGOUT_TIMEOUT: Duration = Duration::from_secs(3);

/// What a login sends.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Login {
    /// The name of the auth method.
    pub method: String,
    /// The proof of identity.
    pub bearer: Bearer,
    /// Metadata for the token's description.
    pub meta: BTreeMap<String, String>,
    /// The datacenter in which the token is used; empty for the agent's own.
    pub datacenter: String,
}

/// The bearer token of a login, such as a JWT.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Bearer {
    /// The token itself.
    Given(Secret),
    /// The path of a file, which is read for each login.
    File(String),
}

impl Bearer {
    /// Returns the bearer token in a file. A pipe is read only now.
    ///
    /// # Errors
    /// If the file can't be read.
    pub fn of_file(path: &str) -> Result<Self, Error> {
        let token = token_file::bearer(path)?;
        Ok(if token_file::can_be_read_again(path) {
            Self::File(path.to_owned())
        } else {
            Self::Given(Secret(token.into()))
        })
    }
}

impl Login {
    /// Logs in, and returns the new token as the agent has sent it.
    ///
    /// # Errors
    /// If the bearer token can't be read, or the request fails.
    pub async fn send(&self, client: &Client) -> Result<Value, Error> {
        let bearer = match &self.bearer {
            Bearer::Given(token) => token.0.to_string(),
            Bearer::File(path) => token_file::bearer(path)?,
        };
        let body = json!({"AuthMethod": self.method, "BearerToken": bearer, "Meta": self.meta});
        client.send_json(Method::POST, ("/v1/acl/login", ""), Some(&body), &self.options("")).await
    }

    fn options(&self, token: &str) -> WriteOptions {
        WriteOptions { datacenter: self.datacenter.clone(), token: token.to_owned() }
    }
}

/// The token of a login.
#[derive(Clone)]
struct Held {
    secret: String,
    since: Instant,
    /// The age at which it is replaced; `None` if it never expires.
    renewal_age: Option<Duration>,
}

#[derive(Default)]
struct State {
    held: Option<Held>,
    /// When the last login has begun.
    attempted_at: Option<Instant>,
    /// Why that has failed.
    failure: Option<Arc<Error>>,
}

pub(super) struct LoginSource(Arc<Shared>);

struct Shared {
    settings: Login,
    /// A client without a token.
    client: Client,
    state: Mutex<State>,
    /// Taken for the time of a login, so that concurrent requests cause only one.
    turn: Arc<tokio::sync::Mutex<()>>,
}

impl fmt::Debug for LoginSource {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let method = &self.0.settings.method;
        f.debug_struct("LoginSource").field("method", method).finish_non_exhaustive()
    }
}

impl LoginSource {
    pub(super) fn new(settings: Login, client: Client) -> Self {
        Self(Arc::new(Shared { settings, client, state: Mutex::default(), turn: Arc::default() }))
    }

    /// Starts a login, unless one runs or has just begun.
    ///
    /// It has a task of its own, so that a request with a valid token needn't wait for it, and one that is cancelled
    /// doesn't lose the new token. `close` waits for the task.
    fn start_login(&self) {
        let Ok(turn) = Arc::clone(&self.0.turn).try_lock_owned() else { return };
        let mut state = self.0.state.lock();
        if state.attempted_at.is_some_and(|at| at.elapsed() < PAUSE) {
            return;
        }
        state.attempted_at = Some(Instant::now());
        drop(state);
        let shared = Arc::clone(&self.0);
        tokio::spawn(async move {
            shared.log_in().await;
            drop(turn);
        });
    }

    /// Logs in if that is due, waits for the login that runs, and returns the token unless it is `denied`.
    async fn successor(&self, denied: Option<&str>) -> Result<Option<String>, Error> {
        self.start_login();
        drop(self.0.turn.lock().await);
        let state = self.0.state.lock();
        match (state.held.as_ref().filter(|held| Some(&*held.secret) != denied), &state.failure) {
            (Some(held), _) => Ok(Some(held.secret.clone())),
            (None, Some(why)) => {
                Err(Error::Login { method: self.0.settings.method.clone(), why: Arc::clone(why) })
            }
            (None, None) => Ok(None),
        }
    }

    fn held(&self) -> Option<Held> {
        self.0.state.lock().held.clone()
    }
}

impl Shared {
    async fn log_in(&self) {
        let since = Instant::now();
        let method = &self.settings.method;
        let token = within(LOGIN_TIMEOUT, self.settings.send(&self.client).boxed()).await;
        match token.and_then(|token| decode(&token, since)) {
            Ok(held) => {
                tracing::info!("Logged in with auth method {method:?}");
                let replaced = {
                    let mut state = self.state.lock();
                    state.failure = None;
                    state.held.replace(held)
                };
                // One that expires is left to the requests and registrations that still have it.
                if let Some(replaced) = replaced.filter(|token| !token.is_due()) {
                    let _ = self.log_out(&replaced).await;
                }
            }
            Err(error) => {
                let text = error.to_string();
                let error = Arc::new(error);
                let last = self.state.lock().failure.replace(error);
                if last.is_none_or(|last| last.to_string() != text) {
                    tracing::warn!("Cannot log in with auth method {method:?}: {text}");
                }
            }
        }
    }

    async fn log_out(&self, held: &Held) -> Result<(), Error> {
        let options = self.settings.options(&held.secret);
        let logout = self.client.send_json(Method::POST, ("/v1/acl/logout", ""), None, &options);
        match within(LOGOUT_TIMEOUT, logout.boxed()).await {
            // The token is gone already.
            Ok(_) | Err(Error::Unexpected { code: 403, .. }) => Ok(()),
            Err(error) => Err(error),
        }
    }
}

impl Held {
    fn is_due(&self) -> bool {
        self.renewal_age.is_some_and(|age| self.since.elapsed() >= age)
    }
}

impl TokenSource for LoginSource {
    fn token(&self) -> BoxFuture<'_, Result<String, Error>> {
        Box::pin(async move {
            let Some(held) = self.held() else {
                let token = self.successor(None).await?;
                return token.ok_or_else(|| Error::Body("the login has ended".to_owned()));
            };
            if held.is_due() {
                self.start_login();
            }
            Ok(held.secret)
        })
    }

    fn replacement<'a>(
        &'a self,
        denied: &'a str,
        denial: Denial,
    ) -> BoxFuture<'a, Result<Option<String>, Error>> {
        Box::pin(async move {
            let Some(held) = self.held() else { return Ok(None) };
            match denial {
                _ if held.secret != denied => Ok(Some(held.secret)),
                Denial::UnknownToken => self.successor(Some(denied)).await,
                Denial::MissingPermission if held.since.elapsed() < DENIED_AGE => Ok(None),
                // The denial says more than a failed login.
                Denial::MissingPermission => Ok(self.successor(Some(denied)).await.unwrap_or(None)),
            }
        })
    }

    fn close(&self) -> BoxFuture<'_, Result<(), Error>> {
        Box::pin(async move {
            let _turn = timeout(LOGOUT_TIMEOUT, self.0.turn.lock()).await;
            let held = self.0.state.lock().held.take();
            match held {
                Some(held) => self.0.log_out(&held).await,
                None => Ok(()),
            }
        })
    }
}

/// Reads the response to a login. The token's lifetime comes from the servers' clock alone, which may differ from ours.
fn decode(token: &Value, since: Instant) -> Result<Held, Error> {
    let secret = token["SecretID"].as_str().filter(|secret| !secret.is_empty());
    let secret = secret.ok_or_else(|| Error::Decode("SecretID is missing".to_owned()))?;
    let time = |field: &str| token[field].as_str()?.parse::<Timestamp>().ok();
    let lifetime = time("ExpirationTime").zip(time("CreateTime"));
    let lifetime =
        lifetime.and_then(|(end, start)| Duration::try_from(end.duration_since(start)).ok());
    Ok(Held {
        secret: secret.to_owned(),
        since,
        renewal_age: lifetime.map(|lifetime| lifetime / 2),
    })
}

async fn within(time: Duration, call: BoxFuture<'_, Result<Value, Error>>) -> Result<Value, Error> {
    timeout(time, call).await.unwrap_or_else(|_| Err(Error::Body("i/o timeout".to_owned())))
}
