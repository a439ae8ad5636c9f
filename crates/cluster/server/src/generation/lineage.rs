//! A generation, and how it follows from the one before.

use consensus::NodeId;
use protocol::{GenerationId, GenerationTag};
use serde::{Deserialize, Serialize};
use sha2::{Digest as _, Sha256};

/// The most ids in each list of a generation. The oldest go first; their servers then need an operator's choice.
const IDS_MAX: usize = 16;

/// The history of a cluster since its founding, or since its last recovery or rebuild.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Generation {
    pub(super) id: GenerationId,
    pub(super) cause: Cause,
    /// When its first server started, by the wall clock of the server that has this value. `None` until then.
    pub(super) began_ms: Option<u64>,
    /// The time of its beginning or of the last choice for it, raised above the rank of all that it follows.
    pub(super) rank: u64,
    origin: Option<GenerationId>,
    /// The generations that it was recovered from, oldest first.
    pub(super) ancestors: Vec<GenerationId>,
    /// The generations whose servers give up their history without further evidence.
    pub(super) replaces: Vec<GenerationId>,
}

/// What has started a generation.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum Cause {
    /// The first leader of a cluster, or its first one of a release with generations.
    Founding,
    /// A `peers.json`.
    Recovery {
        /// The servers in the file, sorted.
        listed: Vec<NodeId>,
        /// The members of the log before.
        former: Vec<NodeId>,
    },
    /// `-init -restore`.
    Rebuild,
}

/// Appends an id to a bounded list, unless it is there.
pub(super) fn remember(ids: &mut Vec<GenerationId>, id: GenerationId) {
    if !ids.contains(&id) {
        ids.push(id);
        ids.drain(..ids.len().saturating_sub(IDS_MAX));
    }
}

fn id_of(parts: impl IntoIterator<Item = u64>) -> GenerationId {
    let hash =
        parts.into_iter().fold(Sha256::new(), |hash, it| hash.chain_update(it.to_le_bytes()));
    let hash = hash.finalize();
    GenerationId(u32::from_le_bytes([hash[0], hash[1], hash[2], hash[3]]))
}

impl Generation {
    fn new(id: GenerationId, cause: Cause) -> Self {
        let (ancestors, replaces) = Default::default();
        Self { id, cause, began_ms: None, rank: 0, origin: None, ancestors, replaces }
    }

    /// Returns the first generation of a cluster. `began_ms` is 0 for data of unknown age, which is older than any other.
    pub(super) fn founded(leader: NodeId, began_ms: u64) -> Self {
        let id = id_of([leader, began_ms]);
        let new = Self::new(id, Cause::Founding);
        Self { began_ms: Some(began_ms), rank: began_ms, origin: Some(id), ..new }
    }

    /// Returns the generation of a rebuild whose first server has this Raft id.
    pub(super) fn rebuilt(server: NodeId) -> Self {
        Self::new(id_of([server]), Cause::Rebuild)
    }

    /// Returns the generation of a recovery. Its id depends on nothing in which the listed servers differ.
    pub(super) fn recovered(
        parent: Option<Self>,
        mut listed: Vec<NodeId>,
        former: Vec<NodeId>,
    ) -> Self {
        listed.sort_unstable();
        let parent_id = parent.as_ref().map_or(0, |it| u64::from(it.id.0));
        let id = id_of([parent_id].into_iter().chain(listed.iter().copied()));
        let new = Self::new(id, Cause::Recovery { listed, former });
        let Some(Self { id, rank, origin, mut ancestors, replaces, .. }) = parent else {
            return new;
        };
        remember(&mut ancestors, id);
        Self { rank: rank.saturating_add(1), origin, ancestors, replaces, ..new }
    }

    /// Records its beginning, unless it has begun.
    pub(super) fn stamp(&mut self, now_ms: u64) {
        if self.began_ms.is_none() {
            (self.began_ms, self.rank) = (Some(now_ms), self.rank.max(now_ms));
        }
    }

    /// Returns the servers of its `peers.json`.
    pub(super) fn listed(&self) -> &[NodeId] {
        match &self.cause {
            Cause::Recovery { listed, .. } => listed,
            Cause::Founding | Cause::Rebuild => &[],
        }
    }

    /// Returns the number of members before its recovery; 0 if it has another cause.
    pub(super) fn size_before_recovery(&self) -> usize {
        match &self.cause {
            Cause::Recovery { former, .. } => former.len(),
            Cause::Founding | Cause::Rebuild => 0,
        }
    }

    /// Records an operator's choice for it. The new rank makes client agents leave the rivals, also those that are gone.
    pub(super) fn prevail(&mut self, rivals: impl Iterator<Item = GenerationTag>, now_ms: u64) {
        self.rank = self.rank.saturating_add(1).max(now_ms);
        for rival in rivals {
            self.rank = self.rank.max(rival.rank.saturating_add(1));
            remember(&mut self.replaces, rival.id);
        }
    }

    /// Returns what two servers of one cluster agree on. The order of the arguments doesn't matter.
    pub(super) fn merge(self, other: Self) -> Self {
        // A founding says least: a leader that has missed a recovery under a release before 0.5.0 makes one.
        let weight =
            |it: &Self| (it.cause != Cause::Founding || !it.replaces.is_empty(), it.rank, it.id);
        let (mut kept, other) =
            if weight(&self) >= weight(&other) { (self, other) } else { (other, self) };
        if kept.id == other.id {
            kept.began_ms = kept.began_ms.min(other.began_ms);
            other.replaces.into_iter().for_each(|id| remember(&mut kept.replaces, id));
        } else {
            // Client agents that have taken the other one must be able to follow.
            kept.rank = kept.rank.max(other.rank.saturating_add(1));
        }
        kept
    }

    pub(super) fn tag(&self) -> GenerationTag {
        GenerationTag { id: self.id, rank: self.rank, origin: self.origin }
    }
}
