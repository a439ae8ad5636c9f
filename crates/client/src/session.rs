//! Sessions, which hold locks: `/v1/session/`.
//!
//! A [`Session`] is renewed in the background while it exists.
//!  [`Session::is_alive`] becomes false before the servers can end the session by its TTL. They count from the arrival of a
//!  renewal; the client counts from the moment it *sent* the last acknowledged one, on a clock that isn't affected by changes
//!  of the wall clock and continues while the machine is suspended. A process that was suspended for too long finds the
//!  session expired before it sends anything.

use std::sync::Arc;
use std::time::Duration;

use gocompat::GoDuration;
use locks::{Mutex, watch};
use reqwest::{Method, StatusCode};
use serde::{Deserialize, Deserializer, Serialize};
use tokio::task::JoinHandle;
use tokio::time::{sleep, timeout};

use crate::clock::BootInstant;
use crate::path;
use crate::request::ApiRequest;
use crate::{Answer, Client, Error, QueryOptions, WriteOptions};

/// The pause after a failed renewal.
const RETRY: Duration = Duration::from_secs(1);

/// What happens to the keys that a session has locked when it ends.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum SessionBehavior {
    /// They are unlocked.
    #[default]
    Release,
    /// They are deleted.
    Delete,
}

/// The options of a new session. Default: without name and TTL, so that it ends only with its node; its keys are released.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct NewSession {
    /// Its name, for people.
    pub name: String,
    /// The node that it belongs to; empty for the agent's own.
    pub node: String,
    /// The checks of that node that invalidate the session when they become critical. Default: `serfHealth`,
    /// which the agent also adds to a list that isn't empty.
    pub checks: Option<Vec<String>>,
    /// The lock-delay: how long its keys can't be locked after it was invalidated, at most a minute. `None` for the servers'
    ///  default of 15 s.
    pub lock_delay: Option<Duration>,
    /// What happens to its keys when it ends.
    pub behavior: SessionBehavior,
    /// The time after which it ends unless renewed, from 10 s to a day; `None` for no limit.
    pub ttl: Option<Duration>,
}

/// A session, as the servers store it.
#[derive(Debug, Clone, Default, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct SessionEntry {
    /// Its id, a UUID.
    #[serde(rename = "ID")]
    pub id: String,
    /// Its name, for people.
    pub name: String,
    /// The node that it belongs to.
    pub node: String,
    /// The checks that invalidate it when they become critical.
    #[serde(flatten, deserialize_with = "all_checks")]
    pub checks: Vec<String>,
    /// Its lock-delay.
    #[serde(deserialize_with = "nanoseconds")]
    pub lock_delay: Duration,
    /// What happens to its keys when it ends.
    pub behavior: SessionBehavior,
    /// The TTL as it was given, such as `15s`; empty for none.
    #[serde(rename = "TTL")]
    pub ttl: String,
    /// The index at which it was created.
    pub create_index: u64,
    /// The index at which it last changed.
    pub modify_index: u64,
}

/// Joins the lists of checks of a session. A current Consul names a check in only one of them.
fn all_checks<'de, D: serde::Deserializer<'de>>(input: D) -> Result<Vec<String>, D::Error> {
    #[derive(Deserialize)]
    struct Lists {
        #[serde(rename = "Checks")]
        of_any: Option<Vec<String>>,
        #[serde(rename = "NodeChecks")]
        of_node: Option<Vec<String>>,
        #[serde(rename = "ServiceChecks")]
        of_services: Option<Vec<ServiceCheck>>,
    }
    #[derive(Deserialize)]
    struct ServiceCheck {
        #[serde(rename = "ID")]
        id: String,
    }
    let Lists { of_any, of_node, of_services } = Lists::deserialize(input)?;
    let mut checks = of_any.unwrap_or_default();
    let mut seen = std::collections::BTreeSet::from_iter(checks.clone());
    let of_services = of_services.into_iter().flatten().map(|check| check.id);
    let further = of_node.into_iter().flatten().chain(of_services);
    checks.extend(further.filter(|id| seen.insert(id.clone())));
    Ok(checks)
}

