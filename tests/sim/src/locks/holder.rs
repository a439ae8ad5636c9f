//! A lock client's session: creation, renewal, abandonment and detection of its end.

use std::time::Duration;

use model::{
    Behavior, Command, CommandResponse, Error, KvEntry, KvGet, KvOp, KvVerb, Session, SessionInfo,
    Text, Uuid, operation,
};
use rand::RngExt;
use rand_chacha::ChaCha8Rng;
use rpc::{Consistency, OperateOptions, ReadOptions, WriteOptions};
use tokio::time::{Instant, sleep};

use super::{CHECK, NODE, TIMEOUT};
use crate::history::locks::{Event, EventKind, SessionSpec};
use crate::history::{Moment, Row, SessionNumber};
use crate::world::{CallOutcome, ServerHandle, World};

/// A client with at most one session.
pub(super) struct LockClient {
    pub(super) number: u64,
    pub(super) world: World,
    pub(super) rng: ChaCha8Rng,
    pub(super) session: Option<OwnSession>,
}

/// A client's current session.
#[derive(Debug, Clone)]
pub(super) struct OwnSession {
    pub(super) number: SessionNumber,
    pub(super) id: Uuid,
    pub(super) deletes: bool,
    ttl: Option<Duration>,
    renewal: Instant,
    /// Whether the client has stopped renewing it, as if it had crashed.
    pub(super) is_abandoned: bool,
}

/// The outcome of a write to a key.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum WriteOutcome {
    Applied,
    ConditionFailed,
    /// There is no such session.
    NoSession,
    Unknown,
    /// The request was refused and had no effect.
    Refused,
}

impl LockClient {
    pub(super) async fn pause(&mut self, from_ms: u64, to_ms: u64) {
        let pause = self.rng.random_range(from_ms..to_ms);
        sleep(Duration::from_millis(pause)).await;
    }

    /// Picks a server, usually the leader.
    pub(super) fn handle(&mut self) -> Option<ServerHandle> {
        let draw = self.rng.random();
        let leader = if self.rng.random_bool(0.4) { None } else { self.world.leader() };
        leader.or_else(|| self.world.any(draw))
    }

    pub(super) fn record(
        &self,
        session: SessionNumber,
        kind: EventKind,
        called: Moment,
        answered: bool,
    ) {
        let returned = if answered { self.world.now() } else { Moment::MAX };
        let event = Event { session, kind, called, returned };
        self.world.record("locks", || format!("client {}: {event:?}", self.number));
        self.world.with(|state| state.locks.events.push(event));
    }

    pub(super) async fn write(
        &mut self,
        handle: &ServerHandle,
        command: Command,
    ) -> CallOutcome<CommandResponse> {
        let call = handle.cluster.write(command, WriteOptions::default());
        self.world.call(handle, TIMEOUT, call).await
    }

    /// Creates a session with random parameters.
    pub(super) async fn create_session(&mut self, handle: &ServerHandle, deletes: bool) {
        let ttls = [0, 1_000, 2_000, 5_000, 5_000, 10_000];
        let ttl = ttls[self.rng.random_range(0..ttls.len())];
        let delays = [0, 500, 3_000, 10_000];
        let delay = delays[self.rng.random_range(0..delays.len())];
        let bound = self.rng.random_bool(0.3);
        let spec = SessionSpec {
            ttl: (ttl > 0).then(|| Duration::from_millis(ttl)),
            delay: Duration::from_millis(delay),
            bound,
        };
        let session = Session {
            node: Text::from(NODE),
            checks: if bound { vec![Text::from(CHECK)] } else { Vec::new() },
            lock_delay: i64::try_from(spec.delay.as_nanos()).unwrap_or(0),
            behavior: if deletes { Behavior::Delete } else { Behavior::Release },
            ttl: match spec.ttl {
                Some(ttl) => Text::from(format!("{}ms", ttl.as_millis())),
                None => Text::default(),
            },
            ..Session::default()
        };
        let called = self.world.now();
        let reply = self.write(handle, Command::SessionCreate(Box::new(session))).await;
        let CallOutcome::Answer(CommandResponse::Id(id)) = reply else {
            return;
        };
        let Some(id) = model::parse_uuid(&id) else {
            return;
        };
        let number = self.world.with(|state| {
            let number =
                SessionNumber::try_from(state.sessions.len()).unwrap_or(Row::UNKNOWN_SESSION);
            state.sessions.insert(id, number);
            number
        });
        self.record(number, EventKind::Created(spec), called, true);
        self.session = Some(OwnSession {
            number,
            id,
            deletes,
            ttl: spec.ttl,
            renewal: Instant::now(),
            is_abandoned: false,
        });
        self.set_renewal();
    }

