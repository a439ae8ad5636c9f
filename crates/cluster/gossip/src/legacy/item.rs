//! Gossiped messages: member updates, user events, and requests without a response.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;

use crate::config::{NAME_LENGTH_MAX, TAGS_SIZE_MAX};
use crate::coordinate::{Coordinate, DIMENSIONS};
use crate::event::{USER_EVENT_SIZE_MAX, UserEvent};
use crate::legacy::fields::{DecodeError, Reader, Writer};
use crate::legacy::identity::{Id, Identity};
use crate::member::Versions;
use crate::published::is_valid_name;

/// A section of a packet, other than the SWIM core's own message.
#[derive(Debug, Clone, PartialEq)]
pub(crate) enum Item {
    /// A member is alive.
    Alive(Alive),
    /// A member is suspected to be down.
    Suspect(Suspect),
    /// A member is down or has left.
    Down(Down),
    /// An operator forces a member to leave.
    Leave(Leave),
    /// A user event.
    User(UserEvent),
    /// Response to an indirect probe that got no ack. It shows that the prober itself is healthy (Lifeguard's
    /// NACK).
    Nack { number: u8, target: Id },
    /// Asks the receiver to introduce itself, since the sender doesn't know it.
    WhoAreYou,
    /// The sender's network coordinate.
    Coordinate(Coordinate),
}

/// A member is alive.
#[derive(Debug, Clone, PartialEq)]
pub(crate) struct Alive {
    pub(crate) identity: Identity,
    pub(crate) incarnation: u16,
    pub(crate) record: Arc<Record>,
}

/// A member's description of itself. Only the member creates new revisions.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Record {
    /// The revision within a generation.
    pub(crate) revision: u32,
    /// Lamport time of the change.
    pub(crate) time: u64,
    /// Whether the member is leaving.
    pub(crate) leaving: bool,
    pub(crate) name: String,
    pub(crate) tags: BTreeMap<String, String>,
    pub(crate) protocol: Versions,
    pub(crate) delegate: Versions,
}

/// A member is suspected to be down.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Suspect {
    pub(crate) identity: Identity,
    pub(crate) incarnation: u16,
    /// The member that got no ack.
    pub(crate) from: Id,
}

/// A member is down or has left.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Down {
    pub(crate) identity: Identity,
    pub(crate) incarnation: u16,
    /// Whether it left gracefully.
    pub(crate) left: bool,
}

/// A forced leave. It applies to the given record of the member and to older ones.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Leave {
    pub(crate) id: Id,
    pub(crate) generation: u32,
    pub(crate) revision: u32,
    pub(crate) time: u64,
}

/// Section kinds. 1 is the SWIM core's message.
const ALIVE: u8 = 2;
const SUSPECT: u8 = 3;
const DOWN: u8 = 4;
const LEAVE: u8 = 5;
const USER: u8 = 6;
const NACK: u8 = 7;
const WHO_ARE_YOU: u8 = 8;
const COORDINATE: u8 = 9;

impl Item {
    /// Encodes the section: kind, length, content.
    pub(crate) fn encode(&self) -> Bytes {
        let mut content = Vec::with_capacity(128);
        let kind = match self {
            Self::Alive(alive) => {
                alive.write(&mut content);
                ALIVE
            }
            Self::Suspect(suspect) => {
                suspect.identity.write(&mut content);
                content.put_u16(suspect.incarnation);
                content.put_u64(suspect.from.0);
                SUSPECT
            }
            Self::Down(down) => {
                down.identity.write(&mut content);
                content.put_u16(down.incarnation);
                content.put_u8(u8::from(down.left));
                DOWN
            }
            Self::Leave(leave) => {
                content.put_u64(leave.id.0);
                content.put_u32(leave.generation);
                content.put_u32(leave.revision);
                content.put_u64(leave.time);
                LEAVE
            }
            Self::User(event) => {
                write_event(event, &mut content);
                USER
            }
            Self::Nack { number, target } => {
                content.put_u8(*number);
                content.put_u64(target.0);
                NACK
            }
            Self::WhoAreYou => WHO_ARE_YOU,
            Self::Coordinate(coordinate) => {
                for part in &coordinate.vec {
                    content.put_f64(*part);
                }
                content.put_f64(coordinate.error);
                content.put_f64(coordinate.adjustment);
                content.put_f64(coordinate.height);
                COORDINATE
            }
        };
        let mut bytes = Vec::with_capacity(content.len() + 3);
        bytes.put_u8(kind);
        bytes.put_bytes(&content);
        Bytes::from(bytes)
    }

