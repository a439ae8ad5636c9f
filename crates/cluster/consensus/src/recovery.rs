//! Recovery after the permanent loss of a majority: an operator sets new members on stopped servers.
//!
//! The log is neither extended nor truncated, so that the most up-to-date of the remaining servers still wins the election.
//! Instead, the new membership replaces all memberships that the directory holds: those in checkpoints are rewritten, and
//! those in the log, up to its current last entry, are replaced when they are read. A small file makes the change atomic.
//!
//! The term is raised far above the terms that the lost servers may have reached on their own. Otherwise two leaders could
//! write different entries with the same term and index. The gap also tells a lost server that returns from one that took
//! part; see [`crate::fence`].

use std::io::{self, Read, Write};
use std::ops::RangeInclusive;
use std::sync::Arc;

use bytes::Bytes;

use crate::checkpoint;
use crate::config::Config;
use crate::consensus::{StartError, recover_log, to_node};
use crate::disk::Disk;
use crate::durable::{
    self, FENCED_FILE, LOST_TAIL_FILE, NEEDS_LEADER_FILE, RECOVERED_FILE, VOTE_FILE,
};
use crate::log::{Body, EntryId, Log, Sizes, segment};
use crate::peer::{NodeId, Peer};
use crate::raft::network::to_peer;
use crate::raft::{Membership, Vote, codec};
use crate::remedy::Remedy;
use crate::{identity, manifest};

/// Maximum number of voters.
const VOTERS_MAX: usize = 64;

/// Increase of the term. The lost servers can't have reached a higher one, since with pre-votes a server raises its term
/// only if a majority would vote for it.
const TERM_INCREASE: u64 = 1000;

/// Returns whether a recovery lies between two terms. The lost servers may have been some terms ahead of the remaining ones.
pub(crate) fn is_across_recovery(earlier: u64, later: u64) -> bool {
    later.saturating_sub(earlier) >= TERM_INCREASE / 2
}

/// Name of a checkpoint while it is being rewritten.
const TEMPORARY_FILE: &str = "checkpoint.tmp";

/// Bytes of the log to read at a time.
const READ_BYTES: usize = 1 << 20;

/// Membership that replaces all memberships in the log up to an entry.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct RecoveredMembership {
    /// The last entry at the time of the recovery. Later entries have a higher term or a higher index.
    pub(crate) through: EntryId,
    pub(crate) membership: Membership,
}

impl RecoveredMembership {
    /// Reads the recovered membership, if there is one.
    pub(crate) fn read(disk: &dyn Disk) -> Result<Option<Self>, StartError> {
        let content = match durable::read(disk, RECOVERED_FILE)? {
            durable::Read::Missing => return Ok(None),
            durable::Read::Content(content) => content,
            durable::Read::Damaged(reason) => return Err(damaged(disk, reason)),
        };
        let Some((head, rest)) = content.split_first_chunk::<16>() else {
            return Err(damaged(disk, "the file is truncated"));
        };
        let [index, term] = [&head[..8], &head[8..]]
            .map(|raw| raw.iter().rev().fold(0, |value, byte| value << 8 | u64::from(*byte)));
        let membership = codec::decode_membership(&Bytes::copy_from_slice(rest))
            .map_err(|codec::Malformed(reason)| damaged(disk, reason))?;
        Ok(Some(Self { through: EntryId { term, index }, membership }))
    }

    fn encode(&self) -> Vec<u8> {
        let mut out = Vec::new();
        out.extend_from_slice(&self.through.index.to_le_bytes());
        out.extend_from_slice(&self.through.term.to_le_bytes());
        out.extend_from_slice(&codec::encode_membership(&self.membership));
        out
    }

    /// Returns whether an entry is from before the recovery.
    pub(crate) fn covers(&self, id: EntryId) -> bool {
        id.index <= self.through.index && id.term <= self.through.term
    }
}

/// Content of the data directory of a stopped server.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct DirectoryInfo {
    /// The server's id.
    pub id: NodeId,
    /// The members in its latest membership, committed or not.
    pub members: Vec<Peer>,
    /// Index of the last entry in its log. The server with the highest last term, and among these the highest last index,
    /// is the most up-to-date one.
    pub last_log_index: u64,
    /// The term of that entry.
    pub last_log_term: u64,
    /// Why the server was fenced off, if it was. Its cluster has given up this log.
    pub fenced: Option<String>,
    /// Why the server has lost the end of its log, if an earlier start found that.
    pub lost_tail: Option<String>,
    /// The entries that are in neither a good checkpoint nor the log. Without them only a leader can restore its state.
    pub gap: Option<RangeInclusive<u64>>,
}

