//! Decodes received datagrams and dispatches their sections.

use std::net::SocketAddr;

use bytes::Bytes;
use tokio::time::Instant;

use super::Pool;
use crate::coordinate::Coordinate;
use crate::legacy::fields::DecodeError;
use crate::legacy::item::Item;
use crate::legacy::packet;
use crate::legacy::packet::Section;
use crate::network::DATAGRAM_SIZE_MAX;

impl Pool {
    /// Handles a received datagram.
    pub(crate) fn handle_datagram(&mut self, now: Instant, from: SocketAddr, bytes: &Bytes) {
        // The socket also passes on memberlist's longer ones.
        if bytes.len() > DATAGRAM_SIZE_MAX {
            return self.reject_packet(now, from, DecodeError::Long);
        }
        let content = match self.envelope.unwrap(bytes) {
            Ok(content) => content,
            Err(error) => return self.reject_packet(now, from, error),
        };
        let sections = match packet::sections(&content) {
            Ok(sections) => sections,
            Err(error) => return self.reject_packet(now, from, error),
        };
        // The sender's coordinate belongs to the ack in the same datagram, whichever comes first.
        let mut coordinate = None;
        for section in &sections {
            if let Section::Item { kind, content } = section {
                match self.handle_item(now, from, *kind, content) {
                    Ok(Some(list_index)) => coordinate = Some(list_index),
                    Ok(None) => {}
                    Err(error) => return self.reject_packet(now, from, error),
                }
            }
        }
        for section in sections {
            if let Section::Core(header) = section {
                self.core_message(now, from, header, coordinate.take());
            }
        }
    }

    pub(super) fn reject_packet(&mut self, now: Instant, from: SocketAddr, error: DecodeError) {
        if error == DecodeError::Label {
            self.stats.foreign_packets += 1;
        } else {
            self.stats.unreadable_packets += 1;
        }
        error.log(now, from, &mut self.key_mismatch_log);
    }

    /// Handles a section of a datagram. Returns the sender's coordinate if the section has it.
    fn handle_item(
        &mut self,
        now: Instant,
        from: SocketAddr,
        kind: u8,
        content: &[u8],
    ) -> Result<Option<Coordinate>, DecodeError> {
        // Most sections are long introductions of members that are known already.
        if self.is_outdated(kind, content) {
            return Ok(None);
        }
        let item = Item::decode(kind, content)?;
        match &item {
            Some(Item::Alive(_)) => self.metrics.alive.increment(1),
            Some(Item::Suspect(_)) => self.metrics.suspect.increment(1),
            Some(Item::Down(_)) => self.metrics.dead.increment(1),
            Some(Item::Leave(_) | Item::User(_)) => self.metrics.record_received(content.len()),
            Some(Item::Nack { .. } | Item::WhoAreYou | Item::Coordinate(_)) | None => {}
        }
        match item {
            Some(Item::Alive(alive)) => {
                let generation = alive.identity.generation;
                self.handle_alive(now, &alive, generation);
            }
            Some(Item::Suspect(suspect)) => self.handle_suspect(now, suspect),
            Some(Item::Down(down)) => {
                self.correct_outdated_down(now, from, down);
                self.handle_down(now, down);
            }
            Some(Item::Leave(leave)) => self.handle_leave(now, leave),
            Some(Item::User(event)) => self.handle_user_event(event),
            Some(Item::Nack { number, target }) => self.handle_nack(number, target),
            Some(Item::WhoAreYou) => self.handle_who_are_you(now, from),
            Some(Item::Coordinate(coordinate)) => return Ok(Some(coordinate)),
            None => {}
        }
        Ok(None)
    }
}
