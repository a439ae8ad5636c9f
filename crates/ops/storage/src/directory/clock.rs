//! Reads the clock that gives the files of a directory their times.
//!
//! That is this machine's kernel for a disk, and the server of an NFS or SMB share (`time_modify` in RFC 7530).
//! In CephFS and in buckets that are mounted with FUSE it is the writer's, which no other machine can read.

use std::fs::{self, File};
use std::io;
use std::os::fd::OwnedFd;
use std::path::Path;
use std::time::SystemTime;

use super::files::hidden_name;
use super::owner::as_owner;

/// The types of Linux's `statfs(2)` that only one kernel writes. On macOS none matches, and the clock is unknown.
const DISKS: [u32; 14] = [
    0x0000_ef53, // ext2 to ext4
    0x5846_5342, // XFS
    0x9123_683e, // Btrfs
    0x2fc1_2fc1, // ZFS
    0xca45_1a4e, // bcachefs
    0xf2f5_2010, // F2FS
    0x0102_1994, // tmpfs
    0x794c_7630, // overlay
    0x0000_4d44, // FAT
    0x2011_bab0, // exFAT
    0x7366_746e, // NTFS
    0x0000_9660, // ISO 9660
    0x1501_3346, // UDF
    0x7371_7368, // SquashFS
];

/// The types whose server sets the times.
const SHARES: [u32; 3] = [
    0x0000_6969, // NFS
    0xff53_4d42, // SMB 1
    0xfe53_4d42, // SMB 2 and 3
];

/// Returns the time that a file would get now; `None` if the file system has no clock of its own.
///
/// A share tells its time only to those who may write.
pub(super) fn now(folder: &Path) -> io::Result<Option<SystemTime>> {
    as_owner(folder, || {
        // The field's width and sign differ between targets.
        let kind = i128::from(rustix::fs::statfs(folder)?.f_type) & i128::from(u32::MAX);
        let is_among = |kinds: &[u32]| kinds.iter().any(|known| i128::from(*known) == kind);
        if is_among(&DISKS) {
            return kernel_time().map(Some);
        }
        if is_among(&SHARES) {
            return time_of_new_file(folder).map(Some);
        }
        Ok(None)
    })
}

/// The kernel stamps a pipe as it stamps a file, so the disk isn't written and may be read-only.
fn kernel_time() -> io::Result<SystemTime> {
    let (reader, _writer) = io::pipe()?;
    File::from(OwnedFd::from(reader)).metadata()?.modified()
}

fn time_of_new_file(folder: &Path) -> io::Result<SystemTime> {
    let path = folder.join(hidden_name());
    let created = File::create_new(&path)?.metadata();
    // A file that stays is removed by a later upload.
    let _ = fs::remove_file(&path);
    created?.modified()
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[test]
    fn both_clocks_agree_with_the_times_of_files_and_leave_nothing_behind() {
        let folder = tempfile::tempdir().unwrap();
        let written = tempfile::tempfile_in(&folder).unwrap().metadata().unwrap();
        let written = written.modified().unwrap();
        let margin = Duration::from_secs(600);
        for now in [kernel_time().unwrap(), time_of_new_file(folder.path()).unwrap()] {
            assert!((written - margin..written + margin).contains(&now), "{now:?}");
        }
        assert_eq!(fs::read_dir(&folder).unwrap().count(), 0);
    }
}