#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct CreateBody<'a> {
    #[serde(skip_serializing_if = "str::is_empty")]
    name: &'a str,
    #[serde(skip_serializing_if = "str::is_empty")]
    node: &'a str,
    #[serde(skip_serializing_if = "Option::is_none")]
    checks: Option<&'a [String]>,
    #[serde(skip_serializing_if = "Option::is_none")]
    lock_delay: Option<String>,
    behavior: SessionBehavior,
    #[serde(rename = "TTL", skip_serializing_if = "Option::is_none")]
    ttl: Option<String>,
}

#[derive(Deserialize)]
struct Created {
    #[serde(rename = "ID")]
    id: String,
}

impl Client {
    /// Creates a session and returns its id. It isn't renewed; [`Session::open`] creates one that is.
    ///
    /// # Errors
    /// If the request fails, or the response is not the expected one.
    pub async fn session_create(
        &self,
        session: &NewSession,
        options: &WriteOptions,
    ) -> Result<String, Error> {
        Ok(self.session_create_timed(session, options).await?.0)
    }

    /// Creates a session. Returns its id and the time at which the successful request was sent.
    async fn session_create_timed(
        &self,
        session: &NewSession,
        options: &WriteOptions,
    ) -> Result<(String, BootInstant), Error> {
        let body = CreateBody {
            name: &session.name,
            node: &session.node,
            checks: session.checks.as_deref(),
            // Rounded up, because 0 means no lock-delay.
            lock_delay: session
                .lock_delay
                .map(|delay| format!("{}ms", delay.as_nanos().div_ceil(1_000_000))),
            behavior: session.behavior,
            ttl: session.ttl.map(go_duration),
        };
        let body = serde_json::to_vec(&body).map_err(|error| Error::Decode(error.to_string()))?;
        let request = ApiRequest::new(Method::PUT, "/v1/session/create")
            .parameters(options.parameters())
            .token(&options.token)
            .body(body);
        let first_sent = BootInstant::now();
        let response = self.send_ok(request).await?;
        let sent = response.extensions().get().copied().unwrap_or(first_sent);
        let created: Created = self.json(response).await?;
        Ok((created.id, sent))
    }

    /// Renews a session; `None` if it no longer exists.
    ///
    /// # Errors
    /// If the request fails. The session may have been renewed all the same.
    pub async fn session_renew(
        &self,
        id: &str,
        options: &WriteOptions,
    ) -> Result<Option<SessionEntry>, Error> {
        let request = ApiRequest::new(Method::PUT, session_path("renew", id))
            .parameters(options.parameters())
            .token(&options.token);
        let response = self.send(request).await?;
        match response.status() {
            StatusCode::OK => {
                let entries: Vec<SessionEntry> = self.json(response).await?;
                Ok(entries.into_iter().next())
            }
            StatusCode::NOT_FOUND => Ok(None),
            _ => Err(self.unexpected(response).await),
        }
    }

    /// Ends a session. Succeeds if there is none.
    ///
    /// # Errors
    /// If the request fails, or the response is not the expected one.
    pub async fn session_destroy(&self, id: &str, options: &WriteOptions) -> Result<(), Error> {
        let request = ApiRequest::new(Method::PUT, session_path("destroy", id))
            .parameters(options.parameters())
            .token(&options.token);
        self.send_ok(request).await.map(drop)
    }

    /// Returns a session, if it exists.
    ///
    /// # Errors
    /// If the request fails, or the response is not the expected one.
    pub async fn session_info(
        &self,
        id: &str,
        options: &QueryOptions,
    ) -> Result<Answer<Option<SessionEntry>>, Error> {
        let Answer { value, meta } = self.sessions(session_path("info", id), options).await?;
        Ok(Answer { value: value.into_iter().next(), meta })
    }

    /// Returns the sessions of a node.
    ///
    /// # Errors
    /// If the request fails, or the response is not the expected one.
    pub async fn session_node(
        &self,
        node: &str,
        options: &QueryOptions,
    ) -> Result<Answer<Vec<SessionEntry>>, Error> {
        self.sessions(session_path("node", node), options).await
    }

    /// Returns all sessions.
    ///
    /// # Errors
    /// If the request fails, or the response is not the expected one.
    pub async fn session_list(
        &self,
        options: &QueryOptions,
    ) -> Result<Answer<Vec<SessionEntry>>, Error> {
        self.sessions("/v1/session/list".to_owned(), options).await
    }

