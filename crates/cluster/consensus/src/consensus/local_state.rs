//! Loads the log and the checkpoint at a start, and checks them against each other.

use std::io;
use std::sync::Arc;

use tokio::sync::oneshot;

use super::{StartError, is_sole_voter};
use crate::aside::Aside;
use crate::checkpoint_policy::CheckpointPolicy;
use crate::config::Config;
use crate::disk::Disk;
use crate::log::{EntryId, Log, Sizes, recover, segment, writer};
use crate::lost_tail::LostTail;
use crate::machine::StateMachine;
use crate::peer::NodeId;
use crate::raft::Vote;
use crate::raft::machine::{CheckpointTracker, LoadError, Machine};
use crate::recovery::{RecoveredMembership, describe_gap};
use crate::remedy::Remedy;
use crate::tasks::{self, Tasks};
use crate::{durable, fence, identity, manifest, salvage};

/// The state that a member loads from its data directory before Raft starts.
pub(super) struct LocalState {
    pub(super) identity: identity::Identity,
    pub(super) log: Log,
    pub(super) machine: Machine,
    pub(super) tracker: Arc<CheckpointTracker>,
    /// Owns the log writer, which is already running.
    pub(super) tasks: Tasks,
    pub(super) recovered_members: Option<RecoveredMembership>,
    pub(super) is_tail_lost: bool,
}

impl LocalState {
    /// Recovers the log, restores the newest checkpoint, and checks that the files are consistent with each other.
    pub(super) async fn load(
        config: &Config,
        disk: &Arc<dyn Disk>,
        machine: Box<dyn StateMachine>,
    ) -> Result<Self, StartError> {
        fence::give_up_identity(&**disk)?;
        let identity = identity::open(&**disk, config).await?;
        let sizes = Sizes {
            first_segment: config.first_segment_bytes,
            segment: config.segment_bytes,
            cache: config.cache_bytes,
        };
        LostTail::remove_leftover(&**disk)?;
        fence::give_up_history(&**disk).await?;
        let known_newest = match manifest::check(&**disk) {
            Ok(known_newest) => known_newest,
            Err(problem) => salvage::begin(&**disk, &identity, problem).await.map(|()| None)?,
        };
        let mut recovered = recover_log(disk, &identity, sizes).await?;
        if LostTail::is_marked(&**disk)? {
            let source = Arc::clone(disk);
            let unmark =
                move || LostTail::unmark_torn_write(&*source, &recovered).map(|()| recovered);
            recovered = tasks::blocking(disk, unmark).await?;
        }
        let last_term = recovered.last.map_or(0, |last| last.term);
        if last_term > identity.vote.leader_id.term {
            return Err(stale_vote(&**disk, identity.vote, last_term));
        }
        let recovered_members = RecoveredMembership::read(&**disk)?;
        let tracker = Arc::new(CheckpointTracker::new(CheckpointPolicy::new(config, &**disk)));
        let mut machine = Machine::new(machine, Arc::clone(disk), Arc::clone(&tracker));
        // A large checkpoint takes seconds, in which the agent has to answer gossip and signals.
        let load = move || Ok((machine.load(), machine));
        let (loaded, mut machine) = tasks::blocking(disk, load).await?;
        loaded.map_err(|error| load_error(&**disk, error))?;
        if let Some(problem) = gap_before_log(disk, &machine, recovered.dropped) {
            salvage::begin(&**disk, &identity, problem).await?;
            Aside::Damaged.segments_from(&**disk, 0)?;
            recovered = recover_log(disk, &identity, sizes).await?;
        }
        let newest = recovered.segments.back().map_or(0, |newest| newest.header.sequence);

        let tasks = Tasks::default();
        let log = Log::new(Arc::clone(disk), sizes, recovered);
        writer::start(&log, &tasks)?;
        if let Err(problem) = machine.check_replaced(&log) {
            salvage::begin(&**disk, &identity, load_error(&**disk, problem)).await?;
        }
        let mut is_tail_lost = LostTail::is_marked(&**disk)?;
        if known_newest != Some(newest) || is_tail_lost {
            manifest::write(&**disk, newest).await;
        }
        if known_newest.is_none()
            && !is_tail_lost
            && let Some(damage) = ends_before_checkpoint(&log, &machine, newest)
            && !recovered_members
                .as_ref()
                .is_some_and(|recovered| machine.applied().is_some_and(|id| recovered.covers(id)))
        {
            mark_tail_missing(&**disk, &machine, identity.id, damage).await?;
            is_tail_lost = true;
        }
        align_log_with_checkpoint(&log, &machine).await?;
        machine.set_damaged_aside()?;

        Ok(Self { identity, log, machine, tracker, tasks, recovered_members, is_tail_lost })
    }
}

