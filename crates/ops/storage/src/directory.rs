//! A store in a directory, which may be a share that hangs, squashes root, or lacks hard links.

mod clock;
mod exclusive;
mod files;
mod owner;
mod threads;

use std::fs::File;
use std::io::{self, Read as _};
use std::path::{Path, PathBuf};
use std::sync::atomic::AtomicU64;
use std::time::{Duration, SystemTime};

use bytes::Bytes;
use futures::future::BoxFuture;
use futures::stream::{self, StreamExt};
use model::backup::StoreLocation;

use self::files::{Unfinished, hidden_name};
pub use self::owner::as_owner;
use self::threads::Remote;
use crate::{Content, Creation, Entry, KeyKind, Query, Storage, StoreError, Timeouts, Upload};

/// The size of a read or a write, in bytes.
const PIECE: usize = 1 << 20;

/// Keeps objects as files. Only [`Self::create`] makes the directory.
#[derive(Debug, Clone)]
pub struct Directory {
    folder: PathBuf,
    limit: Duration,
}

impl Directory {
    /// Opens the store in this directory.
    pub fn new(folder: &Path, timeouts: Timeouts) -> Self {
        Self { folder: folder.to_owned(), limit: timeouts.file }
    }

    /// Creates the directory if it is missing.
    ///
    /// # Errors
    /// If it can't be created.
    pub async fn create(&self) -> Result<(), StoreError> {
        let create = |folder: &Path, _: &_| as_owner(folder, || std::fs::create_dir_all(folder));
        self.run(create).await.map_err(|error| self.failed("create", &error))
    }

    /// Returns a new key for a test. No listing shows its file, and a later write removes one that was left behind.
    pub fn test_key() -> String {
        hidden_name()
    }

    /// Returns the error for a backup that is gone from this directory.
    pub fn vanished(&self) -> StoreError {
        StoreError::Vanished { mount: threads::mount_of(&self.folder).map(|(_, point)| point) }
    }

    /// Returns whether the directory is within another one, wherever links lead.
    ///
    /// # Errors
    /// If the file system doesn't respond.
    pub async fn is_within(&self, other: &Path) -> Result<bool, StoreError> {
        let other = other.to_owned();
        let compare = move |folder: &Path, _: &_| {
            let real = |path: &Path| path.canonicalize().or_else(|_| std::path::absolute(path));
            Ok(real(folder)?.starts_with(real(&other)?))
        };
        self.run(compare).await.map_err(|error| self.failed("examine", &error))
    }

    /// Runs work on another thread, with the directory and a counter of its progress.
    async fn run<T: Send + 'static>(
        &self,
        work: impl FnOnce(&Path, &AtomicU64) -> io::Result<T> + Send + 'static,
    ) -> io::Result<T> {
        threads::run(&self.folder, self.limit, work).await
    }

    fn failed(&self, what: &str, reason: &io::Error) -> StoreError {
        let hint = match reason.kind() {
            io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded => {
                "; free some space or keep fewer snapshots"
            }
            io::ErrorKind::PermissionDenied => "; give this user write permission",
            io::ErrorKind::ReadOnlyFilesystem => "; choose a writable directory",
            io::ErrorKind::NotFound => "; check that it is mounted",
            _ => "",
        };
        let what = format!("cannot {what} {}", self.folder.display());
        StoreError::failed(what, format_args!("{reason}{hint}"))
    }

    async fn upload(&self, key: String, kind: KeyKind) -> Result<Box<dyn Upload>, StoreError> {
        let file = self.run(|folder, _| Unfinished::create(folder).map(Remote::new)).await;
        let file = Some(file.map_err(|error| self.failed("write to", &error))?);
        Ok(Box::new(FileUpload {
            store: self.clone(),
            key,
            kind,
            file,
            buffer: Vec::new(),
            size: 0,
        }))
    }
}

/// Reads the next piece, and closes the file at its end.
fn read_piece(file: File) -> io::Result<(Bytes, Option<Remote<File>>)> {
    let mut piece = Vec::new();
    let is_last = (&file).take(PIECE as u64).read_to_end(&mut piece)? < PIECE;
    Ok((piece.into(), (!is_last).then(|| Remote::new(file))))
}

impl Storage for Directory {
    fn describe(&self) -> StoreLocation {
        StoreLocation::Directory(self.folder.clone().into())
    }

