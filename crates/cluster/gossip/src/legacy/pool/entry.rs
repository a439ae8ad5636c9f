//! The state of another member.

use std::sync::Arc;

use tokio::time::Instant;

use crate::coordinate::Coordinate;
use crate::legacy::identity::Identity;
use crate::legacy::item::{Alive, Record};
use crate::legacy::published::PublishedMember;
use crate::member::Status;
use crate::suspicion::Suspicion;

/// The state of another member.
#[derive(Debug)]
pub(super) struct Entry {
    pub(super) identity: Identity,
    pub(super) incarnation: u16,
    pub(super) record: Arc<Record>,
    /// The generation in which the record was made. It is behind the identity's until the member introduces
    /// itself again.
    pub(super) record_generation: u32,
    /// Generation and revision of the newest record that a forced leave applies to.
    pub(super) force_left: Option<(u32, u32)>,
    pub(super) liveness: Liveness,
    /// The published status.
    pub(super) status: Status,
    pub(super) since: Instant,
    /// Its index in `active` or `down`.
    pub(super) list_index: usize,
    pub(super) coordinate: Option<Coordinate>,
}

/// SWIM state of a member.
#[derive(Debug)]
pub(super) enum Liveness {
    Alive,
    Suspect(Suspicion),
    Down {
        since: Instant,
        /// Whether the member left gracefully or was forced to leave.
        left: bool,
    },
}

impl Liveness {
    pub(super) const fn is_down(&self) -> bool {
        matches!(self, Self::Down { .. })
    }
}

impl Entry {
    /// Whether the member is down and can't refute that any more, so that another member may use its name.
    pub(super) const fn has_released_name(&self) -> bool {
        self.liveness.is_down() && matches!(self.status, Status::Failed | Status::Left)
    }

    pub(super) const fn is_suspect(&self) -> bool {
        matches!(self.liveness, Liveness::Suspect(_))
    }

    /// Whether the member announced its leave or was forced to leave.
    pub(super) fn is_leaving(&self) -> bool {
        self.record.leaving || self.is_force_left()
    }

    pub(super) fn is_force_left(&self) -> bool {
        self.force_left
            .is_some_and(|forced| forced >= (self.record_generation, self.record.revision))
    }

    pub(super) fn alive(&self) -> Alive {
        Alive {
            identity: self.identity,
            incarnation: self.incarnation,
            record: Arc::clone(&self.record),
        }
    }

    pub(super) fn published(&self) -> PublishedMember {
        PublishedMember {
            record: Arc::clone(&self.record),
            address: self.identity.address,
            status: self.status,
            since: self.since,
        }
    }
}
