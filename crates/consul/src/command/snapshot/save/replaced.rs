//! Keeps a new snapshot from replacing anything but a snapshot or an empty file, such as the recovery key.

use std::fs::File;
use std::io::{self, Read as _};
use std::path::Path;

use anyhow::{Result, anyhow, bail};
use backup::location::Object;
use backup::stores::StoreError;
use flate2::read::GzDecoder;
use futures::TryStreamExt as _;
use wording::labeled;

use crate::console::Console;

/// How many of the first bytes are examined.
const HEAD_SIZE: usize = 4096;

/// The files of a snapshot's archive. A tar begins with the name of its first file.
const MEMBERS: [&[u8]; 3] = [b"meta.json\0", b"state.bin\0", b"SHA256SUMS\0"];

/// The beginning of a file that is encrypted to a public key; see <https://age-encryption.org/v1>, "Header".
/// One with a passphrase or in ASCII is no output of this program, and is the usual form of a protected key.
const ENCRYPTED: &[u8] = b"age-encryption.org/v1\n-> ";
const WITH_PASSPHRASE: &[u8] = b"scrypt ";

/// Fails unless a regular file may be replaced.
pub(super) fn check_file(path: &Path) -> Result<()> {
    let mut head = Vec::new();
    let read = File::open(path).and_then(|file| file.take(HEAD_SIZE as u64).read_to_end(&mut head));
    match read {
        Ok(_) => check(&head, &wire::secrets::shown_path(path)),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        Err(error) => bail!(labeled!(
            "cannot tell whether {} is a snapshot: {}. Nothing was written; remove it, or name another file",
            wire::secrets::shown_path(path),
            gocompat::reason(&error)
        )),
    }
}

/// Fails unless an object may be replaced. One that is named like a snapshot costs no request.
pub(super) async fn check_object(object: &Object, console: &Console<'_>) -> Result<()> {
    let url = object.to_string();
    let (place, _) = backup::location::split_parameters(&url);
    if [".snap", ".snap.age"].iter().any(|ending| place.ends_with(ending)) {
        return Ok(());
    }
    let failed = |error: &dyn std::fmt::Display| anyhow!("Error examining {object}: {error}");
    let mut content = match object.read(&console.env_lookup()).await {
        Ok(content) => content,
        // Credentials that permit only uploads get a denial for a missing object too.
        Err(StoreError::NotFound(_) | StoreError::AccessDenied { .. }) => return Ok(()),
        Err(error) => return Err(failed(&error)),
    };
    let mut head = Vec::new();
    while head.len() < HEAD_SIZE
        && let Some(piece) = content.try_next().await.map_err(|error| failed(&error))?
    {
        head.extend_from_slice(&piece);
    }
    check(&head, object)
}

fn check(head: &[u8], name: &dyn std::fmt::Display) -> Result<()> {
    if head.is_empty() || is_snapshot(head) {
        return Ok(());
    }
    bail!(labeled!(
        "{name} exists, and is no snapshot. Nothing was written; remove it, or name another file"
    ))
}

/// Returns whether a file begins like a snapshot. A damaged one does too.
fn is_snapshot(head: &[u8]) -> bool {
    if let Some(stanza) = head.strip_prefix(ENCRYPTED) {
        return !stanza.starts_with(WITH_PASSPHRASE);
    }
    let mut unpacked = Vec::new();
    // The bytes before an error are kept.
    let _ = GzDecoder::new(head).take(16).read_to_end(&mut unpacked);
    MEMBERS.iter().any(|member| unpacked.starts_with(member))
}
