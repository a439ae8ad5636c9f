//! Checks each request that changes a store, at the moment when it takes effect.
//!
//! Whether a removal loses a point depends on the scenario, so removals are only recorded here.

use backup::Name;
use backup::history::ChangeName;
use bytes::Bytes;
use storage::KeyKind;
use storage::sim::{Operation, Request};

use super::{ObjectBytes, SimStore};
use crate::backups::keys::{Key, note_key};
use crate::backups::recorder::Call;
use crate::check::Violation;
use crate::history::backups::EventKind;

const REPLACES: &str = "only a note or a repair replaces an object that has other content";

/// A removal after which a base or a change object can no longer be used.
pub(crate) struct Removal {
    pub(crate) removed: Removed,
    /// What the store had before.
    pub(crate) before: ObjectBytes,
    /// The objects that it had lost by then, in that order.
    losses: Vec<(String, Bytes)>,
}

/// What a removal takes away.
#[derive(Clone, Copy)]
pub(crate) enum Removed {
    /// A snapshot, or its note.
    Base(Name),
    Changes(ChangeName),
}

impl Removal {
    /// Returns the other contents that the remover may have listed: those before each loss, and those before a lost object
    /// has returned. There are none unless the store has lost something.
    pub(crate) fn earlier_contents(&self) -> Vec<ObjectBytes> {
        let mut all = Vec::new();
        let mut with_lost = self.before.clone();
        let mut without_returned = self.before.clone();
        for (key, content) in self.losses.iter().rev() {
            with_lost.insert(key.clone(), content.clone());
            all.push(with_lost.clone());
            let is_data = matches!(Key::parse(key), Key::Snapshot(_) | Key::Changes(_));
            if is_data && *key != self.removed.key() && without_returned.remove(key).is_some() {
                all.push(without_returned.clone());
            }
        }
        all
    }
}

impl Removed {
    fn key(self) -> String {
        match self {
            Self::Base(name) => name.to_string(),
            Self::Changes(name) => name.to_string(),
        }
    }
}

impl SimStore {
    fn report(&self, property: &'static str, key: &str) {
        self.recorder.report(Violation::new(property, format!("{key} in store {}", self.number)));
    }

    /// Notes a request that fails without an effect.
    pub(super) fn observe_failure(&self, request: &Request) {
        let (Operation::Delete, Key::Snapshot(name)) =
            (&request.operation, Key::parse(&request.key))
        else {
            return;
        };
        if self.state().half_removed.contains(&name) {
            self.recorder.count("interrupted removals");
        }
    }

    /// Checks and records what a request is about to change.
    pub(super) fn observe_effect(&self, request: &Request, call: Call) {
        let key = &request.key;
        match &request.operation {
            Operation::Put(content) => self.observe_put(key, content),
            Operation::Publish { kind: KeyKind::Reused, content } => {
                if !self.recorder.was_uploaded(key, content) {
                    self.report("a repair stores only bytes that were uploaded", key);
                }
                self.recorder.count("repairs");
            }
            Operation::Publish { content, .. } => self.observe_upload(key, content, call),
            Operation::Delete => self.observe_delete(key, call),
            Operation::List(_)
            | Operation::Get
            | Operation::CreateNew(_)
            | Operation::Begin(_)
            | Operation::Write { .. }
            | Operation::Abort => {}
        }
    }

    /// Returns what an object holds, if that isn't this content.
    fn other_content(&self, key: &str, content: &Bytes) -> Option<Bytes> {
        self.content(key).filter(|stored| stored != content)
    }

    fn observe_put(&self, key: &str, content: &Bytes) {
        let replaced = self.other_content(key, content);
        let Key::Note(name) = Key::parse(key) else {
            if replaced.is_some() {
                self.report(REPLACES, key);
            }
            return;
        };
        self.state().half_removed.remove(&name);
        if let Some(replaced) = replaced {
            self.state().losses.push((key.to_owned(), replaced));
            self.recorder.count("rewritten notes");
        }
    }

    fn observe_upload(&self, key: &str, content: &Bytes, call: Call) {
        self.recorder.record_upload(key, content);
        let was_lost = self.state().losses.iter().any(|(lost, _)| lost == key);
        if was_lost && self.content(key).is_none() {
            self.recorder.count("lost objects stored again");
        }
        let parsed = Key::parse(key);
        // The name of a change object says which records it has, and the scenario checks them.
        if !matches!(parsed, Key::Changes(_)) && self.other_content(key, content).is_some() {
            self.report(REPLACES, key);
        }
        let Key::Snapshot(name) = parsed else { return };
        self.state().fresh.push((name, content.clone()));
        let now = self.recorder.now();
        self.recorder.update_call(call, |kind| {
            if let EventKind::Publishes { visible, .. } = kind {
                *visible = Some(now);
            }
        });
    }

    fn observe_delete(&self, key: &str, call: Call) {
        let has = |key: String| self.content(&key).is_some();
        let is_base = |name: Name| has(name.to_string()) && has(note_key(name));
        match Key::parse(key) {
            Key::Note(name) if is_base(name) => {
                self.state().half_removed.insert(name);
                self.record_removal(Removed::Base(name));
            }
            Key::Snapshot(name) => {
                self.state().half_removed.remove(&name);
                if is_base(name) {
                    self.record_removal(Removed::Base(name));
                }
                let now = self.recorder.now();
                self.recorder.update_call(call, |kind| {
                    if let EventKind::Removes { gone, .. } = kind {
                        *gone = Some(now);
                    }
                });
            }
            Key::Changes(name) if has(name.to_string()) => {
                self.record_removal(Removed::Changes(name));
            }
            Key::Foreign => self.report("only the product's own objects are removed", key),
            Key::Note(_) | Key::Changes(_) | Key::Other => {}
        }
    }

    fn record_removal(&self, removed: Removed) {
        let before = self.objects();
        let mut state = self.state();
        let losses = state.losses.clone();
        state.removals.push(Removal { removed, before, losses });
    }
}
