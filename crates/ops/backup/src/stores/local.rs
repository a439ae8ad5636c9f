//! A store in a local directory.

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::io::{self, Read, Write};
use std::path::{Path, PathBuf};
use std::time::Duration;

use bytes::Bytes;
use futures::future::BoxFuture;
use futures::stream::{self, StreamExt};
use tempfile::NamedTempFile;

use super::{
    Content, Inventory, NOTE_SIZE_MAX, Store, StoreError, StoredChanges, StoredSnapshot, Upload,
    check_note_size,
};
use crate::history::{ChangeName, FOLDER};
use crate::{Name, RecordName};

/// Keeps snapshots as files in a directory, which is created with the first upload.
#[derive(Debug, Clone)]
pub struct Local {
    folder: PathBuf,
}

/// The prefix of incomplete files. The leading dot hides them in listings, and rotation ignores them.
const UNFINISHED: &str = ".consul-unfinished-";

/// The size of a read, in bytes.
const PIECE: usize = 256 << 10;

impl Local {
    /// Creates a store for this directory.
    pub fn new(folder: &Path) -> Self {
        Self { folder: folder.to_owned() }
    }

    fn failed(&self, what: &str, reason: &io::Error) -> StoreError {
        let folder = self.folder.display();
        let hint = match reason.kind() {
            io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded => {
                "; free some space or keep fewer snapshots"
            }
            io::ErrorKind::PermissionDenied => "; give this user write permission",
            io::ErrorKind::ReadOnlyFilesystem => "; choose a writable directory",
            _ => "",
        };
        StoreError::failed(format_args!("cannot {what} {folder}"), format_args!("{reason}{hint}"))
    }

    fn unlisted(&self, what: &str, reason: &io::Error) -> StoreError {
        if reason.kind() != io::ErrorKind::PermissionDenied {
            return self.failed(what, reason);
        }
        let action = format!("cannot {what} {}", self.folder.display());
        StoreError::AccessDenied { action, reason: reason.to_string() }
    }

    fn list_now(&self) -> Result<Inventory, StoreError> {
        let failed = |error| self.unlisted("list the snapshots in", &error);
        let (mut found, mut record) = (Vec::new(), None);
        let mut notes = BTreeSet::new();
        for entry in entries(&self.folder).map_err(failed)? {
            let entry = entry.map_err(failed)?;
            let file_name = entry.file_name();
            let Some(file_name) = file_name.to_str() else {
                continue;
            };
            record = record.max(RecordName::parse(file_name));
            notes.extend(Name::from_note_name(file_name));
            let Ok(name) = file_name.parse() else {
                continue;
            };
            let Some(metadata) = file_metadata(&entry.path()).map_err(failed)? else {
                continue;
            };
            found.push(StoredSnapshot {
                name,
                size: metadata.len(),
                modified_at: metadata.modified().map_err(failed)?,
                has_note: false,
            });
        }
        for stored in &mut found {
            stored.has_note = notes.contains(&stored.name);
        }
        found.sort_by_key(|stored| stored.name);
        Ok(Inventory { snapshots: found, record })
    }

    fn list_changes_now(
        &self,
        after: Option<ChangeName>,
        limit: usize,
    ) -> io::Result<Vec<StoredChanges>> {
        let mut timelines = BTreeSet::new();
        for timeline in entries(&self.folder.join(FOLDER))? {
            let id = timeline?.file_name();
            timelines.extend(id.to_str().and_then(|id| uuid::Uuid::try_parse(id).ok()));
        }
        let mut found = Vec::new();
        for timeline in timelines.range(after.map_or(uuid::Uuid::nil(), |name| name.timeline)..) {
            let (folder, mut names) = (format!("{FOLDER}/{timeline}"), Vec::new());
            for entry in entries(&self.folder.join(&folder))? {
                let name =
                    format!("{folder}/{}", entry?.file_name().display()).parse::<ChangeName>();
                names.extend(name.ok().filter(|name| Some(*name) > after));
            }
            names.sort_unstable();
            for name in names {
                if found.len() >= limit {
                    return Ok(found);
                }
                if let Some(metadata) = file_metadata(&self.folder.join(name.to_string()))? {
                    let (size, modified_at) = (metadata.len(), metadata.modified()?);
                    found.push(StoredChanges { name, size, modified_at });
                }
            }
        }
        Ok(found)
    }

