//! The files of `ui_dir`.

use std::path::{Path, PathBuf};
use std::{fs, io};

use http_server::Response;

use super::{INDEX, file_headers, page, split_digest};
use crate::error::{internal_error, not_found};
use crate::percent::{self, Part};

/// The largest file. A response holds its file in memory.
const FILE_BYTES_MAX: u64 = 16 << 20;

/// Responds to a percent-encoded path below `/ui/`.
pub(super) async fn serve(root: PathBuf, path: String) -> Response {
    let result = tokio::task::spawn_blocking(move || respond(&root, &path)).await;
    (result.map_err(io::Error::other).flatten())
        .unwrap_or_else(|error| internal_error(format!("cannot read a file of ui_dir: {error}")))
}

fn respond(root: &Path, path: &str) -> io::Result<Response> {
    let asset = split_digest(path).map(|(_, name)| name);
    // Other interfaces request their files without a digest.
    if let Some(name) = file_name(asset.unwrap_or(path)).filter(|name| name != INDEX)
        && let Some(content) = read(&root.join(&name))?
    {
        return Ok(file_headers(&name).with_body(content));
    }
    if asset.is_some() {
        return Ok(not_found("File not found in ui_dir"));
    }
    Ok(match read(&root.join(INDEX))? {
        Some(index) => page(index, path, "dir"),
        None => not_found("ui_dir has no index.html; unset it to use the built-in console"),
    })
}

/// Decodes a relative path; `None` if it could leave the directory or names a hidden file.
fn file_name(path: &str) -> Option<String> {
    let name = String::from_utf8(percent::decode(path.as_bytes(), Part::Path)?.into()).ok()?;
    name.split('/').all(|segment| !segment.is_empty() && !segment.starts_with('.')).then_some(name)
}

/// Reads a regular file; `None` if there is none.
fn read(path: &Path) -> io::Result<Option<Vec<u8>>> {
    match fs::metadata(path) {
        Ok(file) if file.is_file() && file.len() > FILE_BYTES_MAX => {
            Err(io::Error::other(format!("it exceeds the limit of {FILE_BYTES_MAX} bytes")))
        }
        Ok(file) if file.is_file() => fs::read(path).map(Some),
        Err(error) if error.kind() == io::ErrorKind::PermissionDenied => Err(error),
        Ok(_) | Err(_) => Ok(None),
    }
}
