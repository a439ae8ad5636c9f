//! Carries the requests of one process to a store, and writes those about snapshots into the history.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;

use backup::Name;
use backup::stores::StoreError;
use futures::future::BoxFuture;
use locks::Mutex;
use storage::KeyKind;
use storage::sim::{Connection, Operation, Request, Response};

use super::SimStore;
use crate::backups::keys::Key;
use crate::backups::process::Process;
use crate::backups::recorder::Call;
use crate::history::Moment;
use crate::history::backups::EventKind;

/// One process's connection to a store.
pub(super) struct ProcessConnection {
    store: Arc<SimStore>,
    process: Process,
    /// When the store accepted the latest part of each snapshot.
    uploaded: Mutex<BTreeMap<Name, Moment>>,
    /// The removals of snapshots that have begun with the note.
    removals: Mutex<BTreeMap<Name, Call>>,
}

impl fmt::Debug for ProcessConnection {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "store {}", self.store.number)
    }
}

impl ProcessConnection {
    pub(super) fn new(store: Arc<SimStore>, process: Process) -> Self {
        Self { store, process, uploaded: Mutex::default(), removals: Mutex::default() }
    }

    /// Records the start of a request, if the checker needs it.
    fn begin_call(&self, request: &Request) -> Call {
        let store = self.store.number;
        let begin = |kind| self.store.recorder.begin_call(&self.process, kind);
        match (&request.operation, Key::parse(&request.key)) {
            (Operation::List(query), _) if query.folder.is_empty() => {
                begin(EventKind::Lists { store, names: Vec::new() })
            }
            (Operation::Begin(KeyKind::New), Key::Snapshot(name)) => begin(EventKind::Begins(name)),
            (Operation::Publish { kind: KeyKind::New, .. }, Key::Snapshot(name)) => {
                let uploaded = self.uploaded.lock().remove(&name).unwrap_or_default();
                begin(EventKind::Publishes { store, name, uploaded, visible: None })
            }
            (Operation::Delete, Key::Note(name)) => {
                let call = begin(EventKind::Removes { store, name, gone: None });
                self.removals.lock().insert(name, call);
                Call::UNRECORDED
            }
            (Operation::Delete, Key::Snapshot(name)) => {
                let begun = self.removals.lock().remove(&name);
                begun.unwrap_or_else(|| begin(EventKind::Removes { store, name, gone: None }))
            }
            _ => Call::UNRECORDED,
        }
    }

    /// Records the response to a request that has succeeded.
    fn end_call(&self, call: Call, response: &Response) {
        let recorder = &self.store.recorder;
        recorder.update_call(call, |kind| {
            if let EventKind::Lists { names, .. } = kind {
                for entry in &response.entries {
                    if let Key::Snapshot(name) = Key::parse(&entry.key) {
                        names.push(name);
                    }
                }
            }
        });
        recorder.end_call(&self.process, call);
    }
}

impl Connection for ProcessConnection {
    fn send(&self, request: Request) -> BoxFuture<'_, Result<Response, StoreError>> {
        Box::pin(async move {
            self.process.wait_until_resumed().await;
            let call = self.begin_call(&request);
            let store = Arc::clone(&self.store);
            let sent = request.clone();
            // A request takes effect even if its caller stops waiting.
            let served = tokio::spawn(async move { store.serve(sent, call).await });
            let response = served.await.expect("no upload reuses the name of a snapshot");
            self.process.wait_until_resumed().await;
            let response = response?;
            if let (Operation::Write { .. }, Key::Snapshot(name)) =
                (&request.operation, Key::parse(&request.key))
            {
                let now = self.store.recorder.now();
                self.uploaded.lock().insert(name, now);
            }
            self.end_call(call, &response);
            Ok(response)
        })
    }
}