    fn begin_now(&self, target: Target) -> Result<Box<dyn Upload>, StoreError> {
        let file = self.unfinished().map_err(|error| self.failed(target.action(), &error))?;
        Ok(Box::new(Unfinished { store: self.clone(), target, file }))
    }

    /// Gives a complete file the name of a change object.
    fn publish_changes(&self, file: NamedTempFile, name: ChangeName) -> io::Result<()> {
        let changes = self.folder.join(FOLDER);
        let timeline = changes.join(name.timeline.to_string());
        if !timeline.is_dir() {
            fs::create_dir_all(&timeline)?;
            File::open(changes)?.sync_all()?;
            self.sync_folder()?;
        }
        file.persist(self.folder.join(name.to_string()))?;
        File::open(timeline)?.sync_all()
    }

    fn remove_changes_now(&self, name: ChangeName) -> Result<(), StoreError> {
        let path = self.folder.join(name.to_string());
        match fs::remove_file(&path) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => {
                Err(self.failed("remove old changes from", &error))
            }
            _ => {
                // It fails unless the timeline's last object is gone.
                let _ = path.parent().map(fs::remove_dir);
                Ok(())
            }
        }
    }

    fn unfinished(&self) -> io::Result<NamedTempFile> {
        fs::create_dir_all(&self.folder)?;
        self.remove_stale();
        // The file is created with mode 0600, since a snapshot contains all secrets of the cluster.
        let file = tempfile::Builder::new().prefix(UNFINISHED).tempfile_in(&self.folder)?;
        // The lock marks the file as in use for the lifetime of this process. Some file systems don't support locks.
        if let Err(error) = file.as_file().try_lock() {
            tracing::debug!("cannot lock {}: {error}", file.path().display());
        }
        Ok(file)
    }

    /// Removes incomplete files of processes that were killed. Errors are ignored, since the files do no harm.
    fn remove_stale(&self) {
        let Ok(entries) = fs::read_dir(&self.folder) else {
            return;
        };
        for entry in entries.flatten() {
            let name = entry.file_name();
            let is_unfinished = name.to_str().is_some_and(|name| name.starts_with(UNFINISHED));
            if is_unfinished && is_stale(&entry.path()) {
                match fs::remove_file(entry.path()) {
                    Ok(()) => {
                        tracing::info!("removed the incomplete file {}", entry.path().display())
                    }
                    Err(error) => {
                        tracing::debug!("cannot remove {}: {error}", entry.path().display())
                    }
                }
            }
        }
    }

    /// Makes created, renamed and removed directory entries durable.
    fn sync_folder(&self) -> io::Result<()> {
        File::open(&self.folder)?.sync_all()
    }

    fn write_note_now(&self, name: Name, note: &[u8]) -> Result<(), StoreError> {
        let what = || format!("cannot write {}", name.note_name());
        check_note_size(what, note.len() as u64)?;
        let write = || {
            let mut file = self.unfinished()?;
            file.write_all(note)?;
            file.as_file().sync_all()?;
            file.persist(self.folder.join(name.note_name()))?;
            self.sync_folder()
        };
        write().map_err(|error| self.failed("write a note to", &error))
    }

    fn append_record_now(&self, name: RecordName, record: &[u8]) -> Result<(), StoreError> {
        check_note_size(|| format!("cannot write {name}"), record.len() as u64)?;
        let write = || {
            let mut file = self.unfinished()?;
            file.write_all(record)?;
            file.as_file().sync_all()?;
            file.persist_noclobber(self.folder.join(name.to_string()))?;
            self.sync_folder()
        };
        write().map_err(|error| self.failed("write an owner record to", &error))
    }

    fn read_note_now(&self, name: Name) -> Result<Option<Bytes>, StoreError> {
        self.read_document(&name.note_name())
    }

    /// Reads a note or an owner record.
    fn read_document(&self, name: &str) -> Result<Option<Bytes>, StoreError> {
        let path = self.folder.join(name);
        let what = || format!("cannot read {}", path.display());
        let mut note = Vec::new();
        let read = File::open(&path)
            .and_then(|file| file.take(NOTE_SIZE_MAX as u64 + 1).read_to_end(&mut note));
        match read {
            Ok(_) => check_note_size(what, note.len() as u64).map(|()| Some(note.into())),
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
            Err(error) => Err(StoreError::failed(what(), error)),
        }
    }

    fn get_now(&self, name: &str) -> Result<Content, StoreError> {
        let path = self.folder.join(name);
        let file = File::open(&path).map_err(|error| match error.kind() {
            io::ErrorKind::NotFound => StoreError::NotFound(path.display().to_string()),
            _ => StoreError::failed(format_args!("cannot open {}", path.display()), error),
        })?;
        // Most change objects are small.
        let size = file.metadata().ok().and_then(|metadata| usize::try_from(metadata.len()).ok());
        let size = size.map_or(PIECE, |size| size.clamp(4096, PIECE));
        let pieces = stream::unfold(Some(file), move |file| async move {
            let mut file = file?;
            let mut piece = vec![0; size];
            match file.read(&mut piece) {
                Ok(0) => None,
                Ok(read) => {
                    piece.truncate(read);
                    Some((Ok(Bytes::from(piece)), Some(file)))
                }
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {
                    Some((Ok(Bytes::new()), Some(file)))
                }
                Err(error) => Some((Err(error), None)),
            }
        });
        Ok(pieces.fuse().boxed())
    }

    fn remove_now(&self, name: Name) -> Result<(), StoreError> {
        // The note is removed first: a snapshot without a note is found again by the next rotation, a note without a snapshot isn't.
        // If the snapshot can't be removed, its note is restored.
        let (mut files, note) = ([name.note_name(), name.to_string()], self.read_note_now(name));
        // A note that can't be read can't be restored either, so it goes last.
        if note.is_err() {
            files.reverse();
        }
        for file in files {
            match fs::remove_file(self.folder.join(file)) {
                Err(error) if error.kind() != io::ErrorKind::NotFound => {
                    if let Ok(Some(note)) = note
                        && let Err(error) = self.write_note_now(name, &note)
                    {
                        tracing::warn!(
                            "Cannot restore the note of a snapshot that could not be removed: {error}"
                        );
                    }
                    return Err(self.failed("remove an old snapshot from", &error));
                }
                _ => {}
            }
        }
        Ok(())
    }
}

