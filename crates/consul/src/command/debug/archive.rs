//! The compressed tar file. Only its owner can read it, and it gets its name when it is complete.

use std::collections::BTreeMap;
use std::io::{self, Read};
use std::path::{Path, PathBuf};

use flate2::Compression;
use flate2::write::GzEncoder;
use jiff::Timestamp;
use serde_json::json;
use tempfile::NamedTempFile;

use crate::command::output::to_json;

pub(super) struct Archive {
    tar: tar::Builder<GzEncoder<NamedTempFile>>,
    path: PathBuf,
    /// The time at which each file was added.
    files: BTreeMap<String, String>,
    /// The cause for each missing or incomplete file.
    pub(super) failures: BTreeMap<String, String>,
}

impl Archive {
    pub(super) fn create(path: &Path) -> io::Result<Self> {
        if path.exists() {
            return Err(io::Error::other("the file exists; choose another -output"));
        }
        let path = std::path::absolute(path)?;
        let file = NamedTempFile::new_in(path.parent().unwrap_or(&path))?;
        let tar = tar::Builder::new(GzEncoder::new(file, Compression::default()));
        Ok(Self { tar, path, files: BTreeMap::new(), failures: BTreeMap::new() })
    }

    pub(super) fn is_empty(&self) -> bool {
        self.files.is_empty()
    }

    pub(super) fn add(&mut self, name: &str, size: u64, content: &mut dyn Read) -> io::Result<()> {
        let now = Timestamp::now();
        let mut header = tar::Header::new_gnu();
        header.set_size(size);
        header.set_mode(0o600);
        header.set_uid(0);
        header.set_gid(0);
        header.set_mtime(now.as_second().unsigned_abs());
        self.files.insert(name.to_owned(), now.to_string());
        self.tar.append_data(&mut header, format!("consul-debug/{name}"), content)
    }

    pub(super) fn add_text(&mut self, name: &str, text: &str) -> io::Result<()> {
        self.add(name, text.len() as u64, &mut text.as_bytes())
    }

    pub(super) fn fail(&mut self, name: &str, cause: impl ToString) {
        self.failures.insert(name.to_owned(), cause.to_string());
    }

    pub(super) fn finish(mut self) -> io::Result<()> {
        let index = json!({"Files": self.files, "Failures": self.failures});
        self.add_text("index.json", &to_json(&index))?;
        let file = self.tar.into_inner()?.finish()?;
        file.as_file().sync_all()?;
        file.persist_noclobber(&self.path)?;
        Ok(())
    }
}
