//! Records the snapshot agents' calls to Consul and to the stores.

use bytes::Bytes;
use http::{Method, StatusCode};

use super::LOCK_KEY;
use super::process::Process;
use crate::check::Violation;
use crate::history::Moment;
use crate::history::backups::{BackupHistory, Event, EventKind, Span};
use crate::world::World;

/// The writer of the backup history. Clones share the history.
#[derive(Clone)]
pub(crate) struct Recorder {
    world: World,
}

/// A call's position in the history; `None` if it is not recorded.
#[derive(Clone, Copy)]
pub(super) struct Call(Option<usize>);

impl Call {
    pub(super) const UNRECORDED: Self = Self(None);
}

impl Recorder {
    pub(crate) fn new(world: &World) -> Self {
        Self { world: world.clone() }
    }

    pub(super) fn now(&self) -> Moment {
        self.world.now()
    }

    pub(super) fn with<T>(&self, access: impl FnOnce(&mut BackupHistory) -> T) -> T {
        self.world.with(|state| access(&mut state.backups))
    }

    /// Returns whether faults may still begin.
    pub(super) fn has_faults(&self) -> bool {
        self.world.with(|state| !state.faults_are_over)
    }

    pub(super) fn report(&self, violation: Violation) {
        self.world.report_violation(violation);
    }

    /// Counts a fault of a store, or an uploader's answer to one.
    pub(super) fn count(&self, case: &str) {
        self.with(|history| *history.cases.entry(case.to_owned()).or_default() += 1);
    }

    /// Records the bytes of a snapshot or a change object that a store has received.
    pub(super) fn record_upload(&self, key: &str, content: &Bytes) {
        let upload = (key.to_owned(), content.clone());
        self.with(|history| {
            // An object without a checksum may be copied from another store, with its damage.
            if !history.damaged.contains(&upload) {
                history.uploads.insert(upload);
            }
        });
    }

    /// Records what a fault has made of an object or of its download.
    pub(super) fn record_damage(&self, key: &str, content: Bytes) {
        self.with(|history| history.damaged.insert((key.to_owned(), content)));
    }

    /// Returns whether any store has received these bytes under this key.
    pub(super) fn was_uploaded(&self, key: &str, content: &Bytes) -> bool {
        self.with(|history| history.uploads.contains(&(key.to_owned(), content.clone())))
    }

    /// Creates a process with a new number.
    pub(super) fn new_process(&self, machine: usize) -> Process {
        let number = self.with(|history| {
            history.processes += 1;
            history.processes
        });
        Process::new(number, machine)
    }

    /// Records an instantaneous event of a process.
    pub(super) fn record(&self, process: &Process, kind: EventKind) {
        let call = self.begin_call(process, kind);
        self.end_call(process, call);
    }

    /// Whether the latest acknowledged lock acquisition belongs to this process.
    pub(super) fn leads(&self, process: &Process) -> bool {
        self.with(|history| {
            let mut events = history.events.iter().rev();
            let last = events
                .find(|event| matches!(event.kind, EventKind::Acquires { acquired: true, .. }));
            last.is_some_and(|event| event.process == process.number)
        })
    }

    /// Records that a process was suspended between `from` and now.
    pub(super) fn record_suspension(&self, process: &Process, from: Moment) {
        let to = self.now();
        let stop = (process.number, Span { from, to });
        self.with(|history| history.suspensions.push(stop));
    }

    /// Records that a fault was active between `from` and now.
    pub(super) fn record_fault(&self, from: Moment) {
        let to = self.now();
        self.with(|history| history.faults.push(Span { from, to }));
    }

    /// Records a log line of a process.
    pub(super) fn record_log_line(&self, process: Option<u32>, line: &str) {
        self.world.record("log", || format!("process {process:?}: {line}"));
        if let Some(process) = process
            && line.starts_with("Gave up leadership")
        {
            let called = self.now();
            self.with(|history| {
                history.events.push(Event {
                    process,
                    called,
                    returned: Some(called),
                    kind: EventKind::GivesUp,
                });
            });
        }
    }

