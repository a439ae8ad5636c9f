//! A small file that the caller keeps beside the log.

use std::io;
use std::sync::Arc;

use crate::disk::Disk;
use crate::{durable, tasks};

/// A checksummed file of at most 64 KiB in the directory of the log. The log neither reads it nor depends on it.
#[derive(Clone, Debug)]
pub struct SideFile {
    disk: Arc<dyn Disk>,
    name: &'static str,
}

impl SideFile {
    /// Names a file. The name must be none of the log's own.
    pub fn new(disk: Arc<dyn Disk>, name: &'static str) -> Self {
        Self { disk, name }
    }

    /// Returns the content, or `None` if the file does not exist.
    ///
    /// # Errors
    /// [`io::ErrorKind::InvalidData`] if the file is damaged.
    pub fn read(&self) -> io::Result<Option<Vec<u8>>> {
        match durable::read(&*self.disk, self.name)? {
            durable::Read::Missing => Ok(None),
            durable::Read::Content(content) => Ok(Some(content)),
            durable::Read::Damaged(reason) => {
                Err(io::Error::new(io::ErrorKind::InvalidData, reason))
            }
        }
    }

    /// Overwrites a content of the same length without a sync, off the event loop. It outlasts the process, but after a
    /// power failure the file may be older, damaged or missing.
    ///
    /// # Errors
    /// Those of the disk.
    pub async fn overwrite(&self, content: &[u8]) -> io::Result<()> {
        let (Self { disk, name }, bytes) = (self.clone(), durable::encode(content));
        let write = move || disk.open(name).or_else(|_| disk.create(name))?.write_at(0, &bytes);
        tasks::blocking(&self.disk, write).await
    }

    /// Replaces the content atomically and durably, off the event loop.
    ///
    /// # Errors
    /// Those of the disk. The file then has the old content or the new.
    pub async fn replace(&self, content: &[u8]) -> io::Result<()> {
        self.replace_bytes(durable::encode(content)).await
    }

    /// Like [`Self::replace`], in format 2 or 3. A release that lacks the format refuses the whole directory.
    ///
    /// # Errors
    /// As [`Self::replace`].
    pub async fn replace_in_format(&self, format: u8, content: &[u8]) -> io::Result<()> {
        let mut bytes = durable::encode(content);
        bytes[durable::MAGIC.len() - 1] = b'0' + format;
        debug_assert!(durable::decode(&bytes).is_ok(), "this release lacks format {format}");
        self.replace_bytes(bytes).await
    }

    async fn replace_bytes(&self, bytes: Vec<u8>) -> io::Result<()> {
        let Self { disk, name } = self.clone();
        durable::simulate_delay(&*disk).await;
        let write = move || {
            let temporary = format!("{name}.tmp");
            let file = disk.create(&temporary)?;
            file.write_at(0, &bytes)?;
            file.sync_data()?;
            disk.rename(&temporary, name)?;
            disk.sync_dir()
        };
        tasks::blocking(&self.disk, write).await
    }
}
