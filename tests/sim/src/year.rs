//! A year of two datacenters that `-init` and join tokens have made.
//!
//! The servers are the real ones, every agent's decisions are those of [`authority::renewal`], and the real verifiers
//! judge each connection. The calendar skips a week in each second, while timeouts and pauses keep their lengths.
//! `events.rs` has what happens in a week, and `audit.rs` what must hold.
//!
//! Certificates last 13 weeks, so agents have far fewer attempts to renew one than in production.
//! Keys and signatures come from the system's generator, so a seed repeats its plan, but not each event.
//! The TLS handshake, the files and the backup are not simulated; `tests/cluster/tests/it/identity` runs them.

mod audit;
mod enrollment;
mod events;
mod fleet;
mod keeper;
mod links;
mod machine;
mod operator;

use std::collections::BTreeMap;
use std::time::Duration;

use consensus::sim::Trace;
use rand::{RngExt, SeedableRng};
use rand_chacha::ChaCha8Rng;
use tokio::time::{Instant, sleep};

use self::events::Fault;
use self::fleet::Fleet;
use self::machine::Machine;
use crate::check::Violation;
use crate::network::Network;
use crate::scenario::{self, Failure, Plan};
use crate::world::World;

const LOCKED_OUT: &str = "no rightful agent is locked out";
const BARRED: &str = "a revoked agent receives nothing";

/// The weeks between two audits.
const QUARTER: u64 = 13;

/// The statistics of a year.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct YearReport {
    /// Simulated time from beginning to end, without the weeks that the calendar has skipped.
    pub simulated: Duration,
    /// How often each event has occurred.
    pub cases: BTreeMap<String, u64>,
}

/// The machines, and what the operator knows of them.
struct Year {
    fleet: Fleet,
    /// All that have ever joined, by slot.
    machines: BTreeMap<usize, Machine>,
    next_slot: usize,
    /// The faults that last, each with the week in which it ends.
    faults: Vec<(Fault, u64)>,
    /// The slots of the machines that are gone for good, each with when it went.
    departed: BTreeMap<usize, Instant>,
    /// The slots of those whose departure no leader is certain to have seen.
    unwitnessed: Vec<usize>,
    rng: ChaCha8Rng,
}

/// Runs and checks a year. It has as many weeks as the plan has seconds.
///
/// # Errors
/// Returns the first violated property.
pub fn run_year(plan: Plan) -> Result<YearReport, Box<Failure>> {
    scenario::block_on(plan, async {
        // Keep the seeds apart from those of the other scenarios.
        let mut rng = ChaCha8Rng::seed_from_u64(plan.seed ^ 0x3650_0000_0000_0000);
        let (trace, started_at) = (Trace::begin(), Instant::now());
        let [lan, wan] = [(); 2].map(|()| Network::new(rng.random(), trace.clone()));
        let fleet = Fleet::new(World::new(lan, trace.clone(), plan.prints_trace), wan);
        let (machines, faults, departed, unwitnessed) = Default::default();
        let mut year = Year { fleet, machines, next_slot: 0, faults, departed, unwitnessed, rng };
        let outcome = Box::pin(year.run(plan.length.as_secs())).await;
        let report = YearReport { simulated: started_at.elapsed(), cases: year.fleet.take_cases() };
        for machine in year.machines.values_mut() {
            machine.stop(&year.fleet).await;
        }
        // A violation that an agent has reported is the cause of any later one.
        (year.fleet.world.verdict().and(outcome).map(|()| report), trace.hash().0)
    })
}

impl Year {
    async fn run(&mut self, weeks: u64) -> Result<(), Violation> {
        Box::pin(self.set_up()).await?;
        let kinds = self.draw_events();
        for week in 1..=weeks {
            self.fleet.calendar.skip_week();
            Box::pin(self.end_faults(week)).await?;
            Box::pin(self.let_happen(&kinds)).await?;
            sleep(Duration::from_millis(self.rng.random_range(500..1_500))).await;
            if week.is_multiple_of(QUARTER) && week < weeks {
                Box::pin(self.audit()).await?;
            }
            self.fleet.world.verdict()?;
        }
        Box::pin(self.end_faults(u64::MAX)).await?;
        Box::pin(self.audit()).await?;
        Box::pin(self.audit_tokens()).await
    }

    async fn start(&mut self, slot: usize) -> Result<(), Violation> {
        let machine = self.machines.get_mut(&slot).expect("the slot has a machine");
        Box::pin(machine.start(&self.fleet)).await
    }

    async fn stop(&mut self, slot: usize) {
        let machine = self.machines.get_mut(&slot).expect("the slot has a machine");
        machine.stop(&self.fleet).await;
    }
}
