//! Counts the old answers of an outage, which would otherwise hide it.

use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use model::Text;
use tokio::time::Instant;

use super::{Copies, Interface, Question, lacks_leader};
use crate::Meta;

/// How long old answers are reported after the last one, unless a fresh one follows.
const LINGER: Duration = Duration::from_secs(60);

/// The old answers of a present outage.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct OldAnswers {
    /// The number of reads for DNS.
    pub dns: u64,
    /// The number of reads over HTTP.
    pub http: u64,
    /// The time since the first.
    pub since: Duration,
    /// The greatest age of their data.
    pub oldest: Duration,
}

/// The record behind [`OldAnswers`].
pub(super) struct Outage {
    /// The datacenter of the last old answer; empty for the agent's own.
    datacenter: Text,
    answers: OldAnswers,
    first: Instant,
    last: Instant,
}

impl Copies {
    /// Returns the old answers of the present outage, if there are any.
    pub fn old_answers(&self) -> Option<OldAnswers> {
        let is_silent = self.are_servers_silent();
        let outage = self.0.outage.lock();
        let outage = outage.as_ref().filter(|it| is_silent || it.last.elapsed() < LINGER)?;
        Some(OldAnswers { since: outage.first.elapsed(), ..outage.answers })
    }

    pub(crate) fn count_old_answer(&self, question: Question<'_>, meta: &Meta) {
        let (now, is_silent) = (Instant::now(), self.are_servers_silent());
        let mut outage = self.0.outage.lock();
        let earlier = outage.take().filter(|it| is_silent || now - it.last < LINGER);
        if earlier.is_none() {
            // The file is written when an outage begins.
            self.0.upkeep_due.notify_one();
        }
        let (mut answers, first) = match earlier {
            Some(earlier) => (earlier.answers, earlier.first),
            None => (OldAnswers::default(), now),
        };
        answers.oldest = answers.oldest.max(meta.last_contact);
        match question.accepted.interface {
            Interface::Dns => answers.dns += 1,
            Interface::Http => {
                answers.http += 1;
                metrics::counter!("copies.http_answers").increment(1);
            }
        }
        let datacenter = self.datacenter_key(&question.options.datacenter);
        *outage = Some(Outage { datacenter, answers, first, last: now });
        self.0.awaits_answer.store(true, Relaxed);
    }

    /// Notes an answer of a datacenter's servers. If it is current, their outage is over.
    pub(super) fn note_contact(&self, datacenter: &Text, meta: &Meta) {
        if !self.0.awaits_answer.load(Relaxed) || lacks_leader(meta) {
            return;
        }
        if self.is_local(datacenter) {
            self.0.machines.lock().former = Vec::new();
        }
        let mut outage = self.0.outage.lock();
        outage.take_if(|outage| outage.datacenter == self.datacenter_key(datacenter));
        self.0.awaits_answer.store(outage.is_some(), Relaxed);
    }
}