    /// Decodes a section. Returns `None` for unknown kinds, which later releases may send; they are skipped.
    pub(crate) fn decode(kind: u8, content: &[u8]) -> Result<Option<Self>, DecodeError> {
        let mut reader = Reader::new(content);
        let item = match kind {
            ALIVE => Self::Alive(Alive::read(&mut reader)?),
            SUSPECT => Self::Suspect(Suspect {
                identity: Identity::read(&mut reader)?,
                incarnation: reader.u16()?,
                from: Id(reader.u64()?),
            }),
            DOWN => Self::Down(Down {
                identity: Identity::read(&mut reader)?,
                incarnation: reader.u16()?,
                left: reader.bool()?,
            }),
            LEAVE => Self::Leave(Leave {
                id: Id(reader.u64()?),
                generation: reader.u32()?,
                revision: reader.u32()?,
                time: reader.u64()?,
            }),
            USER => Self::User(read_event(&mut reader)?),
            NACK => Self::Nack { number: reader.u8()?, target: Id(reader.u64()?) },
            WHO_ARE_YOU => Self::WhoAreYou,
            COORDINATE => {
                let mut vec = Vec::with_capacity(DIMENSIONS);
                for _ in 0..DIMENSIONS {
                    vec.push(reader.f64()?);
                }
                let coordinate = Coordinate {
                    vec,
                    error: reader.f64()?,
                    adjustment: reader.f64()?,
                    height: reader.f64()?,
                };
                coordinate.check().map_err(|_| DecodeError::Value)?;
                Self::Coordinate(coordinate)
            }
            _ => return Ok(None),
        };
        reader.end()?;
        Ok(Some(item))
    }
}

/// The versions in an [`Alive`], enough to tell whether it is new.
pub(crate) struct AliveVersion {
    pub(crate) identity: Identity,
    pub(crate) incarnation: u16,
    pub(crate) revision: u32,
}

impl AliveVersion {
    /// Decodes only the versions. Returns `None` for other kinds and for malformed content.
    pub(crate) fn peek(kind: u8, content: &[u8]) -> Option<Self> {
        if kind != ALIVE {
            return None;
        }
        let mut reader = Reader::new(content);
        Some(Self {
            identity: Identity::read(&mut reader).ok()?,
            incarnation: reader.u16().ok()?,
            revision: reader.u32().ok()?,
        })
    }
}

impl Alive {
    pub(crate) fn write(&self, to: &mut impl Writer) {
        self.identity.write(to);
        to.put_u16(self.incarnation);
        let record = &*self.record;
        to.put_u32(record.revision);
        to.put_u64(record.time);
        to.put_u8(u8::from(record.leaving));
        to.put_short_bytes(record.name.as_bytes());
        for versions in [record.protocol, record.delegate] {
            to.put(&[versions.min, versions.max, versions.current]);
        }
        write_tags(&record.tags, to);
    }

    pub(crate) fn read(reader: &mut Reader<'_>) -> Result<Self, DecodeError> {
        let identity = Identity::read(reader)?;
        let incarnation = reader.u16()?;
        let revision = reader.u32()?;
        let time = reader.u64()?;
        let leaving = reader.bool()?;
        let name = reader.short_text()?;
        // An id with the name of another member could take over that member's identity.
        if !is_valid_name(name) || Id::of(name) != identity.id {
            return Err(DecodeError::Value);
        }
        let protocol = read_versions(reader)?;
        let delegate = read_versions(reader)?;
        let tags = read_tags(reader)?;
        let record =
            Record { revision, time, leaving, name: name.to_owned(), tags, protocol, delegate };
        Ok(Self { identity, incarnation, record: Arc::new(record) })
    }
}

const _: () = assert!(NAME_LENGTH_MAX == u8::MAX as usize);

fn read_versions(reader: &mut Reader<'_>) -> Result<Versions, DecodeError> {
    Ok(Versions { min: reader.u8()?, max: reader.u8()?, current: reader.u8()? })
}

/// Writes the total length of the tags, then each key and value with its length.
fn write_tags(tags: &BTreeMap<String, String>, to: &mut impl Writer) {
    let mut bytes = Vec::with_capacity(tags_size(tags));
    for (key, value) in tags {
        bytes.put_bytes(key.as_bytes());
        bytes.put_bytes(value.as_bytes());
    }
    to.put_bytes(&bytes);
}

fn read_tags(reader: &mut Reader<'_>) -> Result<BTreeMap<String, String>, DecodeError> {
    let bytes = reader.bytes()?;
    if bytes.len() > TAGS_SIZE_MAX {
        return Err(DecodeError::Value);
    }
    let mut reader = Reader::new(bytes);
    let mut tags = BTreeMap::new();
    while !reader.is_empty() {
        let key = reader.text()?.to_owned();
        tags.insert(key, reader.text()?.to_owned());
    }
    Ok(tags)
}

pub(crate) fn tags_size(tags: &BTreeMap<String, String>) -> usize {
    tags.iter().map(|(key, value)| key.len() + value.len() + 4).sum()
}

pub(crate) fn write_event(event: &UserEvent, to: &mut impl Writer) {
    to.put_u64(event.ltime);
    to.put_u8(u8::from(event.coalesce));
    to.put_bytes(event.name.as_bytes());
    to.put_bytes(&event.payload);
}

pub(crate) fn read_event(reader: &mut Reader<'_>) -> Result<UserEvent, DecodeError> {
    let ltime = reader.u64()?;
    let coalesce = reader.bool()?;
    let name = reader.text()?;
    let payload = reader.bytes()?;
    if name.len() + payload.len() > USER_EVENT_SIZE_MAX || name.contains(char::is_control) {
        return Err(DecodeError::Value);
    }
    Ok(UserEvent {
        ltime,
        name: name.to_owned(),
        payload: Bytes::copy_from_slice(payload),
        coalesce,
    })
}
