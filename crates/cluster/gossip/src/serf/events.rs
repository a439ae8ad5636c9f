//! User events: each is delivered once, and remembered for members that missed it.

use bytes::Bytes;

use super::message::Message;
use super::{Pool, witness_message};
use crate::event::{UserEvent, event_key};
use crate::limits::EVENTS_REMEMBERED;
use crate::output::Output;
use crate::queue::Subject;

impl Pool {
    /// Broadcasts a user event and returns its Lamport time.
    pub(crate) fn user_event(&mut self, name: String, payload: Bytes, coalesce: bool) -> u64 {
        let ltime = self.clocks.events;
        self.events_from = self.events_from.min(ltime);
        self.handle_event(UserEvent { ltime, name, payload, coalesce });
        ltime
    }

    pub(super) fn handle_event(&mut self, event: UserEvent) {
        if !witness_message(&mut self.clocks.events, event.ltime) {
            return;
        }
        let key = event_key(&event);
        let is_too_old = event.ltime < self.events_from
            || event.ltime + (EVENTS_REMEMBERED as u64) < self.clocks.events;
        if is_too_old || self.events.contains_key(&key) {
            return;
        }
        self.events.insert(key, event.clone());
        if self.events.len() > EVENTS_REMEMBERED
            && let Some((oldest, _)) = self.events.pop_first()
        {
            // Events that old can't be recognized as duplicates any more, so they are ignored.
            self.events_from = self.events_from.max(oldest.ltime + 1);
        }
        self.broadcast(Subject::User(key.ltime, key.hash), &Message::Event(event.clone()));
        self.outputs.push(Output::Event(event));
    }
}
