//! Pipes that pass an archive between threads: one thread unpacks it, others process its state in chunks.

use std::io::{self, Read, Write};
use std::sync::mpsc::{Receiver, SyncSender, sync_channel};
use std::thread;

use bytes::{Buf, Bytes};

use super::{ArchiveError, Contents};

/// The capacity of a pipe, in chunks. A few keep both threads busy; when it is full, the sender waits.
pub const CHUNKS_MAX: usize = 8;

/// Unpacks an archive on this thread while `consume` processes its state on another, and returns both results.
///
/// The result of `consume` is meaningful only if the archive is valid.
pub fn unpack<T: Send>(
    input: impl Read,
    consume: impl FnOnce(&mut PipeReader) -> T + Send,
) -> (Result<Contents, ArchiveError>, T) {
    unpack_and_copy(input, &mut io::sink(), consume)
}

/// Like [`unpack`], and writes the state to `copy` too.
pub fn unpack_and_copy<T: Send>(
    input: impl Read,
    copy: &mut dyn Write,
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
        let contents = super::unpack(input, &mut PipeWriter(sender, copy));
        (contents, join_thread(taking))
    })
}

/// Joins a thread and resumes its panic, if any: that is a bug of this program, not a damaged file.
pub fn join_thread<T>(thread: thread::ScopedJoinHandle<'_, T>) -> T {
    thread.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic))
}

/// Creates a pipe between two threads.
pub fn pipe() -> (SyncSender<Bytes>, PipeReader) {
    let (sender, receiver) = sync_channel(CHUNKS_MAX);
    (sender, PipeReader { receiver, piece: Bytes::new() })
}

/// Reads from the current chunk, and takes the next one when it is used up.
///
/// # Errors
/// None; it has the signature of a read.
pub fn read_chunks(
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
#[derive(Debug)]
pub struct PipeReader {
    receiver: Receiver<Bytes>,
    piece: Bytes,
}

impl PipeReader {
    /// Discards the rest, so that the writing side can finish.
    pub fn drain(self) {
        while self.receiver.recv().is_ok() {}
    }
}

impl Read for PipeReader {
    fn read(&mut self, out: &mut [u8]) -> io::Result<usize> {
        read_chunks(&mut self.piece, out, || self.receiver.recv().ok())
    }
}

/// The writing end of a pipe, and what gets a copy.
struct PipeWriter<'a>(SyncSender<Bytes>, &'a mut dyn Write);

impl Write for PipeWriter<'_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.1.write_all(bytes)?;
        self.0.send(Bytes::copy_from_slice(bytes)).map_err(|_| io::ErrorKind::BrokenPipe)?;
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        self.1.flush()
    }
}
