//! The common part of locks and semaphores: acquiring and releasing them with a session, cancelling an attempt, and
//!  monitoring what is held.

use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use locks::watch;
use tokio::task::JoinHandle;
use tokio::time::{Instant, sleep, timeout, timeout_at};

use crate::{
    Cleanup, Client, Consistency, DeleteCondition, Error, NewSession, QueryOptions, Session,
    SessionEnd, Wait, WriteOptions,
};

/// The timeout of a call that doesn't block: longer than a server waits for a leader.
const CALL_TIME: Duration = Duration::from_secs(30);

/// The wait time of one blocking query of the monitor. Renewals of the session notice a hanging connection much earlier.
const MONITOR_WAIT: Duration = Duration::from_secs(5 * 60);

/// Why a lock or semaphore can't be acquired or released.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum LockError {
    /// The key has unexpected flags: it belongs to something else, or to the other kind of lock.
    #[error("Existing key does not match {0} use")]
    Conflict(&'static str),
    /// Other clients use this semaphore with a different limit.
    #[error("semaphore limit conflict (lock: {stored}, local: {own})")]
    Limit {
        /// The limit in the semaphore's value.
        stored: u64,
        /// The limit of this client.
        own: u64,
    },
    /// The lock, or a slot of the semaphore, is held.
    #[error("{0} in use")]
    InUse(&'static str),
    /// The session ended during the attempt.
    #[error("{0}")]
    Session(SessionEnd),
    /// The value of a semaphore is invalid, or has become too large to write.
    #[error("the semaphore can't be used: {0}")]
    Value(String),
    /// A call to the agent failed.
    #[error("failed to {doing}: {why}")]
    Call {
        /// The operation, for example `acquire lock`.
        doing: &'static str,
        /// The reason.
        why: Error,
    },
}

impl LockError {
    pub(crate) fn call(doing: &'static str) -> impl FnOnce(Error) -> Self {
        move |why| Self::Call { doing, why }
    }
}

/// Why a lock or slot is lost, or has to be treated as lost.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Loss {
    /// The session has ended, or may have.
    #[error("{0}")]
    Session(SessionEnd),
    /// According to the servers, this session no longer holds it.
    #[error("the session no longer holds it")]
    Taken,
    /// The monitor could not confirm that it is still held.
    #[error("cannot confirm that it is still held: {0}")]
    Unseen(String),
}

/// A lock or semaphore that is held by a session, as a protocol on keys.
pub(crate) trait SessionLock: Sync {
    /// What the monitor needs to know about the acquisition.
    type Acquired: Send;

    /// The session to hold it with, or how to create one.
    fn session_options(&self) -> SessionOptions<'_>;

    /// Waits until the session holds it; `None` if the attempt is cancelled, after releasing what was acquired.
    fn acquire_for(
        &self,
        session: &str,
        cancellation: &mut Cancellation<'_>,
    ) -> impl Future<Output = Result<Option<Self::Acquired>, LockError>> + Send;

    /// Releases it for this session, and returns whether the session held it.
    fn release_for(&self, session: &str) -> impl Future<Output = Result<bool, LockError>> + Send;
}

/// The session of a lock: an existing one, or the options of a new one.
pub(crate) struct SessionOptions<'a> {
    pub(crate) client: &'a Client,
    pub(crate) shared: Option<&'a Arc<Session>>,
    pub(crate) new_session: &'a NewSession,
    pub(crate) write: WriteOptions,
}

impl SessionOptions<'_> {
    /// Returns the options of a read, with the datacenter and the token of the writes.
    pub(crate) fn query(self, consistency: Consistency, wait: Option<Wait>) -> QueryOptions {
        let WriteOptions { datacenter, token } = self.write;
        QueryOptions { datacenter, token, consistency, wait }
    }
}

/// Acquires the lock; `None`, leaving nothing behind, if `stop` completes or `time` passes first.
pub(crate) async fn acquire_lock_unless<R: SessionLock>(
    lock: &R,
    stop: impl Future<Output = ()> + Send,
    time: Option<Duration>,
) -> Result<Option<(LockSession, R::Acquired)>, LockError> {
    let stop = std::pin::pin!(stop);
    let mut cancellation = Cancellation::new(stop, time);
    let lock_session = LockSession::begin(lock.session_options()).await?;
    let session = lock_session.session();
    let acquired = tokio::select! {
        biased;
        acquired = lock.acquire_for(session.id(), &mut cancellation) => acquired,
        end = session.ended() => Err(LockError::Session(end)),
    };
    match acquired {
        Ok(Some(acquired)) => Ok(Some((lock_session, acquired))),
        Ok(None) => {
            lock_session.end().await?;
            Ok(None)
        }
        Err(error) => {
            // Best effort: a call whose response was lost may have acquired it.
            let _ = release_lock(lock, lock_session).await;
            Err(error)
        }
    }
}

