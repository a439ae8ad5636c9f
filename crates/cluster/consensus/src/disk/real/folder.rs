//! A directory that is held open, so that one system call tells whether anything in it may have vanished.

#![expect(clippy::disallowed_methods, reason = "runs on real disks, never in the simulation")]

use std::fs::{self, Metadata};
use std::io;
use std::os::unix::fs::{DirBuilderExt as _, MetadataExt as _};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};

use rustix::fs::StatVfsMountFlags;

/// The free space that another volume must have: one segment of the log.
const VOLUME_BYTES_MIN: u64 = 16 << 20;

/// How long changes may get the same time: Linux stamps files with a clock that ticks at least every 10 ms.
const RESOLUTION: Duration = Duration::from_millis(25);

/// The same for a file system that stores whole seconds.
const COARSE_RESOLUTION: Duration = Duration::from_secs(2);

/// Time after which the files are verified even if the directory seems unchanged. Some file systems don't stamp directories.
const VERIFIED_TTL: Duration = Duration::from_secs(30);

/// Identifies one version of a file, or of the entries of a directory.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Stamp {
    inode: (u64, u64),
    changed: (i64, i64),
}

impl Stamp {
    pub(super) fn of(metadata: &Metadata) -> Self {
        Self { inode: inode(metadata), changed: (metadata.ctime(), metadata.ctime_nsec()) }
    }

    fn resolution(self) -> Duration {
        if self.changed.1 == 0 { COARSE_RESOLUTION } else { RESOLUTION }
    }
}

/// An open directory, and the path at which a start looks for it.
#[derive(Debug)]
pub(super) struct Folder {
    path: PathBuf,
    /// The path without symbolic links.
    target: PathBuf,
    /// While it is open, no other directory can get its inode.
    handle: Arc<fs::File>,
    /// The devices that the directory's own is mounted on.
    outer_devices: Vec<u64>,
    /// The latest stamp, and when it was first seen.
    seen: Option<(Stamp, Instant)>,
    /// The stamp at which all files were there, and when.
    verified: Option<(Stamp, Instant)>,
}

impl Folder {
    /// Opens an existing directory.
    pub(super) fn open(path: &Path) -> io::Result<Self> {
        let (path, target) = (std::path::absolute(path)?, fs::canonicalize(path)?);
        let handle = Arc::new(fs::File::open(&path)?);
        let device = handle.metadata()?.dev();
        let above = path.ancestors().chain(target.ancestors());
        let devices = above.filter_map(|it| Some(fs::metadata(it).ok()?.dev()));
        let outer_devices = devices.filter(|it| *it != device).collect();
        Ok(Self { path, target, handle, outer_devices, seen: None, verified: None })
    }

    pub(super) fn path(&self) -> &Path {
        &self.path
    }

    pub(super) fn handle(&self) -> &Arc<fs::File> {
        &self.handle
    }

    /// Returns the stamp of whatever is at the path now.
    pub(super) fn stamp(&self) -> Option<Stamp> {
        fs::metadata(&self.path).ok().as_ref().map(Stamp::of)
    }

    /// Returns whether the path leads to the directory, with the entries that were verified.
    pub(super) fn is_unchanged(&self) -> bool {
        self.is_verified(self.stamp())
    }

    /// Like [`Self::is_unchanged`] at a third of its cost, but it doesn't notice that a directory above was moved.
    pub(super) fn has_same_entries(&self) -> bool {
        self.is_verified(self.handle.metadata().ok().as_ref().map(Stamp::of))
    }

    /// Returns whether the entries were verified at this stamp.
    pub(super) fn is_verified(&self, stamp: Option<Stamp>) -> bool {
        self.verified.is_some_and(|(known, at)| stamp == Some(known) && at.elapsed() < VERIFIED_TTL)
    }

