//! The files of the web console: everything in `web/`, compressed by the build script.
//!
//! They are served as they are stored in the program, so they need no heap.

#[cfg(test)]
mod tests;

/// A digest of the names and contents of all files.
pub const DIGEST: &str = env!("UI_DIGEST");

/// The path and the compressed content of each file.
static FILES: &[(&str, &[u8])] = include!(concat!(env!("OUT_DIR"), "/files.rs"));

/// Returns the gzip-compressed file with a path relative to `web/`.
pub fn find(path: &str) -> Option<&'static [u8]> {
    FILES.iter().find(|(name, _)| *name == path).map(|(_, content)| *content)
}
