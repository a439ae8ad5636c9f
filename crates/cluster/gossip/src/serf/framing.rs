//! Finds the end of a message on a connection. Only an encrypted one has a length.

use wire::msgpack::Decoder;

use super::envelope::{STREAM_HEADER_SIZE, read_compressed};
use super::message::kind;
use super::state::Header;
use crate::error::DecodeError;
use crate::network::EXCHANGE_SIZE_MAX;

/// The longest map of a member, a ping or an error. A partial one is read again when more bytes arrive.
const MAP_SIZE_MAX: usize = 4 << 10;

/// The progress of the search in one message.
#[derive(Debug, Default)]
pub(crate) struct Framing {
    /// The end of what was read; 0 before the header.
    at: usize,
    /// The maps that follow.
    maps: u64,
    /// The bytes after those.
    tail: u64,
}

impl Framing {
    /// Returns the length of the message that begins with `bytes`, once they tell it. Each call gets at least the bytes of the last.
    pub(crate) fn length(&mut self, bytes: &[u8]) -> Result<Option<usize>, DecodeError> {
        let length = match self.advance(bytes) {
            Ok(()) => Some(
                usize::try_from(self.tail).map_or(usize::MAX, |tail| tail.saturating_add(self.at)),
            ),
            Err(DecodeError::Short) => None,
            Err(error) => return Err(error),
        };
        if length.unwrap_or(bytes.len()) > EXCHANGE_SIZE_MAX {
            Err(DecodeError::Long)
        } else {
            Ok(length)
        }
    }

    fn advance(&mut self, bytes: &[u8]) -> Result<(), DecodeError> {
        if self.at == 0 {
            *self = Self::begin(bytes)?;
        }
        while self.maps > 0 {
            let rest = &bytes[self.at..];
            let mut decoder = Decoder::new(rest.get(..MAP_SIZE_MAX).unwrap_or(rest));
            decoder.skip().map_err(|error| {
                if rest.len() < MAP_SIZE_MAX { error.into() } else { DecodeError::Long }
            })?;
            (self.at, self.maps) = (self.at + decoder.position(), self.maps - 1);
        }
        Ok(())
    }

    fn begin(bytes: &[u8]) -> Result<Self, DecodeError> {
        let (first, rest) = bytes.split_first().ok_or(DecodeError::Short)?;
        let mut decoder = Decoder::new(rest);
        let (maps, tail) = match *first {
            kind::ENCRYPTED => {
                let tail =
                    u32::from_be_bytes(*rest.first_chunk().ok_or(DecodeError::Short)?).into();
                return Ok(Self { at: STREAM_HEADER_SIZE, maps: 0, tail });
            }
            kind::COMPRESSED => read_compressed(&mut decoder).map(|_| (0, 0))?,
            kind::STATE => Header::read(&mut decoder).map(|it| (it.nodes, it.serf_size))?,
            kind::PING | kind::ACK | kind::ERROR => (1, 0),
            _ => return Err(DecodeError::Format),
        };
        Ok(Self { at: 1 + decoder.position(), maps, tail })
    }
}
