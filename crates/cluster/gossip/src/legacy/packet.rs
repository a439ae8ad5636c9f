//! Frames of datagrams and connection messages: the pool's label, and encryption or a checksum.

use bytes::Bytes;
use foca::Header;
use rand_chacha::ChaCha8Rng;

use crate::config::LABEL_LENGTH_MAX;
use crate::keyring::{Keyring, SEAL_BYTES};
use crate::legacy::exchange::{Request, Response};
use crate::legacy::fields::{DecodeError, Reader, Writer};
use crate::legacy::identity::{self, Identity};
use crate::legacy::item::{AliveVersion, Item};
use crate::network::DATAGRAM_SIZE_MAX;

/// The first byte of a frame, so that packets of other protocols are recognized.
pub(crate) const MAGIC: u8 = b'g';

/// The version of the format.
const VERSION: u8 = 1;

/// Third byte of a frame with a checksum and plain content.
const PLAIN: u8 = 0;

/// Third byte of a frame with encrypted content.
const SEALED: u8 = 1;

/// The maximum size of a frame header: magic, version, protection, and the label with its length.
pub(crate) const HEADER_SIZE_MAX: usize = 4 + LABEL_LENGTH_MAX;

/// Size of the checksum, in bytes.
const CHECKSUM_SIZE: usize = 4;

/// Kind of the section that holds a message of the SWIM core.
pub(crate) const CORE: u8 = 1;

/// Encodes and decodes the frames of a pool.
#[derive(Debug)]
pub(crate) struct Envelope {
    label: String,
    pub(crate) keyring: Option<Keyring>,
}

impl Envelope {
    pub(crate) const fn new(label: String, keyring: Option<Keyring>) -> Self {
        Self { label, keyring }
    }

    /// Returns the number of bytes that the sections of a datagram may have.
    pub(crate) fn payload_max(&self) -> usize {
        let around = if self.keyring.is_some() { SEAL_BYTES } else { CHECKSUM_SIZE };
        DATAGRAM_SIZE_MAX - 4 - self.label.len() - around
    }

    /// Returns the filter that recognizes requests of this pool.
    pub(crate) fn request_filter(&self) -> RequestFilter {
        RequestFilter { label: self.label.clone(), is_sealed: self.keyring.is_some() }
    }

    /// Encodes the frame header. An encrypted frame authenticates it as associated data.
    fn header(&self, protection: u8) -> Vec<u8> {
        let mut front = Vec::with_capacity(64);
        front.put(&[MAGIC, VERSION, protection]);
        front.put_short_bytes(self.label.as_bytes());
        front
    }

    pub(crate) fn wrap(&self, content: &[u8], rng: &mut ChaCha8Rng) -> Bytes {
        if let Some(keyring) = &self.keyring {
            let mut bytes = self.header(SEALED);
            let sealed = keyring.seal(rng, &bytes, content);
            bytes.put(&sealed);
            Bytes::from(bytes)
        } else {
            let mut bytes = self.header(PLAIN);
            bytes.reserve_exact(CHECKSUM_SIZE + content.len());
            bytes.put_u32(crc32fast::hash(content));
            bytes.put(content);
            Bytes::from(bytes)
        }
    }

    /// Encodes a frame header without content. It is the response to requests of other pools, and tells them
    /// which pool this is.
    pub(crate) fn header_only(&self) -> Bytes {
        let is_sealed = self.keyring.is_some();
        Bytes::from(self.header(if is_sealed { SEALED } else { PLAIN }))
    }

    pub(crate) fn unwrap(&self, bytes: &Bytes) -> Result<Bytes, DecodeError> {
        let mut reader = Reader::new(bytes);
        if reader.u8()? != MAGIC || reader.u8()? != VERSION {
            return Err(DecodeError::Format);
        }
        let protection = reader.u8()?;
        if reader.short_bytes()? != self.label.as_bytes() {
            return Err(DecodeError::Label);
        }
        let front_size = bytes.len() - reader.rest().len();
        match (protection, &self.keyring) {
            (PLAIN, None) => {
                if reader.u32()? != crc32fast::hash(reader.rest()) {
                    return Err(DecodeError::Checksum);
                }
                Ok(bytes.slice(front_size + CHECKSUM_SIZE..))
            }
            (SEALED, Some(keyring)) => {
                let (front, sealed) = bytes.split_at(front_size);
                let content = keyring.open(front, sealed).ok_or(DecodeError::Key)?;
                Ok(Bytes::from(content))
            }
            (PLAIN, Some(_)) | (SEALED, None) => Err(DecodeError::Key),
            _ => Err(DecodeError::Format),
        }
    }
}

