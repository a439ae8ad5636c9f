//! Encrypts a stream of bytes.

use std::io::{self, Write};
use std::sync::Arc;

use age::stream::StreamWriter;
use age::{EncryptError, Encryptor};
use bytes::Bytes;
use futures::StreamExt;
use futures::stream;
use locks::Mutex;

use super::Recipient;
use storage::Content;

/// The maximum number of bytes that are encrypted before they are passed on, whatever the size of the incoming chunks.
const CHUNK_SIZE: usize = 256 << 10;

/// Encrypts a stream to all of the recipients.
///
/// The result ends with an error if `content` does. Without recipients it is an error, so that content meant to be secret is never
/// passed on in plain text. If the stream is cut off by an error or dropped, readers detect that it is incomplete.
pub fn encrypt(content: Content, recipients: &[Recipient]) -> Content {
    let state =
        Sealer::new(recipients).map(|sealer| Encryption { content, sealer, pending: Bytes::new() });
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

/// Encrypts the bytes that it is given.
#[expect(missing_debug_implementations, reason = "it has a key")]
pub struct Sealer {
    writer: StreamWriter<SharedBuffer>,
    written: SharedBuffer,
}

impl Sealer {
    /// Starts to encrypt to these recipients.
    pub fn new(recipients: &[Recipient]) -> io::Result<Self> {
        let written = SharedBuffer::default();
        Ok(Self { writer: encryptor(recipients)?.wrap_output(written.clone())?, written })
    }

    /// Returns the next encrypted bytes; none while a chunk is incomplete.
    pub fn write(&mut self, plain: &[u8]) -> io::Result<Bytes> {
        self.writer.write_all(plain)?;
        Ok(self.written.take())
    }

    /// Returns the last encrypted bytes.
    pub fn finish(self) -> io::Result<Bytes> {
        Ok(self.writer.finish()?.take())
    }
}

/// The state of an encryption in progress.
struct Encryption {
    content: Content,
    sealer: Sealer,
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
                match self.sealer.write(&piece) {
                    Ok(bytes) if bytes.is_empty() => {}
                    Ok(bytes) => return Some((Ok(bytes), Some(Ok(self)))),
                    Err(error) => return Some((Err(error), None)),
                }
            }
            match self.content.next().await {
                Some(Ok(bytes)) => self.pending = bytes,
                Some(Err(error)) => return Some((Err(error), None)),
                None => return Some((self.sealer.finish(), None)),
            }
        }
    }
}

/// The buffer for encrypted bytes. The age writer owns its output until it is finished, so both sides share the buffer.
#[derive(Debug, Clone, Default)]
struct SharedBuffer(Arc<Mutex<Vec<u8>>>);

impl SharedBuffer {
    fn take(&self) -> Bytes {
        let mut written = self.0.lock();
        std::mem::take(&mut *written).into()
    }
}

impl Write for SharedBuffer {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let mut written = self.0.lock();
        written.extend_from_slice(bytes);
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
