//! Reads what 0.5.0 has left in a data directory.

use std::path::{Path, PathBuf};

use authority::directory::Directory;

/// The files in `identity/` with which 0.5.0 says that a rebuild has begun, and that the log belongs to it.
const INTENDED: &str = "rebuild-intended";
const RESTORING: &str = "restoring";

/// Returns the paths of the files that tell of an unfinished rebuild.
pub fn rebuild_markers(dir: &Path) -> [PathBuf; 2] {
    [INTENDED, RESTORING].map(|name| Directory::of(dir).path().join(name))
}

/// Returns whether the log is that of a rebuild that has not ended.
pub fn has_partial_log(dir: &Path) -> bool {
    Directory::of(dir).path().join(RESTORING).exists()
}