/// Lists a directory; a missing one is empty.
fn entries(folder: &Path) -> io::Result<impl Iterator<Item = io::Result<fs::DirEntry>> + use<>> {
    let entries = match fs::read_dir(folder) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => None,
        entries => Some(entries?),
    };
    Ok(entries.into_iter().flatten())
}

/// Returns `None` for anything but a file, and for one that was removed in the meantime.
fn file_metadata(path: &Path) -> io::Result<Option<fs::Metadata>> {
    match fs::symlink_metadata(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        metadata => Ok(Some(metadata?).filter(fs::Metadata::is_file)),
    }
}

/// The minimum age of a stale file: a younger one may not be locked yet.
const STALE_AFTER: Duration = Duration::from_secs(3600);

/// Returns whether an incomplete file is old and no running process holds its lock.
fn is_stale(path: &Path) -> bool {
    let check = || -> io::Result<bool> {
        // Doesn't follow symbolic links, which this program never creates.
        let metadata = fs::symlink_metadata(path)?;
        let age = metadata.modified()?.elapsed().unwrap_or_default();
        Ok(metadata.is_file() && age > STALE_AFTER && File::open(path)?.try_lock().is_ok())
    };
    check().unwrap_or(false)
}

// These operations block on the disk for a short time only; the final sync may take longer and gets its own thread.
impl Store for Local {
    fn describe(&self) -> String {
        format!("Local -> Path: {:?}", self.folder)
    }

