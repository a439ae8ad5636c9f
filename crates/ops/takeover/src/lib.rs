//! The state machine that takes over a cluster of HashiCorp's, and hands it back.
//!
//! A driver repeats three things: it observes the servers, asks [`next`] for a step, and executes that. The decisions read no clock
//! and open no connection, so a test can enumerate interruptions and restarts. `docs/internals/takeover.md` has the reasoning.

mod back;
mod freeze;
mod fuzzing;
pub mod guards;
mod in_place;
mod merge;
mod new_machines;
mod observations;
mod plan;
pub mod raft_directory;
mod standing;
mod step;
pub mod ticket;

#[doc(hidden)]
pub use fuzzing::fuzz;
pub use observations::{Entry, Goal, Log, LogError, Observations, Phase, Run, Seen};
pub use plan::{Plan, Server, Servers, Stage, WayBack, Witness, names};
pub use standing::{Outcome, Situation};
pub use step::{Step, Wait};

/// Returns what to do next.
///
/// The driver must begin each observation after the preceding step has ended, because the decisions rely on that order. The only
/// exceptions are the steps that say so.
pub fn next(plan: &Plan, seen: &Observations) -> Step {
    let merged = merge::merged(plan, seen);
    if merged != *plan {
        return Step::record(merged);
    }
    match (seen.run.goal, plan.is_in_place) {
        (Goal::Takeover, true) => in_place::next(plan, seen),
        (Goal::Takeover, false) => new_machines::next(plan, seen),
        (Goal::Back, _) => back::next(plan, seen),
        (Goal::Cancel, _) => back::cancel(plan, seen),
    }
}
