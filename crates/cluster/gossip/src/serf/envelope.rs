//! The layers around messages: encryption, checksum, compression, and several messages in one datagram.

use std::borrow::Cow;

use bytes::Bytes;
use rand_chacha::ChaCha8Rng;
use weezl::{BitOrder, LzwStatus};
use wire::msgpack::Decoder;

use super::fields::Value::{Number, Raw};
use super::fields::encode;
use super::message::kind;
use crate::config::Config;
use crate::error::DecodeError;
use crate::keyring::{Keyring, SEAL_BYTES};
use crate::network::{DATAGRAM_SIZE_MAX, EXCHANGE_SIZE_MAX, RECEIVED_SIZE_MAX};

/// The version of encryption without padding. Consul has never sent the other one.
const SEALED: u8 = 1;

/// The type and the length before an encrypted message on a connection.
pub(super) const STREAM_HEADER_SIZE: usize = 5;

/// The bytes for messages in a datagram, each with two for its length.
pub(super) const ROOM: usize = DATAGRAM_SIZE_MAX - 1 - SEAL_BYTES - 2;

/// How many times as long as its compressed form a message may be. Lists of members shrink to about a quarter.
const INFLATION_MAX: usize = 32;

/// Shorter messages on connections aren't compressed.
const COMPRESSED_MIN: usize = 4 << 10;

/// Encrypts and decrypts.
#[derive(Debug, Clone)]
pub(super) struct Envelope {
    pub(super) keyring: Option<Keyring>,
    accepts_plain: bool,
    sends_plain: bool,
}

impl Envelope {
    pub(super) fn new(config: &Config) -> Self {
        let is_plain = config.keyring.is_none();
        Self {
            keyring: config.keyring.clone(),
            accepts_plain: is_plain || !config.verify_incoming,
            sends_plain: is_plain || !config.verify_outgoing,
        }
    }

    fn seal(&self, header: &[u8], plain: Vec<u8>, rng: &mut ChaCha8Rng) -> Bytes {
        match self.keyring.as_ref().filter(|_| !self.sends_plain) {
            Some(keyring) => {
                [header, &[SEALED], &keyring.seal(rng, header, &plain)].concat().into()
            }
            None => plain.into(),
        }
    }

    fn open(&self, header: &[u8], sealed: &[u8]) -> Option<Vec<u8>> {
        self.keyring.as_ref()?.open(header, sealed.strip_prefix(&[SEALED])?)
    }

    /// Puts 1 to 255 messages into a datagram.
    pub(super) fn wrap_datagram(&self, messages: &[Bytes], rng: &mut ChaCha8Rng) -> Bytes {
        let mut plain = Vec::with_capacity(DATAGRAM_SIZE_MAX);
        if messages.len() > 1 {
            plain.extend([kind::COMPOUND, u8::try_from(messages.len()).unwrap_or(u8::MAX)]);
            plain.extend(
                messages
                    .iter()
                    .flat_map(|it| u16::try_from(it.len()).unwrap_or(u16::MAX).to_be_bytes()),
            );
        }
        messages.iter().for_each(|it| plain.extend_from_slice(it));
        self.seal(&[], plain, rng)
    }

