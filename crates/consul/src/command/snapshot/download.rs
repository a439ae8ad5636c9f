//! Downloads a snapshot, and verifies it on the way.

use std::fs::File;
use std::io::{self, Read, Write};

use anyhow::{Result, anyhow};
use backup::stores::Content;
use backup::{ArchiveError, Options, Report};
use bytes::Bytes;
use client::SnapshotDownload;
use config::reason;
use futures::{StreamExt, TryStreamExt, stream};
use tokio::sync::mpsc;
use tokio::task::JoinHandle;

use super::progress::Progress;

/// Downloads a snapshot into an unnamed temporary file.
pub(super) async fn to_file(download: SnapshotDownload, progress: Progress) -> Result<File> {
    let writing = |error| anyhow!("Error saving snapshot: {}", reason(&error));
    let mut scratch = tempfile::tempfile().map_err(writing)?;
    let mut pieces = verified_content(download, progress, drop);
    while let Some(piece) = pieces.try_next().await.map_err(|error| anyhow!("{error}"))? {
        scratch.write_all(&piece).map_err(writing)?;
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
/// The errors are complete messages for the user. `on_report` is called before the stream ends.
pub(super) fn verified_content(
    download: SnapshotDownload,
    progress: Progress,
    on_report: impl FnOnce(Report) + Send + 'static,
) -> Content {
    let state = (download, progress, Some(Verifier::begin(on_report)));
    let pieces = futures::stream::try_unfold(state, async |(mut download, mut progress, check)| {
        // The verifier is gone once it has accepted the snapshot.
        let Some(mut check) = check else {
            return Ok(None);
        };
        let piece = download
            .chunk()
            .await
            .map_err(|error| io::Error::other(format!("Error writing snapshot file: {error}")))?;
        if let Some(piece) = &piece
            && check.feed(piece.clone()).await
        {
            progress.advance(piece.len());
            let state = (download, progress, Some(check));
            return Ok(Some((piece.clone(), state)));
        }
        progress.finish();
        check.finish().await?;
        match piece {
            None => Ok(None),
            // The verifier stopped reading early but found no error.
            Some(_) => Err(io::Error::other("Error verifying snapshot file: trailing data")),
        }
    });
    pieces.boxed()
}

/// A thread that verifies a snapshot while it is downloaded.
struct Verifier {
    sender: Option<mpsc::Sender<Bytes>>,
    result: JoinHandle<Result<Report, ArchiveError>>,
}

impl Verifier {
    fn begin(on_report: impl FnOnce(Report) + Send + 'static) -> Self {
        let (sender, pieces) = backup::pipe_to_thread();
        let work = move || {
            backup::inspect(pieces, &Options::default()).inspect(|it| on_report(it.clone()))
        };
        Self { sender: Some(sender), result: tokio::task::spawn_blocking(work) }
    }

    /// Passes a chunk to the thread; returns false if it has stopped reading.
    async fn feed(&mut self, piece: Bytes) -> bool {
        match &self.sender {
            Some(sender) => sender.send(piece).await.is_ok(),
            None => false,
        }
    }

    async fn finish(mut self) -> io::Result<()> {
        self.sender = None;
        let fault = match self.result.await {
            Ok(Ok(report)) => report.fault,
            Ok(Err(reason)) => Some(reason.to_string()),
            Err(ended) => match ended.try_into_panic() {
                Ok(panic) => std::panic::resume_unwind(panic),
                Err(ended) => Some(ended.to_string()),
            },
        };
        match fault {
            None => Ok(()),
            Some(reason) => {
                Err(io::Error::other(format!("Error verifying snapshot file: {reason}")))
            }
        }
    }
}