/// Acquires the lock, however long that takes.
pub(crate) async fn acquire_lock<R: SessionLock>(
    lock: &R,
) -> Result<(LockSession, R::Acquired), LockError> {
    loop {
        if let Some(acquired) = acquire_lock_unless(lock, std::future::pending(), None).await? {
            return Ok(acquired);
        }
    }
}

/// Releases the lock and ends its session, even if the release fails. Returns whether the lock was still held.
pub(crate) async fn release_lock<R: SessionLock>(
    lock: &R,
    lock_session: LockSession,
) -> Result<bool, LockError> {
    let left = lock.release_for(lock_session.session().id()).await;
    let ended = lock_session.end().await;
    let left = left?;
    ended.map(|()| left)
}

/// Removes an unused key; fails with `in_use` if the key has changed since it was read.
pub(crate) async fn remove_key<R: SessionLock>(
    lock: &R,
    doing: &'static str,
    key: &str,
    modified: u64,
    in_use: LockError,
) -> Result<Cleanup, LockError> {
    let SessionOptions { client, write, .. } = lock.session_options();
    let unchanged = DeleteCondition::Unchanged(modified);
    let removal = client.kv_delete(key, unchanged, &write);
    if call_with_timeout(doing, removal).await? { Ok(Cleanup::Removed) } else { Err(in_use) }
}

/// The conditions that cancel an attempt: a signal and a deadline.
pub(crate) struct Cancellation<'a> {
    stop: Pin<&'a mut (dyn Future<Output = ()> + Send)>,
    is_stopped: bool,
    deadline: Option<Instant>,
}

impl<'a> Cancellation<'a> {
    pub(crate) fn new(
        stop: Pin<&'a mut (dyn Future<Output = ()> + Send)>,
        time: Option<Duration>,
    ) -> Self {
        Self {
            stop,
            is_stopped: false,
            // A time beyond the range of the clock means no deadline.
            deadline: time.and_then(|time| Instant::now().checked_add(time)),
        }
    }

    /// Waits for `work`; `None` if the deadline passes or the signal comes first.
    pub(crate) async fn wait_for<T>(&mut self, work: impl Future<Output = T>) -> Option<T> {
        let deadline = self.deadline;
        let in_time = async {
            match deadline {
                Some(deadline) => timeout_at(deadline, work).await.ok(),
                None => Some(work.await),
            }
        };
        self.unless_stopped(in_time).await.flatten()
    }

    /// Waits for `work`, ignoring the deadline; `None` if the signal comes first.
    pub(crate) async fn unless_stopped<T>(&mut self, work: impl Future<Output = T>) -> Option<T> {
        if self.is_stopped {
            return None;
        }
        tokio::select! {
            biased;
            () = self.stop.as_mut() => {
                self.is_stopped = true;
                None
            }
            done = work => Some(done),
        }
    }

    /// Returns whether the signal has come.
    pub(crate) async fn is_stopped(&mut self) -> bool {
        self.unless_stopped(std::future::ready(())).await.is_none()
    }

    /// Returns whether the deadline has passed or the signal has come.
    pub(crate) async fn is_cancelled(&mut self) -> bool {
        self.deadline.is_some_and(|deadline| deadline <= Instant::now()) || self.is_stopped().await
    }
}

/// Runs a call with a timeout, without cancellation: the effect of an abandoned call would be unknown.
pub(crate) async fn call_with_timeout<T>(
    doing: &'static str,
    call: impl Future<Output = Result<T, Error>>,
) -> Result<T, LockError> {
    let answer = timeout(CALL_TIME, call).await;
    let answer = answer.unwrap_or_else(|_| Err(Error::Body("i/o timeout".to_owned())));
    answer.map_err(LockError::call(doing))
}

/// Runs a read with the same timeout.
pub(crate) async fn read_with_timeout<T>(
    doing: &'static str,
    read: impl Future<Output = Result<T, LockError>>,
) -> Result<T, LockError> {
    let answer = timeout(CALL_TIME, read).await;
    let timed_out = || Err(LockError::call(doing)(Error::Body("i/o timeout".to_owned())));
    answer.unwrap_or_else(|_| timed_out())
}

