//! Passes an archive from a task to a thread, and packs a state again.

use std::fs::File;
use std::io::{self, Read, Seek, Write};
use std::time::SystemTime;

use bytes::Bytes;
use tokio::sync::mpsc;
use wire::archive::pipe::{CHUNKS_MAX, read_chunks};
pub(crate) use wire::archive::pipe::{PipeReader, join_thread, pipe, unpack};
use wire::archive::{Compression, Meta, Writer};

/// Writes an archive of a rewritten state. Returns its metadata, which is `meta` with the new size.
pub(crate) fn repack(mut state: File, meta: Meta, output: impl Write) -> io::Result<Meta> {
    let size = i64::try_from(state.metadata()?.len()).map_err(io::Error::other)?;
    let meta = Meta { size, ..meta };
    let now = SystemTime::UNIX_EPOCH.elapsed().map_or(0, |since| since.as_secs());
    state.rewind()?;
    let mut writer = Writer::new(output, &meta, now, Compression::default())?;
    io::copy(&mut state, &mut writer)?;
    writer.finish()?.flush()?;
    Ok(meta)
}

/// Creates a pipe from an async task to a thread, with a capacity of a few chunks. The reader reaches its end when the sender is
/// dropped; it must not be used in an async context.
pub(crate) fn pipe_to_thread() -> (mpsc::Sender<Bytes>, impl Read + Send + 'static) {
    let (sender, receiver) = mpsc::channel(CHUNKS_MAX);
    (sender, TaskReader { receiver, piece: Bytes::new() })
}

/// The reading end of a pipe from a task.
struct TaskReader {
    receiver: mpsc::Receiver<Bytes>,
    piece: Bytes,
}

impl Read for TaskReader {
    fn read(&mut self, out: &mut [u8]) -> io::Result<usize> {
        read_chunks(&mut self.piece, out, || self.receiver.blocking_recv())
    }
}
