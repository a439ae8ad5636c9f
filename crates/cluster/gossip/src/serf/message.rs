//! The messages of memberlist and Serf that fit into a datagram.

use std::net::SocketAddr;

use bytes::Bytes;
use wire::msgpack::{Decoder, Encoder};

use super::fields::Value::{Flag, Float, Ip, Nested, Number, Raw, Text};
use super::fields::{Fields, address, each, encode, narrow, text};
use crate::config::TAGS_SIZE_MAX;
use crate::coordinate::{Coordinate, DIMENSIONS};
use crate::error::DecodeError;
use crate::event::UserEvent;
use crate::published::is_valid_name;

/// The first bytes of memberlist's messages.
pub(super) mod kind {
    pub(crate) const PING: u8 = 0;
    pub(crate) const INDIRECT_PING: u8 = 1;
    pub(crate) const ACK: u8 = 2;
    pub(crate) const SUSPECT: u8 = 3;
    pub(crate) const ALIVE: u8 = 4;
    pub(crate) const DEAD: u8 = 5;
    pub(crate) const STATE: u8 = 6;
    pub(crate) const COMPOUND: u8 = 7;
    pub(crate) const SERF: u8 = 8;
    pub(crate) const COMPRESSED: u8 = 9;
    pub(crate) const ENCRYPTED: u8 = 10;
    pub(crate) const NACK: u8 = 11;
    pub(crate) const CHECKSUM: u8 = 12;
    pub(crate) const ERROR: u8 = 13;
}

/// The second bytes of Serf's messages.
const LEAVE: u8 = 0;
const JOIN: u8 = 1;
const EVENT: u8 = 3;
const QUERY: u8 = 4;
const RESPONSE: u8 = 5;
const RELAY: u8 = 9;

/// The first byte of a coordinate in an ack.
const COORDINATE_VERSION: u8 = 1;

/// The flag of a query that is not passed on.
const NO_BROADCAST: u64 = 2;

/// Serf's limit for an encoded event or query. Consul keeps its events within 512 bytes.
const BROADCAST_SIZE_MAX: usize = 1024;

/// A statement that a member is alive.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Alive<'a> {
    pub(super) name: &'a str,
    pub(super) address: SocketAddr,
    pub(super) incarnation: u32,
    /// The encoded tags. A member refutes any other bytes than its own, so they are passed on unchanged.
    pub(super) meta: &'a [u8],
    pub(super) versions: [u8; 6],
}

impl<'a> Alive<'a> {
    pub(super) fn of(name: &'a [u8], fields: &Fields<'a>) -> Result<Self, DecodeError> {
        let name = text(name)?;
        if !is_valid_name(name) || fields.meta.len() > TAGS_SIZE_MAX {
            return Err(DecodeError::Value);
        }
        Ok(Self {
            name,
            address: address(fields.address, fields.port)?,
            incarnation: narrow(fields.incarnation)?,
            meta: fields.meta,
            versions: fields.versions.first_chunk().copied().unwrap_or_default(),
        })
    }
}

/// A statement that a member is suspected or dead. One that leaves reports its own death.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Accusation<'a> {
    pub(super) name: &'a str,
    pub(super) incarnation: u32,
    pub(super) from: &'a str,
}

/// A request to all members.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Query<'a> {
    pub(super) ltime: u64,
    pub(super) id: u32,
    pub(super) source: SocketAddr,
    pub(super) name: &'a str,
    pub(super) payload: &'a [u8],
    pub(super) is_broadcast: bool,
}

