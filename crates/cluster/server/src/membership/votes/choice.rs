//! Chooses which servers vote. Pure.
//!
//! A vote moves for its zone only if the new zone then has no more votes than the old one. Each such move makes the spread more
//! even, so none is ever undone. The old zone has two voters or more, so the leader keeps its vote.

use std::cmp::Reverse;
use std::collections::BTreeSet;

use consensus::NodeId;

/// How fit a member is for a vote. The worst comes first.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Condition {
    /// It has stopped or failed, or it is the leader and leaves.
    Lost,
    /// Its response is overdue.
    Silent,
    /// It responds, but lags, leaves, or has another state.
    Unhealthy,
    Healthy,
    /// It has been healthy for the stabilization time.
    Stable,
}

/// A member of the Raft configuration.
#[derive(Debug)]
pub(super) struct Candidate {
    pub(super) id: NodeId,
    pub(super) votes: bool,
    pub(super) is_leader: bool,
    /// The servers without a zone count as one zone.
    pub(super) zone: String,
    pub(super) condition: Condition,
}

/// One step towards the right voters.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Move {
    Promote(NodeId),
    Demote(NodeId),
    Swap { from: NodeId, to: NodeId },
    TransferLeadership,
}

impl Move {
    /// Returns the voters after this move.
    pub(super) fn applied_to(self, voters: &BTreeSet<NodeId>) -> BTreeSet<NodeId> {
        let (from, to) = match self {
            Self::Promote(id) => (None, Some(id)),
            Self::Demote(id) => (Some(id), None),
            Self::Swap { from, to } => (Some(from), Some(to)),
            Self::TransferLeadership => (None, None),
        };
        voters.iter().copied().filter(|id| Some(*id) != from).chain(to).collect()
    }
}

/// Returns the next move towards `quota` voters, if one is due and safe.
pub(super) fn next_move(members: &[Candidate], quota: usize) -> Option<Move> {
    if members.iter().any(|member| member.is_leader && member.condition == Condition::Lost) {
        // The only voter needs a second one to hand over to. That one then removes it.
        if voters(members).count() == 1 {
            return Some(Move::Promote(best_standby(members, None, Condition::Healthy)?.id));
        }
        return Some(Move::TransferLeadership);
    }
    due_move(members, quota).filter(|due| keeps_quorum(members, *due))
}

fn due_move(members: &[Candidate], quota: usize) -> Option<Move> {
    let count = voters(members).count();
    let weakest = weakest_follower(members);
    if count > quota {
        return Some(Move::Demote(weakest?.id));
    }
    // This comes before a further vote, which would raise the quorum beside a lost voter.
    if let Some(lost) = weakest.filter(|voter| voter.condition == Condition::Lost) {
        let successor = best_standby(members, Some(lost.id), Condition::Healthy)?;
        return Some(Move::Swap { from: lost.id, to: successor.id });
    }
    if count < quota {
        return Some(Move::Promote(best_standby(members, None, Condition::Healthy)?.id));
    }
    // The zones can wait until every voter is healthy, and the standby has proved itself.
    let crowded = weakest.filter(|voter| voter.condition >= Condition::Healthy)?;
    let standby = best_standby(members, None, Condition::Stable)?;
    if votes_in(members, &crowded.zone, None) < votes_in(members, &standby.zone, None) + 2 {
        return None;
    }
    Some(Move::Swap { from: crowded.id, to: standby.id })
}

fn voters(members: &[Candidate]) -> impl Iterator<Item = &Candidate> {
    members.iter().filter(|member| member.votes)
}

fn votes_in(members: &[Candidate], zone: &str, without: Option<NodeId>) -> usize {
    voters(members).filter(|voter| voter.zone == zone && Some(voter.id) != without).count()
}

/// Returns the voter that the cluster needs least: the least healthy one, or else one of the zone with the most votes.
fn weakest_follower(members: &[Candidate]) -> Option<&Candidate> {
    voters(members).filter(|voter| !voter.is_leader).min_by_key(|voter| {
        let health = voter.condition.min(Condition::Healthy);
        (health, Reverse(votes_in(members, &voter.zone, None)), Reverse(voter.id))
    })
}

/// Returns a standby of at least this condition in the zone with the fewest votes, apart from that of `replaced`.
fn best_standby(
    members: &[Candidate],
    replaced: Option<NodeId>,
    condition: Condition,
) -> Option<&Candidate> {
    let fit = members.iter().filter(|member| !member.votes && member.condition >= condition);
    fit.min_by_key(|standby| {
        (votes_in(members, &standby.zone, replaced), Reverse(standby.condition), standby.id)
    })
}

