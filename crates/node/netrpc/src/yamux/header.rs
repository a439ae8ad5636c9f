//! The header of a yamux frame.

use bytes::{Buf as _, BufMut as _};

use super::{ProtocolError, StreamId};

pub(super) const HEADER_SIZE: usize = 12;

/// The flags: open, acknowledge, close and reset.
pub(super) const SYN: u16 = 1;
pub(super) const ACK: u16 = 2;
pub(super) const FIN: u16 = 4;
pub(super) const RST: u16 = 8;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Kind {
    Data = 0,
    WindowUpdate = 1,
    Ping = 2,
    GoAway = 3,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Header {
    pub(super) kind: Kind,
    pub(super) flags: u16,
    pub(super) stream: StreamId,
    /// The size of the data, the growth of the window, or the value that a ping echoes.
    pub(super) length: u32,
}

impl Header {
    pub(super) fn decode(bytes: [u8; HEADER_SIZE]) -> Result<Self, ProtocolError> {
        let kind = match (bytes[0], bytes[1]) {
            (0, 0) => Kind::Data,
            (0, 1) => Kind::WindowUpdate,
            (0, 2) => Kind::Ping,
            (0, 3) => Kind::GoAway,
            (0, kind) => return Err(ProtocolError::Kind(kind)),
            (version, _) => return Err(ProtocolError::Version(version)),
        };
        let mut rest = &bytes[2..];
        Ok(Self { kind, flags: rest.get_u16(), stream: rest.get_u32(), length: rest.get_u32() })
    }

    pub(super) fn encode(self) -> [u8; HEADER_SIZE] {
        let mut bytes = [0; HEADER_SIZE];
        let mut rest = &mut bytes[1..];
        rest.put_u8(self.kind as u8);
        rest.put_u16(self.flags);
        rest.put_u32(self.stream);
        rest.put_u32(self.length);
        bytes
    }

    /// Returns whether any of these flags is set.
    pub(super) fn has(self, flags: u16) -> bool {
        self.flags & flags != 0
    }
}
