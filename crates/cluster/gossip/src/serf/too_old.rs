//! Refuses agents of releases before 0.4.0, and names them.
//!
//! They gossip in a format of their own, the *former format*, of which this file reads just a member's record.
//! Agents of 0.4.0 and 0.5.0 send that format too, so only a record without the tag [`OURS`] proves an agent too old.
//! `docs/internals/gossip.md` has the bytes.

use std::collections::BTreeSet;
use std::io::ErrorKind;
use std::net::{IpAddr, SocketAddr};

use tokio::time::Instant;

use super::tags::OURS;
use super::{Join, Pool, Timer};
use crate::error::{DecodeError, SyncError};
use crate::limits::LOG_INTERVAL;
use crate::output::Output;
use crate::published::is_valid_name;

/// The first byte of a frame. No message of memberlist begins with it.
pub(super) const MAGIC: u8 = b'g';

/// The kind of a datagram's section with a ping, or another message of the failure detector.
const PROBE: u8 = 1;

/// The kind of a section with a record, and of the request that begins a state exchange with its sender's.
const RECORD: u8 = 2;

/// The section that asks its receiver for its record. It changes nothing there.
const QUESTION: [u8; 3] = [8, 0, 0];

/// The most agents that the log names in one [`LOG_INTERVAL`].
const NAMED_MAX: usize = 16;

/// The refusal of an agent.
#[derive(Debug, Clone, thiserror::Error)]
#[error(
    "agent '{name}' at {address} runs release 0.3.2 or older, which can't gossip with this \
     release; upgrade it to 0.5.0 first"
)]
pub(crate) struct TooOld {
    name: String,
    address: SocketAddr,
}

/// The joins that wait for a record, and the agents that the log has named.
#[derive(Default)]
pub(super) struct Refusals {
    /// Each with the error of its connection. None waits longer than a probe timeout.
    joins: Vec<(Join, SyncError)>,
    named: BTreeSet<String>,
    named_until: Option<Instant>,
}

/// Returns the frame of a request, if that has the former format: a length of four bytes, and the frame.
///
/// A ping of memberlist also begins with 0, but continues with a map, whose first byte is at least 0x80.
pub(super) fn request_frame(bytes: &[u8]) -> Option<&[u8]> {
    matches!(bytes, [0, ..0x80, _, _, MAGIC, ..]).then(|| &bytes[4..])
}

impl Pool {
    /// Handles a datagram in the former format. Its sender gets no ack.
    pub(super) fn refuse_datagram(&mut self, now: Instant, from: SocketAddr, frame: &[u8]) {
        match self.open_frame(now, from, frame).as_deref() {
            Some([PROBE, ..]) if self.unknown_replies.allows(now) => self.ask_for_record(from),
            Some([RECORD, _, _, record @ ..]) => {
                // Agents also pass on the records of others, and that of this member's earlier run.
                let is_asked = self.refusals.joins.iter().any(|(join, _)| join.to == from);
                let is_sender = |it: &TooOld| {
                    it.address == from || (is_asked && it.address != self.local.address)
                };
                if let Some(agent) = read_record(record).filter(is_sender) {
                    self.end_closed_joins(from, Some(&agent));
                    self.log_too_old(now, &agent);
                }
            }
            _ => {}
        }
    }

    /// Handles a request in the former format. It gets no response.
    pub(super) fn refuse_request(&mut self, now: Instant, from: SocketAddr, frame: &[u8]) {
        if let Some([RECORD, _, record @ ..]) = self.open_frame(now, from, frame).as_deref()
            && let Some(agent) = read_record(record)
        {
            self.log_too_old(now, &agent);
        }
    }

    /// Reports the result of a join. An agent that is too old closes the connection, so after that it is asked first.
    pub(super) fn finish_join(&mut self, now: Instant, join: Join, result: Result<(), SyncError>) {
        use ErrorKind::{BrokenPipe, ConnectionReset, UnexpectedEof};
        match result {
            Err(SyncError::Io(error))
                if matches!(error.kind(), UnexpectedEof | ConnectionReset | BrokenPipe) =>
            {
                self.ask_for_record(join.to);
                self.refusals.joins.push((join, error.into()));
                let until = now + self.config.timing.probe_timeout;
                self.timers.schedule_wall(until, Timer::ClosedJoin(join.to));
            }
            result => self.outputs.push(Output::Joined(join, result)),
        }
    }