/// Whether a majority of the old voters responds, and a majority of the new ones is healthy. The change needs both.
fn keeps_quorum(members: &[Candidate], due: Move) -> bool {
    let has_majority = |ids: &BTreeSet<NodeId>, condition: Condition| {
        let fit = members.iter().filter(|member| member.condition >= condition);
        fit.filter(|member| ids.contains(&member.id)).count() * 2 > ids.len()
    };
    let before = BTreeSet::from_iter(voters(members).map(|voter| voter.id));
    has_majority(&before, Condition::Unhealthy)
        && has_majority(&due.applied_to(&before), Condition::Healthy)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Parses `voters | standbys`. A member is its zone, with `:condition` unless it is stable. The first has the id 1, and leads.
    fn members(text: &str) -> Vec<Candidate> {
        let (mut members, mut votes, mut id) = (Vec::new(), true, 0);
        for word in text.split(' ') {
            if word == "|" {
                votes = false;
                continue;
            }
            let (zone, condition) = word.split_once(':').unwrap_or((word, "stable"));
            let condition = match condition {
                "lost" => Condition::Lost,
                "silent" => Condition::Silent,
                "unhealthy" => Condition::Unhealthy,
                "new" => Condition::Healthy,
                "stable" => Condition::Stable,
                other => panic!("{other} is no condition"),
            };
            id += 1;
            members.push(Candidate { id, votes, is_leader: id == 1, zone: zone.into(), condition });
        }
        members
    }

    #[test]
    fn votes_go_to_healthy_servers_in_different_zones() {
        use Move::{Demote, Promote, TransferLeadership};
        let swap = |from, to| Some(Move::Swap { from, to });
        for (text, quota, expected) in [
            ("a a a | a", 3, None),
            // Vacant votes.
            ("a | a:new", 3, Some(Promote(2))),
            ("a | a:unhealthy a:silent a:lost", 3, None),
            ("a b | a b c:new", 3, Some(Promote(5))),
            ("a a | a:new a", 3, Some(Promote(4))),
            ("a a:silent | a", 3, None),
            // Lost voters.
            ("a a a:lost | a:new", 3, swap(3, 4)),
            ("a a a:silent | a", 3, None),
            ("a a a:lost | a:unhealthy", 3, None),
            ("a a a:lost", 3, None),
            ("a b c:lost | a b c", 3, swap(3, 6)),
            ("a b c:lost | a", 3, swap(3, 4)),
            ("a a a:lost | a", 5, swap(3, 4)),
            ("a a a a:lost a:lost | a", 5, swap(5, 6)),
            ("a a:unhealthy a:lost | a", 3, swap(3, 4)),
            ("a a:silent a:lost | a a", 3, None),
            // Too many voters.
            ("a a b c c", 3, Some(Demote(5))),
            ("a a b c", 3, Some(Demote(2))),
            ("a a b c:silent", 3, Some(Demote(4))),
            ("a a:unhealthy a:unhealthy a:unhealthy a", 3, None),
            // Zones.
            ("a a a | b c", 3, swap(3, 4)),
            ("a a b | a c", 3, swap(2, 5)),
            ("a b c | a b d", 3, None),
            ("a a b | b", 3, None),
            ("a a b b c | c", 5, None),
            ("a a a b c | c", 5, swap(3, 6)),
            ("a a b | c:new", 3, None),
            ("a a b:silent | c", 3, None),
            ("a | b", 1, None),
            // The leader leaves.
            ("a:lost | b", 1, Some(Promote(2))),
            ("a:lost b", 1, Some(TransferLeadership)),
            ("a:lost | b:silent", 1, None),
        ] {
            assert_eq!(next_move(&members(text), quota), expected, "{text}, {quota} voters");
        }
    }

    #[test]
    fn the_moves_end_with_a_vote_in_as_many_zones_as_possible() {
        // All ways to put five servers into three zones, with each number of first voters.
        for (layout, first_voters) in
            (0..243_usize).flat_map(|n| (1..=5_usize).map(move |count| (n, count)))
        {
            let zones = [1, 3, 9, 27, 81].map(|digit: usize| ["a", "b", "c"][layout / digit % 3]);
            let text =
                [&zones[..first_voters], &["|"][..], &zones[first_voters..]].concat().join(" ");
            let mut all = members(&text);
            for _ in 0..3 {
                let Some(next) = next_move(&all, 3) else { break };
                let after = next.applied_to(&voters(&all).map(|voter| voter.id).collect());
                for member in &mut all {
                    member.votes = after.contains(&member.id);
                }
            }
            let voting = BTreeSet::from_iter(voters(&all).map(|voter| voter.zone.as_str()));
            assert_eq!(voting, BTreeSet::from(zones), "{text}");
            assert_eq!((voters(&all).count(), next_move(&all, 3)), (3, None), "{text}");
        }
    }
}