/// Records that the tail of the log may be missing. Fails for a sole voter, which has no leader to get it from.
async fn mark_tail_missing(
    disk: &dyn Disk,
    machine: &Machine,
    id: NodeId,
    damage: recover::Damage,
) -> Result<(), StartError> {
    if is_sole_voter(machine.membership(), id) {
        return Err(manifest::missing(disk, damage.file, damage.reason));
    }
    tracing::error!(
        directory = disk.location(),
        file = damage.file,
        reason = damage.reason,
        "the tail of the log may be missing"
    );
    LostTail::mark(disk, &damage).await?;
    Ok(())
}

/// Reads the log. If its tail is lost, the marker file is written before the tail is truncated: in the other order, a crash
/// in between would leave no trace of the loss.
///
/// A server with peers gives up its log from the first damaged or missing record on.
pub(crate) async fn recover_log(
    disk: &Arc<dyn Disk>,
    identity: &identity::Identity,
    sizes: Sizes,
) -> Result<recover::RecoveredLog, StartError> {
    let mut read: fn(&dyn Disk, Sizes) -> _ = recover::recover;
    // Each round after the first sets a segment aside.
    let mut recovered = loop {
        let source = Arc::clone(disk);
        let (problem, file, is_partly_valid) =
            match tasks::blocking(disk, move || Ok(read(&*source, sizes))).await? {
                Ok(recovered) => break recovered,
                Err(recover::RecoverError::Io(error)) => return Err(error.into()),
                Err(recover::RecoverError::Missing(file)) => {
                    let reason = String::from("the segments before and after it exist");
                    (manifest::missing(&**disk, file.clone(), reason), file, false)
                }
                Err(recover::RecoverError::Damaged(recover::Damage { file, offset, reason })) => {
                    let directory = disk.location();
                    let problem = StartError::Damaged {
                        directory,
                        file: file.clone(),
                        offset,
                        reason,
                        remedy: Remedy::Either,
                    };
                    (problem, file, offset >= segment::SEGMENT_HEADER as u64)
                }
            };
        salvage::begin(&**disk, identity, problem).await?;
        let first = segment::sequence_of(&file).unwrap_or(0) + u64::from(is_partly_valid);
        Aside::Damaged.segments_from(&**disk, first)?;
        read = recover::recover_until_damage;
    };
    durable::simulate_delay(&**disk).await;
    recover::resync(&**disk, &recovered)?;
    match &recovered.tail {
        recover::Tail::Clean => return Ok(recovered),
        recover::Tail::Torn { file, offset } => tracing::info!(
            directory = disk.location(),
            file,
            offset,
            "dropping a write to the log that a crash has torn; it was never acknowledged"
        ),
        recover::Tail::Lost(damage) => {
            tracing::error!(
                directory = disk.location(),
                file = damage.file,
                offset = damage.offset,
                reason = damage.reason,
                "the tail of the log is damaged and will be truncated"
            );
            LostTail::mark(&**disk, damage).await?;
        }
    }
    recover::seal(&**disk, sizes, &mut recovered)?;
    Ok(recovered)
}