    async fn sessions(
        &self,
        path: String,
        options: &QueryOptions,
    ) -> Result<Answer<Vec<SessionEntry>>, Error> {
        let request = ApiRequest::new(Method::GET, path)
            .parameters(options.parameters())
            .token(&options.token);
        let response = self.send_ok(request).await?;
        let meta = Self::meta(&response);
        let entries = self.json::<Option<Vec<SessionEntry>>>(response).await?;
        Ok(Answer { value: entries.unwrap_or_default(), meta })
    }
}

fn session_path(verb: &str, argument: &str) -> String {
    let mut path = format!("/v1/session/{verb}/");
    path::push(&mut path, argument, b"-._~");
    path
}

/// Formats a duration in Go's syntax.
fn go_duration(time: Duration) -> String {
    let nanoseconds = i64::try_from(time.as_nanos()).unwrap_or(i64::MAX);
    GoDuration(nanoseconds).to_string()
}

fn nanoseconds<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Duration, D::Error> {
    let nanoseconds = i64::deserialize(deserializer)?;
    Ok(Duration::from_nanos(u64::try_from(nanoseconds).unwrap_or_default()))
}

/// Why a session has ended, or has to be treated as ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum SessionEnd {
    /// The servers no longer have it: it was destroyed, or its node or one of its checks failed.
    #[error("the session was invalidated")]
    Gone,
    /// It could not be renewed before the servers may have ended it.
    #[error("the session could not be renewed in time")]
    Expired,
}

/// A session that is renewed in the background.
///
/// If dropped, it is no longer renewed: it ends by its TTL, and its lock-delay begins. [`Self::close`] ends it at once.
///
/// ```no_run
/// # async fn example(client: client::Client) -> Result<(), client::Error> {
/// use std::time::Duration;
/// use client::{NewSession, Session, WriteOptions};
///
/// let new_session = NewSession {
///     name: "report writer".to_owned(),
///     ttl: Some(Duration::from_secs(15)),
///     ..NewSession::default()
/// };
/// let session = Session::open(&client, &new_session, &WriteOptions::default()).await?;
/// while session.is_alive() {
///     // One piece of work that depends on it.
/// }
/// # Ok(())
/// # }
/// ```
#[derive(Debug)]
pub struct Session {
    client: Client,
    options: WriteOptions,
    id: String,
    lifetime: Arc<Lifetime>,
    /// The task that renews it; none without a TTL.
    renewal_task: Option<JoinHandle<()>>,
}

/// Whether a session can still be relied on.
#[derive(Debug)]
struct Lifetime {
    /// How long the session is valid after a renewal was sent; `None` for no limit.
    validity: Option<Duration>,
    /// When the last acknowledged renewal was sent.
    renewed: Mutex<BootInstant>,
    end: watch::Sender<Option<SessionEnd>>,
}

impl Session {
    /// Creates a session, and renews it each time half of its TTL has passed.
    ///
    /// Must be called within a tokio runtime, on which the renewal task runs: if its threads are blocked, the session is lost.
    ///
    /// # Errors
    /// If the session can't be created.
    pub async fn open(
        client: &Client,
        session: &NewSession,
        options: &WriteOptions,
    ) -> Result<Self, Error> {
        let (id, sent) = client.session_create_timed(session, options).await?;
        let lifetime = Arc::new(Lifetime {
            validity: session.ttl.map(validity),
            renewed: Mutex::new(sent),
            end: watch::Sender::new(None),
        });
        let renewal_task = session.ttl.map(|ttl| {
            let (client, options) = (client.clone(), options.clone());
            let (id, lifetime) = (id.clone(), Arc::clone(&lifetime));
            tokio::spawn(async move {
                let end = renew_until_ended(&client, &id, &options, ttl, &lifetime).await;
                lifetime.end.send_replace(Some(end));
            })
        });
        Ok(Self { client: client.clone(), options: options.clone(), id, lifetime, renewal_task })
    }

    /// Its id.
    pub fn id(&self) -> &str {
        &self.id
    }

    /// Returns whether the session can be relied on now. Once false, it stays false.
    ///
    /// While this is true, the TTL can't have expired. That the session was destroyed or invalidated by a check or node is
    ///  noticed at the next renewal, up to half of its TTL later; the lock-delay covers that time.
    pub fn is_alive(&self) -> bool {
        self.lifetime.is_alive()
    }