    /// Fails the joins that wait for a record from this address.
    pub(super) fn end_closed_joins(&mut self, to: SocketAddr, agent: Option<&TooOld>) {
        for (join, error) in self.refusals.joins.extract_if(.., |(join, _)| join.to == to) {
            let error = agent.cloned().map_or(error, SyncError::TooOld);
            self.outputs.push(Output::Joined(join, Err(error)));
        }
    }

    fn log_too_old(&mut self, now: Instant, agent: &TooOld) {
        let Refusals { named, named_until, .. } = &mut self.refusals;
        if named_until.is_none_or(|until| until <= now) {
            named.clear();
            *named_until = Some(now + LOG_INTERVAL);
        }
        if named.len() < NAMED_MAX && named.insert(agent.name.clone()) {
            tracing::error!("refused a member of the {} pool: {agent}", self.config.kind.name());
        }
    }

    fn ask_for_record(&mut self, to: SocketAddr) {
        let header = self.frame_header();
        let content = match &self.envelope.keyring {
            Some(keyring) => keyring.seal(&mut self.rng, &header, &QUESTION),
            None => [&crc32fast::hash(&QUESTION).to_be_bytes()[..], &QUESTION].concat(),
        };
        self.outputs.push(Output::Send { to, bytes: [header, content].concat().into() });
    }

    /// Returns how the frames of this pool begin.
    fn frame_header(&self) -> Vec<u8> {
        let label = self.config.label.as_bytes();
        let length = u8::try_from(label.len()).unwrap_or(u8::MAX);
        [&[MAGIC, 1, u8::from(self.envelope.keyring.is_some()), length], label].concat()
    }

    /// Returns the content of a frame, or counts it as rejected.
    fn open_frame(&mut self, now: Instant, from: SocketAddr, frame: &[u8]) -> Option<Vec<u8>> {
        let own = self.frame_header();
        let Some((header, rest)) =
            frame.split_at_checked(own.len()).filter(|(header, _)| header[3..] == own[3..])
        else {
            self.stats.foreign_packets += 1;
            return None;
        };
        let content = match (&self.envelope.keyring, rest.split_first_chunk()) {
            _ if header != own => Err(DecodeError::Key),
            (Some(keyring), _) => keyring.open(header, rest).ok_or(DecodeError::Key),
            (None, Some((sum, rest))) if *sum == crc32fast::hash(rest).to_be_bytes() => {
                Ok(rest.to_vec())
            }
            (None, _) => Err(DecodeError::Checksum),
        };
        content.map_err(|error| self.reject_packet(now, from, error)).ok()
    }
}

/// Reads the record at the start of `bytes`. Returns `None` if it is invalid, or if its member also speaks Serf.
pub(super) fn read_record(bytes: &[u8]) -> Option<TooOld> {
    let rest = &mut bytes.get(12..)?;
    let ip = match rest.split_off_first()? {
        4 => IpAddr::from(take::<4>(rest)?),
        6 => IpAddr::from(take::<16>(rest)?),
        _ => return None,
    };
    let address = SocketAddr::new(ip, u16::from_be_bytes(take(rest)?));
    let [.., length] = take::<16>(rest)?;
    let name = str::from_utf8(rest.split_off(..usize::from(length))?).ok()?;
    take::<6>(rest)?;
    let mut tags = take_bytes(rest)?;
    while !tags.is_empty() {
        if take_bytes(&mut tags)? == OURS.as_bytes() {
            return None;
        }
        take_bytes(&mut tags)?;
    }
    is_valid_name(name).then(|| TooOld { name: name.to_owned(), address })
}

fn take<const N: usize>(rest: &mut &[u8]) -> Option<[u8; N]> {
    rest.split_off(..N)?.try_into().ok()
}

/// Takes bytes that follow their length of two bytes.
fn take_bytes<'a>(rest: &mut &'a [u8]) -> Option<&'a [u8]> {
    let length = u16::from_be_bytes(take(rest)?);
    rest.split_off(..usize::from(length))
}
