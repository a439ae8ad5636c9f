//! Pipes that pass an archive between threads: one thread unpacks it, others process its state in chunks.

use std::fs::File;
use std::io::{self, Read, Seek, Write};
use std::sync::mpsc::{Receiver, SyncSender, sync_channel};
use std::thread;
use std::time::SystemTime;

use bytes::{Buf, Bytes};
use tokio::sync::mpsc;
use wire::archive::{self, ArchiveError, Compression, Contents, Meta, Writer};

/// The capacity of a pipe, in chunks. A few keep both threads busy; when it is full, the sender waits.
const CHUNKS_MAX: usize = 8;

/// Unpacks an archive on this thread while `consume` processes its state on another, and returns both results.
///
/// The result of `consume` is meaningful only if the archive is valid.
pub(crate) fn unpack<T: Send>(
    input: impl Read,
    consume: impl FnOnce(&mut PipeReader) -> T + Send,
) -> (Result<Contents, ArchiveError>, T) {
    thread::scope(|scope| {
        let (sender, mut reader) = pipe();
        let taking = scope.spawn(move || {
            let taken = consume(&mut reader);
            // The archive has to be verified to its end even if `consume` returned early.
            reader.drain();
            taken
        });
        let contents = archive::unpack(input, &mut PipeWriter(sender));
        (contents, join_thread(taking))
    })
}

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

/// Joins a thread and resumes its panic, if any: that is a bug of this program, not a damaged file.
pub(crate) fn join_thread<T>(thread: thread::ScopedJoinHandle<'_, T>) -> T {
    thread.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic))
}

/// Creates a pipe between two threads.
pub(crate) fn pipe() -> (SyncSender<Bytes>, PipeReader) {
    let (sender, receiver) = sync_channel(CHUNKS_MAX);
    (sender, PipeReader { receiver, piece: Bytes::new() })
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

/// Reads from the current chunk, and takes the next one when it is used up.
fn read_chunks(
    piece: &mut Bytes,
    out: &mut [u8],
    mut next: impl FnMut() -> Option<Bytes>,
) -> io::Result<usize> {
    while piece.is_empty() && !out.is_empty() {
        match next() {
            Some(more) => *piece = more,
            // The sender was dropped.
            None => return Ok(0),
        }
    }
    let size = out.len().min(piece.len());
    piece.copy_to_slice(&mut out[..size]);
    Ok(size)
}

/// The reading end of a pipe between threads.
pub(crate) struct PipeReader {
    receiver: Receiver<Bytes>,
    piece: Bytes,
}

impl PipeReader {
    /// Discards the rest, so that the writing side can finish.
    pub(crate) fn drain(self) {
        while self.receiver.recv().is_ok() {}
    }
}

impl Read for PipeReader {
    fn read(&mut self, out: &mut [u8]) -> io::Result<usize> {
        read_chunks(&mut self.piece, out, || self.receiver.recv().ok())
    }
}

/// The writing end of a pipe.
pub(crate) struct PipeWriter(pub(crate) SyncSender<Bytes>);

impl Write for PipeWriter {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let piece = Bytes::copy_from_slice(bytes);
        self.0.send(piece).map_err(|_| io::ErrorKind::BrokenPipe)?;
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
