//! Pings on request, which test the UDP path to a member. An unanswered one raises no suspicion.

use foca::{Header, Message};
use tokio::sync::oneshot;

use super::Pool;
use crate::legacy::identity::Id;

/// Maximum number of pings that wait for an ack. Further ones fail.
const PINGS_MAX: usize = 1024;

impl Pool {
    /// Sends a ping. Only a datagram causes a direct ack, so the member's next one completes it whatever its number.
    pub(crate) fn ping(&mut self, id: Id, reply: oneshot::Sender<()>) {
        self.pings.retain(|(_, reply)| !reply.is_closed());
        let Some(entry) = self.entries.get(&id).filter(|_| self.pings.len() < PINGS_MAX) else {
            return;
        };
        let ping = Header {
            src: self.local.identity,
            src_incarnation: self.local.incarnation,
            dst: entry.identity,
            message: Message::Ping(0),
        };
        self.pings.push((id, reply));
        self.send_core_message(&ping, None);
    }

    pub(super) fn complete_pings(&mut self, from: Id) {
        for (_, reply) in self.pings.extract_if(.., |(id, _)| *id == from) {
            // The caller may have stopped waiting.
            let _ = reply.send(());
        }
    }
}
