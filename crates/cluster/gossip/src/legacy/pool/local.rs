//! Changes, announces and publishes this member's own state.

use std::collections::BTreeMap;
use std::sync::Arc;

use tokio::time::Instant;

use super::entry::Entry;
use super::{LeavePhase, Output, Pool, Purpose};
use crate::legacy::identity::Id;
use crate::legacy::item::{Alive, Item, Record};
use crate::legacy::published::PublishedMember;
use crate::member::Status;
use crate::queue::Subject;

impl Pool {
    /// Replaces this member's tags, which must be valid.
    pub(crate) fn set_tags(&mut self, tags: BTreeMap<String, String>) {
        if self.local.record.tags == tags {
            return;
        }
        self.change_record(|record| record.tags = tags);
    }

    pub(super) fn local_alive(&self) -> Alive {
        Alive {
            identity: self.local.identity,
            incarnation: self.local.incarnation,
            record: Arc::clone(&self.local.record),
        }
    }

    /// Broadcasts this member's current state.
    pub(super) fn announce(&mut self) {
        // Later it would replace the broadcast of the left state.
        if self.local.leave_phase <= LeavePhase::SpreadingIntent {
            let item = Item::Alive(self.local_alive());
            self.broadcast(Subject::Member(self.local.identity.id), &item);
        }
        self.publish_local();
    }

    pub(super) fn change_record(&mut self, change: impl FnOnce(&mut Record)) {
        let mut record = Record::clone(&self.local.record);
        record.revision = record.revision.saturating_add(1);
        self.clocks.member += 1;
        record.time = self.clocks.member;
        change(&mut record);
        self.local.record = Arc::new(record);
        self.announce();
    }

    pub(crate) fn shown(&self, id: Id) -> Option<PublishedMember> {
        if id == self.local.identity.id {
            return Some(PublishedMember {
                record: Arc::clone(&self.local.record),
                address: self.local.identity.address,
                status: match self.local.leave_phase {
                    LeavePhase::NotLeaving => Status::Alive,
                    LeavePhase::SpreadingIntent => Status::Leaving,
                    LeavePhase::SpreadingLeft | LeavePhase::Finished => Status::Left,
                },
                since: self.local.since,
            });
        }
        self.entries.get(&id).map(Entry::published)
    }

    pub(super) fn publish_local(&mut self) {
        let id = self.local.identity.id;
        if let Some(shown) = self.shown(id) {
            self.outputs.push(Output::PublishMember(id, shown));
        }
    }

    pub(super) fn publish_local_coordinate(&mut self) {
        if let Some(client) = &self.coordinates {
            let list_index =
                Output::PublishCoordinate(self.local.identity.id, client.coordinate().clone());
            self.outputs.push(list_index);
        }
    }

    /// Claims this member's name again, since the other member may be down by now.
    pub(super) fn reclaim_name(&mut self, now: Instant) {
        if !std::mem::take(&mut self.local.has_name_conflict) {
            return;
        }
        self.renew_identity(now, self.local.identity.generation);
        if let Some(id) = self.random_members(1, |_| true).pop()
            && let Some(entry) = self.entries.get(&id)
        {
            self.sync_with(entry.identity.address, Purpose::Sync);
        }
    }
}