    /// Schedules the next renewal: in time, or so late that it races with the expiry.
    fn set_renewal(&mut self) {
        let share = if self.rng.random_bool(0.12) {
            self.rng.random_range(1.9..2.1)
        } else {
            self.rng.random_range(0.3..0.9)
        };
        if let Some(session) = &mut self.session
            && let Some(ttl) = session.ttl
        {
            session.renewal = Instant::now() + ttl.mul_f64(share);
        }
    }

    /// Renews the session if due, or polls it if abandoned. Returns whether it sent a request.
    pub(super) async fn keep_alive(&mut self, handle: &ServerHandle) -> bool {
        let Some(session) = self.session.clone() else {
            return false;
        };
        if session.is_abandoned {
            self.poll_session(handle, &session).await;
            return true;
        }
        let is_time = session.ttl.is_some() && session.renewal <= Instant::now();
        if !is_time {
            return false;
        }
        let called = self.world.now();
        let renew = operation::SessionRenew(session.id);
        let call = handle.cluster.operate(renew, OperateOptions::default());
        match self.world.call(handle, TIMEOUT, call).await {
            CallOutcome::Answer(Some(_)) => {
                self.record(session.number, EventKind::Renewed, called, true);
                self.set_renewal();
            }
            CallOutcome::Answer(None) => self.record_gone(&session, called),
            CallOutcome::Refused(_) | CallOutcome::Unknown => {}
        }
        true
    }

    fn record_gone(&mut self, session: &OwnSession, called: Moment) {
        self.record(session.number, EventKind::Gone, called, true);
        self.session = None;
    }

    /// Checks whether the session still exists.
    pub(super) async fn poll_session(&mut self, handle: &ServerHandle, session: &OwnSession) {
        let called = self.world.now();
        let query = SessionInfo { id: session.id };
        let call = handle.cluster.read(query, self.read_options());
        if let CallOutcome::Answer(found) = self.world.call(handle, TIMEOUT, call).await
            && found.response.is_none()
        {
            self.record_gone(session, called);
        }
    }

    fn read_options(&mut self) -> ReadOptions {
        ReadOptions {
            consistency: if self.rng.random_bool(0.5) {
                Consistency::Consistent
            } else {
                Consistency::Default
            },
            ..ReadOptions::default()
        }
    }

    /// Destroys the session. Returns whether that was acknowledged.
    pub(super) async fn destroy_session(&mut self, handle: &ServerHandle) -> bool {
        let Some(session) = self.session.clone() else {
            return true;
        };
        let called = self.world.now();
        let reply = self.write(handle, Command::SessionDestroy(session.id)).await;
        if matches!(reply, CallOutcome::Refused(_)) {
            return false;
        }
        let is_answered = matches!(reply, CallOutcome::Answer(_));
        self.record(session.number, EventKind::Ended, called, is_answered);
        if is_answered {
            self.session = None;
        }
        is_answered
    }

    /// Destroys a session without a TTL before the client exits, since it would never expire.
    pub(super) async fn clean_up(&mut self) {
        const TRIES: usize = 60;
        for _ in 0..TRIES {
            if self.session.as_ref().is_none_or(|session| session.ttl.is_some()) {
                return;
            }
            if let Some(handle) = self.world.leader() {
                self.destroy_session(&handle).await;
            }
            self.pause(100, 500).await;
        }
    }

    pub(super) async fn change(
        &mut self,
        handle: &ServerHandle,
        verb: KvVerb,
        key: &str,
        value: &str,
    ) -> WriteOutcome {
        let command =
            Command::Kv(KvOp { verb, key: Text::from(key), value: Text::from(value), flags: 0 });
        match self.write(handle, command).await {
            CallOutcome::Answer(CommandResponse::Applied(true)) => WriteOutcome::Applied,
            CallOutcome::Answer(CommandResponse::Applied(false)) => WriteOutcome::ConditionFailed,
            CallOutcome::Answer(_) | CallOutcome::Unknown => WriteOutcome::Unknown,
            CallOutcome::Refused(error) => match error.kind() {
                Error::Invalid(text) if text.starts_with("invalid session") => {
                    WriteOutcome::NoSession
                }
                _ => WriteOutcome::Refused,
            },
        }
    }

    /// Reads a key. Returns `None` if the read failed.
    pub(super) async fn get(
        &mut self,
        handle: &ServerHandle,
        key: &str,
    ) -> Option<Option<KvEntry>> {
        let query = KvGet { key: Text::from(key) };
        let call = handle.cluster.read(query, self.read_options());
        match self.world.call(handle, TIMEOUT, call).await {
            CallOutcome::Answer(found) => Some(found.response),
            CallOutcome::Refused(_) | CallOutcome::Unknown => None,
        }
    }
}