/// Returns the error for a vote that is older than the log. A server saves its vote for a term before it writes an entry of
/// that term, so the vote file is an outdated copy.
fn stale_vote(disk: &dyn Disk, vote: Vote, last_term: u64) -> StartError {
    let term = vote.leader_id.term;
    StartError::Damaged {
        directory: disk.location(),
        file: String::from(durable::VOTE_FILE),
        offset: 0,
        reason: format!(
            "it is an outdated copy of term {term}, while the log has entries of term {last_term} (for a server that is \
             alone, raft/peers.json with its own address makes up for it)"
        ),
        remedy: Remedy::Either,
    }
}

/// Returns the first missing entry of a log that ends before the checkpoint, in a directory without a manifest.
///
/// A server makes checkpoints of entries that are in its log. So if it is alone, the tail of its log is lost. A server with
/// peers may have stopped while it installed the checkpoint of its leader, and then nothing is lost. The two cases look the
/// same, so it assumes a lost tail and catches up with its leader before it votes.
fn ends_before_checkpoint(log: &Log, machine: &Machine, newest: u64) -> Option<recover::Damage> {
    let checkpoint = machine.applied()?;
    let last = log.bounds().1.map_or(0, |last| last.index);
    (last < checkpoint.index).then(|| recover::Damage {
        file: segment::file_name(newest + 1),
        offset: 0,
        reason: format!(
            "the log ends at entry {last}, before the checkpoint at entry {}",
            checkpoint.index
        ),
    })
}

/// Returns the error for a log that begins behind the state that was loaded.
fn gap_before_log(
    disk: &Arc<dyn Disk>,
    machine: &Machine,
    dropped: Option<EntryId>,
) -> Option<StartError> {
    let first = machine.applied().map_or(0, |applied| applied.index + 1);
    let last = dropped.filter(|dropped| dropped.index >= first)?.index;
    Some(match machine.newest_damage() {
        Some(damage) => load_error(&**disk, damage),
        None => entries_missing(disk, first, last),
    })
}

/// Makes the log continue where the checkpoint ends.
async fn align_log_with_checkpoint(log: &Log, machine: &Machine) -> Result<(), StartError> {
    let (dropped, last) = log.bounds();
    let Some(checkpoint) = machine.applied() else {
        return Ok(());
    };
    let continues = match log.id_at(checkpoint.index)? {
        Some(id) => id == checkpoint,
        None => false,
    };
    if continues {
        return Ok(());
    }
    // A checkpoint from a leader replaces the log before it. The entries that are here were never committed, or are part
    // of the checkpoint.
    if last.is_some_and(|last| last.index >= checkpoint.index) {
        let (done, cut) = oneshot::channel();
        log.truncate_after(dropped, Box::new(move |outcome| drop(done.send(outcome))));
        cut.await.unwrap_or_else(|_| Err(io::Error::other("the log is closed")))?;
    }
    let (done, moved) = oneshot::channel();
    log.drop_through(checkpoint, Box::new(move |outcome| drop(done.send(outcome))));
    moved.await.unwrap_or_else(|_| Err(io::Error::other("the log is closed")))?;
    Ok(())
}

/// Returns the error for a log whose first entries were dropped, and that no checkpoint covers.
fn entries_missing(disk: &Arc<dyn Disk>, first: u64, last: u64) -> StartError {
    let names = disk.list().unwrap_or_default();
    let mut segments = names.iter().filter_map(|name| segment::sequence_of(name));
    let before = segments.next().map_or(0, |oldest| oldest.saturating_sub(1));
    StartError::Missing {
        directory: disk.location(),
        file: format!("{} or the checkpoint that replaced it", segment::file_name(before)),
        reason: describe_gap(&(first..=last)),
        remedy: Remedy::Either,
        // No recovery can go on without the beginning of the history.
        last_resort: "",
    }
}

fn load_error(disk: &dyn Disk, error: LoadError) -> StartError {
    match error {
        LoadError::Damaged { file, reason } => StartError::Damaged {
            directory: disk.location(),
            file,
            offset: 0,
            reason,
            remedy: Remedy::Either,
        },
        LoadError::Machine(error) => StartError::Machine(error.reason),
        LoadError::Io(error) => StartError::Io(error),
    }
}