struct Directory {
    identity: identity::Identity,
    membership: Membership,
    last: EntryId,
    fenced: Option<String>,
    lost_tail: Option<String>,
    gap: Option<RangeInclusive<u64>>,
}

/// Reads the data directory of a stopped server, and locks it.
pub(crate) async fn inspect(
    config: &Config,
    disk: &Arc<dyn Disk>,
) -> Result<DirectoryInfo, StartError> {
    let directory = open(config, disk).await.map_err(|error| error.with_remedy_for(&**disk))?;
    let nodes = directory.membership.nodes();
    Ok(DirectoryInfo {
        id: directory.identity.id,
        members: nodes.map(|(id, node)| to_peer(*id, node)).collect(),
        last_log_index: directory.last.index,
        last_log_term: directory.last.term,
        fenced: directory.fenced,
        lost_tail: directory.lost_tail,
        gap: directory.gap,
    })
}

/// Sets the voters of a stopped server.
pub(crate) async fn recover(
    config: &Config,
    disk: &Arc<dyn Disk>,
    voters: Vec<Peer>,
) -> Result<(), StartError> {
    let refused = |reason: &str| StartError::Members(String::from(reason));
    if voters.is_empty() || voters.len() > VOTERS_MAX {
        return Err(refused("the list must have between 1 and 64 servers"));
    }
    if !voters.iter().all(Peer::is_within_limits) {
        return Err(refused("an address or a name is too long"));
    }
    let count = voters.len();
    let nodes: std::collections::BTreeMap<_, _> =
        voters.into_iter().map(|peer| (peer.id, to_node(peer))).collect();
    if nodes.len() < count {
        return Err(refused("a server is listed twice"));
    }
    let ids = nodes.keys().copied().collect();
    let membership =
        Membership::new(vec![ids], nodes).map_err(|_| refused("the list is inconsistent"))?;
    let directory = open(config, disk).await.map_err(|error| error.with_remedy_for(&**disk))?;
    if membership.get_node(&directory.identity.id).is_none() {
        return Err(refused("this server is not in the list"));
    }
    if let Some(gap) = directory.gap.filter(|_| count == 1) {
        return Err(unusable(&describe_gap(&gap)));
    }
    let recovered = RecoveredMembership { through: directory.last, membership };
    for id in checkpoint::list(&**disk)? {
        rewrite_checkpoint(disk, id, &recovered.membership).await?;
    }
    let vote = directory.identity.vote;
    let term = vote.leader_id.term.max(recovered.through.term) + TERM_INCREASE;
    let vote = Vote::new(term, directory.identity.id);
    durable::replace(&**disk, VOTE_FILE, &codec::encode_vote(&vote)).await?;
    durable::replace(&**disk, RECOVERED_FILE, &recovered.encode()).await?;
    // No other server holds entries that the tail of this log may have lost, so there is nothing to catch up with.
    for marker in [FENCED_FILE, LOST_TAIL_FILE, NEEDS_LEADER_FILE] {
        durable::remove(&**disk, marker)?;
    }
    tracing::info!(
        index = recovered.through.index,
        term = recovered.through.term,
        "recovered the members from raft/peers.json; the log ends at this entry"
    );
    Ok(())
}

