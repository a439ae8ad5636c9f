//! Gives a complete file a name that no other has, in one step.
//!
//! `O_EXCL` would show the name before the content. A rename with `RENAME_NOREPLACE` doesn't, but NFS lacks that flag. There a
//! hard link has the same effect, since it never replaces a file (link(2)). Mounts of buckets may have neither.
//!
//! An NFS server may make the link and fail before it answers, so that the repeated call finds the name taken (link(2), BUGS).
//! The content therefore decides whose the file is.

use std::fs::{self, File};
use std::io::{self, Read as _};
use std::path::Path;

use platform::file::{parent, sync_directory};
use rustix::fs::{CWD, RenameFlags, renameat_with};
use rustix::io::Errno;

use crate::Creation;

/// The errors of a file system without hard links. link(2) has `EPERM` for that, and FUSE passes on the others.
const NO_LINKS: [Errno; 5] =
    [Errno::PERM, Errno::NOSYS, Errno::OPNOTSUPP, Errno::NOTSUP, Errno::XDEV];

/// Makes the file `from`, which has this content, durable under the name `to`. The name `from` may remain.
pub(super) fn publish(from: &Path, to: &Path, content: &[u8]) -> io::Result<Creation> {
    let named = match renameat_with(CWD, from, CWD, to, RenameFlags::NOREPLACE) {
        Ok(()) => Ok(()),
        Err(errno) if errno == Errno::EXIST => Err(errno.into()),
        Err(_) => fs::hard_link(from, to),
    };
    conclude(named, to, content)
}

/// Interprets the result of the rename or the link.
fn conclude(named: io::Result<()>, to: &Path, content: &[u8]) -> io::Result<Creation> {
    if let Err(error) = named {
        if Errno::from_io_error(&error).is_some_and(|errno| NO_LINKS.contains(&errno)) {
            return Ok(Creation::Unsupported);
        }
        if error.kind() != io::ErrorKind::AlreadyExists {
            return Err(error);
        }
        if !has_content(to, content)? {
            return Ok(Creation::Taken);
        }
    }
    sync_directory(parent(to))?;
    Ok(Creation::Stored)
}

fn has_content(path: &Path, content: &[u8]) -> io::Result<bool> {
    let mut found = Vec::new();
    File::open(path)?.take(content.len() as u64 + 1).read_to_end(&mut found)?;
    Ok(found == content)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_content_decides_whose_a_link_is() {
        let folder = tempfile::tempdir().unwrap();
        let to = folder.path().join("key");
        for (name, content, expected) in [
            ("first", "ab", Creation::Stored),
            ("repeated", "ab", Creation::Stored),
            ("shorter", "a", Creation::Taken),
            ("longer", "abc", Creation::Taken),
        ] {
            let from = folder.path().join(name);
            fs::write(&from, content).unwrap();
            let created = conclude(fs::hard_link(&from, &to), &to, content.as_bytes());
            assert_eq!(created.unwrap(), expected, "{name}");
            assert_eq!(fs::read(&to).unwrap(), b"ab");
        }
    }

    #[test]
    fn a_mount_without_links_is_told_from_a_failure() {
        for (errno, expected) in [
            (Errno::PERM, Some(Creation::Unsupported)),
            (Errno::NOSYS, Some(Creation::Unsupported)),
            (Errno::OPNOTSUPP, Some(Creation::Unsupported)),
            (Errno::ACCESS, None),
            (Errno::IO, None),
        ] {
            let created = conclude(Err(errno.into()), Path::new("key"), b"");
            assert_eq!(created.ok(), expected, "{errno}");
        }
    }
}
