//! Members as the handles see them, and the events that their changes are.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;

use tokio::time::Instant;

use crate::config::NAME_LENGTH_MAX;
use crate::event::Event;
use crate::member::{Member, MemberRef, Status, Versions};

/// What a member says about itself.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Profile {
    pub(crate) name: String,
    pub(crate) tags: BTreeMap<String, String>,
    pub(crate) protocol: Versions,
    pub(crate) delegate: Versions,
    pub(crate) is_hashicorp: bool,
}

/// Whether this is a valid name of a member. Names are printed in terminals and logs.
pub(crate) fn is_valid_name(name: &str) -> bool {
    !name.is_empty() && name.len() <= NAME_LENGTH_MAX && !name.contains(char::is_control)
}

/// A published member. In a pool of a thousand, each member holds a thousand of these, so they are small.
#[derive(Debug, Clone)]
pub(crate) struct PublishedMember {
    pub(crate) record: Arc<Profile>,
    pub(crate) address: SocketAddr,
    pub(crate) status: Status,
    pub(crate) since: Instant,
}

impl PublishedMember {
    pub(crate) fn member(&self) -> Member {
        let Profile { name, tags, protocol, delegate, is_hashicorp } = Profile::clone(&self.record);
        let Self { address, status, since, .. } = *self;
        Member { name, address, tags, status, since, protocol, delegate, is_hashicorp }
    }

    pub(crate) fn view(&self) -> MemberRef<'_> {
        let Profile { name, tags, .. } = &*self.record;
        MemberRef { name, address: self.address, tags, status: self.status }
    }

    pub(crate) const fn is_up(&self) -> bool {
        matches!(self.status, Status::Alive | Status::Leaving)
    }

    /// Returns the event with which this state follows an earlier one, if subscribers need one.
    pub(crate) fn event_after(&self, before: Option<&Self>) -> Option<Event> {
        let kind = match (before.map(|it| it.status), self.status) {
            (Some(status), _) if status == self.status => {
                let has_changed =
                    |it: &Self| it.address != self.address || it.record != self.record;
                (self.is_up() && before.is_some_and(has_changed)).then_some(Event::Updated)?
            }
            (Some(Status::Leaving), Status::Alive) => Event::Updated,
            (None, Status::Leaving) | (_, Status::Alive) => Event::Joined,
            (_, Status::Leaving) => Event::Leaving,
            (_, Status::Left) => Event::Left,
            (_, Status::Failed) => Event::Failed,
        };
        Some(kind(self.member()))
    }
}
