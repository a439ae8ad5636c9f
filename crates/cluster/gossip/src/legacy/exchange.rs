//! Requests and responses over connections: full state sync (memberlist's push/pull), probes over TCP, key
//! operations.
//!
//! A sync has two steps. The initiator sends a summary of 24 bytes per member. The other member responds with
//! its newer state and a list of what it wants; the initiator sends that in a second request.

pub(crate) use crate::event::EventKey;
use crate::event::UserEvent;
use crate::handle::KeyOperation;
use crate::keyring::KEYS_MAX;
pub(crate) use crate::keys::KeyResponse;
use crate::legacy::fields::{DecodeError, Reader, Writer};
use crate::legacy::identity::{Id, Identity};
use crate::legacy::item::{Alive, read_event, write_event};

/// Maximum number of user events that a member remembers.
pub(crate) const EVENT_KEYS_MAX: usize = crate::limits::EVENTS_REMEMBERED;

/// Maximum length of a key or error text that is accepted, in bytes.
const TEXT_LENGTH_MAX: usize = 1024;

/// A request to another member.
#[derive(Debug, Clone, PartialEq)]
pub(crate) enum Request {
    /// A probe over TCP.
    Ping,
    /// Begins a full state sync.
    Sync(Box<SyncRequest>),
    /// Sends the state that the other member wanted.
    Push(StateDelta),
    /// Runs an operation on the other member's keyring.
    Keys(KeyOperation),
    /// Reports why the sender's join filter refused the response to its join.
    AbortJoin(String),
}

/// A response to a [`Request`].
#[derive(Debug, Clone, PartialEq)]
pub(crate) enum Response {
    /// Acks a probe, with the member's current identity.
    Pong(Identity),
    /// Response to a sync: newer state, and what the responder wants.
    Sync(Box<SyncResponse>),
    /// The request was accepted.
    Accepted,
    /// The result of a key operation.
    Keys(KeyResponse),
    /// The request was refused; the text says why.
    Refused(String),
}

/// The request that begins a full state sync.
#[derive(Debug, Clone, PartialEq)]
pub(crate) struct SyncRequest {
    /// Whether the sender is joining.
    pub(crate) is_join: bool,
    /// The sender's own state.
    pub(crate) own: Alive,
    pub(crate) clocks: Clocks,
    /// Summaries of all members that the sender knows, itself included.
    pub(crate) members: Vec<Summary>,
    /// The recent user events that the sender has seen.
    pub(crate) events: Vec<EventKey>,
}

/// The response to a [`SyncRequest`].
#[derive(Debug, Clone, PartialEq)]
pub(crate) struct SyncResponse {
    /// The responder's own state.
    pub(crate) own: Alive,
    pub(crate) clocks: Clocks,
    /// Members whose state the responder wants.
    pub(crate) wanted: Vec<Id>,
    pub(crate) wanted_events: Vec<EventKey>,
    pub(crate) delta: StateDelta,
}

/// State that one member has and the other lacks.
#[derive(Debug, Clone, Default, PartialEq)]
pub(crate) struct StateDelta {
    pub(crate) members: Vec<KnownMember>,
    pub(crate) events: Vec<UserEvent>,
}

/// Lamport clocks.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct Clocks {
    pub(crate) member: u64,
    pub(crate) event: u64,
    pub(crate) query: u64,
}

/// The version of a member's state that the sender has.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Summary {
    pub(crate) id: Id,
    pub(crate) version: StateVersion,
}

/// Orders the known states of a member: its SWIM state, and its record.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct StateVersion {
    pub(crate) generation: u32,
    /// 0 if the state is down or left, which is final for the generation whatever the incarnation was.
    pub(crate) incarnation: u16,
    pub(crate) state: SwimState,
    /// The record's generation and revision, and whether the member was forced to leave after it.
    pub(crate) record: (u32, u32, bool),
}

/// SWIM state of a member.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum SwimState {
    Alive,
    Suspect,
    Down,
    Left,
}

/// The full state of a member.
#[derive(Debug, Clone, PartialEq)]
pub(crate) struct KnownMember {
    pub(crate) alive: Alive,
    /// The generation in which the record was made; at most that of the identity.
    pub(crate) record_generation: u32,
    pub(crate) state: SwimState,
    /// Whether the member was forced to leave after that record.
    pub(crate) is_force_left: bool,
    /// Seconds since the member went down.
    pub(crate) age: u32,
}

