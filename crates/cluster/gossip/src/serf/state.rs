//! The message of a state exchange: memberlist's members, and Serf's clocks, intents and events.
//!
//! `Known`, `Seen` and `Age` are our own keys, which HashiCorp's agents skip.

use wire::msgpack::{Decoder, Encoder};

use super::fields::Value::{Flag, Ip, Nested, Number, Raw, Text};
use super::fields::{Fields, each, encode, text, write};
use super::message::{Alive, kind, read_event};
use crate::error::DecodeError;
use crate::event::{EventKey, UserEvent};
use crate::id::Id;
use crate::limits::{EVENTS_REMEMBERED, MEMBERS_MAX};
use crate::member_file::Clocks;

/// The first byte of Serf's part.
const SERF_STATE: u8 = 2;

/// The most events in a message. Serf keeps any number for each of its 512 latest times.
const EVENTS_MAX: usize = 8 * EVENTS_REMEMBERED;

/// What memberlist knows of a member. At one incarnation a later variant outdates an earlier one.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum SwimState {
    Alive,
    Suspect,
    Dead,
    Left,
}

impl SwimState {
    fn of(number: u64) -> Result<Self, DecodeError> {
        let all = [Self::Alive, Self::Suspect, Self::Dead, Self::Left];
        all.into_iter().find(|it| *it as u64 == number).ok_or(DecodeError::Value)
    }
}

/// A member in the message.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Node<'a> {
    pub(super) alive: Alive<'a>,
    pub(super) state: SwimState,
    /// The seconds since it has failed or left, if one of our agents tells. An observer also gets the sender's seniority.
    pub(super) age: Option<u64>,
}

/// The version of a member's state that the sender has.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Summary {
    pub(super) id: Id,
    pub(super) incarnation: u32,
    pub(super) state: SwimState,
    pub(super) intent_time: u64,
}

const SUMMARY_SIZE: usize = 21;

/// The header of the message.
#[derive(Debug, Default)]
pub(super) struct Header<'a> {
    pub(super) nodes: u64,
    pub(super) serf_size: u64,
    is_join: bool,
    known: Option<&'a [u8]>,
    seen: &'a [u8],
}

impl<'a> Header<'a> {
    pub(super) fn read(decoder: &mut Decoder<'a>) -> Result<Self, DecodeError> {
        let mut header = Self::default();
        // A limit on the keys keeps the search for the end of a partial message cheap.
        let keys = decoder.map()?.filter(|keys| *keys <= 5).ok_or(DecodeError::Value)?;
        for _ in 0..keys {
            match decoder.raw()? {
                b"Nodes" => header.nodes = decoder.uint()?,
                b"UserStateLen" => header.serf_size = decoder.uint()?,
                b"Join" => header.is_join = decoder.bool()?,
                b"Known" => header.known = Some(decoder.bytes()?),
                b"Seen" => header.seen = decoder.bytes()?,
                _ => drop(decoder.bytes()?),
            }
        }
        if header.nodes > MEMBERS_MAX as u64 + 1 {
            return Err(DecodeError::Value);
        }
        Ok(header)
    }
}

/// A request or response.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct State<'a> {
    pub(super) is_join: bool,
    /// What the response may omit, sorted. `None` from HashiCorp's agents.
    pub(super) known: Option<Vec<Summary>>,
    /// The events that the response may omit, sorted.
    pub(super) seen: Vec<EventKey>,
    pub(super) nodes: Vec<Node<'a>>,
    /// `None` if the message has no part of Serf.
    pub(super) clocks: Option<Clocks>,
    /// The Lamport time of each member's last intent.
    pub(super) intents: Vec<(&'a str, u64)>,
    /// The members that have left.
    pub(super) left: Vec<&'a str>,
    pub(super) events: Vec<UserEvent>,
}

impl<'a> State<'a> {
    /// Decodes the message without its first byte. Members and events that are invalid here are left out.
    pub(super) fn decode(bytes: &'a [u8]) -> Result<Self, DecodeError> {
        let mut decoder = Decoder::new(bytes);
        let header = Header::read(&mut decoder)?;
        let mut state = Self {
            is_join: header.is_join,
            known: header
                .known
                .map(|it| read_sorted(it, MEMBERS_MAX + 1, read_summary))
                .transpose()?,
            seen: read_sorted(header.seen, EVENTS_REMEMBERED, |it: &[u8; 16]| {
                Ok(EventKey { ltime: number(&it[..8]), hash: number(&it[8..]) })
            })?,
            ..Self::default()
        };
        for _ in 0..header.nodes {
            let it = Fields::read(&mut decoder)?;
            if let (Ok(alive), Ok(swim)) = (Alive::of(it.name, &it), SwimState::of(it.state)) {
                state.nodes.push(Node { alive, state: swim, age: it.age.checked_sub(1) });
            }
        }
        match &bytes[decoder.position()..] {
            [] => Ok(state),
            [SERF_STATE, rest @ ..] => state.read_serf(&mut Decoder::new(rest)).map(|()| state),
            _ => Err(DecodeError::Format),
        }
    }