/// A message.
#[derive(Debug, Clone, PartialEq)]
pub(super) enum Message<'a> {
    /// A probe of the member `name`. Consul 0.7.1 names no source.
    Ping {
        sequence: u32,
        name: &'a str,
        source: Option<SocketAddr>,
    },
    /// A request to probe another member.
    IndirectPing {
        sequence: u32,
        name: &'a str,
        wants_nack: bool,
        target: SocketAddr,
        source: Option<SocketAddr>,
    },
    Ack {
        sequence: u32,
        coordinate: Option<Coordinate>,
    },
    Nack {
        sequence: u32,
    },
    Alive(Alive<'a>),
    Suspect(Accusation<'a>),
    Dead(Accusation<'a>),
    /// A refusal, on a connection.
    Error(&'a str),
    Leave {
        ltime: u64,
        name: &'a str,
        prune: bool,
    },
    Join {
        ltime: u64,
        name: &'a str,
    },
    Event(UserEvent),
    Query(Query<'a>),
    Response {
        ltime: u64,
        id: u32,
        from: &'a str,
        payload: &'a [u8],
    },
    /// A response to pass on.
    Relay {
        to: SocketAddr,
        response: &'a [u8],
    },
}

impl<'a> Message<'a> {
    /// Decodes a message; `None` if its type is unknown.
    pub(super) fn decode(bytes: &'a [u8]) -> Result<Option<Self>, DecodeError> {
        let (first, rest) = bytes.split_first().ok_or(DecodeError::Short)?;
        let read = || Fields::read(&mut Decoder::new(rest));
        let source = |it: &Fields<'_>| address(it.source_address, it.source_port).ok();
        let accusation = |it: Fields<'a>| -> Result<_, DecodeError> {
            Ok(Accusation {
                name: text(it.node)?,
                incarnation: narrow(it.incarnation)?,
                from: text(it.from)?,
            })
        };
        Ok(Some(match *first {
            kind::PING => {
                let it = read()?;
                Self::Ping {
                    sequence: narrow(it.sequence)?,
                    name: text(it.node)?,
                    source: source(&it),
                }
            }
            kind::INDIRECT_PING => {
                let it = read()?;
                let (sequence, name, target) =
                    (narrow(it.sequence)?, text(it.node)?, address(it.target, it.port)?);
                Self::IndirectPing {
                    sequence,
                    name,
                    wants_nack: it.nack,
                    target,
                    source: source(&it),
                }
            }
            kind::ACK => {
                let it = read()?;
                Self::Ack {
                    sequence: narrow(it.sequence)?,
                    coordinate: read_coordinate(it.payload).ok(),
                }
            }
            kind::NACK => Self::Nack { sequence: narrow(read()?.sequence)? },
            kind::ALIVE => {
                let it = read()?;
                Self::Alive(Alive::of(it.node, &it)?)
            }
            kind::SUSPECT => Self::Suspect(accusation(read()?)?),
            kind::DEAD => Self::Dead(accusation(read()?)?),
            kind::ERROR => Self::Error(text(read()?.error)?),
            kind::SERF => return Self::decode_serf(rest),
            _ => return Ok(None),
        }))
    }

    fn decode_serf(bytes: &'a [u8]) -> Result<Option<Self>, DecodeError> {
        let (first, rest) = bytes.split_first().ok_or(DecodeError::Short)?;
        let (mut decoder, mut destination) = (Decoder::new(rest), Fields::default());
        let it = Fields::read_with(&mut decoder, |key, decoder| {
            if key == b"DestAddr" {
                destination = Fields::read(decoder)?;
            }
            Ok(key == b"DestAddr")
        })?;
        let ltime = it.ltime;
        Ok(Some(match *first {
            LEAVE => Self::Leave { ltime, name: text(it.node)?, prune: it.prune },
            JOIN => Self::Join { ltime, name: text(it.node)? },
            EVENT => Self::Event(read_event(ltime, &it)?),
            QUERY if bytes.len() > BROADCAST_SIZE_MAX => return Err(DecodeError::Value),
            QUERY => Self::Query(Query {
                ltime,
                id: narrow(it.id)?,
                source: address(it.address, it.port)?,
                name: text(it.name)?,
                payload: it.payload,
                is_broadcast: it.flags & NO_BROADCAST == 0,
            }),
            RESPONSE => Self::Response {
                ltime,
                id: narrow(it.id)?,
                from: text(it.from)?,
                payload: it.payload,
            },
            RELAY => match &rest[decoder.position()..] {
                response @ [RESPONSE, ..] => {
                    Self::Relay { to: address(destination.ip, destination.port)?, response }
                }
                _ => return Err(DecodeError::Value),
            },
            _ => return Ok(None),
        }))
    }

    /// Encodes a message of the member `sender`. A relayed response is encoded for its last hop.
    pub(super) fn encode(&self, sender: &str) -> Vec<u8> {
        let source = |at: Option<SocketAddr>| {
            let fields = at.map(|at| {
                [
                    ("SourceAddr", Ip(at.ip())),
                    ("SourcePort", Number(at.port().into())),
                    ("SourceNode", Text(sender)),
                ]
            });
            fields.into_iter().flatten()
        };
        let number = |value: u32| Number(value.into());
        let accuse = |kind: u8, it: &Accusation<'_>| {
            encode(
                &[kind],
                &[
                    ("Incarnation", number(it.incarnation)),
                    ("Node", Text(it.name)),
                    ("From", Text(it.from)),
                ],
            )
        };
        match *self {
            Self::Ping { sequence, name, source: at } => {
                let own = [("SeqNo", number(sequence)), ("Node", Text(name))];
                encode(&[kind::PING], &Vec::from_iter(own.into_iter().chain(source(at))))
            }
            Self::IndirectPing { sequence, name, wants_nack, target, source: at } => {
                let own = [
                    ("SeqNo", number(sequence)),
                    ("Target", Ip(target.ip())),
                    ("Port", Number(target.port().into())),
                    ("Node", Text(name)),
                    ("Nack", Flag(wants_nack)),
                ];
                encode(&[kind::INDIRECT_PING], &Vec::from_iter(own.into_iter().chain(source(at))))
            }
            Self::Ack { sequence, coordinate: None } => {
                encode(&[kind::ACK], &[("SeqNo", number(sequence))])
            }
            Self::Ack { sequence, coordinate: Some(ref it) } => encode(
                &[kind::ACK],
                &[("SeqNo", number(sequence)), ("Payload", Raw(&write_coordinate(it)))],
            ),
            Self::Nack { sequence } => encode(&[kind::NACK], &[("SeqNo", number(sequence))]),
            Self::Alive(it) => encode(
                &[kind::ALIVE],
                &[
                    ("Incarnation", number(it.incarnation)),
                    ("Node", Text(it.name)),
                    ("Addr", Ip(it.address.ip())),
                    ("Port", Number(it.address.port().into())),
                    ("Meta", Raw(it.meta)),
                    ("Vsn", Raw(&it.versions)),
                ],
            ),
            Self::Suspect(it) => accuse(kind::SUSPECT, &it),
            Self::Dead(it) => accuse(kind::DEAD, &it),
            Self::Error(reason) => encode(&[kind::ERROR], &[("Error", Text(reason))]),
            Self::Leave { ltime, name, prune } => encode(
                &[kind::SERF, LEAVE],
                &[("LTime", Number(ltime)), ("Node", Text(name)), ("Prune", Flag(prune))],
            ),
            Self::Join { ltime, name } => {
                encode(&[kind::SERF, JOIN], &[("LTime", Number(ltime)), ("Node", Text(name))])
            }
            Self::Event(ref it) => encode(
                &[kind::SERF, EVENT],
                &[
                    ("LTime", Number(it.ltime)),
                    ("Name", Text(&it.name)),
                    ("Payload", Raw(&it.payload)),
                    ("CC", Flag(it.coalesce)),
                ],
            ),
            Self::Query(it) => encode(
                &[kind::SERF, QUERY],
                &[
                    ("LTime", Number(it.ltime)),
                    ("ID", number(it.id)),
                    ("Addr", Ip(it.source.ip())),
                    ("Port", Number(it.source.port().into())),
                    ("SourceNode", Text(sender)),
                    ("Flags", Number(if it.is_broadcast { 0 } else { NO_BROADCAST })),
                    // Serf doesn't respond later than this after a query has arrived.
                    ("Timeout", Number(30_000_000_000)),
                    ("Name", Text(it.name)),
                    ("Payload", Raw(it.payload)),
                ],
            ),
            Self::Response { ltime, id, from, payload } => encode(
                &[kind::SERF, RESPONSE],
                &[
                    ("LTime", Number(ltime)),
                    ("ID", number(id)),
                    ("From", Text(from)),
                    ("Payload", Raw(payload)),
                ],
            ),
            Self::Relay { response, .. } => [&[kind::SERF], response].concat(),
        }
    }
}

pub(super) fn read_event(ltime: u64, fields: &Fields<'_>) -> Result<UserEvent, DecodeError> {
    let name = text(fields.name)?;
    if name.len() + fields.payload.len() > BROADCAST_SIZE_MAX || name.contains(char::is_control) {
        return Err(DecodeError::Value);
    }
    let payload = Bytes::copy_from_slice(fields.payload);
    Ok(UserEvent { ltime, name: name.to_owned(), payload, coalesce: fields.coalesce })
}

fn read_coordinate(payload: &[u8]) -> Result<Coordinate, DecodeError> {
    let mut decoder =
        Decoder::new(payload.strip_prefix(&[COORDINATE_VERSION]).ok_or(DecodeError::Format)?);
    let mut it = Coordinate {
        vec: Vec::with_capacity(DIMENSIONS),
        error: 0.0,
        adjustment: 0.0,
        height: 0.0,
    };
    decoder.fields(&["Vec", "Error", "Adjustment", "Height"], |decoder, field| {
        match field {
            0 => each(decoder, |decoder| Ok(decoder.f64().map(|part| it.vec.push(part))?))?,
            1 => it.error = decoder.f64()?,
            2 => it.adjustment = decoder.f64()?,
            _ => it.height = decoder.f64()?,
        }
        Ok::<_, DecodeError>(())
    })?;
    it.check().map(|()| it).map_err(|_| DecodeError::Value)
}

fn write_coordinate(it: &Coordinate) -> Vec<u8> {
    let parts = |out: &mut Encoder<'_>| {
        it.vec.iter().fold(out.array_len(it.vec.len()), |out, part| out.f64(*part));
    };
    let fields = [
        ("Vec", Nested(&parts)),
        ("Error", Float(it.error)),
        ("Adjustment", Float(it.adjustment)),
        ("Height", Float(it.height)),
    ];
    encode(&[COORDINATE_VERSION], &fields)
}