impl Request {
    pub(crate) fn encode(&self) -> Vec<u8> {
        let mut to = Vec::new();
        match self {
            Self::Ping => to.put_u8(1),
            Self::Sync(compare) => {
                to.put_u8(2);
                to.put_u8(u8::from(compare.is_join));
                compare.own.write(&mut to);
                compare.clocks.write(&mut to);
                to.put_count(compare.members.len());
                for summary in &compare.members {
                    summary.write(&mut to);
                }
                write_keys(&compare.events, &mut to);
            }
            Self::Push(given) => {
                to.put_u8(3);
                given.write(&mut to);
            }
            Self::AbortJoin(reason) => {
                to.put_u8(8);
                to.put_bytes(truncate(reason).as_bytes());
            }
            Self::Keys(operation) => {
                let (tag, key) = match operation {
                    KeyOperation::List => (4, ""),
                    KeyOperation::Install(key) => (5, key.as_str()),
                    KeyOperation::Use(key) => (6, key.as_str()),
                    KeyOperation::Remove(key) => (7, key.as_str()),
                };
                to.put_u8(tag);
                to.put_bytes(truncate(key).as_bytes());
            }
        }
        to
    }

    pub(crate) fn decode(bytes: &[u8]) -> Result<Self, DecodeError> {
        let mut reader = Reader::new(bytes);
        let request = match reader.u8()? {
            1 => Self::Ping,
            2 => Self::Sync(Box::new(SyncRequest {
                is_join: reader.bool()?,
                own: Alive::read(&mut reader)?,
                clocks: Clocks::read(&mut reader)?,
                members: reader.list(Summary::read)?,
                events: reader.list_of(EVENT_KEYS_MAX, read_key)?,
            })),
            3 => Self::Push(StateDelta::read(&mut reader)?),
            tag @ 4..=7 => {
                let key = read_text(&mut reader)?;
                Self::Keys(match tag {
                    4 => KeyOperation::List,
                    5 => KeyOperation::Install(key),
                    6 => KeyOperation::Use(key),
                    _ => KeyOperation::Remove(key),
                })
            }
            8 => Self::AbortJoin(read_text(&mut reader)?),
            _ => return Err(DecodeError::Format),
        };
        reader.end()?;
        Ok(request)
    }
}

impl Response {
    pub(crate) fn encode(&self) -> Vec<u8> {
        let mut to = Vec::new();
        match self {
            Self::Pong(identity) => {
                to.put_u8(1);
                identity.write(&mut to);
            }
            Self::Sync(compared) => {
                to.put_u8(2);
                compared.own.write(&mut to);
                compared.clocks.write(&mut to);
                to.put_count(compared.wanted.len());
                for id in &compared.wanted {
                    to.put_u64(id.0);
                }
                write_keys(&compared.wanted_events, &mut to);
                compared.delta.write(&mut to);
            }
            Self::Accepted => to.put_u8(3),
            Self::Keys(response) => {
                to.put_u8(4);
                to.put_bytes(truncate(&response.error).as_bytes());
                to.put_count(response.keys.len());
                for key in &response.keys {
                    to.put_bytes(truncate(key).as_bytes());
                }
            }
            Self::Refused(reason) => {
                to.put_u8(5);
                to.put_bytes(truncate(reason).as_bytes());
            }
        }
        to
    }

    pub(crate) fn decode(bytes: &[u8]) -> Result<Self, DecodeError> {
        let mut reader = Reader::new(bytes);
        let response = match reader.u8()? {
            1 => Self::Pong(Identity::read(&mut reader)?),
            2 => Self::Sync(Box::new(SyncResponse {
                own: Alive::read(&mut reader)?,
                clocks: Clocks::read(&mut reader)?,
                wanted: reader.list(|reader| Ok(Id(reader.u64()?)))?,
                wanted_events: reader.list_of(EVENT_KEYS_MAX, read_key)?,
                delta: StateDelta::read(&mut reader)?,
            })),
            3 => Self::Accepted,
            4 => Self::Keys(KeyResponse {
                error: read_text(&mut reader)?,
                keys: reader.list_of(KEYS_MAX, read_text)?,
            }),
            5 => Self::Refused(read_text(&mut reader)?),
            _ => return Err(DecodeError::Format),
        };
        reader.end()?;
        Ok(response)
    }
}

