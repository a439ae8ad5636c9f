//! The compressed tar file, or a directory with its content. Only its owner can read it, and it gets its name when it is complete.

use std::collections::BTreeMap;
use std::fs::{self, File, Permissions};
use std::io::{self, Read};
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};

use flate2::Compression;
use flate2::write::GzEncoder;
use jiff::Timestamp;
use platform::file::{Existing, close, rename};
use serde_json::json;
use tempfile::{NamedTempFile, TempDir};

use crate::output::to_json;

/// Where the files are until the archive is complete.
enum Scratch {
    Tar(Box<tar::Builder<GzEncoder<NamedTempFile>>>),
    Directory(TempDir),
}

pub(super) struct Archive {
    scratch: Scratch,
    path: PathBuf,
    /// The time at which each file was added.
    files: BTreeMap<String, String>,
    /// The cause for each missing or incomplete file.
    pub(super) failures: BTreeMap<String, String>,
}

impl Archive {
    pub(super) fn create(path: &Path, is_directory: bool) -> io::Result<Self> {
        if path.exists() {
            return Err(io::Error::other("the file exists; choose another -output"));
        }
        let path = std::path::absolute(path)?;
        let parent = path.parent().unwrap_or(&path);
        let scratch = if is_directory {
            let private = Permissions::from_mode(0o700);
            Scratch::Directory(tempfile::Builder::new().permissions(private).tempdir_in(parent)?)
        } else {
            let file = GzEncoder::new(NamedTempFile::new_in(parent)?, Compression::default());
            Scratch::Tar(Box::new(tar::Builder::new(file)))
        };
        Ok(Self { scratch, path, files: BTreeMap::new(), failures: BTreeMap::new() })
    }

    pub(super) fn is_empty(&self) -> bool {
        self.files.is_empty()
    }

    pub(super) fn add(&mut self, name: &str, size: u64, content: &mut dyn Read) -> io::Result<()> {
        let now = Timestamp::now();
        self.files.insert(name.to_owned(), now.to_string());
        let tar = match &mut self.scratch {
            Scratch::Tar(tar) => tar,
            Scratch::Directory(dir) => {
                let path = dir.path().join(name);
                fs::create_dir_all(path.parent().unwrap_or(dir.path()))?;
                return io::copy(content, &mut File::create(path)?).map(drop);
            }
        };
        let mut header = tar::Header::new_gnu();
        header.set_size(size);
        header.set_mode(0o600);
        header.set_uid(0);
        header.set_gid(0);
        header.set_mtime(now.as_second().unsigned_abs());
        tar.append_data(&mut header, format!("consul-debug/{name}"), content)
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
        match self.scratch {
            Scratch::Tar(tar) => {
                let (file, name) = tar.into_inner()?.finish()?.into_parts();
                close(file)?;
                rename(&name, &self.path, Existing::Keep)?;
            }
            // After that, dropping `dir` finds nothing to remove.
            Scratch::Directory(dir) => fs::rename(dir.path(), &self.path)?,
        }
        Ok(())
    }
}