    fn inventory(&self) -> BoxFuture<'_, Result<Inventory, StoreError>> {
        Box::pin(async { self.list_now() })
    }

    fn append_record(
        &self,
        name: RecordName,
        record: Bytes,
    ) -> BoxFuture<'_, Result<(), StoreError>> {
        Box::pin(async move { self.append_record_now(name, &record) })
    }

    fn read_record(&self, name: RecordName) -> BoxFuture<'_, Result<Bytes, StoreError>> {
        let name = name.to_string();
        Box::pin(async move { self.read_document(&name)?.ok_or(StoreError::NotFound(name)) })
    }

    fn begin_upload(&self, name: Name) -> BoxFuture<'_, Result<Box<dyn Upload>, StoreError>> {
        Box::pin(async move { self.begin_now(Target::Snapshot(name)) })
    }

    fn get(&self, name: Name) -> BoxFuture<'_, Result<Content, StoreError>> {
        Box::pin(async move { self.get_now(&name.to_string()) })
    }

    fn write_note(&self, name: Name, note: Bytes) -> BoxFuture<'_, Result<(), StoreError>> {
        Box::pin(async move { self.write_note_now(name, &note) })
    }

    fn read_note(&self, name: Name) -> BoxFuture<'_, Result<Option<Bytes>, StoreError>> {
        Box::pin(async move { self.read_note_now(name) })
    }

    fn remove(&self, name: Name) -> BoxFuture<'_, Result<(), StoreError>> {
        Box::pin(async move { self.remove_now(name) })
    }

    fn list_changes_after(
        &self,
        after: Option<ChangeName>,
        limit: usize,
    ) -> BoxFuture<'_, Result<Vec<StoredChanges>, StoreError>> {
        let failed = |error| self.unlisted("list the changes in", &error);
        Box::pin(async move { self.list_changes_now(after, limit).map_err(failed) })
    }

    fn begin_changes(
        &self,
        name: ChangeName,
    ) -> BoxFuture<'_, Result<Box<dyn Upload>, StoreError>> {
        Box::pin(async move { self.begin_now(Target::Changes(name)) })
    }

    fn get_changes(&self, name: ChangeName) -> BoxFuture<'_, Result<Content, StoreError>> {
        Box::pin(async move { self.get_now(&name.to_string()) })
    }

    fn remove_changes(&self, name: ChangeName) -> BoxFuture<'_, Result<(), StoreError>> {
        Box::pin(async move { self.remove_changes_now(name) })
    }
}

/// What an upload becomes.
#[derive(Debug, Clone, Copy)]
enum Target {
    Snapshot(Name),
    Changes(ChangeName),
}

impl Target {
    /// Names the upload in an error.
    fn action(self) -> &'static str {
        match self {
            Self::Snapshot(_) => "write a snapshot to",
            Self::Changes(_) => "write changes to",
        }
    }
}

/// An upload to a temporary file.
#[derive(Debug)]
struct Unfinished {
    store: Local,
    target: Target,
    file: NamedTempFile,
}

impl Unfinished {
    fn publish_now(self) -> Result<(), StoreError> {
        let Self { store, target, file } = self;
        let published = file.as_file().sync_all().and_then(|()| match target {
            Target::Snapshot(name) => {
                // Fails if the name exists, so that no snapshot is overwritten.
                file.persist_noclobber(store.folder.join(name.to_string()))?;
                store.sync_folder()
            }
            Target::Changes(name) => store.publish_changes(file, name),
        });
        published.map_err(|error| store.failed(target.action(), &error))
    }
}

