//! The two messages of a snapshot connection, each followed by an archive or by nothing.

use std::time::Duration;

use model::Text;
use rpc::{CheckedSender, Meta, StreamError};
use tokio::io::AsyncRead;
use tokio::time::timeout;
use wire::msgpack::{DecodeError, Decoder, Encoder};

use crate::connection_error::ConnectionError;
use crate::framing::Splitter;
use crate::reader::Reader;

/// The largest of these messages.
const MESSAGE_MAX: usize = 64 << 10;

/// How long the sender of an archive may be silent.
const SILENCE_MAX: Duration = Duration::from_secs(60);

/// The values of [`SnapshotRequest::operation`].
pub(crate) const SAVE: u64 = 0;
pub(crate) const RESTORE: u64 = 1;

/// Returns the splitter for one of these messages.
pub(crate) fn splitter() -> Splitter {
    Splitter::new(1, MESSAGE_MAX)
}

#[derive(Default)]
pub(crate) struct SnapshotRequest {
    pub(crate) datacenter: Text,
    pub(crate) token: Text,
    pub(crate) stale: bool,
    pub(crate) operation: u64,
}

impl SnapshotRequest {
    pub(crate) fn decode(bytes: &[u8]) -> Result<Self, DecodeError> {
        let mut request = Self::default();
        let names = ["Datacenter", "Token", "AllowStale", "Op"];
        Decoder::new(bytes).fields(&names, |decoder, field| {
            match field {
                0 => request.datacenter = decoder.bytes()?.into(),
                1 => request.token = decoder.bytes()?.into(),
                2 => request.stale = decoder.bool()?,
                _ => request.operation = decoder.uint()?,
            }
            Ok::<_, DecodeError>(())
        })?;
        Ok(request)
    }

    pub(crate) fn encode(&self) -> Vec<u8> {
        let mut out = Vec::new();
        let mut encoder = Encoder::new(&mut out);
        encoder.map_len(4).raw(b"AllowStale").bool(self.stale);
        encoder.raw(b"Datacenter").raw(&self.datacenter).raw(b"Op").uint(self.operation);
        encoder.raw(b"Token").raw(&self.token);
        out
    }
}

pub(crate) fn encode_response(result: Result<Meta, &str>) -> Vec<u8> {
    let (meta, error) = (result.unwrap_or_default(), result.err().unwrap_or_default());
    let last_contact = u64::try_from(meta.last_contact.as_nanos()).unwrap_or(u64::MAX >> 1);
    let mut out = Vec::new();
    let mut encoder = Encoder::new(&mut out);
    encoder.map_len(4).raw(b"Error").raw(error.as_bytes()).raw(b"Index").uint(meta.index);
    encoder.raw(b"KnownLeader").bool(meta.known_leader).raw(b"LastContact").uint(last_contact);
    out
}

/// Decodes a response into its metadata or its error.
pub(crate) fn decode_response(bytes: &[u8]) -> Result<Result<Meta, String>, DecodeError> {
    let (mut meta, mut error) = (Meta::default(), String::new());
    let names = ["Error", "Index", "LastContact", "KnownLeader"];
    Decoder::new(bytes).fields(&names, |decoder, field| {
        match field {
            0 => error = String::from_utf8_lossy(decoder.bytes()?).into_owned(),
            1 => meta.index = decoder.uint()?,
            2 => meta.last_contact = Duration::from_nanos(decoder.int()?.try_into().unwrap_or(0)),
            _ => meta.known_leader = decoder.bool()?,
        }
        Ok::<_, DecodeError>(())
    })?;
    Ok(if error.is_empty() { Ok(meta) } else { Err(error) })
}

/// Passes the rest of a connection on as an archive, until it ends or its receiver is gone.
pub(crate) async fn receive_archive(
    reader: &mut Reader<impl AsyncRead + Unpin>,
    archive: CheckedSender,
) {
    loop {
        let chunk = tokio::select! {
            chunk = timeout(SILENCE_MAX, reader.chunk()) => chunk,
            () = archive.closed() => return,
        };
        let chunk = chunk
            .unwrap_or_else(|_| Err(ConnectionError::Ended("timed out waiting for the archive")));
        let Some(chunk) = chunk.map_err(|error| StreamError(error.to_string())).transpose() else {
            return archive.finish();
        };
        let has_failed = chunk.is_err();
        if !archive.send(chunk).await || has_failed {
            return;
        }
    }
}
