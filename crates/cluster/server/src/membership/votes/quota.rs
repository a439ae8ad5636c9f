//! How many servers are to vote, and what that means for a server without a vote.
//!
//! The number follows from the tags of all members and from the present voters, never from the leader's own setting. So a
//! change of the leader changes no vote.

use consensus::NodeId;
use gossip::Member;
use model::member_tags::VoteTags;
use protocol::Feature;

use crate::generation::Generations;
use crate::local::{LocalServer, directory};

/// The number of servers that are to vote.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Quota {
    Of(usize),
    /// The setting `voters` is unset.
    All,
}

/// What awaits a server without a vote.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Prospect {
    /// It gets a vote like every server of a cluster without a quota.
    Promotion,
    /// The quota has a vote left, for it or for another server.
    Vacancy,
    /// The cluster has its voters.
    Standby,
}

/// Returns the quota of the members in `status`, and of a server that is about to become one.
pub(crate) fn of_cluster(
    local: &LocalServer,
    status: &consensus::Status,
    newcomer: Option<NodeId>,
) -> Quota {
    let Some(gossip) = &local.gossip else { return Quota::All };
    if !local.has(Feature::Standbys) {
        return Quota::All;
    }
    let members = directory::server_members(gossip);
    let setting =
        |member: &Member| VoteTags::parse(&member.tags).voters.map_or(Quota::All, Quota::Of);
    let ids = status.voters.iter().chain(&status.learners).map(|peer| peer.id).chain(newcomer);
    let settings = ids.map(|id| directory::member_with_id(&members, id).map(setting));
    decide(&Vec::from_iter(settings), status.voters.len())
}

/// Returns the quota for these settings. That of a member is `None` if gossip doesn't know it.
///
/// Only the setting of all members takes a vote away. Until they agree, the lowest setting applies that keeps the present voters.
fn decide(settings: &[Option<Quota>], voters: usize) -> Quota {
    if let [Some(first), others @ ..] = settings
        && others.iter().all(|other| *other == Some(*first))
    {
        return *first;
    }
    let present = Quota::Of(voters);
    settings.iter().flatten().copied().filter(|quota| *quota >= present).min().unwrap_or(present)
}

/// Returns what awaits the server with this id, which has no vote.
///
/// Without a quota, a fenced server stands by while the cluster has its former size. Otherwise a region that was given up would
/// return with half of the votes.
pub(crate) fn prospect(local: &LocalServer, generations: &Generations, id: NodeId) -> Prospect {
    let status = local.consensus.status();
    let voters = status.voters.len();
    if let Quota::Of(quota) = of_cluster(local, &status, Some(id)) {
        return if voters < quota { Prospect::Vacancy } else { Prospect::Standby };
    }
    let members = local.gossip.as_ref().map(directory::server_members).unwrap_or_default();
    let member = directory::member_with_id(&members, id);
    let former_size = member.and_then(|member| VoteTags::parse(&member.tags).former_size);
    // The side that was given up may have removed the recovered servers before it was fenced.
    if former_size.is_some_and(|size| voters >= size.max(generations.size_before_recovery())) {
        Prospect::Standby
    } else {
        Prospect::Promotion
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_setting_of_all_members_takes_a_vote_away() {
        use Quota::{All, Of};
        let parse = |word: &str| match word {
            "unknown" => None,
            "unset" => Some(All),
            number => Some(Of(number.parse().unwrap())),
        };
        for (settings, voters, expected) in [
            ("3 3 3 3", 1, Of(3)),
            ("3 3 3 3 3", 5, Of(3)),
            ("unset unset unset", 2, All),
            ("unset unset unknown", 3, All),
            // A rolling restart changes the number with its last server.
            ("5 5 5 5 3", 3, Of(3)),
            ("3 3 3 3 5", 5, Of(5)),
            ("3 3 3 3 unknown", 5, Of(5)),
            ("3 3 3 3 unset", 5, All),
            ("3 3 3 unset", 3, Of(3)),
            // The cluster still grows, and refills a vote.
            ("5 3 5", 1, Of(3)),
            ("5 3 5 5 5", 4, Of(5)),
            ("1 3 1 1 1", 5, Of(5)),
        ] {
            let mut parsed = Vec::from_iter(settings.split(' ').map(parse));
            assert_eq!(decide(&parsed, voters), expected, "{settings}");
            parsed.reverse();
            assert_eq!(decide(&parsed, voters), expected, "{settings}, reversed");
        }
    }
}
