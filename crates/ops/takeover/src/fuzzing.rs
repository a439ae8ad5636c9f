//! The entry point of the fuzz target.

use crate::ticket::Ticket;
use crate::{Entry, Goal, Log, Observations, Phase, Plan, Run, Seen, next};

/// Reads bytes as a ticket, a plan, and the Raft statistics of one of HashiCorp's servers; for fuzzing.
///
/// Returns whether they are one of these.
#[doc(hidden)]
pub fn fuzz(bytes: &[u8]) -> bool {
    if let Ok(ticket) = Ticket::parse(bytes) {
        assert_eq!(Ticket::parse(ticket.to_json().as_bytes()).ok().as_ref(), Some(&ticket));
        return true;
    }
    if let Ok(plan) = serde_json::from_slice(bytes) {
        decide(&plan);
        return true;
    }
    serde_json::from_slice(bytes).is_ok_and(|statistics| Log::parse(&statistics).is_ok())
}

/// Asks for the next step of a plan, for each goal and phase, and for several states of the old servers.
fn decide(plan: &Plan) {
    let entry = |phase| Entry { phase, index: 1, is_restored: true, plan: Some(plan.clone()) };
    let entries = [Phase::Awaiting, Phase::Serving, Phase::HandedBack].map(entry);
    let leading = Log { is_leader: true, term: plan.servers.term, ..Log::default() };
    for goal in [Goal::Takeover, Goal::Back, Goal::Cancel] {
        for entry in entries.iter().map(Some).chain([None]) {
            for seen in [Seen::Old(leading.clone()), Seen::Listening, Seen::Silent, Seen::Released]
            {
                let servers = plan.servers.all().map(|it| (it.id.clone(), seen.clone())).collect();
                let (run, entry) = (Run::new(goal, 1), entry.cloned());
                next(plan, &Observations { run, entry, servers, ..Observations::default() });
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_seeds_of_the_fuzz_target_are_valid() {
        let seeds: [&[u8]; 3] = [
            include_bytes!("../../../../fuzz/corpus/takeover/ticket"),
            include_bytes!("../../../../fuzz/corpus/takeover/plan"),
            include_bytes!("../../../../fuzz/corpus/takeover/statistics"),
        ];
        assert_eq!(seeds.map(fuzz), [true; 3]);
    }
}
