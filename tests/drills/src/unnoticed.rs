//! The command `unnoticed`: applications at two client agents look up names, send heartbeats and hold locks through an event.
//!
//! It checks these invariants:
//!
//! 1. Through the restart of any agent, no healthy instance leaves DNS, and no lock ends. A stopped machine leaves at once.
//! 2. DNS answers without servers, also after the agent's restart, and heartbeats are accepted.
//! 3. Reads, renewals and revoked tokens are never served from old state. Nor are unknown names, or instances that fail here.
//! 4. Old answers say so, and show in a metric, in `consul status` and in the doctor.
//! 5. A dead holder loses its lock, also if its machine reboots quickly.
//!
//! The page of benchmarks runs the same events with HashiCorp's program.

mod events;
pub(crate) mod lookup;
mod outage;
pub(crate) mod testbed;
mod traffic;
mod verdict;

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::Path;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::time::Instant;

use anyhow::{Context, Result, anyhow, ensure};
use harness::namespace;
use xtask::arguments::{Arguments, unknown_name};
use xtask::build_for_host;

pub(crate) use self::events::{EVENTS, Event};
pub(crate) use self::testbed::Maker;
use self::testbed::{Layout, Testbed};
pub(crate) use self::verdict::Outcome;

/// The number of clusters that run at once. They mostly wait.
const JOBS: usize = 8;

/// The clusters of `--ci`, each with its events in turn. Nothing in them has to be quick.
const CI: [(Layout, &[Event]); 3] = [
    (
        Layout { is_timed: false, detects_failures: false, ..PRODUCTION },
        &[events::RESTART, events::CRASH, events::ROLLING, events::REBOOT, events::SHUTDOWN],
    ),
    (Layout { servers: 1, is_timed: false, ..PRODUCTION }, &[events::EVENTFUL_OUTAGE]),
    (Layout { servers: 1, is_timed: false, ..PRODUCTION }, &[events::MACHINE_DEAD]),
];

pub(crate) const PRODUCTION: Layout =
    Layout { servers: 3, is_timed: true, detects_failures: true, is_unattended: false };
pub(crate) const UNATTENDED: Layout = Layout { is_unattended: true, ..PRODUCTION };

pub(crate) fn unnoticed(mut arguments: Arguments) -> Result<()> {
    let (is_ci, binary) = (arguments.switch("--ci"), arguments.path("--binary")?);
    let (names, known) = (arguments.operands()?, EVENTS.each_ref().map(|event| event.name));
    if let Some(name) = names.iter().find(|name| !known.contains(&name.as_str())) {
        return Err(unknown_name(name, &known));
    }
    ensure!(!is_ci || names.is_empty(), "--ci has its own events");
    let program = binary.map_or_else(build_for_host, Ok)?;
    ensure!(program.is_file(), "{} is not a file", program.display());
    if !namespace::enter()? {
        return Ok(());
    }
    let named = EVENTS.iter().filter(|it| names.is_empty() || names.iter().any(|n| n == it.name));
    let alone = named.map(|event| (PRODUCTION, std::slice::from_ref(event)));
    let clusters = if is_ci { CI.to_vec() } else { alone.collect() };
    let passed = side_by_side(&clusters, |(layout, events)| {
        let checked = catch_unwind(AssertUnwindSafe(|| check(&program, *layout, events)));
        let checked = checked.unwrap_or_else(|_| Err(anyhow!("a panic")));
        checked.inspect_err(|error| println!("FAILED {error:#}")).is_ok()
    });
    let failed = passed.iter().filter(|it| !**it).count();
    ensure!(failed == 0, "applications have noticed in {failed} of {} clusters", passed.len());
    Ok(())
}

/// Runs events in one cluster of this program, up to the first that breaks an invariant.
fn check(program: &Path, layout: Layout, events: &[Event]) -> Result<()> {
    let began = Instant::now();
    let mut testbed = Testbed::start(program, Maker::Ours, layout)?;
    for event in events {
        let checked = event.run(&mut testbed).and_then(|outcome| {
            println!("{:15} after {:2.0?}: {outcome}", event.name, began.elapsed());
            outcome.check(event.departure_max.filter(|_| layout.is_timed))
        });
        checked.with_context(|| format!("{}\n{}", testbed.cluster.logs(), event.name))?;
    }
    Ok(())
}

/// Runs an event in a cluster of its own, with the default timing.
pub(crate) fn measure(program: &Path, maker: Maker, event: &Event) -> Result<Outcome> {
    event.run(&mut Testbed::start(program, maker, PRODUCTION)?).context(event.name)
}

/// Does the work for [`JOBS`] items at a time, in their order. The results are in any order.
pub(crate) fn side_by_side<I: Sync, T: Send>(items: &[I], work: impl Fn(&I) -> T + Sync) -> Vec<T> {
    let next = AtomicUsize::new(0);
    let take = || std::iter::from_fn(|| items.get(next.fetch_add(1, Relaxed)));
    std::thread::scope(|scope| {
        let spawn = |_| scope.spawn(|| Vec::from_iter(take().map(&work)));
        let threads = Vec::from_iter((0..JOBS).map(spawn)).into_iter();
        threads.flat_map(|it| it.join().unwrap_or_else(|p| std::panic::resume_unwind(p))).collect()
    })
}
