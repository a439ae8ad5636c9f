//! Files that a server no longer uses, and keeps under another name for its operator.
//!
//! Only the files of the latest incident of each kind are kept, so that they can't fill the disk. Superseded files are the
//! exception: no other server has their entries.

use std::io;

use crate::disk::Disk;
use crate::log::segment;

/// Why files were set aside. It decides the ending of their names.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Aside {
    /// They are damaged, or follow a damaged segment.
    Damaged,
    /// They hold a history that the cluster has given up.
    Superseded,
    /// They hold a state that differed from that of the other servers.
    Diverged,
}

/// Returns whether a file in the directory of the log is one that no start reads: it was set aside, or is temporary.
pub fn is_unread(name: &str) -> bool {
    let kinds = [Aside::Damaged, Aside::Superseded, Aside::Diverged];
    name.ends_with(".tmp")
        || name == "spare"
        || kinds.into_iter().any(|kind| name.contains(kind.suffix()))
}

impl Aside {
    fn suffix(self) -> &'static str {
        match self {
            Self::Damaged => ".damaged",
            Self::Superseded => ".superseded",
            Self::Diverged => ".diverged",
        }
    }

    /// Removes the files of an earlier incident, or numbers them if they must be kept.
    pub(crate) fn clear(self, disk: &dyn Disk) -> io::Result<()> {
        let names = disk.list()?;
        let mut earlier = names.iter().filter(|name| name.ends_with(self.suffix()));
        if self != Self::Superseded {
            return earlier.try_for_each(|name| disk.retire(name));
        }
        let number = |name: &String| name.rsplit_once(".superseded.")?.1.parse::<u32>().ok();
        let next = names.iter().filter_map(number).max().unwrap_or(0).saturating_add(1);
        earlier.try_for_each(|name| disk.rename(name, &format!("{name}.{next}")))?;
        disk.sync_dir()
    }

    /// Sets a file aside, durably.
    pub(crate) fn file(self, disk: &dyn Disk, name: &str) -> io::Result<()> {
        disk.rename(name, &format!("{name}{}", self.suffix()))?;
        disk.sync_dir()
    }

    /// Sets a checkpoint aside, durably, in place of the one before it. Returns its new name.
    pub(crate) fn checkpoint(self, disk: &dyn Disk, name: &str) -> io::Result<String> {
        let kept = format!("checkpoint{}", self.suffix());
        disk.rename(name, &kept)?;
        disk.sync_dir()?;
        Ok(kept)
    }

    /// Sets the segments from this number on aside. The newest goes first, so that a crash leaves no gap.
    pub(crate) fn segments_from(self, disk: &dyn Disk, first: u64) -> io::Result<()> {
        let names = disk.list()?;
        let is_later = |name: &&String| segment::sequence_of(name).is_some_and(|it| it >= first);
        names.iter().rev().filter(is_later).try_for_each(|name| self.file(disk, name))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::disk::MemoryDisk;

    #[test]
    fn only_superseded_files_outlast_the_next_incident() {
        let disk = MemoryDisk::new();
        for kind in [Aside::Damaged, Aside::Superseded] {
            for name in ["a", "b", "c"] {
                kind.clear(&disk).unwrap();
                disk.create(name).unwrap();
                kind.file(&disk, name).unwrap();
            }
        }
        let kept = ["a.superseded.1", "b.superseded.2", "c.damaged", "c.superseded"];
        assert_eq!(disk.list().unwrap(), kept);
    }
}
