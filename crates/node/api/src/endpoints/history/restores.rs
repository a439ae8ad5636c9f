//! The JSON of what restores have done and left behind.

use model::history::{KeptRestore, KindChanges, Loss, RestoreUndone, Restored, SessionKeys};

use super::rows::known_time;
use crate::json::{Encode, Object, object};

/// Writes the fields that the response to a restore into a cluster with data has.
pub(crate) fn write_restored(restored: &Restored, o: &mut Object<'_>) {
    let Restored { index, changes, can_undo, session_keys } = restored;
    o.field("Index", index).field("Changes", changes).field("CanUndo", can_undo);
    write_session_keys(*session_keys, o);
}

/// Writes the numbers of the keys that a restore treats apart, unless they are zero.
pub(crate) fn write_session_keys(SessionKeys { held, ended }: SessionKeys, o: &mut Object<'_>) {
    if held > 0 {
        o.field("HeldKeys", &held);
    }
    if ended > 0 {
        o.field("EndedKeys", &ended);
    }
}

impl Encode for KindChanges {
    fn encode(&self, out: &mut Vec<u8>) {
        object(out, |o| {
            o.field("Kind", self.kind.name())
                .field("Added", &self.added)
                .field("Changed", &self.changed)
                .field("Removed", &self.removed);
        });
    }
}

impl Encode for RestoreUndone {
    fn encode(&self, out: &mut Vec<u8>) {
        let Self { later_writes, warnings, can_undo, session_keys } = self;
        object(out, |o| {
            o.field("LaterWrites", later_writes)
                .field("Warnings", warnings)
                .field("CanUndo", can_undo);
            write_session_keys(*session_keys, o);
        });
    }
}

impl Encode for KeptRestore {
    fn encode(&self, out: &mut Vec<u8>) {
        let Self { index, time_ms, bytes, later_writes } = self;
        object(out, |o| {
            o.field("Index", index)
                .field("Time", &known_time(*time_ms))
                .field("Bytes", bytes)
                .field("LaterWrites", later_writes);
        });
    }
}

impl Encode for Loss {
    fn encode(&self, out: &mut Vec<u8>) {
        object(out, |o| {
            o.field("Index", &self.index)
                .field("Time", &known_time(self.time_ms))
                .field("Message", &self.message())
                .field("CanUndo", &self.can_undo);
        });
    }
}