impl StateDelta {
    fn write(&self, to: &mut impl Writer) {
        to.put_count(self.members.len());
        for member in &self.members {
            member.alive.write(to);
            to.put_u32(member.record_generation);
            to.put_u8(member.state.code());
            to.put_u8(u8::from(member.is_force_left));
            to.put_u32(member.age);
        }
        to.put_count(self.events.len());
        for event in &self.events {
            write_event(event, to);
        }
    }

    fn read(reader: &mut Reader<'_>) -> Result<Self, DecodeError> {
        Ok(Self {
            members: reader.list(|reader| {
                Ok(KnownMember {
                    alive: Alive::read(reader)?,
                    record_generation: reader.u32()?,
                    state: SwimState::read(reader)?,
                    is_force_left: reader.bool()?,
                    age: reader.u32()?,
                })
            })?,
            events: reader.list(read_event)?,
        })
    }
}

impl Clocks {
    fn write(self, to: &mut impl Writer) {
        to.put_u64(self.member);
        to.put_u64(self.event);
        to.put_u64(self.query);
    }

    fn read(reader: &mut Reader<'_>) -> Result<Self, DecodeError> {
        Ok(Self { member: reader.u64()?, event: reader.u64()?, query: reader.u64()? })
    }
}

impl SwimState {
    /// Whether this state is final for the generation.
    pub(crate) const fn is_end(self) -> bool {
        matches!(self, Self::Down | Self::Left)
    }

    const fn code(self) -> u8 {
        match self {
            Self::Alive => 0,
            Self::Suspect => 1,
            Self::Down => 2,
            Self::Left => 3,
        }
    }

    fn read(reader: &mut Reader<'_>) -> Result<Self, DecodeError> {
        Ok(match reader.u8()? {
            0 => Self::Alive,
            1 => Self::Suspect,
            2 => Self::Down,
            3 => Self::Left,
            _ => return Err(DecodeError::Value),
        })
    }
}

impl StateVersion {
    pub(crate) const fn new(
        generation: u32,
        incarnation: u16,
        swim_state: SwimState,
        record: (u32, u32, bool),
    ) -> Self {
        let is_over = swim_state.is_end();
        Self {
            generation,
            incarnation: if is_over { 0 } else { incarnation },
            state: swim_state,
            record,
        }
    }

    /// The order of SWIM states: later generations win, then final states, then later incarnations, then the
    /// worse state.
    fn swim_order(&self) -> (u32, bool, u16, SwimState) {
        (self.generation, self.state.is_end(), self.incarnation, self.state)
    }

    /// Whether any part of this version is newer than the other's. This may hold in both directions at once.
    pub(crate) fn is_partly_later_than(&self, other: &Self) -> bool {
        self.swim_order() > other.swim_order() || self.record > other.record
    }
}

impl Summary {
    fn write(&self, to: &mut impl Writer) {
        let version = &self.version;
        to.put_u64(self.id.0);
        to.put_u32(version.generation);
        to.put_u16(version.incarnation);
        to.put_u8(version.state.code());
        to.put_u32(version.record.0);
        to.put_u32(version.record.1);
        to.put_u8(u8::from(version.record.2));
    }

    fn read(reader: &mut Reader<'_>) -> Result<Self, DecodeError> {
        let id = Id(reader.u64()?);
        let generation = reader.u32()?;
        let incarnation = reader.u16()?;
        let swim_state = SwimState::read(reader)?;
        let record = (reader.u32()?, reader.u32()?, reader.bool()?);
        Ok(Self { id, version: StateVersion::new(generation, incarnation, swim_state, record) })
    }
}

fn write_keys(keys: &[EventKey], to: &mut impl Writer) {
    to.put_count(keys.len());
    for key in keys {
        to.put_u64(key.ltime);
        to.put_u64(key.hash);
    }
}

fn read_key(reader: &mut Reader<'_>) -> Result<EventKey, DecodeError> {
    Ok(EventKey { ltime: reader.u64()?, hash: reader.u64()? })
}

fn read_text(reader: &mut Reader<'_>) -> Result<String, DecodeError> {
    let text = reader.text()?;
    if text.len() > TEXT_LENGTH_MAX {
        return Err(DecodeError::Value);
    }
    Ok(text.to_owned())
}

fn truncate(text: &str) -> &str {
    &text[..text.floor_char_boundary(TEXT_LENGTH_MAX)]
}