    /// Waits until the session can no longer be relied on, and returns the reason.
    ///
    /// After a suspension of the machine this may return a second late; [`Self::is_alive`] is always up to date.
    pub async fn ended(&self) -> SessionEnd {
        self.lifetime.ended().await
    }

    /// Stops the renewals and ends the session.
    ///
    /// # Errors
    /// If the request fails. The session then ends by its TTL.
    pub async fn close(mut self) -> Result<(), Error> {
        self.stop_renewing().await;
        self.client.session_destroy(&self.id, &self.options).await
    }

    async fn stop_renewing(&mut self) {
        if let Some(renewal_task) = self.renewal_task.take() {
            renewal_task.abort();
            // Wait until it has stopped; an abort is no error.
            let _ = renewal_task.await;
        }
    }
}

impl Drop for Session {
    fn drop(&mut self) {
        if let Some(renewal_task) = &self.renewal_task {
            renewal_task.abort();
        }
    }
}

impl Lifetime {
    fn is_alive(&self) -> bool {
        let renewed = self.renewed.lock();
        self.end.borrow().is_none() && self.is_valid(&renewed)
    }

    fn is_valid(&self, renewed: &BootInstant) -> bool {
        self.validity.is_none_or(|validity| renewed.elapsed() < validity)
    }

    /// Records a renewal; returns false if the session had expired before.
    fn renew(&self, sent: BootInstant) -> bool {
        let mut renewed = self.renewed.lock();
        let in_time = self.is_valid(&renewed);
        if in_time {
            *renewed = sent;
        }
        in_time
    }

    async fn expired(&self) {
        loop {
            let Some(validity) = self.validity else {
                return std::future::pending().await;
            };
            let renewed = *self.renewed.lock();
            renewed.wait_until_elapsed(validity).await;
            if !self.is_alive() {
                return;
            }
        }
    }

    async fn ended(&self) -> SessionEnd {
        let mut end = self.end.subscribe();
        // The sender can't be dropped before `self`.
        let signalled = async {
            match end.wait_for(Option::is_some).await {
                Ok(end) => end.unwrap_or(SessionEnd::Expired),
                Err(_) => SessionEnd::Expired,
            }
        };
        tokio::select! {
            biased;
            end = signalled => end,
            () = self.expired() => SessionEnd::Expired,
        }
    }
}

/// How long a renewal is valid after it was sent: the TTL less 2 %, since the clocks of client and servers may each be
///  off by 1 %.
fn validity(ttl: Duration) -> Duration {
    ttl - ttl / 50
}

/// Renews a session until it ends, and returns the reason.
async fn renew_until_ended(
    client: &Client,
    id: &str,
    options: &WriteOptions,
    ttl: Duration,
    lifetime: &Lifetime,
) -> SessionEnd {
    let mut pause = ttl / 2;
    loop {
        let renewal = async {
            sleep(pause).await;
            let sent = BootInstant::now();
            // The timeout leaves time for another attempt over a new connection.
            let answer = timeout(ttl / 4, client.session_renew(id, options)).await;
            (sent, answer)
        };
        let (sent, answer) = tokio::select! {
            biased;
            () = lifetime.expired() => return SessionEnd::Expired,
            renewal = renewal => renewal,
        };
        pause = match answer {
            Ok(Ok(Some(_))) if lifetime.renew(sent) => ttl / 2,
            Ok(Ok(Some(_))) => return SessionEnd::Expired,
            Ok(Ok(None)) => return SessionEnd::Gone,
            Ok(Err(_)) | Err(_) => RETRY.min(ttl / 15),
        };
    }
}

#[cfg(test)]
mod tests {
    use super::SessionEntry;

    #[test]
    fn the_checks_of_all_lists_are_joined() {
        for lists in [
            r#""Checks":["a","b"]"#,
            r#""Checks":["a","b"],"NodeChecks":["a"],"ServiceChecks":[{"ID":"b"}]"#,
            r#""Checks":["a"],"NodeChecks":["b"],"ServiceChecks":null"#,
            r#""NodeChecks":["a"],"ServiceChecks":[{"ID":"b","Namespace":""}]"#,
        ] {
            let json = format!(r#"{{"ID":"s","LockDelay":5,{lists}}}"#);
            let entry: SessionEntry = serde_json::from_str(&json).unwrap();
            assert_eq!(entry.checks, ["a", "b"], "{lists}");
        }
    }
}
