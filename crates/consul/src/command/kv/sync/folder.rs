//! Reads the files of a folder, all of them before the first write.

use std::collections::BTreeMap;
use std::fs::{self, File, FileType};
use std::io::{self, Read as _};
use std::path::{Path, PathBuf};

use anyhow::{Context as _, Result, anyhow, bail};
use model::VALUE_MAX;
use rustix::fs::{Mode, OFlags};

use super::exclude::Excluded;
use crate::command::kv::spool::{Entries, Entry, Position};

/// The most files, folders and links. Links to folders can multiply their number.
const ENTRIES_MAX: usize = 1_000_000;

/// The most bytes of all keys and values together.
const BYTES_MAX: usize = 1 << 30;

/// The most folders within each other.
const DEPTH_MAX: usize = 128;

/// The folder of a Git repository; in a submodule or a worktree it is a file.
const GIT: &str = ".git";

/// The link through which a Kubernetes volume shows its current files. Its own names begin with two dots
/// (`pkg/volume/util/atomic_writer.go`).
const VOLUME_DATA: &str = "..data";

/// The content of a folder, by key.
#[derive(Debug, Default)]
pub(super) struct Folder {
    /// The key of each file, and where its content is; sorted.
    pub(super) files: Vec<(Box<str>, Position)>,
    /// The contents, as the values of entries without keys.
    pub(super) contents: Entries,
    /// The entries that were not read, with the reason.
    pub(super) skipped: BTreeMap<String, &'static str>,
}

impl Folder {
    /// Returns the number of the file with this key. The error is the number of the next file.
    pub(super) fn find(&self, key: &str) -> Result<usize, usize> {
        self.files.binary_search_by(|(file, _)| str::cmp(file, key))
    }
}

/// Reads the files below `dir`. The key of each is `prefix` followed by its path.
pub(super) fn read(dir: &Path, prefix: &str, excluded: &Excluded) -> Result<Folder> {
    let root = fs::canonicalize(dir).map_err(|error| unreadable(dir, &error))?;
    let mut walk = Walk {
        root: &root,
        excluded,
        open: Vec::new(),
        entries: 0,
        bytes: 0,
        found: Folder::default(),
    };
    walk.folder(&root, prefix)?;
    walk.found.files.sort_unstable_by(|(one, _), (other, _)| one.cmp(other));
    Ok(walk.found)
}

/// The state of a walk. All its paths are free of links.
struct Walk<'a> {
    root: &'a Path,
    excluded: &'a Excluded,
    /// The folders that are being read, outermost first.
    open: Vec<PathBuf>,
    entries: usize,
    bytes: usize,
    found: Folder,
}

impl Walk<'_> {
    fn folder(&mut self, path: &Path, prefix: &str) -> Result<()> {
        if self.open.len() == DEPTH_MAX {
            bail!("{path:?} is more than {DEPTH_MAX} folders deep");
        }
        self.open.push(path.to_owned());
        let is_volume = path.join(VOLUME_DATA).is_symlink();
        for entry in fs::read_dir(path).map_err(|error| unreadable(path, &error))? {
            let entry = entry.map_err(|error| unreadable(path, &error))?;
            let (name, path) = (entry.file_name(), entry.path());
            if name == GIT
                || (is_volume && name.as_encoded_bytes().starts_with(b".."))
                || self.excluded.has(&format!("{prefix}{}", name.display()))
            {
                continue;
            }
            let name =
                name.to_str().with_context(|| format!("the name of {path:?} is not UTF-8"))?;
            let kind = entry.file_type().map_err(|error| unreadable(&path, &error))?;
            self.entry(&path, kind, format!("{prefix}{name}"))?;
        }
        self.open.pop();
        Ok(())
    }

    fn entry(&mut self, path: &Path, kind: FileType, key: String) -> Result<()> {
        self.entries += 1;
        self.bytes += key.len();
        if self.entries > ENTRIES_MAX || self.bytes > BYTES_MAX {
            let (root, gib) = (self.root, BYTES_MAX >> 30);
            bail!(
                "{root:?} has more than {ENTRIES_MAX} files or {gib} GiB; sync its folders one by one"
            );
        }
        if kind.is_symlink() {
            return self.link(path, key);
        }
        if kind.is_dir() && self.open.iter().any(|open| open.starts_with(path)) {
            self.found.skipped.insert(key, "a link leads to a folder that contains it");
        } else if kind.is_dir() {
            self.folder(path, &format!("{key}/"))?;
        } else if kind.is_file() {
            let value = read_file(path).map_err(|error| unreadable(path, &error))?;
            if value.len() > VALUE_MAX {
                bail!("{path:?} exceeds the limit of a value, {VALUE_MAX} bytes");
            }
            self.bytes += value.len();
            let content =
                self.found.contents.push(&Entry { value: value.into(), ..Entry::default() });
            self.found.files.push((key.as_str().into(), content));
        } else {
            self.found.skipped.insert(key, "it is no regular file");
        }
        Ok(())
    }

    /// Reads the target of a link if that is a part of the folder.
    fn link(&mut self, path: &Path, key: String) -> Result<()> {
        let Ok(target) = fs::canonicalize(path) else {
            self.found.skipped.insert(key, "the link is broken");
            return Ok(());
        };
        let reason = match target.strip_prefix(self.root) {
            Err(_) => "the link leads out of the folder",
            Ok(inner) if inner.iter().any(|name| name == GIT) => "the link leads into .git",
            Ok(_) => {
                let found =
                    fs::symlink_metadata(&target).map_err(|error| unreadable(path, &error))?;
                return self.entry(&target, found.file_type(), key);
            }
        };
        self.found.skipped.insert(key, reason);
        Ok(())
    }
}

/// Reads a file, but at most one byte more than a value may have.
fn read_file(path: &Path) -> io::Result<Vec<u8>> {
    // The file may have become a link or a pipe since it was listed.
    let flags = OFlags::RDONLY | OFlags::NOFOLLOW | OFlags::NONBLOCK | OFlags::CLOEXEC;
    let file = File::from(rustix::fs::open(path, flags, Mode::empty())?);
    let mut value = Vec::new();
    file.take(VALUE_MAX as u64 + 1).read_to_end(&mut value)?;
    Ok(value)
}

fn unreadable(path: &Path, error: &io::Error) -> anyhow::Error {
    anyhow!("can't read {path:?}: {}", gocompat::reason(error))
}
