//! A member's identity in the SWIM core, and the encoding of the core's messages.

use std::cmp::Ordering;
use std::net::SocketAddr;

use bytes::{Buf, BufMut};
use foca::{Header, Message};

pub(crate) use crate::id::Id;
use crate::legacy::fields::{DecodeError, Reader, Writer};

/// The identity of a member: its name, generation and address.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Identity {
    pub(crate) id: Id,
    /// Incremented when the member restarts, or returns after it was declared down. The higher one wins.
    pub(crate) generation: u32,
    pub(crate) address: SocketAddr,
}

impl Identity {
    pub(crate) fn write(&self, to: &mut impl Writer) {
        to.put_u64(self.id.0);
        to.put_u32(self.generation);
        to.put_address(self.address);
    }

    pub(crate) fn read(reader: &mut Reader<'_>) -> Result<Self, DecodeError> {
        Ok(Self { id: Id(reader.u64()?), generation: reader.u32()?, address: reader.address()? })
    }

    /// Whether this identity replaces the other. The address only breaks a tie of generations.
    pub(crate) fn is_newer_than(&self, other: &Self) -> bool {
        match self.generation.cmp(&other.generation) {
            Ordering::Equal => self.address > other.address,
            order => order.is_gt(),
        }
    }
}

impl foca::Identity for Identity {
    type Addr = Id;

    fn renew(&self) -> Option<Self> {
        let generation = self.generation.checked_add(1)?;
        Some(Self { generation, ..*self })
    }

    fn addr(&self) -> Id {
        self.id
    }

    fn win_addr_conflict(&self, adversary: &Self) -> bool {
        self.is_newer_than(adversary)
    }
}

/// Codec of the core's messages. Only headers are encoded, since updates travel in sections of their own.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Codec;

impl foca::Codec<Identity> for Codec {
    type Error = DecodeError;

    fn encode_header(
        &mut self,
        header: &Header<Identity>,
        mut buffer: impl BufMut,
    ) -> Result<(), DecodeError> {
        let bytes = encode_header(header);
        if buffer.remaining_mut() < bytes.len() {
            return Err(DecodeError::Long);
        }
        buffer.put_slice(&bytes);
        Ok(())
    }

    fn decode_header(&mut self, mut buffer: impl Buf) -> Result<Header<Identity>, DecodeError> {
        let mut reader = Reader::new(buffer.chunk());
        let before = reader.rest().len();
        let header = decode_header(&mut reader)?;
        let taken = before - reader.rest().len();
        buffer.advance(taken);
        Ok(header)
    }

    fn encode_member(
        &mut self,
        member: &foca::Member<Identity>,
        mut buffer: impl BufMut,
    ) -> Result<(), DecodeError> {
        let mut bytes = Vec::with_capacity(32);
        member.id().write(&mut bytes);
        if buffer.remaining_mut() < bytes.len() {
            return Err(DecodeError::Long);
        }
        buffer.put_slice(&bytes);
        Ok(())
    }

    /// Never called: messages handed to the core contain no member updates.
    fn decode_member(&mut self, _: impl Buf) -> Result<foca::Member<Identity>, DecodeError> {
        Err(DecodeError::Format)
    }
}

pub(crate) fn encode_header(header: &Header<Identity>) -> Vec<u8> {
    let mut bytes = Vec::with_capacity(64);
    write_header(header, &mut bytes);
    bytes
}

fn write_header(header: &Header<Identity>, bytes: &mut impl Writer) {
    header.src.write(bytes);
    bytes.put_u16(header.src_incarnation);
    header.dst.write(bytes);
    let (tag, number, other) = match &header.message {
        Message::Ping(number) => (1, *number, None),
        Message::Ack(number) => (2, *number, None),
        Message::PingReq { target, probe_number } => (3, *probe_number, Some(target)),
        Message::IndirectPing { origin, probe_number } => (4, *probe_number, Some(origin)),
        Message::IndirectAck { target, probe_number } => (5, *probe_number, Some(target)),
        Message::ForwardedAck { origin, probe_number } => (6, *probe_number, Some(origin)),
        Message::Announce => (7, 0, None),
        Message::Feed => (8, 0, None),
        Message::Gossip => (9, 0, None),
        Message::Broadcast => (10, 0, None),
        Message::TurnUndead => (11, 0, None),
    };
    bytes.put_u8(tag);
    bytes.put_u8(number);
    if let Some(other) = other {
        other.write(bytes);
    }
}

pub(crate) fn decode_header(reader: &mut Reader<'_>) -> Result<Header<Identity>, DecodeError> {
    let src = Identity::read(reader)?;
    let src_incarnation = reader.u16()?;
    let dst = Identity::read(reader)?;
    let tag = reader.u8()?;
    let probe_number = reader.u8()?;
    let message = match tag {
        1 => Message::Ping(probe_number),
        2 => Message::Ack(probe_number),
        3 => Message::PingReq { target: Identity::read(reader)?, probe_number },
        4 => Message::IndirectPing { origin: Identity::read(reader)?, probe_number },
        5 => Message::IndirectAck { target: Identity::read(reader)?, probe_number },
        6 => Message::ForwardedAck { origin: Identity::read(reader)?, probe_number },
        7 => Message::Announce,
        8 => Message::Feed,
        9 => Message::Gossip,
        10 => Message::Broadcast,
        11 => Message::TurnUndead,
        _ => return Err(DecodeError::Format),
    };
    Ok(Header { src, src_incarnation, dst, message })
}
