//! Decides which machines are gone, by what gossip says.
//!
//! An agent that is cut off sees all others fail. So a failure counts only while most members are alive. Failed servers are no
//! sign of that, since copies are served when they have failed.
//!
//! Gossip tells an agent that starts only of the living. So the file of the copies has the members, and one that is missing
//! after a restart counts as failed.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use model::Text;
use serde::{Deserialize, Serialize};
use tokio::time::Instant;

use super::Copies;

/// How long a verdict is used.
const VERDICT_LIFE: Duration = Duration::from_millis(250);

/// A member of the gossip pool. The tags are those of the file.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Member {
    /// Its name, in lower case.
    #[serde(rename = "1")]
    pub name: Text,
    /// What gossip says of it.
    #[serde(rename = "2")]
    pub presence: Presence,
    /// Whether it is a server.
    #[serde(rename = "3")]
    pub is_server: bool,
}

/// The status of a [`Member`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Presence {
    /// It answers probes.
    Alive,
    /// It answers none.
    Failed,
    /// It has said that it leaves.
    Left,
}

/// What the agent remembers of the machines.
pub(super) struct Machines {
    /// The members before the agent's start, until a server has answered.
    pub(super) former: Vec<Member>,
    verdict: Option<(Instant, Arc<BTreeSet<Text>>)>,
}

impl Machines {
    pub(super) fn new(former: Vec<Member>) -> Self {
        Self { former, verdict: None }
    }
}

impl Copies {
    /// Returns the present members, and the former ones that are missing.
    pub(super) fn members(&self) -> Vec<Member> {
        let present = self.0.host.members();
        merge(present, &self.0.machines.lock().former)
    }

    /// Returns the names of the machines that are gone.
    pub(super) fn gone_machines(&self) -> Arc<BTreeSet<Text>> {
        if let Some((at, gone)) = &self.0.machines.lock().verdict
            && at.elapsed() < VERDICT_LIFE
        {
            return Arc::clone(gone);
        }
        let gone = Arc::new(gone(self.members()));
        self.0.machines.lock().verdict = Some((Instant::now(), Arc::clone(&gone)));
        gone
    }
}

fn merge(present: Vec<Member>, former: &[Member]) -> Vec<Member> {
    let missing = former.iter().map(|member| {
        let has_left = member.presence == Presence::Left;
        Member {
            presence: if has_left { Presence::Left } else { Presence::Failed },
            ..member.clone()
        }
    });
    let by_name = BTreeMap::from_iter(missing.chain(present).map(|it| (it.name.clone(), it)));
    by_name.into_values().collect()
}

fn gone(members: Vec<Member>) -> BTreeSet<Text> {
    let alive = members.iter().filter(|member| member.presence == Presence::Alive).count();
    let failed =
        members.iter().filter(|it| it.presence == Presence::Failed && !it.is_server).count();
    let sees_most = alive > failed.max(1);
    let is_gone = |member: &Member| match member.presence {
        Presence::Alive => false,
        Presence::Failed => sees_most,
        Presence::Left => true,
    };
    members.into_iter().filter(is_gone).map(|member| member.name).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A name that begins with `s` is that of a server. `-` marks a failed member, and `<` one that has left.
    fn members(text: &str) -> Vec<Member> {
        let member = |word: &str| {
            let name = word.trim_start_matches(['-', '<']);
            let presence = match word.as_bytes()[0] {
                b'-' => Presence::Failed,
                b'<' => Presence::Left,
                _ => Presence::Alive,
            };
            Member { name: name.into(), presence, is_server: name.starts_with('s') }
        };
        text.split_whitespace().map(member).collect()
    }

    #[test]
    fn a_failure_counts_only_while_most_members_are_alive() {
        for (present, former, expected) in [
            ("a b c s1", "", ""),
            ("a b -c -s1 -s2 -s3", "", "c s1 s2 s3"),
            ("a b -c -d -s1", "", ""),
            ("a -s1", "", ""),
            ("a -b <c -s1", "", "c"),
            ("a", "a b c <d s1", "d"),
            ("a b", "a b c s1", "c s1"),
            ("a b c", "a b -c", ""),
        ] {
            let gone = gone(merge(members(present), &members(former)));
            let gone = Vec::from_iter(gone.iter().map(Text::to_string)).join(" ");
            assert_eq!(gone, expected, "{present} after {former}");
        }
    }
}
