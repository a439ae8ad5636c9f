//! The start of a server whose log or checkpoints are damaged or missing.
//!
//! A server with peers keeps what it can read without a gap, and treats the rest as a [lost tail](crate::lost_tail): it
//! gets it from the leader, and doesn't vote until then. A server without peers has nowhere to get it from, so it refuses to
//! start and changes nothing.

use std::io;

use bytes::Bytes;

use crate::aside::Aside;
use crate::checkpoint;
use crate::consensus::StartError;
use crate::disk::Disk;
use crate::identity::Identity;
use crate::known_state::KnownState;
use crate::log::{Body, EntryId, segment};
use crate::lost_tail::LostTail;
use crate::manifest;
use crate::raft::{Membership, codec};
use crate::recovery::RecoveredMembership;

/// Records that this server gives up a part of its files because of `problem`. The caller may then set them aside.
///
/// # Errors
/// `problem`, unless it is about a damaged or missing file of a server with peers.
pub(crate) async fn begin(
    disk: &dyn Disk,
    identity: &Identity,
    problem: StartError,
) -> Result<(), StartError> {
    let cause = match &problem {
        StartError::Damaged { file, offset, reason, .. } => {
            format!("{file} is damaged at offset {offset}: {reason}")
        }
        StartError::Missing { file, reason, .. } => format!("{file} is missing: {reason}"),
        _ => return Err(problem),
    };
    // An unfinished repair has found peers before, and the files that it has set aside belong to this incident.
    if !LostTail::needs_leader(disk)? {
        if !has_peers(disk, identity)? {
            return Err(problem);
        }
        Aside::Damaged.clear(disk)?;
    }
    tracing::error!(directory = disk.location(), "{cause}; fetching what is lost from the leader");
    KnownState::forget(disk).await?;
    LostTail::mark_until_leader(disk, &cause).await?;
    Ok(manifest::remove(disk)?)
}

/// Returns whether other servers vote in this server's cluster, as far as its files still tell.
fn has_peers(disk: &dyn Disk, identity: &Identity) -> Result<bool, StartError> {
    Ok(match current_membership(disk)? {
        Some(membership) => membership.voter_ids().any(|voter| voter != identity.id),
        None => {
            identity.vote.leader_id.voted_for != identity.id
                || KnownState::saved_voters(disk)? > Some(1)
        }
    })
}

/// Returns the latest membership that is readable, or the one that a recovery has put in its place.
pub(crate) fn current_membership(disk: &dyn Disk) -> Result<Option<Membership>, StartError> {
    let Some((written, membership)) = latest_membership(disk)? else { return Ok(None) };
    let recovered = RecoveredMembership::read(disk)?.filter(|recovered| recovered.covers(written));
    Ok(Some(recovered.map_or(membership, |recovered| recovered.membership)))
}

/// Returns the latest membership that is readable in any file, also behind damage.
fn latest_membership(disk: &dyn Disk) -> io::Result<Option<(EntryId, Membership)>> {
    let mut latest: Option<(EntryId, Membership)> = None;
    let mut consider = |id: EntryId, bytes: &Bytes| {
        if latest.as_ref().is_none_or(|(known, _)| *known < id)
            && let Ok(membership) = codec::decode_membership(bytes)
        {
            latest = Some((id, membership));
        }
    };
    for name in disk.list()? {
        if let Some(sequence) = segment::sequence_of(&name) {
            let file = disk.open(&name)?;
            let mut bytes = vec![0; usize::try_from(file.len()?).map_err(io::Error::other)?];
            file.read_at(0, &mut bytes)?;
            for entry in segment::readable_entries(&Bytes::from(bytes), sequence) {
                if let Body::Membership(bytes) = &entry.body {
                    consider(entry.id, bytes);
                }
            }
        } else if checkpoint::entry_of(&name).is_some()
            && let Ok(reader) = checkpoint::open(disk, &name)
        {
            consider(reader.meta().last, &reader.meta().membership);
        }
    }
    Ok(latest)
}
