//! Downloads a snapshot, and verifies it on the way.

use std::fs::File;
use std::io::{self, Read, Write};

use anyhow::{Result, anyhow};
use backup::stores::Content;
use bytes::Bytes;
use client::SnapshotDownload;
use futures::{StreamExt, TryStreamExt, stream};
use gocompat::reason;
use snapshots::StreamVerifier;

use crate::backups::point;
use crate::output::progress::ProgressMeter;

/// Downloads a snapshot into an unnamed temporary file.
pub(super) async fn to_file(download: SnapshotDownload, progress: ProgressMeter) -> Result<File> {
    let mut scratch = tempfile::tempfile().map_err(point::scratch_error)?;
    let mut pieces = verified_content(download, progress);
    while let Some(piece) = pieces.try_next().await.map_err(|error| anyhow!("{error}"))? {
        scratch.write_all(&piece).map_err(point::scratch_error)?;
    }
    Ok(scratch)
}

/// Returns the rest of a file as a stream. The errors are complete messages for the user.
pub(super) fn read_chunks(file: File) -> Content {
    const PIECE_SIZE: usize = 256 << 10;
    let pieces = stream::try_unfold(file, async |mut file| {
        let mut piece = vec![0; PIECE_SIZE];
        let read = file.read(&mut piece).map_err(|error| {
            io::Error::other(format!("Error writing snapshot file: {}", reason(&error)))
        })?;
        piece.truncate(read);
        Ok((read > 0).then(|| (Bytes::from(piece), file)))
    });
    pieces.boxed()
}

/// Returns the stream of a download that ends with an error unless the snapshot is valid.
///
/// The errors are complete messages for the user.
pub(super) fn verified_content(download: SnapshotDownload, progress: ProgressMeter) -> Content {
    let verifier = StreamVerifier::start(snapshots::find_fault);
    let state = (download, progress, verifier);
    let pieces = stream::try_unfold(state, async |(mut download, mut progress, mut verifier)| {
        let piece = download
            .chunk()
            .await
            .map_err(|error| io::Error::other(format!("Error writing snapshot file: {error}")))?;
        if let Some(piece) = &piece
            && verifier.feed(piece).await
        {
            progress.advance(piece.len());
            return Ok(Some((piece.clone(), (download, progress, verifier))));
        }
        progress.finish();
        let fault = match verifier.finish().await {
            // The verifier stopped reading early but found no error.
            Ok(None) if piece.is_some() => Some("trailing data".to_owned()),
            Ok(fault) => fault,
            Err(error) => Some(error.to_string()),
        };
        match fault {
            None => Ok(None),
            Some(fault) => Err(io::Error::other(format!("Error verifying snapshot file: {fault}"))),
        }
    });
    pieces.boxed()
}
