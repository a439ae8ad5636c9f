//! The copy of the source tree that contains all planted bugs.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result};

use super::Planted;
use super::switches::{self, Version};
use crate::cargo::{output, root};

/// Updates the copy from the source tree, uncommitted changes included, and returns its folder. Unchanged files keep their
/// modification time, so that cargo doesn't rebuild them.
pub(super) fn prepare(bugs: &[Planted]) -> Result<PathBuf> {
    let folder = root().join("target/planted");
    let merged = merged_files(bugs)?;
    let mut listing = Command::new("git");
    listing.args(["ls-files", "-z", "--cached", "--others", "--exclude-standard"]);
    let files = output(listing.current_dir(root()))?;
    let wanted: BTreeSet<&str> = files.split('\0').filter(|file| !file.is_empty()).collect();
    for file in &wanted {
        let from = root().join(file);
        if let Some(text) = merged.get(file) {
            write_if_changed(&folder.join(file), text.as_bytes())?;
        } else if from.is_file() {
            // Files that are deleted but not committed are skipped.
            write_if_changed(&folder.join(file), read(&from)?.as_slice())?;
        }
    }
    remove_stale(&folder, &folder, &wanted)?;
    Ok(folder)
}

/// Returns the content, with all bugs, of each file that a bug changes.
pub(super) fn merged_files(bugs: &[Planted]) -> Result<BTreeMap<&str, String>> {
    let mut versions: BTreeMap<&str, Vec<Version>> = BTreeMap::new();
    for bug in bugs {
        let patched = patch_copies(bug).with_context(|| format!("applying {}", bug.name))?;
        for file in &bug.files {
            let text = String::from_utf8(read(&patched.path().join(file))?)?;
            versions.entry(file).or_default().push(Version { bug: bug.name.clone(), text });
        }
    }
    let merge = |(file, versions): (_, Vec<_>)| {
        let original = String::from_utf8(read(&root().join(file))?)?;
        Ok((file, switches::merge(&original, &versions)?))
    };
    versions.into_iter().map(merge).collect()
}

/// Returns a folder with the files that a bug changes.
fn patch_copies(bug: &Planted) -> Result<tempfile::TempDir> {
    let folder = tempfile::tempdir().context("creating a temporary folder")?;
    for file in &bug.files {
        write_if_changed(&folder.path().join(file), &read(&root().join(file))?)?;
    }
    let mut apply = Command::new("git");
    // If the folder is inside of a repository, git would patch that.
    apply.env("GIT_CEILING_DIRECTORIES", std::env::temp_dir()).current_dir(&folder);
    output(apply.args(["apply", "--whitespace=nowarn"]).arg(&bug.patch))?;
    Ok(folder)
}

fn read(path: &Path) -> Result<Vec<u8>> {
    std::fs::read(path).with_context(|| format!("reading {}", path.display()))
}

fn write_if_changed(to: &Path, content: &[u8]) -> Result<()> {
    if std::fs::read(to).is_ok_and(|there| there == content) {
        return Ok(());
    }
    if let Some(parent) = to.parent() {
        std::fs::create_dir_all(parent)
            .with_context(|| format!("creating {}", parent.display()))?;
    }
    std::fs::write(to, content).with_context(|| format!("writing {}", to.display()))
}

/// Removes files from the copy that are not in the source tree.
fn remove_stale(top: &Path, folder: &Path, wanted: &BTreeSet<&str>) -> Result<()> {
    for entry in
        std::fs::read_dir(folder).with_context(|| format!("reading {}", folder.display()))?
    {
        let path = entry?.path();
        let name = path.strip_prefix(top).unwrap_or(&path).to_string_lossy();
        if name == "target" {
            continue;
        }
        if path.is_dir() {
            remove_stale(top, &path, wanted)?;
        } else if !wanted.contains(&*name) {
            std::fs::remove_file(&path).with_context(|| format!("removing {}", path.display()))?;
        }
    }
    Ok(())
}
