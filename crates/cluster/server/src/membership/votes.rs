//! Keeps as many voters as the setting `voters` asks for. The other servers stand by as learners.
//!
//! `quota.rs` finds that number, and `choice.rs` the next move. Each move is one change of the configuration, so a swap never
//! leaves a voter too many. Without the setting, `peers.rs` promotes each server, and nothing happens here.

pub(super) mod choice;
pub(super) mod quota;

use std::collections::BTreeSet;
use std::time::Duration;

use consensus::{MembershipError, NodeId, Peer};
use gossip::Gossip;
use model::member_tags::VoteTags;
use protocol::Feature;

use self::choice::{Candidate, Move};
use self::quota::Quota;
use super::autopilot::Autopilot;
use crate::local::{LocalServer, directory};

/// The time between two checks. Silence and progress cause no event.
const INTERVAL: Duration = Duration::from_secs(1);

/// The pause after a move, which may make another one due.
const AFTER_MOVE: Duration = Duration::from_millis(50);

/// Moves votes while this server leads. Never returns.
pub(super) async fn run(local: &LocalServer, autopilot: &Autopilot, gossip: &Gossip) {
    if local.config.voters.is_some() && !local.has(Feature::Standbys) {
        tracing::warn!("the setting voters has no effect until `consul operator upgrade finish`");
    }
    let mut last_error = None;
    loop {
        scheduler::grid::sleep(INTERVAL).await;
        let error = settle(local, autopilot, gossip).await.err();
        if let Some(new) = &error
            && error != last_error
        {
            tracing::warn!("cannot move a vote: {new}; retrying");
        }
        last_error = error;
    }
}

/// Makes the moves that are due.
async fn settle(
    local: &LocalServer,
    autopilot: &Autopilot,
    gossip: &Gossip,
) -> Result<(), MembershipError> {
    loop {
        let status = local.consensus.status();
        let Quota::Of(quota) = quota::of_cluster(local, &status, None) else { return Ok(()) };
        // A joint configuration lists the old and the new voters. `peers.rs` completes it.
        if local.consensus.is_changing_voters() {
            return Ok(());
        }
        let candidates = candidates(local, autopilot, gossip, &status);
        let Some(next) = choice::next_move(&candidates, quota) else { return Ok(()) };
        execute(local, &status, next).await?;
        tokio::time::sleep(AFTER_MOVE).await;
    }
}

fn candidates(
    local: &LocalServer,
    autopilot: &Autopilot,
    gossip: &Gossip,
    status: &consensus::Status,
) -> Vec<Candidate> {
    autopilot.evaluate();
    let members = directory::server_members(gossip);
    let candidate = |peer: &Peer| {
        let member = directory::member_with_id(&members, peer.id);
        Candidate {
            id: peer.id,
            votes: status.voters.contains(peer),
            is_leader: peer.id == local.consensus.id(),
            zone: member.map_or("", |member| VoteTags::parse(&member.tags).zone).to_owned(),
            condition: autopilot.condition(gossip, peer),
        }
    };
    status.voters.iter().chain(&status.learners).map(candidate).collect()
}

async fn execute(
    local: &LocalServer,
    status: &consensus::Status,
    next: Move,
) -> Result<(), MembershipError> {
    if next == Move::TransferLeadership {
        return local.consensus.transfer_to_any().await.map(drop);
    }
    let before = BTreeSet::from_iter(status.voters.iter().map(|peer| peer.id));
    let after = next.applied_to(&before);
    local.consensus.move_votes(&before, &after).await?;
    let name = |id: NodeId| {
        let peer = status.voters.iter().chain(&status.learners).find(|peer| peer.id == id);
        peer.map_or("", |peer| peer.name.as_str())
    };
    let count = after.len();
    match next {
        Move::Promote(id) => tracing::info!("server '{}' votes; voters: {count}", name(id)),
        Move::Demote(id) => tracing::info!("server '{}' stands by; voters: {count}", name(id)),
        Move::Swap { from, to } => {
            tracing::info!("server '{}' has taken the vote of server '{}'", name(to), name(from));
        }
        Move::TransferLeadership => {}
    }
    Ok(())
}
