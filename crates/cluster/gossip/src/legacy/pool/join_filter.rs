//! The check of two pools against each other before a join merges them.
//!
//! The contacted member checks the one that joins, which in turn checks all members in the response. Neither
//! adds the other before both have agreed, and both log a refusal.

use std::net::SocketAddr;

use tokio::time::Instant;

use super::{Pool, Purpose, SyncError};
use crate::legacy::exchange::{KnownMember, Request, Response, SwimState};
use crate::legacy::item::{Alive, Record};
use crate::member::{JoinFilter, MemberRef, Status};

impl Pool {
    pub(crate) fn set_join_filter(&mut self, filter: Option<JoinFilter>) {
        self.join_filter = filter;
    }

    /// Checks the other side of a join and the members that it has sent.
    pub(super) fn check_join(
        &mut self,
        now: Instant,
        peer: &Alive,
        members: &[KnownMember],
    ) -> Result<(), SyncError> {
        let Some(filter) = self.join_filter else { return Ok(()) };
        let mut ours = vec![view(&self.local.record, self.local.identity.address, Status::Alive)];
        for entry in self.entries.values() {
            ours.push(view(&entry.record, entry.identity.address, entry.status));
        }
        let mut theirs = vec![view(&peer.record, peer.identity.address, Status::Alive)];
        for KnownMember { alive, state, .. } in members {
            let status = match state {
                SwimState::Alive | SwimState::Suspect => Status::Alive,
                SwimState::Down => Status::Failed,
                SwimState::Left => Status::Left,
            };
            theirs.push(view(&alive.record, alive.identity.address, status));
        }
        let result = filter(&ours, &theirs);
        result
            .inspect_err(|reason| self.log_refused_join(now, peer.identity.address, reason))
            .map_err(SyncError::Refused)
    }

    /// Checks the response to this member's join, and reports a refusal to the contacted member.
    pub(super) fn check_join_response(
        &mut self,
        now: Instant,
        to: SocketAddr,
        response: Response,
    ) -> Result<Response, SyncError> {
        if let Response::Sync(sync) = &response
            && let Err(reason) = self.check_join(now, &sync.own, &sync.delta.members)
        {
            self.request(to, &Request::AbortJoin(reason.to_string()).encode(), Purpose::Push);
            return Err(reason);
        }
        if let Response::Refused(reason) = &response {
            self.log_refused_join(now, to, reason);
        }
        Ok(response)
    }

    pub(super) fn log_refused_join(&mut self, now: Instant, peer: SocketAddr, reason: &str) {
        if self.join_filter.is_some() && self.refused_join_log.record(now).is_some() {
            tracing::error!("a join with {} was refused: {reason}", peer.ip());
        }
    }
}

fn view(record: &Record, address: SocketAddr, status: Status) -> MemberRef<'_> {
    MemberRef { name: &record.name, address, tags: &record.tags, status }
}