/// The session of a lock: created for it alone, or shared with others.
#[derive(Debug)]
pub(crate) enum LockSession {
    Own(Box<Session>),
    Shared(Arc<Session>),
}

impl LockSession {
    async fn begin(session_options: SessionOptions<'_>) -> Result<Self, LockError> {
        match session_options.shared {
            Some(session) => Ok(Self::Shared(Arc::clone(session))),
            None => {
                let opening = Session::open(
                    session_options.client,
                    session_options.new_session,
                    &session_options.write,
                );
                let session = call_with_timeout("create session", opening).await?;
                Ok(Self::Own(Box::new(session)))
            }
        }
    }

    pub(crate) fn session(&self) -> &Session {
        match self {
            Self::Own(session) => session,
            Self::Shared(session) => session,
        }
    }

    /// Ends the session, unless it is shared.
    pub(crate) async fn end(self) -> Result<(), LockError> {
        match self {
            Self::Own(session) => call_with_timeout("destroy session", session.close()).await,
            Self::Shared(_) => Ok(()),
        }
    }
}

/// The session that holds a lock, with the task that monitors whether it still does.
#[derive(Debug)]
pub(crate) struct MonitoredSession {
    lock_session: LockSession,
    loss: watch::Receiver<Option<Loss>>,
    monitor: Monitor,
}

/// The monitoring task, aborted on drop.
#[derive(Debug)]
struct Monitor(JoinHandle<()>);

impl Drop for Monitor {
    fn drop(&mut self) {
        self.0.abort();
    }
}

impl MonitoredSession {
    /// `monitor` completes when the lock is lost.
    pub(crate) fn new(
        lock_session: LockSession,
        monitor: impl Future<Output = Loss> + Send + 'static,
    ) -> Self {
        let (sender, loss) = watch::channel(None);
        let monitor = tokio::spawn(async move {
            let loss = monitor.await;
            sender.send_replace(Some(loss));
        });
        Self { lock_session, loss, monitor: Monitor(monitor) }
    }

    pub(crate) fn is_held(&self) -> bool {
        // A monitor that ended without a reason has panicked.
        self.loss.borrow().is_none()
            && !self.monitor.0.is_finished()
            && self.lock_session.session().is_alive()
    }

    pub(crate) async fn lost(&self) -> Loss {
        let mut loss = self.loss.clone();
        let seen = async {
            match loss.wait_for(Option::is_some).await {
                Ok(loss) => loss.clone().unwrap_or(Loss::Taken),
                Err(_) => Loss::Unseen("the monitor has ended".to_owned()),
            }
        };
        tokio::select! {
            biased;
            loss = seen => loss,
            end = self.lock_session.session().ended() => Loss::Session(end),
        }
    }

    pub(crate) fn session(&self) -> &Session {
        self.lock_session.session()
    }

    /// Stops the monitor, so that the release doesn't count as a loss, and returns the session.
    pub(crate) fn into_session(self) -> LockSession {
        self.lock_session
    }
}

/// How often a monitor retries after server errors, broken connections or the end of its token, and how long it pauses
/// before. Retries never prolong a lock: it is lost when its session can no longer be relied on.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Retries {
    pub(crate) count: u32,
    pub(crate) pause: Duration,
}

/// Monitors a lock with blocking queries until it is lost.
///
/// `check` returns the index to wait from, or `None` if the lock is no longer held.
pub(crate) async fn monitor<F>(
    client: &Client,
    mut index: u64,
    retries: Retries,
    mut check: impl FnMut(Option<Wait>) -> F,
) -> Loss
where
    F: Future<Output = Result<Option<u64>, Error>>,
{
    let may_pass = |error: &Error| {
        matches!(
            error,
            Error::Unexpected { code: 500.., .. } | Error::Request { .. } | Error::Body(_)
        ) || client.may_pass_with_new_token(error)
    };
    let mut failures = 0;
    loop {
        let wait = (index > 0).then_some(Wait { index, time: MONITOR_WAIT });
        match check(wait).await {
            Ok(Some(seen)) => {
                failures = 0;
                // With index 0 each read would return at once, in a busy loop.
                index = seen.max(1);
            }
            Ok(None) => return Loss::Taken,
            Err(error) if may_pass(&error) && failures < retries.count => {
                failures += 1;
                // The next read may reach another server, whose indexes may differ.
                index = 0;
                sleep(retries.pause).await;
            }
            Err(error) => return Loss::Unseen(error.to_string()),
        }
    }
}