    /// Returns whether the path leads to the directory, and `has_files` finds it complete.
    pub(super) fn verify(
        &mut self,
        has_files: impl FnOnce(&Path) -> io::Result<bool>,
    ) -> io::Result<bool> {
        self.verified = None;
        let Some(found) = look_up(&self.path)? else { return Ok(false) };
        let (stamp, now) = (Stamp::of(&found), Instant::now());
        let since = self.seen.filter(|(seen, _)| *seen == stamp).map_or(now, |(_, since)| since);
        self.seen = Some((stamp, since));
        let is_complete = stamp.inode == inode(&self.handle.metadata()?) && has_files(&self.path)?;
        // A removal right after another change may leave the stamp as it is (Git's `Documentation/technical/racy-git`).
        if is_complete && now - since > stamp.resolution() {
            self.verified = Some((stamp, now));
        }
        Ok(is_complete)
    }

    /// Opens the directory that is at the path now, or creates one. Returns whether it is another one than before.
    ///
    /// `claim` is called with another directory first, and may refuse it.
    pub(super) fn reopen(
        &mut self,
        claim: impl FnOnce(&fs::File) -> io::Result<()>,
    ) -> io::Result<bool> {
        if leads_to(&self.path, &self.handle)? {
            return Ok(false);
        }
        let is_dangling = self.path.ancestors().any(|it| it.is_symlink() && !it.exists());
        let place = if is_dangling { &self.target } else { &self.path };
        if let Some(nearest) = place.ancestors().find(|it| it.exists()) {
            self.check_volume(nearest)?;
        }
        create(place)?;
        let handle = fs::File::open(&self.path)?;
        claim(&handle)?;
        self.handle = Arc::new(handle);
        Ok(true)
    }

    /// Refuses a volume that can't take the files, before an open file keeps the operator from unmounting it.
    fn check_volume(&self, path: &Path) -> io::Result<()> {
        let (device, volume) = (fs::metadata(path)?.dev(), rustix::fs::statvfs(path)?);
        // Some network file systems report no size at all.
        let is_small = volume.f_blocks > 0
            && volume.f_bavail.saturating_mul(volume.f_frsize) < VOLUME_BYTES_MIN;
        if self.outer_devices.contains(&device) {
            // The next mount would hide what is written there, and a start would use the older files on the volume.
            Err(io::Error::other("their volume is no longer mounted"))
        } else if volume.f_flag.contains(StatVfsMountFlags::RDONLY) {
            Err(io::ErrorKind::ReadOnlyFilesystem.into())
        } else if is_small && device != self.handle.metadata()?.dev() {
            Err(io::Error::other("the volume that has taken the place of theirs is full"))
        } else {
            Ok(())
        }
    }
}

/// Creates a directory and those above it durably, with mode 0700, unless it exists.
pub(super) fn create(path: &Path) -> io::Result<()> {
    let missing = path.ancestors().take_while(|it| !it.exists()).count();
    fs::DirBuilder::new().recursive(true).mode(0o700).create(path)?;
    let parents = path.ancestors().skip(1).take(missing);
    parents
        .filter(|it| !it.as_os_str().is_empty())
        .try_for_each(|it| fs::File::open(it)?.sync_all())
}

pub(super) fn inode(metadata: &Metadata) -> (u64, u64) {
    (metadata.dev(), metadata.ino())
}

/// Returns what a start would find at a path, if anything.
pub(super) fn look_up(path: &Path) -> io::Result<Option<Metadata>> {
    use io::ErrorKind::{NotADirectory, NotFound, PermissionDenied, StaleNetworkFileHandle};
    match fs::metadata(path) {
        Ok(metadata) => Ok(Some(metadata)),
        Err(error) => match error.kind() {
            NotFound | NotADirectory | PermissionDenied | StaleNetworkFileHandle => Ok(None),
            _ => Err(error),
        },
    }
}

/// Returns whether a path names this open file.
pub(super) fn leads_to(path: &Path, file: &fs::File) -> io::Result<bool> {
    let Some(found) = look_up(path)? else { return Ok(false) };
    Ok(inode(&found) == inode(&file.metadata()?))
}

/// Renames a file that somebody else has put in the place of the server's, to a name that no start reads.
pub(super) fn set_aside(path: &Path) -> io::Result<()> {
    let aside = path.with_added_extension(format!("superseded-{}", path.symlink_metadata()?.ino()));
    tracing::warn!(
        "{} is not this server's file; keeping it as {}",
        path.display(),
        aside.display()
    );
    fs::rename(path, aside)
}
