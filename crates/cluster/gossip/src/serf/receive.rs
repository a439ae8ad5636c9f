//! Dispatches what arrives, and the messages in datagrams.

use std::net::SocketAddr;

use tokio::time::Instant;

use super::envelope::{Envelope, split};
use super::message::{Message, kind};
use super::state::State;
use super::tags::Record;
use super::{Framing, Pool, queries};
use crate::config::Config;
use crate::error::DecodeError;
use crate::id::Id;
use crate::network::Incoming;

impl Pool {
    pub(crate) fn handle_incoming(&mut self, now: Instant, arrival: Incoming) {
        match arrival {
            _ if self.is_withdrawn => {}
            Incoming::Datagram { from, bytes } => self.handle_datagram(now, from, &bytes),
            Incoming::Request { from, bytes, reply } => {
                self.handle_request(now, from, &bytes, reply, None)
            }
        }
    }

    pub(super) fn handle_datagram(&mut self, now: Instant, from: SocketAddr, bytes: &[u8]) {
        let handled = self.envelope.unwrap_datagram(bytes).and_then(|content| {
            // One invalid message doesn't spoil the others.
            split(&content)?
                .into_iter()
                .map(|it| self.handle_message(now, from, it))
                .fold(Ok(()), Result::and)
        });
        if let Err(error) = handled {
            self.reject_packet(now, from, error);
        }
    }

    pub(super) fn reject_packet(&mut self, now: Instant, from: SocketAddr, error: DecodeError) {
        self.stats.unreadable_packets += 1;
        error.log(now, from, &mut self.logs.key_mismatch);
    }

    fn handle_message(
        &mut self,
        now: Instant,
        from: SocketAddr,
        bytes: &[u8],
    ) -> Result<(), DecodeError> {
        if bytes.first() == Some(&kind::SERF) {
            self.metrics.record_received(bytes.len());
        }
        match Message::decode(bytes)?.ok_or(DecodeError::Format)? {
            Message::Ping { sequence, name, source } if self.is_addressee(name) => {
                self.handle_ping(now, from, sequence, source)
            }
            Message::IndirectPing { sequence, name, wants_nack, target, source } => {
                self.handle_indirect_ping(
                    now,
                    (from, source),
                    (Id::of(name), target),
                    sequence,
                    wants_nack,
                );
            }
            Message::Ack { sequence, coordinate } => self.handle_ack(now, sequence, coordinate),
            Message::Nack { sequence } => self.handle_nack(sequence),
            Message::Alive(alive) => {
                self.metrics.alive.increment(1);
                // HashiCorp's agents gossip to the address of a former member, which this one may have taken.
                let may_enter = self.config.gate.is_none()
                    || self.members.has_hashicorp()
                    || self.members.is_at(from);
                self.handle_alive(now, Id::of(alive.name), &alive, may_enter);
            }
            Message::Suspect(suspect) => {
                self.metrics.suspect.increment(1);
                self.correct_accuser(now, from, suspect);
                self.handle_suspect(now, suspect);
            }
            Message::Dead(dead) => {
                self.metrics.dead.increment(1);
                self.correct_accuser(now, from, dead);
                self.handle_dead(now, dead);
            }
            Message::Leave { ltime, name, prune } => {
                self.handle_leave_intent(now, ltime, name, prune)
            }
            Message::Join { ltime, name } => self.handle_join_intent(now, ltime, name, true),
            Message::Event(event) => self.handle_event(event),
            Message::Query(query) => self.handle_query(&query, bytes),
            Message::Response { ltime, id, from, payload } => {
                self.handle_query_response((ltime, id), from, payload)
            }
            relay @ Message::Relay { to, .. } if self.members.is_at(to) => self.send(to, &[relay]),
            Message::Ping { .. } | Message::Relay { .. } | Message::Error(_) => {}
        }
        Ok(())
    }

    pub(super) fn is_addressee(&self, name: &str) -> bool {
        name.is_empty() || name == self.config.name
    }
}

/// Decodes bytes without encryption as a datagram, and as the content of a connection. For the fuzzer.
pub fn decode_any(bytes: &[u8]) {
    let envelope = Envelope::new(&Config::new("a", SocketAddr::from(([0; 4], 0)), ""));
    let content = envelope.unwrap_datagram(bytes).unwrap_or_default();
    for message in split(&content).unwrap_or_default() {
        match Message::decode(message) {
            Ok(Some(Message::Alive(alive))) => drop(Record::of(&alive)),
            Ok(Some(Message::Response { payload, .. })) => {
                drop(queries::decode_key_response(payload))
            }
            _ => {}
        }
    }
    let mut framing = Framing::default();
    let _ = framing.length(&bytes[..bytes.len() / 2]).and_then(|_| framing.length(bytes));
    if let Ok([kind::STATE, rest @ ..]) = envelope.unwrap_stream(bytes).as_deref() {
        let _ = State::decode(rest);
    }
}
