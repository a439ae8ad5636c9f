//! Encrypts a stream of bytes.

use std::io::{self, Write};
use std::sync::{Arc, Mutex, PoisonError};

use age::stream::StreamWriter;
use age::{EncryptError, Encryptor};
use bytes::Bytes;
use futures::StreamExt;
use futures::stream;

use super::Recipient;
use crate::stores::Content;

/// The maximum number of bytes that are encrypted before they are passed on, whatever the size of the incoming chunks.
const CHUNK_SIZE: usize = 256 << 10;

/// Encrypts a stream to all of the recipients.
///
/// The result ends with an error if `content` does. Without recipients it is an error, so that content meant to be secret is never
/// passed on in plain text. If the stream is cut off by an error or dropped, readers detect that it is incomplete.
pub fn encrypt(content: Content, recipients: &[Recipient]) -> Content {
    let written = SharedBuffer::default();
    let state = encryptor(recipients)
        .and_then(|encryptor| encryptor.wrap_output(written.clone()))
        .map(|writer| Encryption { content, writer, written, pending: Bytes::new() });
    stream::unfold(Some(state), async |state| match state? {
        Ok(sealing) => sealing.next().await,
        Err(error) => Some((Err(error), None)),
    })
    .boxed()
}

fn encryptor(recipients: &[Recipient]) -> io::Result<Encryptor> {
    Encryptor::with_recipients(recipients.iter().map(|it| &it.0 as _)).map_err(
        |error| match error {
            EncryptError::MissingRecipients => io::Error::new(
                io::ErrorKind::InvalidInput,
                "there are no recipients to encrypt the snapshot to",
            ),
            EncryptError::Io(error) => error,
            // X25519 recipients are always compatible with each other and have no labels.
            _ => io::Error::other("the snapshot can't be encrypted to these recipients"),
        },
    )
}

/// The state of an encryption in progress.
struct Encryption {
    content: Content,
    writer: StreamWriter<SharedBuffer>,
    written: SharedBuffer,
    /// Received bytes that aren't encrypted yet.
    pending: Bytes,
}

/// The next encrypted chunk, and the state for the one after it.
type Step = Option<(io::Result<Bytes>, Option<io::Result<Encryption>>)>;

impl Encryption {
    async fn next(mut self) -> Step {
        loop {
            while !self.pending.is_empty() {
                let piece = self.pending.split_to(self.pending.len().min(CHUNK_SIZE));
                if let Err(error) = self.writer.write_all(&piece) {
                    return Some((Err(error), None));
                }
                if let Some(bytes) = self.written.take() {
                    return Some((Ok(bytes), Some(Ok(self))));
                }
            }
            match self.content.next().await {
                Some(Ok(bytes)) => self.pending = bytes,
                Some(Err(error)) => return Some((Err(error), None)),
                None => {
                    let finished = self.writer.finish();
                    return finished
                        .map(|written| written.take())
                        .transpose()
                        .map(|last| (last, None));
                }
            }
        }
    }
}

/// The buffer for encrypted bytes. The age writer owns its output until it is finished, so both sides share the buffer.
#[derive(Debug, Clone, Default)]
struct SharedBuffer(Arc<Mutex<Vec<u8>>>);

impl SharedBuffer {
    fn take(&self) -> Option<Bytes> {
        let mut written = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        (!written.is_empty()).then(|| Bytes::from(std::mem::take(&mut *written)))
    }
}

impl Write for SharedBuffer {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let mut written = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        written.extend_from_slice(bytes);
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
