//! Files that appear whole or not at all, also on shares that lack some calls of a local file system.

use std::fs::{self, DirBuilder, File, Permissions};
use std::io::{self, Write as _};
use std::os::unix::fs::{DirBuilderExt as _, OpenOptionsExt as _, PermissionsExt as _};
use std::path::Path;

use rustix::fs::{CWD, RenameFlags, renameat_with};

use crate::disk_wait;

/// Who may read a new file.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Readers {
    /// Only its owner.
    Owner,
    /// All users that the umask allows.
    ByUmask,
    /// All users, whatever the umask.
    All,
}

/// Replaces a file atomically and durably, through `<path>.tmp`. After a power cut it has the old content or the new.
///
/// # Errors
/// Those of the file system. The temporary file is removed.
pub fn replace(path: &Path, content: &[u8], readers: Readers) -> io::Result<()> {
    replace_in_batch(path, content, readers)?;
    disk_wait::during(|| sync_directory(parent(path)))
}

/// Like [`replace`], for a caller that syncs the directory once after several files. Until then the rename is not durable.
///
/// # Errors
/// Those of [`replace`].
pub fn replace_in_batch(path: &Path, content: &[u8], readers: Readers) -> io::Result<()> {
    let temporary = path.with_added_extension("tmp");
    // A temporary file left by a crash would keep its mode, so it is removed first.
    match fs::remove_file(&temporary) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
        _ => {}
    }
    let mode = match readers {
        Readers::Owner => 0o600,
        Readers::ByUmask => 0o666,
        Readers::All => 0o644,
    };
    let mut file = File::options().write(true).create_new(true).mode(mode).open(&temporary)?;
    let write = || {
        if readers == Readers::All {
            file.set_permissions(Permissions::from_mode(mode))?;
        }
        file.write_all(content)?;
        file.sync_all()?;
        fs::rename(&temporary, path)
    };
    disk_wait::during(write).inspect_err(|_| drop(fs::remove_file(&temporary)))
}

/// Creates the missing directories above a file, accessible to their owner only.
///
/// # Errors
/// Those of the file system.
pub fn create_parents(path: &Path) -> io::Result<()> {
    DirBuilder::new().recursive(true).mode(0o700).create(parent(path))
}

/// What happens to a file that has the name already.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Existing {
    /// It is replaced.
    Replace,
    /// It stays, and the call fails.
    Keep,
}

/// Syncs and closes a complete file, before [`rename`]. Mounts of buckets upload it only now, and can't rename an open one.
///
/// # Errors
/// Those of the file system.
pub fn close(file: File) -> io::Result<()> {
    file.sync_all()?;
    Ok(nix::unistd::close(file)?)
}

/// Renames a file durably. After a power cut, the name `to` has what it had before, or this file.
///
/// # Errors
/// Those of the file system.
pub fn rename(from: &Path, to: &Path, existing: Existing) -> io::Result<()> {
    match existing {
        Existing::Replace => fs::rename(from, to)?,
        // NFS and FUSE lack the flag, and many mounts also lack the hard links that could replace it.
        Existing::Keep => {
            renameat_with(CWD, from, CWD, to, RenameFlags::NOREPLACE).or_else(|_| {
                match to.symlink_metadata() {
                    Ok(_) => Err(io::ErrorKind::AlreadyExists.into()),
                    Err(error) if error.kind() == io::ErrorKind::NotFound => fs::rename(from, to),
                    Err(error) => Err(error),
                }
            })?
        }
    }
    sync_directory(parent(to))
}

/// Makes the entries of a directory durable, if its file system and its permissions allow that.
///
/// # Errors
/// If the file system has tried, and has failed.
pub fn sync_directory(directory: &Path) -> io::Result<()> {
    match File::open(directory) {
        Ok(opened) => opened.sync_all().or_else(unless_unsupported),
        // A directory may permit writing without reading.
        Err(error) if error.kind() == io::ErrorKind::PermissionDenied => Ok(()),
        Err(error) => Err(error),
    }
}

/// Accepts the errors of a file system without a sync of directories; see `EINVAL` in fsync(2).
fn unless_unsupported(error: io::Error) -> io::Result<()> {
    match error.kind() {
        io::ErrorKind::InvalidInput | io::ErrorKind::Unsupported => Ok(()),
        _ => Err(error),
    }
}

/// Returns the directory of a file, which is `.` for a name alone.
pub fn parent(path: &Path) -> &Path {
    path.parent().filter(|it| !it.as_os_str().is_empty()).unwrap_or(Path::new("."))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_leftover_passes_on_neither_content_nor_mode() {
        let directory = tempfile::tempdir().unwrap();
        let (path, leftover) =
            (directory.path().join("a.json"), directory.path().join("a.json.tmp"));
        for (readers, mode) in [(Readers::Owner, 0o600), (Readers::All, 0o644)] {
            fs::write(&leftover, "longer than the content").unwrap();
            fs::set_permissions(&leftover, Permissions::from_mode(0o666)).unwrap();
            replace(&path, b"new", readers).unwrap();
            assert_eq!(fs::read(&path).unwrap(), b"new");
            assert_eq!(fs::metadata(&path).unwrap().permissions().mode() & 0o777, mode);
            assert!(!leftover.exists());
        }
    }

    #[test]
    fn a_directory_that_cannot_be_synced_is_no_error_but_a_failed_sync_is() {
        use rustix::io::Errno;
        for (errno, is_ok) in [
            (Errno::INVAL, true),
            (Errno::OPNOTSUPP, true),
            (Errno::NOSYS, true),
            (Errno::IO, false),
            (Errno::NOSPC, false),
        ] {
            assert_eq!(unless_unsupported(errno.into()).is_ok(), is_ok, "{errno}");
        }
    }

    #[test]
    fn a_renamed_file_replaces_another_only_on_request() {
        let directory = tempfile::tempdir().unwrap();
        let (from, to) = (directory.path().join("from"), directory.path().join("to"));
        for (text, existing, expected) in
            [("a", Existing::Keep, "a"), ("b", Existing::Keep, "a"), ("c", Existing::Replace, "c")]
        {
            fs::write(&from, text).unwrap();
            assert_eq!(rename(&from, &to, existing).is_ok(), text == expected);
            assert_eq!(fs::read_to_string(&to).unwrap(), expected);
        }
    }

    #[test]
    fn a_failure_leaves_no_temporary_file() {
        let directory = tempfile::tempdir().unwrap();
        create_parents(&directory.path().join("taken/file")).unwrap();
        assert!(replace(&directory.path().join("taken"), b"new", Readers::Owner).is_err());
        assert_eq!(fs::read_dir(directory.path()).unwrap().count(), 1);
    }
}