async fn open(config: &Config, disk: &Arc<dyn Disk>) -> Result<Directory, StartError> {
    config.validate()?;
    disk.lock().map_err(|error| match error.kind() {
        io::ErrorKind::WouldBlock => StartError::InUse(disk.location()),
        _ => StartError::Io(error),
    })?;
    let names = disk.list()?;
    let is_new = !names.iter().any(|name| name == durable::IDENTITY_FILE);
    let nothing = || StartError::Members(String::from("this server has never been a member"));
    if is_new {
        return Err(nothing());
    }
    let identity = identity::open(&**disk, config).await?;
    // Reading the log would create an empty one, and the next start wouldn't notice the loss.
    let holds_entries = |name: &String| {
        segment::sequence_of(name).is_some() || checkpoint::entry_of(name).is_some()
    };
    if !names.iter().any(holds_entries) {
        return Err(manifest::log_missing(&**disk, manifest::read(&**disk)?));
    }
    let fenced = marker(&**disk, FENCED_FILE)?;
    let lost_tail = marker(&**disk, LOST_TAIL_FILE)?;
    let sizes = Sizes {
        first_segment: config.first_segment_bytes,
        segment: config.segment_bytes,
        cache: 0,
    };
    let log = Log::new(Arc::clone(disk), sizes, recover_log(disk, &identity, sizes).await?);
    let mut last = log.bounds().1;
    let mut membership = None;
    for id in checkpoint::list(&**disk)? {
        // A damaged checkpoint is handled when the server starts.
        if let Ok(reader) = checkpoint::open(&**disk, &checkpoint::file_name(id)) {
            membership = Some((id, decode(reader.meta().membership.clone())?));
            last = last.max(Some(id));
        }
    }
    let (dropped, end) = log.bounds();
    let mut next = dropped.map_or(0, |dropped| dropped.index + 1);
    while end.is_some_and(|end| next <= end.index) {
        let entries = log.read(next, u64::MAX, READ_BYTES)?;
        let Some(read) = entries.last() else { break };
        next = read.id.index + 1;
        for entry in entries {
            if let Body::Membership(bytes) = entry.body {
                membership = Some((entry.id, decode(bytes)?));
            }
        }
    }
    let gap = find_gap(&**disk, &log)?;
    let Some((written, mut membership)) = membership else {
        let loss = gap.as_ref().map(describe_gap).or(marker(&**disk, LOST_TAIL_FILE)?);
        return Err(match loss {
            Some(loss) => unusable(&loss),
            None if last.is_none() && fenced.is_none() => StartError::Unused,
            None => nothing(),
        });
    };
    // After an earlier recovery the log still has the old membership until a leader has written the new one.
    if let Some(recovered) = RecoveredMembership::read(&**disk)?
        && recovered.covers(written)
    {
        membership = recovered.membership;
    }
    Ok(Directory { identity, membership, last: last.ok_or_else(nothing)?, fenced, lost_tail, gap })
}

/// Returns the cause that a marker file records, if it exists.
fn marker(disk: &dyn Disk, name: &str) -> io::Result<Option<String>> {
    durable::read_marker(disk, name, &format!("the file {name} exists"))
}

/// Returns the entries after the newest good checkpoint that the log doesn't hold, although this server had them.
fn find_gap(disk: &dyn Disk, log: &Log) -> io::Result<Option<RangeInclusive<u64>>> {
    let mut first = 0;
    let mut last = log.bounds().0.map(|dropped| dropped.index);
    for id in checkpoint::list(disk)?.into_iter().rev() {
        let reader = checkpoint::open(disk, &checkpoint::file_name(id));
        if reader.and_then(checkpoint::Reader::check).is_ok() {
            first = id.index + 1;
            break;
        }
        if log.id_at(id.index)? != Some(id) {
            last = last.max(Some(id.index));
        }
    }
    Ok(last.filter(|last| *last >= first).map(|last| first..=last))
}

/// Describes entries that a server had and has lost.
pub fn describe_gap(gap: &RangeInclusive<u64>) -> String {
    format!("entries {} to {} are in neither a good checkpoint nor the log", gap.start(), gap.end())
}

/// Returns the error for a directory from which no state can be loaded.
fn unusable(loss: &str) -> StartError {
    StartError::Members(format!(
        "this server has lost its state ({loss}); recover another server, or restore the backup with \
         'consul setup restore', or a snapshot into a new cluster"
    ))
}

fn decode(bytes: Bytes) -> Result<Membership, StartError> {
    codec::decode_membership(&bytes)
        .map_err(|codec::Malformed(reason)| StartError::Members(String::from(reason)))
}

/// Replaces the membership in a checkpoint.
async fn rewrite_checkpoint(
    disk: &Arc<dyn Disk>,
    id: EntryId,
    membership: &Membership,
) -> Result<(), StartError> {
    let name = checkpoint::file_name(id);
    let source = checkpoint::open(&**disk, &name).and_then(checkpoint::Reader::check);
    if let Err(error) = source {
        tracing::warn!(file = name, %error, "ignoring a damaged checkpoint");
        return Ok(());
    }
    let mut reader = checkpoint::open(&**disk, &name)?;
    let mut meta = reader.meta().clone();
    meta.membership = codec::encode_membership(membership);
    let file = disk.create(TEMPORARY_FILE)?;
    let mut writer = checkpoint::Writer::new(file, &meta)?;
    let mut block = vec![0; checkpoint::BLOCK_MAX];
    loop {
        match reader.read(&mut block)? {
            0 => break,
            length => writer.write_all(&block[..length])?,
        }
    }
    durable::simulate_delay(&**disk).await;
    writer.finish()?;
    disk.rename(TEMPORARY_FILE, &name)?;
    durable::simulate_delay(&**disk).await;
    disk.sync_dir()?;
    Ok(())
}

fn damaged(disk: &dyn Disk, reason: &str) -> StartError {
    StartError::Damaged {
        directory: disk.location(),
        file: String::from(RECOVERED_FILE),
        offset: 0,
        reason: String::from(reason),
        remedy: Remedy::Either,
    }
}
