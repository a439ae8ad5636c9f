//! Judges what the applications have seen.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::net::Ipv4Addr;
use std::time::{Duration, Instant};

use anyhow::{Result, ensure};

use super::lookup::Answer;
use super::traffic::{PAUSE, Seen, What};

/// What an event allows or demands at one agent for a while.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Phase {
    /// The agent doesn't run, so its requests don't count.
    Down,
    /// No server can have answered it.
    Alone,
    /// Only the other machine's instance of this service is certain.
    Unsure(&'static str),
    /// The affected machine's instance of this service must not be served.
    Gone(&'static str),
}

struct Span {
    agent: usize,
    phase: Phase,
    from: Instant,
    until: Option<Instant>,
}

/// The phases of an event. One that isn't ended lasts until the event's end.
#[derive(Default)]
pub(super) struct Phases(Vec<Span>);

impl Phases {
    pub(super) fn begin(&mut self, agent: usize, phase: Phase) {
        self.0.push(Span { agent, phase, from: Instant::now(), until: None });
    }

    pub(super) fn end(&mut self, agent: usize, phase: Phase) {
        for span in self.0.iter_mut().filter(|it| (it.agent, it.phase) == (agent, phase)) {
            span.until.get_or_insert_with(Instant::now);
        }
    }

    /// Whether a phase had begun by `latest`, and had not ended before `earliest`.
    fn spans(&self, agent: usize, phase: Phase, latest: Instant, earliest: Instant) -> bool {
        let mut own = self.0.iter().filter(|it| (it.agent, it.phase) == (agent, phase));
        own.any(|it| it.from <= latest && it.until.is_none_or(|until| earliest <= until))
    }

    /// Adds the faults in the requests of one agent. `machines` are the addresses of the affected one and of the other.
    pub(super) fn judge(
        &self,
        agent: usize,
        seen: &[Seen],
        machines: [Ipv4Addr; 2],
        outcome: &mut Outcome,
    ) {
        let mut wrong = BTreeMap::<&str, Duration>::new();
        for Seen { began, ended, what } in seen {
            let touches = |phase| self.spans(agent, phase, *ended, *began);
            let is_within = |phase| self.spans(agent, phase, *began, *ended);
            match what {
                _ if touches(Phase::Down) => {}
                What::Heartbeat(Ok(())) => {}
                What::Heartbeat(Err(error)) => {
                    outcome.failed_heartbeats += 1;
                    outcome.faults.insert(format!("a heartbeat at c{agent} has failed: {error}"));
                }
                What::Lookup(service, answer) => {
                    let is_right = |Answer { addresses, .. }: &Answer| {
                        if is_within(Phase::Gone(service)) {
                            *addresses == BTreeSet::from([machines[1]])
                        } else if touches(Phase::Unsure(service)) {
                            addresses.contains(&machines[1])
                        } else {
                            *addresses == BTreeSet::from(machines)
                        }
                    };
                    let definite = answer.as_ref().filter(|it| it.is_definite());
                    if !definite.is_some_and(is_right) {
                        *wrong.entry(service).or_default() += *ended - *began + PAUSE;
                        outcome
                            .faults
                            .insert(format!("c{agent} answers {service} with {answer:?}"));
                    }
                    if is_within(Phase::Alone) && definite.is_some_and(|it| !it.is_stale) {
                        outcome.faults.insert(format!("an old answer of c{agent} doesn't say so"));
                    }
                }
            }
        }
        outcome.wrong_lookups = wrong.into_values().fold(outcome.wrong_lookups, Duration::max);
    }
}

/// What the applications have noticed of an event.
#[derive(Debug, Default)]
pub(crate) struct Outcome {
    /// The time for which lookups failed or were wrong, for the worst name at the worst agent.
    pub(crate) wrong_lookups: Duration,
    pub(crate) failed_heartbeats: u32,
    /// The number of living holders that have lost their lock.
    pub(crate) lost_locks: u32,
    /// For a machine that is gone, the times until it has left DNS and until its lock has ended.
    pub(crate) left_dns: Option<Duration>,
    pub(crate) lock_ended: Option<Duration>,
    /// Each way in which an invariant was broken.
    pub(super) faults: BTreeSet<String>,
}

impl Outcome {
    /// Fails if an invariant was broken, or a departure has taken longer than this.
    pub(super) fn check(&self, departure_max: Option<Duration>) -> Result<()> {
        ensure!(self.faults.is_empty(), "{}", Vec::from_iter(self.faults.clone()).join("; "));
        if let Some((took, limit)) = self.left_dns.max(self.lock_ended).zip(departure_max) {
            ensure!(took <= limit, "the departure has taken {took:.1?}, more than {limit:?}");
        }
        Ok(())
    }
}

impl fmt::Display for Outcome {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { wrong_lookups, failed_heartbeats, lost_locks, .. } = self;
        write!(f, "wrong lookups for {wrong_lookups:.1?}, {failed_heartbeats} failed heartbeats")?;
        write!(f, ", {lost_locks} lost locks")?;
        for (what, took) in [("out of DNS", self.left_dns), ("lock ended", self.lock_ended)] {
            took.map_or(Ok(()), |took| write!(f, ", {what} after {took:.1?}"))?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_lookup_is_judged_by_the_phase_in_which_it_was_made() {
        let machines = [1, 2].map(|host| Ipv4Addr::new(10, 0, 0, host));
        let (unsure, gone) = (Phase::Unsure("web"), Phase::Gone("web"));
        for (phase, code, served, is_stale, is_right) in [
            (Phase::Unsure("job"), 0, &machines[..], false, true),
            (Phase::Unsure("job"), 0, &machines[1..], false, false),
            (unsure, 0, &machines[1..], false, true),
            (unsure, 0, &machines[..1], false, false),
            (gone, 0, &machines[..], false, false),
            (gone, 0, &machines[1..], false, true),
            (Phase::Alone, 0, &machines[..], true, true),
            (Phase::Alone, 0, &machines[..], false, false),
            (Phase::Alone, 2, &machines[..], true, false),
            (Phase::Down, 2, &machines[..0], false, true),
        ] {
            let (mut phases, mut outcome) = (Phases::default(), Outcome::default());
            phases.begin(0, phase);
            let answer = Answer { code, addresses: served.iter().copied().collect(), is_stale };
            let (now, what) = (Instant::now(), What::Lookup("web", Some(answer)));
            phases.judge(0, &[Seen { began: now, ended: now, what }], machines, &mut outcome);
            assert_eq!(outcome.check(None).is_ok(), is_right, "{phase:?} {code} {served:?}");
        }
    }
}
