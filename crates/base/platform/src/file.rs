//! Atomic replacement of small files.

use std::fs::{self, DirBuilder, File, Permissions};
use std::io::{self, Write as _};
use std::os::unix::fs::{DirBuilderExt as _, OpenOptionsExt as _, PermissionsExt as _};
use std::path::Path;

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
    disk_wait::during(|| File::open(parent(path))?.sync_all())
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

fn parent(path: &Path) -> &Path {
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
    fn a_failure_leaves_no_temporary_file() {
        let directory = tempfile::tempdir().unwrap();
        create_parents(&directory.path().join("taken/file")).unwrap();
        assert!(replace(&directory.path().join("taken"), b"new", Readers::Owner).is_err());
        assert_eq!(fs::read_dir(directory.path()).unwrap().count(), 1);
    }
}