    /// Returns the content of a datagram, for [`split`].
    pub(super) fn unwrap_datagram<'a>(
        &self,
        bytes: &'a [u8],
    ) -> Result<Cow<'a, [u8]>, DecodeError> {
        if bytes.len() > RECEIVED_SIZE_MAX {
            return Err(DecodeError::Long);
        }
        // An indirect ping has the same first byte as an encrypted datagram, and then a map of a few keys.
        let seems_sealed =
            matches!(bytes, [SEALED, rest @ ..] if !matches!(rest, [0x80..=0x8f, 0xa0..=0xbf, ..]));
        let mut plain = match self.open(&[], bytes) {
            Some(plain) => Cow::Owned(plain),
            None if self.accepts_plain && !seems_sealed => Cow::Borrowed(bytes),
            None => return Err(DecodeError::Key),
        };
        if let [kind::CHECKSUM, a, b, c, d, rest @ ..] = &*plain {
            if crc32fast::hash(rest).to_be_bytes() != [*a, *b, *c, *d] {
                return Err(DecodeError::Checksum);
            }
            plain = Cow::Owned(rest.to_vec());
        }
        decompress(plain)
    }

    /// Encodes a request or response. Compression is for HashiCorp's agents, which exchange all members each time.
    pub(super) fn wrap_stream(
        &self,
        mut plain: Vec<u8>,
        compresses: bool,
        rng: &mut ChaCha8Rng,
    ) -> Bytes {
        if compresses
            && plain.len() >= COMPRESSED_MIN
            && let Ok(packed) = weezl::encode::Encoder::new(BitOrder::Lsb, 8).encode(&plain)
        {
            plain = encode(&[kind::COMPRESSED], &[("Algo", Number(0)), ("Buf", Raw(&packed))]);
        }
        let [a, b, c, d] =
            u32::try_from(1 + SEAL_BYTES + plain.len()).unwrap_or(u32::MAX).to_be_bytes();
        self.seal(&[kind::ENCRYPTED, a, b, c, d], plain, rng)
    }

    pub(super) fn unwrap_stream<'a>(&self, bytes: &'a [u8]) -> Result<Cow<'a, [u8]>, DecodeError> {
        decompress(match bytes.split_at_checked(STREAM_HEADER_SIZE) {
            Some((header @ [kind::ENCRYPTED, ..], sealed)) => {
                Cow::Owned(self.open(header, sealed).ok_or(DecodeError::Key)?)
            }
            _ if self.accepts_plain => Cow::Borrowed(bytes),
            _ => return Err(DecodeError::Key),
        })
    }
}

/// Returns the messages in the content of a datagram.
pub(super) fn split(content: &[u8]) -> Result<Vec<&[u8]>, DecodeError> {
    let [kind::COMPOUND, count, rest @ ..] = content else { return Ok(vec![content]) };
    let (lengths, mut rest) =
        rest.split_at_checked(2 * usize::from(*count)).ok_or(DecodeError::Short)?;
    let lengths = lengths.as_chunks().0.iter().map(|it| usize::from(u16::from_be_bytes(*it)));
    lengths.map(|length| rest.split_off(..length).ok_or(DecodeError::Short)).collect()
}

/// Reads the map of a compressed message, and returns the compressed bytes.
pub(super) fn read_compressed<'a>(decoder: &mut Decoder<'a>) -> Result<&'a [u8], DecodeError> {
    let mut packed = None;
    for _ in 0..decoder.map()?.filter(|keys| *keys <= 2).ok_or(DecodeError::Value)? {
        match decoder.raw()? {
            b"Buf" => packed = Some(decoder.bytes()?),
            _ if decoder.uint()? == 0 => {}
            _ => return Err(DecodeError::Format),
        }
    }
    packed.ok_or(DecodeError::Value)
}

fn decompress(bytes: Cow<'_, [u8]>) -> Result<Cow<'_, [u8]>, DecodeError> {
    let [kind::COMPRESSED, rest @ ..] = &*bytes else { return Ok(bytes) };
    let mut packed = read_compressed(&mut Decoder::new(rest))?;
    let limit = (INFLATION_MAX * packed.len()).min(EXCHANGE_SIZE_MAX);
    let (mut lzw, mut plain) = (weezl::decode::Decoder::new(BitOrder::Lsb, 8), Vec::new());
    let mut piece = [0; 4096];
    loop {
        let step = lzw.decode_bytes(packed, &mut piece);
        packed = &packed[step.consumed_in..];
        plain.extend_from_slice(&piece[..step.consumed_out]);
        match step.status {
            _ if plain.len() > limit => return Err(DecodeError::Long),
            Ok(LzwStatus::Ok) => {}
            Ok(LzwStatus::Done) => return Ok(Cow::Owned(plain)),
            Ok(LzwStatus::NoProgress) => return Err(DecodeError::Short),
            Err(_) => return Err(DecodeError::Value),
        }
    }
}