    fn list(&self, query: Query) -> BoxFuture<'_, Result<Vec<Entry>, StoreError>> {
        Box::pin(async move {
            let what = format!("list {} in", query.subject);
            let listed = self.run(move |folder, progress| files::list(folder, &query, progress));
            listed.await.map_err(|error| match error.kind() {
                io::ErrorKind::NotFound => StoreError::NotFound(self.folder.display().to_string()),
                io::ErrorKind::PermissionDenied => StoreError::AccessDenied {
                    action: format!("cannot {what} {}", self.folder.display()),
                    reason: error.to_string(),
                },
                _ => self.failed(&what, &error),
            })
        })
    }

    fn get(&self, key: String) -> BoxFuture<'_, Result<Content, StoreError>> {
        Box::pin(async move {
            let shown = self.folder.join(&key).display().to_string();
            let open = move |folder: &Path, _: &_| {
                read_piece(as_owner(folder, || File::open(folder.join(&key)))?)
            };
            let (first, file) = self.run(open).await.map_err(|error| match error.kind() {
                io::ErrorKind::NotFound => StoreError::NotFound(shown),
                _ => StoreError::failed(format_args!("cannot read {shown}"), error),
            })?;
            let rest = stream::try_unfold((self.clone(), file), |(store, file)| async move {
                let Some(file) = file else { return Ok(None) };
                let (piece, file) = store.run(|_, _| read_piece(file.into_inner())).await?;
                io::Result::Ok(Some((piece, (store, file))))
            });
            Ok(stream::iter([Ok(first)]).chain(rest).fuse().boxed())
        })
    }

    fn put(&self, key: String, content: Bytes) -> BoxFuture<'_, Result<(), StoreError>> {
        Box::pin(async move {
            let put = move |folder: &Path, _: &_| {
                Unfinished::create(folder)?.write(&content)?.publish(&key, KeyKind::Reused)
            };
            self.run(put).await.map_err(|error| self.failed("write to", &error))
        })
    }

    fn create_new(
        &self,
        key: String,
        content: Bytes,
    ) -> BoxFuture<'_, Result<Creation, StoreError>> {
        Box::pin(async move {
            let create = move |folder: &Path, _: &_| {
                Unfinished::create(folder)?.write(&content)?.publish_new(&key, &content)
            };
            self.run(create).await.map_err(|error| self.failed("write to", &error))
        })
    }

    fn begin(
        &self,
        key: String,
        kind: KeyKind,
    ) -> BoxFuture<'_, Result<Box<dyn Upload>, StoreError>> {
        Box::pin(self.upload(key, kind))
    }

    fn delete(&self, key: String) -> BoxFuture<'_, Result<(), StoreError>> {
        Box::pin(async move {
            let removed = self.run(move |folder, _| files::remove(folder, &key)).await;
            removed.map_err(|error| self.failed("remove a file from", &error))
        })
    }

    fn now(&self) -> BoxFuture<'_, Result<Option<SystemTime>, StoreError>> {
        Box::pin(async move {
            let now = self.run(|folder, _| clock::now(folder)).await;
            now.map_err(|error| self.failed("read the time of", &error))
        })
    }

    fn test_write(&self) -> BoxFuture<'_, Result<(), StoreError>> {
        Box::pin(async move {
            let key = hidden_name();
            self.put(key.clone(), Bytes::from_static(b"test\n")).await?;
            if let Err(error) = self.delete(key).await {
                tracing::debug!("{error}");
            }
            Ok(())
        })
    }
}

/// An upload to a hidden file.
#[derive(Debug)]
struct FileUpload {
    store: Directory,
    key: String,
    kind: KeyKind,
    /// `None` after a failure.
    file: Option<Remote<Unfinished>>,
    buffer: Vec<u8>,
    size: usize,
}

impl FileUpload {
    /// Writes the buffer, and then passes the file on, on the same thread.
    async fn flush<T: Send + 'static>(
        &mut self,
        then: impl FnOnce(Unfinished) -> io::Result<T> + Send + 'static,
    ) -> Result<T, StoreError> {
        let (file, buffer) = (self.file.take(), std::mem::take(&mut self.buffer));
        let write = move |_: &Path, _: &_| {
            let file = file.ok_or_else(|| io::Error::other("an earlier write has failed"))?;
            then(file.into_inner().write(&buffer)?)
        };
        // The system may write all earlier pieces only now.
        let limit = self.store.limit + Duration::from_secs((self.size / PIECE) as u64);
        let written = threads::run(&self.store.folder, limit, write).await;
        written.map_err(|error| self.store.failed("write to", &error))
    }
}

impl Upload for FileUpload {
    fn write(&mut self, bytes: Bytes) -> BoxFuture<'_, Result<(), StoreError>> {
        Box::pin(async move {
            self.buffer.extend_from_slice(&bytes);
            self.size += bytes.len();
            if self.buffer.len() >= PIECE {
                self.file = Some(self.flush(|file| Ok(Remote::new(file))).await?);
            }
            Ok(())
        })
    }

    fn publish(mut self: Box<Self>) -> BoxFuture<'static, Result<(), StoreError>> {
        let (key, kind) = (self.key.clone(), self.kind);
        Box::pin(async move { self.flush(move |file| file.publish(&key, kind)).await })
    }

    fn abort(mut self: Box<Self>) -> BoxFuture<'static, ()> {
        self.buffer.clear();
        // Dropping the file removes it.
        Box::pin(async move { drop(self.flush(|_| Ok(())).await) })
    }
}

#[cfg(test)]
mod tests;
