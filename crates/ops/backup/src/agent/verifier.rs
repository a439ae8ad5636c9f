//! Verifies an archive while it is streamed elsewhere.

use std::io::Read;
use std::sync::Arc;

use bytes::{Buf, Bytes, BytesMut};
use futures::StreamExt;
use locks::Mutex;
use tokio::sync::mpsc;
use tokio::task::JoinHandle;

use super::VerifyMode;
use crate::pipe::pipe_to_thread;
use crate::stores::Content;

/// Reads and verifies an archive.
type VerifyFn<T> = Box<dyn FnOnce(Box<dyn Read + Send>) -> T + Send>;

/// A running verification.
pub(super) enum StreamVerifier<T> {
    Thread(JoinHandle<T>),
    InPlace { archive: Arc<Mutex<BytesMut>>, work: VerifyFn<T> },
}

/// The input of a verification; dropping it ends the archive.
enum VerifierInput {
    Thread(mpsc::Sender<Bytes>),
    InPlace(Arc<Mutex<BytesMut>>),
}

impl VerifierInput {
    fn send(&self, piece: &Bytes) -> impl Future<Output = ()> + Send + use<> {
        let sending = match self {
            Self::Thread(sender) => Some((sender.clone(), piece.clone())),
            Self::InPlace(all) => {
                let mut all = all.lock();
                all.extend_from_slice(piece);
                None
            }
        };
        async {
            if let Some((sender, piece)) = sending {
                // The receiver is closed if the verification has failed; `finish` returns its error.
                let _ = sender.send(piece).await;
            }
        }
    }
}

impl<T: Send + 'static> StreamVerifier<T> {
    /// Starts a verification, and returns it with a stream that passes the archive through unchanged.
    pub(super) fn tee(
        checking: VerifyMode,
        work: impl FnOnce(Box<dyn Read + Send>) -> T + Send + 'static,
        archive: Content,
    ) -> (Self, Content) {
        let (verifier, entrance) = match checking {
            VerifyMode::Thread => {
                let (sender, pieces) = pipe_to_thread();
                let thread = tokio::task::spawn_blocking(move || work(Box::new(pieces)));
                (Self::Thread(thread), VerifierInput::Thread(sender))
            }
            VerifyMode::Inline => {
                let all = Arc::<Mutex<BytesMut>>::default();
                let verifier = Self::InPlace { archive: Arc::clone(&all), work: Box::new(work) };
                (verifier, VerifierInput::InPlace(all))
            }
        };
        let watched = archive.then(move |piece| {
            let passing = piece.as_ref().ok().map(|piece| entrance.send(piece));
            async {
                if let Some(passing) = passing {
                    passing.await;
                }
                piece
            }
        });
        let watched = watched.boxed();
        (verifier, watched)
    }

    /// Returns the result. The stream must have been dropped, or the thread waits for more data.
    pub(super) async fn finish(self) -> T {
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
