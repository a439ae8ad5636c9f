//! What a server stores of generations, in two files beside its log. Earlier releases ignore both.

use std::io;
use std::sync::Arc;

use consensus::{DirectoryInfo, Disk, NodeId, SideFile};
use protocol::GenerationId;
use serde::{Deserialize, Serialize};

use super::lineage::Generation;
use super::outages::Outages;

/// The name of the file with the [`Record`].
pub(super) const FILE: &str = "generation";

/// The name of the file with the time of the last contact. It is never synced; `last-contact` is, but is less exact.
const CONTACT_FILE: &str = "generation-contact";

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Record {
    /// `None` until this server has a leader that has one.
    pub(super) generation: Option<Generation>,
    /// The last generation in which it has had a leader.
    pub(super) led: Option<GenerationId>,
    /// Whether it has given up a history and not yet joined another.
    pub(super) is_fenced: bool,
    /// The generations that are known to have begun while this server's cluster was up.
    pub(super) outlived: Vec<GenerationId>,
    pub(super) outages: Outages,
    /// The term of the log's last entry at this server's last recovery.
    pub(super) recovered_log_term: Option<u64>,
    /// How many servers voted in the history that it has given up. It is 0 again once this server votes.
    #[serde(skip_serializing_if = "model::is_default")]
    pub(super) former_size: usize,
}

impl Record {
    pub(super) fn encode(&self) -> Vec<u8> {
        let mut bytes = Vec::new();
        wire::compact::write_tagged(&mut bytes, self).expect("a record has only plain fields");
        bytes
    }

    /// Whether this server has had a leader in the generation of a recovery.
    ///
    /// A crash can come before `led` is saved. The log then shows it, since each leader appends an entry of its own term.
    fn has_had_leader(&self, id: GenerationId, log: &DirectoryInfo) -> bool {
        let is_own = self.generation.as_ref().is_some_and(|it| it.id == id);
        self.led == Some(id) || (is_own && self.recovered_log_term != Some(log.last_log_term))
    }

    /// Returns the generation of a recovery with this list. One that has never had a leader is repeated, not followed.
    fn after_recovery(&self, listed: &[NodeId], log: &DirectoryInfo) -> Generation {
        let former = log.members.iter().map(|peer| peer.id).collect();
        match &self.generation {
            Some(it) if has_list(it, listed) && !self.has_had_leader(it.id, log) => {
                let mut repeated = it.clone();
                repeated.began_ms = None;
                repeated
            }
            parent => Generation::recovered(parent.clone(), listed.to_vec(), former),
        }
    }
}

fn has_list(generation: &Generation, listed: &[NodeId]) -> bool {
    generation.listed().len() == listed.len()
        && listed.iter().all(|id| generation.listed().contains(id))
}

#[derive(Debug, Clone)]
pub(crate) struct Files {
    record: SideFile,
    contact: SideFile,
}

impl Files {
    pub(crate) fn new(disk: &Arc<dyn Disk>) -> Self {
        let file = |name| SideFile::new(Arc::clone(disk), name);
        Self { record: file(FILE), contact: file(CONTACT_FILE) }
    }

    /// Reads the record. Without a readable one, the server takes its leader's generation and fences nothing.
    pub(super) fn read(&self) -> Record {
        let decode =
            |bytes: Vec<u8>| wire::compact::from_slice_skipping(&bytes).map_err(io::Error::other);
        let record = self.record.read().and_then(|bytes| bytes.map(decode).transpose());
        record
            .unwrap_or_else(|error| {
                tracing::warn!("cannot read this server's generation from raft/{FILE}: {error}");
                None
            })
            .unwrap_or_default()
    }

    pub(super) async fn write(&self, record: &[u8]) -> io::Result<()> {
        self.record.replace(record).await
    }

    /// Returns the time of the last contact, unless a power failure has torn the file.
    pub(super) fn read_contact(&self) -> Option<u64> {
        Some(u64::from_le_bytes(self.contact.read().ok()??.try_into().ok()?))
    }

    pub(super) async fn write_contact(&self, at_ms: u64) -> io::Result<()> {
        self.contact.overwrite(&at_ms.to_le_bytes()).await
    }

    /// Starts the generation of a recovery, on a stopped server. It begins at the server's next start.
    pub(crate) async fn recover(&self, listed: &[NodeId], log: &DirectoryInfo) -> io::Result<()> {
        let record = self.read();
        let generation = Some(record.after_recovery(listed, log));
        let recovered_log_term = Some(log.last_log_term);
        self.write(&Record { generation, is_fenced: false, recovered_log_term, ..record }.encode())
            .await
    }

    /// Whether a recovery of this server with this list is the one that has started `running`.
    pub(crate) fn is_late_for(
        &self,
        running: &Generation,
        listed: &[NodeId],
        log: &DirectoryInfo,
    ) -> bool {
        has_list(running, listed) && !self.read().has_had_leader(running.id, log)
    }

    /// Starts the generation of a rebuild. It begins at the server's next start.
    pub(crate) async fn rebuild(&self, server: NodeId, rank_min: u64) -> io::Result<()> {
        let mut generation = Generation::rebuilt(server);
        generation.rank = rank_min;
        let generation = Some(generation);
        self.write(&Record { generation, ..Record::default() }.encode()).await
    }
}