    /// Records the start of a call.
    pub(super) fn begin_call(&self, process: &Process, kind: EventKind) -> Call {
        self.world.record("backups", || {
            format!("process {} on {}: {kind:?}", process.number, process.machine)
        });
        let event = Event { process: process.number, called: self.now(), returned: None, kind };
        self.with(|history| {
            history.events.push(event);
            Call(Some(history.events.len() - 1))
        })
    }

    /// Adds details to a recorded call.
    pub(super) fn update_call(&self, call: Call, change: impl FnOnce(&mut EventKind)) {
        if let Call(Some(position)) = call {
            self.with(|history| change(&mut history.events[position].kind));
        }
    }

    /// Records that a call has returned.
    pub(super) fn end_call(&self, process: &Process, call: Call) {
        let now = self.now();
        if let Call(Some(position)) = call {
            let kind = self.with(|history| {
                let event = &mut history.events[position];
                event.returned = Some(now);
                event.kind.clone()
            });
            self.world
                .record("backups", || format!("process {} receives: {kind:?}", process.number));
        }
    }

    /// Records an HTTP request to the Consul agent, if the checker needs it.
    pub(super) fn called(
        &self,
        process: &Process,
        method: &Method,
        target: &str,
        body: &[u8],
    ) -> Call {
        let (path, query) = target.split_once('?').unwrap_or((target, ""));
        let parameter = |name: &str| {
            let mut pairs = query.split('&').map(|pair| pair.split_once('=').unwrap_or((pair, "")));
            pairs.find_map(|(known, value)| (known == name).then(|| value.to_owned()))
        };
        let is_lock = path.strip_prefix("/v1/kv/").is_some_and(|key| key == LOCK_KEY);
        let kind = if *method == Method::GET && path == "/v1/snapshot" {
            EventKind::Saves
        } else if *method == Method::GET && is_lock {
            EventKind::Reads { consistent: parameter("consistent").is_some(), holder: None }
        } else if *method == Method::PUT && is_lock {
            match (parameter("acquire"), parameter("release")) {
                (Some(session), _) => EventKind::Acquires { session, acquired: false },
                (None, Some(_)) => EventKind::Releases,
                (None, None) => return Call::UNRECORDED,
            }
        } else if let Some(session) = path.strip_prefix("/v1/session/renew/") {
            EventKind::Renews { session: session.to_owned(), gone: false }
        } else if path.starts_with("/v1/agent/check/update/")
            && path.ends_with("saving")
            && String::from_utf8_lossy(body).contains("\"passing\"")
        {
            EventKind::Passes
        } else {
            return Call::UNRECORDED;
        };
        self.begin_call(process, kind)
    }

    /// Records the HTTP response to a request.
    pub(super) fn answered(&self, process: &Process, call: Call, status: StatusCode, body: &[u8]) {
        let text = String::from_utf8_lossy(body);
        self.update_call(call, |kind| match kind {
            EventKind::Acquires { acquired, .. } => {
                *acquired = status == StatusCode::OK && text.trim() == "true"
            }
            EventKind::Renews { gone, .. } => *gone = status == StatusCode::NOT_FOUND,
            EventKind::Reads { holder, .. } => {
                if status == StatusCode::OK || status == StatusCode::NOT_FOUND {
                    *holder = Some(session_in(&text).unwrap_or_default().to_owned());
                }
            }
            EventKind::Started
            | EventKind::Ended
            | EventKind::Saves
            | EventKind::Begins(_)
            | EventKind::GivesUp
            | EventKind::Passes
            | EventKind::Releases
            | EventKind::Lists { .. }
            | EventKind::Publishes { .. }
            | EventKind::Removes { .. } => {}
        });
        self.end_call(process, call);
    }
}

/// Extracts the session from a key/value entry in JSON.
fn session_in(entry: &str) -> Option<&str> {
    let (_, rest) = entry.split_once("\"Session\":\"")?;
    rest.split_once('"').map(|(session, _)| session)
}