impl Upload for Unfinished {
    fn write(&mut self, bytes: Bytes) -> BoxFuture<'_, Result<(), StoreError>> {
        Box::pin(async move {
            let written = self.file.write_all(&bytes);
            written.map_err(|error| self.store.failed(self.target.action(), &error))
        })
    }

    fn publish(self: Box<Self>) -> BoxFuture<'static, Result<(), StoreError>> {
        Box::pin(async move {
            // On a busy disk this may take longer than the lock can go without renewal, so it runs on another thread.
            let (store, action) = (self.store.clone(), self.target.action());
            match tokio::task::spawn_blocking(move || self.publish_now()).await {
                Ok(published) => published,
                Err(ended) => Err(store.failed(action, &io::Error::other(ended.to_string()))),
            }
        })
    }

    fn abort(self: Box<Self>) -> BoxFuture<'static, ()> {
        // Dropping the handle removes the file.
        Box::pin(async move { drop(self) })
    }
}

#[cfg(test)]
mod tests {
    use std::time::SystemTime;

    use super::*;

    #[tokio::test]
    async fn abandoned_uploads_are_removed_and_active_ones_kept() {
        let folder = tempfile::tempdir().unwrap();
        let file = |name: &str, age: u64| {
            let path = folder.path().join(name);
            let file = File::create(&path).unwrap();
            let modified = SystemTime::now() - Duration::from_secs(age);
            file.set_modified(modified).unwrap();
            (path, file)
        };
        let (stale, _) = file(".consul-unfinished-stale", 7200);
        let (young, _) = file(".consul-unfinished-young", 60);
        let (held, lock) = file(".consul-unfinished-held", 7200);
        lock.try_lock().unwrap();
        let (strange, _) = file(".other", 7200);
        let store = Local::new(folder.path());
        let name = Name { id: 1, encrypted: false };
        let upload = store.begin_upload(name).await.unwrap();
        assert!(!stale.exists());
        assert!(young.exists() && held.exists() && strange.exists());
        // A second upload keeps the file of the running one, whatever its age.
        let ours = fs::read_dir(folder.path()).unwrap().flatten();
        for entry in ours.filter(|entry| entry.path() != stale) {
            let file = File::options().write(true).open(entry.path()).unwrap();
            let long_ago = SystemTime::now() - Duration::from_secs(7200);
            file.set_modified(long_ago).unwrap();
        }
        store.begin_upload(name).await.unwrap().abort().await;
        assert!(!young.exists() && held.exists());
        upload.publish().await.unwrap();
        assert_eq!(store.list().await.unwrap().len(), 1);
        drop(lock);
    }

    #[test]
    fn full_disk_errors_include_a_remedy() {
        let store = Local::new(Path::new("/backups"));
        let message_of =
            |kind: io::ErrorKind| store.failed("write a snapshot to", &kind.into()).to_string();
        for (kind, expected) in [
            (
                io::ErrorKind::StorageFull,
                "cannot write a snapshot to /backups: no storage space; free some space or keep fewer snapshots",
            ),
            (
                io::ErrorKind::PermissionDenied,
                "cannot write a snapshot to /backups: permission denied; give this user write permission",
            ),
        ] {
            assert_eq!(message_of(kind), expected);
        }
    }

    #[tokio::test]
    async fn files_are_private_and_never_overwritten() {
        use std::os::unix::fs::PermissionsExt;

        let folder = tempfile::tempdir().unwrap();
        let store = Local::new(folder.path());
        let name = Name { id: 1, encrypted: false };
        for (content, expected) in [("first", true), ("second", false)] {
            let mut upload = store.begin_upload(name).await.unwrap();
            upload.write(Bytes::from_static(content.as_bytes())).await.unwrap();
            assert_eq!(upload.publish().await.is_ok(), expected);
        }
        let file = folder.path().join("consul-1.snap");
        assert_eq!(fs::read(&file).unwrap(), b"first");
        assert_eq!(fs::metadata(&file).unwrap().permissions().mode() & 0o777, 0o600);
        // The temporary file of the second upload was removed.
        assert_eq!(fs::read_dir(folder.path()).unwrap().count(), 1);
    }
}
