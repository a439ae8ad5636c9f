//! Refuses writes that the disks of the servers have no space for, or whose files have vanished.

use consensus::{Consensus, Space};
use model::Error;

/// Fails with the cause unless a majority of the servers can store the command.
pub(crate) fn require(consensus: &Consensus, needed: Space) -> Result<(), Error> {
    consensus.require_space(needed).map_err(|error| {
        if let Some(cause) = consensus.lost_files() {
            return Error::Unavailable(format!(
                "this server stores no writes: {cause}; save a snapshot and keep the server running (see consul doctor); \
                 nothing was changed"
            ));
        }
        let remedy = match consensus.require_space(Space::Short) {
            Ok(()) => "free space or delete data",
            Err(_) => "free space",
        };
        Error::Unavailable(format!(
            "{error}: the disk is full; {remedy} (see consul doctor); nothing was changed"
        ))
    })
}
