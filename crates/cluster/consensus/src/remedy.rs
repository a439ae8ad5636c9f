//! What the operator of a server should do whose files are damaged or missing. That depends on whether it has peers.

use std::fmt;

use crate::consensus::StartError;
use crate::disk::Disk;
use crate::known_state::KnownState;
use crate::{identity, salvage};

/// Where the data of a server that can't start comes from.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Remedy {
    /// It is the only voter, so only a backup has its data.
    Backup,
    /// Other servers vote in its cluster.
    Peers,
    /// Its files don't tell.
    Either,
}

impl fmt::Display for Remedy {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Backup => "this is the only server of its cluster, so keep a copy of the data directory, and",
            Self::Peers => {
                "if the other servers have a leader, move the data directory away and start this server empty as a new \
                 member; if no server has the data,"
            }
            Self::Either => {
                "keep a copy of the data directory; if other servers of this cluster have a leader, replace this one; if \
                 it was the only one,"
            }
        })?;
        f.write_str(
            " restore the backup with 'consul setup restore', or a snapshot into a new cluster",
        )
    }
}

impl Remedy {
    /// Finds the remedy from the latest members that are readable, and the number of voters at the last contact.
    fn of(disk: &dyn Disk) -> Self {
        let Ok(Some(membership)) = salvage::current_membership(disk) else { return Self::Either };
        let voters = Vec::from_iter(membership.voter_ids());
        let had_peers = KnownState::saved_voters(disk).ok().flatten().map(|count| count > 1);
        // A new member may have received only the beginning of the log, in which another server is alone.
        let has_peers = match (&voters[..], identity::stored_id(disk)) {
            ([only], Some(id)) => Some(*only != id),
            ([_], None) => had_peers.filter(|had_peers| !had_peers),
            _ => Some(true),
        };
        match (has_peers, had_peers) {
            (Some(false), Some(false) | None) => Self::Backup,
            (Some(true), Some(true) | None) => Self::Peers,
            (Some(_), Some(_)) | (None, _) => Self::Either,
        }
    }
}

impl StartError {
    /// Replaces [`Remedy::Either`] by what the files tell.
    pub(crate) fn with_remedy_for(mut self, disk: &dyn Disk) -> Self {
        if let Self::Damaged { remedy, .. } | Self::Missing { remedy, .. } = &mut self {
            *remedy = Remedy::of(disk);
        }
        self
    }
}