    fn read_serf(&mut self, decoder: &mut Decoder<'a>) -> Result<(), DecodeError> {
        let mut clocks = Clocks::default();
        let within = |count: usize, limit: usize| {
            if count <= limit { Ok(()) } else { Err(DecodeError::Value) }
        };
        clocks.members = Fields::read_with(decoder, |key, decoder| {
            match key {
                b"EventLTime" => clocks.events = decoder.uint()?,
                b"QueryLTime" => clocks.queries = decoder.uint()?,
                b"StatusLTimes" => {
                    for _ in 0..decoder.map()?.unwrap_or_default() {
                        let (name, time) = (text(decoder.bytes()?), decoder.uint()?);
                        self.intents.extend(name.map(|name| (name, time)));
                        within(self.intents.len(), MEMBERS_MAX + 1)?;
                    }
                }
                b"LeftMembers" => each(decoder, |decoder| {
                    self.left.extend(text(decoder.bytes()?));
                    within(self.left.len(), MEMBERS_MAX + 1)
                })?,
                b"Events" => each(decoder, |decoder| {
                    let first = self.events.len();
                    let slot = Fields::read_with(decoder, |key, decoder| {
                        if key == b"Events" {
                            each(decoder, |decoder| {
                                self.events.extend(read_event(0, &Fields::read(decoder)?));
                                within(self.events.len(), EVENTS_MAX)
                            })?;
                        }
                        Ok(key == b"Events")
                    })?;
                    self.events[first..].iter_mut().for_each(|event| event.ltime = slot.ltime);
                    Ok(())
                })?,
                _ => return Ok(false),
            }
            Ok(true)
        })?
        .ltime;
        self.clocks = Some(clocks);
        Ok(())
    }

    pub(super) fn encode(&self) -> Vec<u8> {
        let serf = self.clocks.map(|clocks| self.encode_serf(clocks)).unwrap_or_default();
        let mut known = Vec::with_capacity(SUMMARY_SIZE * self.known.as_ref().map_or(0, Vec::len));
        for it in self.known.iter().flatten() {
            known.extend(it.id.0.to_be_bytes());
            known.extend(it.incarnation.to_be_bytes());
            known.push(it.state as u8);
            known.extend(it.intent_time.to_be_bytes());
        }
        let seen = Vec::from_iter(
            self.seen.iter().flat_map(|it| [it.ltime, it.hash]).flat_map(u64::to_be_bytes),
        );
        let header = [
            ("Nodes", Number(self.nodes.len() as u64)),
            ("UserStateLen", Number(serf.len() as u64)),
            ("Join", Flag(self.is_join)),
            ("Known", Raw(&known)),
            ("Seen", Raw(&seen)),
        ];
        let mut bytes = encode(&[kind::STATE], &header[..if self.known.is_some() { 5 } else { 3 }]);
        for Node { alive: it, state, age } in &self.nodes {
            let fields = [
                ("Name", Text(it.name)),
                ("Addr", Ip(it.address.ip())),
                ("Port", Number(it.address.port().into())),
                ("Meta", Raw(it.meta)),
                ("Incarnation", Number(it.incarnation.into())),
                ("State", Number(*state as u64)),
                ("Vsn", Raw(&it.versions)),
                ("Age", Number(age.map_or(0, |age| age + 1))),
            ];
            write(&mut Encoder::new(&mut bytes), &fields[..7 + usize::from(age.is_some())]);
        }
        bytes.extend(serf);
        bytes
    }

    fn encode_serf(&self, clocks: Clocks) -> Vec<u8> {
        let intents = |out: &mut Encoder<'_>| {
            self.intents.iter().fold(out.map_len(self.intents.len()), |out, (name, time)| {
                out.raw(name.as_bytes()).uint(*time)
            });
        };
        let left = |out: &mut Encoder<'_>| {
            self.left
                .iter()
                .fold(out.array_len(self.left.len()), |out, name| out.raw(name.as_bytes()));
        };
        let events = |out: &mut Encoder<'_>| {
            out.array_len(self.events.len());
            for event in &self.events {
                let one = |out: &mut Encoder<'_>| {
                    write(
                        out.array_len(1),
                        &[("Name", Text(&event.name)), ("Payload", Raw(&event.payload))],
                    )
                };
                write(out, &[("LTime", Number(event.ltime)), ("Events", Nested(&one))]);
            }
        };
        encode(
            &[SERF_STATE],
            &[
                ("LTime", Number(clocks.members)),
                ("StatusLTimes", Nested(&intents)),
                ("LeftMembers", Nested(&left)),
                ("EventLTime", Number(clocks.events)),
                ("Events", Nested(&events)),
                ("QueryLTime", Number(clocks.queries)),
            ],
        )
    }
}

fn number(bytes: &[u8]) -> u64 {
    bytes.iter().fold(0, |number, byte| number << 8 | u64::from(*byte))
}

fn read_summary(it: &[u8; SUMMARY_SIZE]) -> Result<Summary, DecodeError> {
    let incarnation = u32::from_be_bytes([it[8], it[9], it[10], it[11]]);
    Ok(Summary {
        id: Id(number(&it[..8])),
        incarnation,
        state: SwimState::of(it[12].into())?,
        intent_time: number(&it[13..]),
    })
}

fn read_sorted<const N: usize, T: Ord>(
    bytes: &[u8],
    limit: usize,
    read: impl Fn(&[u8; N]) -> Result<T, DecodeError>,
) -> Result<Vec<T>, DecodeError> {
    let (chunks, []) = bytes.as_chunks() else { return Err(DecodeError::Value) };
    let values = chunks.iter().take(limit).map(read).collect::<Result<Vec<_>, _>>()?;
    if values.is_sorted() { Ok(values) } else { Err(DecodeError::Value) }
}