/// A filter that recognizes the pool of a request in the former format by its first bytes.
#[derive(Debug, Clone)]
pub struct RequestFilter {
    label: String,
    is_sealed: bool,
}

impl RequestFilter {
    /// Number of bytes after which it is certain whether a request belongs to the pool.
    pub const PREFIX_SIZE: usize = HEADER_SIZE_MAX;

    /// Whether a request can't belong to the pool. `beginning` is its first [`PREFIX_SIZE`](Self::PREFIX_SIZE)
    /// bytes, or all of a shorter one.
    pub fn rejects(&self, beginning: &[u8]) -> bool {
        parse_header(beginning)
            .is_none_or(|front| front.label != self.label || front.is_sealed != self.is_sealed)
    }
}

/// The header of a frame. It is not authenticated.
#[derive(Debug)]
pub(crate) struct FrameHeader<'a> {
    pub(crate) label: &'a str,
    pub(crate) is_sealed: bool,
    /// Whether the frame has no content.
    pub(crate) is_header_only: bool,
}

/// Decodes the header of a frame.
pub(crate) fn parse_header(bytes: &[u8]) -> Option<FrameHeader<'_>> {
    let mut reader = Reader::new(bytes);
    let is_known = reader.u8().ok()? == MAGIC && reader.u8().ok()? == VERSION;
    let is_sealed = reader.u8().ok()? == SEALED;
    let label = reader.short_text().ok()?;
    let front = FrameHeader { label, is_sealed, is_header_only: reader.is_empty() };
    is_known.then_some(front)
}

/// A section of a datagram.
#[derive(Debug)]
pub(crate) enum Section<'a> {
    /// A message of the SWIM core.
    Core(Header<Identity>),
    /// Any other section, not decoded yet.
    Item { kind: u8, content: &'a [u8] },
}

/// Splits the content of a datagram into sections.
pub(crate) fn sections(content: &[u8]) -> Result<Vec<Section<'_>>, DecodeError> {
    let mut reader = Reader::new(content);
    let mut sections = Vec::with_capacity(8);
    while !reader.is_empty() {
        let kind = reader.u8()?;
        let content = reader.bytes()?;
        if kind == CORE {
            let mut inner = Reader::new(content);
            let header = identity::decode_header(&mut inner)?;
            inner.end()?;
            sections.push(Section::Core(header));
        } else {
            sections.push(Section::Item { kind, content });
        }
    }
    Ok(sections)
}

/// Appends a section with a message of the SWIM core.
pub(crate) fn put_core(header: &[u8], to: &mut Vec<u8>) {
    to.put_u8(CORE);
    to.put_bytes(header);
}

/// Decodes a datagram of an unencrypted pool and returns the number of its sections.
///
/// For the fuzzer and for the test of `docs/internals/gossip-legacy.md`.
pub fn decode_packet(label: &str, bytes: &[u8]) -> Result<usize, DecodeError> {
    let envelope = Envelope::new(label.to_owned(), None);
    let content = envelope.unwrap(&Bytes::copy_from_slice(bytes))?;
    decode_content(&content)
}

/// Decodes the content of a datagram's frame and returns the number of its sections.
pub fn decode_content(content: &[u8]) -> Result<usize, DecodeError> {
    let sections = sections(content)?;
    for section in &sections {
        if let Section::Item { kind, content } = section {
            let _ = AliveVersion::peek(*kind, content);
            Item::decode(*kind, content)?;
        }
    }
    Ok(sections.len())
}

/// Decodes a request or response of a connection, without its frame.
///
/// For the fuzzer and for the test of `docs/internals/gossip-legacy.md`.
pub fn decode_stream(content: &[u8]) -> Result<(), DecodeError> {
    let request = Request::decode(content);
    let response = Response::decode(content);
    request.map(|_| ()).or(response.map(|_| ()))
}

#[cfg(test)]
mod tests;
