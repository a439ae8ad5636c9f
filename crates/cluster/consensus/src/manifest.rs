//! The manifest file: the number of the newest log segment, by which a start detects that the newest segments are missing.
//!
//! The log alone can't show this: without its newest segments it is a valid log that ends earlier, and a server that starts
//! from it has lost entries that it acknowledged.
//!
//! First the segment's directory entry is synced, then the manifest is updated, then the first entry is written into the
//! segment. So after a crash the manifest has the number of the newest segment or of the one before, never of one that
//! doesn't exist; and when an entry is acknowledged, the manifest has its segment. The newest segment is never removed, so a
//! manifest with a higher number than the newest segment means that files were lost.
//!
//! Earlier releases neither write nor read the manifest. A directory without a manifest is accepted, and one whose newest
//! segment has a higher number than the manifest was used by such a release. The next start updates the manifest.

use crate::checkpoint;
use crate::consensus::StartError;
use crate::disk::Disk;
use crate::durable::{self, MANIFEST_FILE};
use crate::log::segment;
use crate::remedy::Remedy;

/// How to go on with a log of which a part is missing.
const LAST_RESORT: &str = ". To give up the missing entries instead, list the servers that should continue with what is \
                           left in raft/peers.json";

/// Reads the number of the newest segment from the manifest. A damaged manifest is logged and ignored.
pub(crate) fn read(disk: &dyn Disk) -> std::io::Result<Option<u64>> {
    let reason = match durable::read(disk, MANIFEST_FILE)? {
        durable::Read::Missing => return Ok(None),
        // Later releases may append fields.
        durable::Read::Content(content) => match content.first_chunk() {
            Some(newest) => return Ok(Some(u64::from_le_bytes(*newest))),
            None => "the file is truncated",
        },
        durable::Read::Damaged(reason) => reason,
    };
    // The server needs nothing from the manifest. Only missing segments would go undetected.
    tracing::error!(
        directory = disk.location(),
        file = MANIFEST_FILE,
        reason,
        "the manifest of the log is damaged and will be rewritten; missing log files cannot be detected at this start"
    );
    Ok(None)
}

/// Returns an error if the newest segments or all of them are missing, otherwise the number in the manifest.
pub(crate) fn check(disk: &dyn Disk) -> Result<Option<u64>, StartError> {
    let known = read(disk)?;
    let names = disk.list()?;
    let newest = names.iter().filter_map(|name| segment::sequence_of(name)).max();
    let has_checkpoint = names.iter().any(|name| checkpoint::entry_of(name).is_some());
    match (newest, known) {
        (Some(newest), Some(known)) if newest < known => {
            let reason = if known == newest + 1 {
                String::from("the log continued in this segment")
            } else {
                format!("the log continued there, up to {}", segment::file_name(known))
            };
            Err(missing(disk, segment::file_name(newest + 1), reason))
        }
        // Where there is a checkpoint, there was a log.
        (None, known) if known.is_some() || has_checkpoint => Err(log_missing(disk, known)),
        (Some(_) | None, _) => Ok(known),
    }
}

/// Returns the error for a directory without any log segment. `newest` is the number in the manifest.
pub(crate) fn log_missing(disk: &dyn Disk, newest: Option<u64>) -> StartError {
    missing(
        disk,
        newest.map_or_else(|| String::from("log-*"), segment::file_name),
        String::from("this server had a log, but all its segments are missing"),
    )
}

/// Returns the error for a missing part of the log.
pub(crate) fn missing(disk: &dyn Disk, file: String, reason: String) -> StartError {
    StartError::Missing {
        directory: disk.location(),
        file,
        reason,
        remedy: Remedy::Either,
        last_resort: LAST_RESORT,
    }
}

/// Writes the number of the newest segment, whose directory entry must be synced.
///
/// A failure is logged and ignored: the disk may be full, while the log still has preallocated space. The next segment or
/// the next start updates the manifest.
pub(crate) async fn write(disk: &dyn Disk, newest: u64) {
    if disk.is_volatile() {
        return;
    }
    if let Err(error) = durable::replace(disk, MANIFEST_FILE, &newest.to_le_bytes()).await {
        tracing::warn!(%error, file = MANIFEST_FILE, "failed to write the manifest of the log");
    }
}

/// Removes the manifest, after an operator has accepted the loss of segments.
pub(crate) fn remove(disk: &dyn Disk) -> std::io::Result<()> {
    durable::remove(disk, MANIFEST_FILE)
}
