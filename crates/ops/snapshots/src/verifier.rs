//! Verifies an archive while it is downloaded, or streamed elsewhere.

use std::fmt;
use std::io::Read;
use std::sync::Arc;

use bytes::{Buf, Bytes, BytesMut};
use futures::StreamExt;
use locks::Mutex;
use tokio::sync::mpsc;
use tokio::task::JoinHandle;

use crate::pipe::pipe_to_thread;
use storage::Content;

/// Where archives are verified, which takes time.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum VerifyMode {
    /// On separate threads, while the archives are streamed.
    Thread,
    /// Like `Thread`, but a stored snapshot is compared with the checked one instead of being loaded: for a server, which has no
    /// memory for a second state.
    Streamed,
    /// In the agent's task, after an archive was received completely: for simulations with small archives.
    Inline,
}

/// A verification that gets its archive in chunks from an async task.
pub struct StreamVerifier<T> {
    input: VerifierInput,
    verdict: PendingVerdict<T>,
}

/// Reads and verifies an archive.
type VerifyFn<T> = Box<dyn FnOnce(Box<dyn Read + Send>) -> T + Send>;

/// The input of a verification; dropping it ends the archive.
enum VerifierInput {
    Thread(mpsc::Sender<Bytes>),
    InPlace(Arc<Mutex<BytesMut>>),
}

/// The result of a running verification.
enum PendingVerdict<T> {
    Thread(JoinHandle<T>),
    InPlace { archive: Arc<Mutex<BytesMut>>, work: VerifyFn<T> },
}

impl<T: Send + 'static> StreamVerifier<T> {
    /// Starts `work`, such as [`inspect`](crate::inspect()), on a thread of the current runtime.
    pub fn start(work: impl FnOnce(Box<dyn Read + Send>) -> T + Send + 'static) -> Self {
        Self::start_in(VerifyMode::Thread, Box::new(work))
    }

    fn start_in(mode: VerifyMode, work: VerifyFn<T>) -> Self {
        match mode {
            VerifyMode::Thread | VerifyMode::Streamed => {
                let (sender, pieces) = pipe_to_thread();
                let thread = tokio::task::spawn_blocking(move || work(Box::new(pieces)));
                Self {
                    input: VerifierInput::Thread(sender),
                    verdict: PendingVerdict::Thread(thread),
                }
            }
            VerifyMode::Inline => {
                let archive = Arc::<Mutex<BytesMut>>::default();
                let input = VerifierInput::InPlace(Arc::clone(&archive));
                Self { input, verdict: PendingVerdict::InPlace { archive, work } }
            }
        }
    }

    /// Passes on the next chunk. Returns false if the verification has stopped reading; [`Self::finish`] then has its error.
    pub async fn feed(&mut self, piece: &Bytes) -> bool {
        self.input.send(piece).await
    }

    /// Ends the archive, and returns the result of the verification.
    pub async fn finish(self) -> T {
        drop(self.input);
        self.verdict.finish().await
    }

    /// Starts a verification, and returns its result with a stream that passes the archive through unchanged. The result comes
    /// after that stream is dropped.
    pub fn tee(
        mode: VerifyMode,
        work: impl FnOnce(Box<dyn Read + Send>) -> T + Send + 'static,
        archive: Content,
    ) -> (impl Future<Output = T> + Send, Content) {
        let Self { input, verdict } = Self::start_in(mode, Box::new(work));
        let watched = archive.then(move |piece| {
            let passing = piece.as_ref().ok().map(|piece| input.send(piece));
            async {
                if let Some(passing) = passing {
                    // The archive passes even after the verification has failed.
                    passing.await;
                }
                piece
            }
        });
        (verdict.finish(), watched.boxed())
    }
}

impl<T> fmt::Debug for StreamVerifier<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("StreamVerifier").finish_non_exhaustive()
    }
}

impl VerifierInput {
    /// Returns whether the verification still reads.
    fn send(&self, piece: &Bytes) -> impl Future<Output = bool> + Send + use<> {
        let sending = match self {
            Self::Thread(sender) => Some((sender.clone(), piece.clone())),
            Self::InPlace(all) => {
                let mut all = all.lock();
                all.extend_from_slice(piece);
                None
            }
        };
        async {
            match sending {
                Some((sender, piece)) => sender.send(piece).await.is_ok(),
                None => true,
            }
        }
    }
}

impl<T> PendingVerdict<T> {
    /// Returns the result. The input must have been dropped, or the thread waits for more data.
    async fn finish(self) -> T {
        match self {
            Self::Thread(thread) => match thread.await {
                Ok(verdict) => verdict,
                Err(ended) => match ended.try_into_panic() {
                    Ok(panic) => std::panic::resume_unwind(panic),
                    // Threads are only cancelled when the runtime shuts down.
                    Err(_) => std::future::pending().await,
                },
            },
            Self::InPlace { archive, work } => {
                let all = std::mem::take(&mut *archive.lock());
                work(Box::new(all.reader()))
            }
        }
    }
}
