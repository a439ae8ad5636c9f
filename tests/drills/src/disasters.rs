//! The command `drill`: a cluster from the manual's commands loses all its servers again and again, under constant writes,
//! and the manual's commands rebuild it from an S3 server.
//!
//! It has these targets:
//!
//! | measure | target |
//! | --- | --- |
//! | age of the oldest acknowledged write that was lost, at the moment of the disaster | 3 s |
//! | the same while a rebuild has only its first server | 5 s |
//! | from the first write of a rebuilt server until `snapshot status` succeeds | 5 s |
//! | median of `snapshot sync`, beyond an upload with `curl` | 100 ms |

mod gate;
mod infrastructure;
mod servers;
mod steps;
mod stores;
mod terminal;
mod way_back;
mod writes;

use std::thread::sleep;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use harness::{Agent, Rng, namespace};
use xtask::arguments::Arguments;
use xtask::build_for_host;

use self::infrastructure::Infrastructure;
use self::servers::Servers;
use self::writes::SettledWrites;
use crate::bench::table::{self, Measure};
use crate::writer::Writer;

/// When a disaster strikes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Moment {
    /// Some seconds after a sync.
    Steady,
    /// As soon as a sync has returned.
    Sync,
    /// Just after a change of the leader.
    Election,
    /// After the rebuild of the first server, without waiting for its backup.
    FirstServer,
}

/// The disasters take turns. Those at even numbers follow a rebuild closely.
const MOMENTS: [Moment; 6] = [
    Moment::Steady,
    Moment::Election,
    Moment::Election,
    Moment::FirstServer,
    Moment::Sync,
    Moment::Sync,
];

/// The measured times, in seconds.
#[derive(Default)]
struct Times {
    losses: Vec<(Moment, f64)>,
    until_backed_up: Vec<f64>,
    syncs: Vec<f64>,
    uploads: Vec<f64>,
    /// From the end of a rebuild to a disaster that follows it closely.
    gaps: Vec<f64>,
}

struct Drill<'a> {
    rng: Rng,
    web: Agent,
    servers: Servers<'a>,
    /// The lost servers that have yet to return.
    lost: Vec<Servers<'a>>,
    settled: SettledWrites,
    times: Times,
}

pub(crate) fn drill(mut arguments: Arguments) -> Result<()> {
    let disasters = usize::try_from(arguments.number("--disasters")?.unwrap_or(20))?;
    let rng = Rng::new(arguments.number("--seed")?.unwrap_or(1));
    let of_stores = arguments.switch("--stores");
    let of_way_back = arguments.switch("--way-back");
    let binary = arguments.path("--binary")?;
    arguments.expect_no_operands()?;
    ensure!((1..=250).contains(&disasters), "--disasters must be from 1 to 250");
    let program = binary.map_or_else(build_for_host, Ok)?;
    ensure!(program.is_file(), "{} is not a file", program.display());
    if !namespace::enter()? {
        return Ok(());
    }
    let infrastructure = Infrastructure::start(
        &program,
        if of_stores { stores::RCLONE } else { infrastructure::S3 },
    )?;
    let outcome = if of_stores {
        stores::run(&infrastructure)
    } else if of_way_back {
        way_back::run(&infrastructure)
    } else {
        Servers::set_up(&infrastructure).and_then(|(servers, web)| {
            let (lost, settled, times) = Default::default();
            Drill { rng, web, servers, lost, settled, times }.run(disasters).map(Times::rows)
        })
    };
    let rows =
        outcome.with_context(|| format!("the logs are in {}", infrastructure.keep().display()))?;
    println!("\nNo write before a sync was lost:\n");
    print!("{}", table::render(&rows, &[]));
    let missed = rows.iter().filter(|row| !row.is_met()).count();
    ensure!(
        missed == 0,
        "{missed} of {} targets missed; the logs are in {}",
        rows.len(),
        infrastructure.keep().display()
    );
    Ok(())
}

impl Drill<'_> {
    fn run(mut self, disasters: usize) -> Result<Times> {
        // When the servers began to serve, unless they are the first ones.
        let mut serving = None;
        for (number, moment) in (1..=disasters).zip(MOMENTS.into_iter().cycle()) {
            let rebuilt = self.disaster(number, moment, serving);
            serving = Some(rebuilt.with_context(|| format!("disaster {number}, {moment:?}"))?);
        }
        let last = serving.map_or(Ok(()), |since| self.finish_rebuild(since));
        last.and_then(|()| self.let_old_servers_return()).context("after the last disaster")?;
        Ok(self.times)
    }

    /// Takes the servers from the rebuild of their first one to that of its successor. Returns when that one serves.
    fn disaster(
        &mut self,
        number: usize,
        moment: Moment,
        serving: Option<Instant>,
    ) -> Result<Instant> {
        let is_close = number.is_multiple_of(2);
        let writers = [&self.web, self.servers.first()]
            .map(|machine| Writer::start(&machine.spec, self.servers.token(), number));
        if let Some(since) = serving.filter(|_| moment != Moment::FirstServer) {
            self.finish_rebuild(since)?;
        }
        let rebuilt = Instant::now();
        if !is_close {
            self.let_old_servers_return()?;
        }
        let synced = self.approach(moment, is_close)?;
        let struck = Instant::now();
        self.servers.kill()?;
        let writes = writers.map(Writer::finish).into_iter().collect::<Result<Vec<_>>>()?;
        if is_close {
            self.times.gaps.push((struck - rebuilt).as_secs_f64());
        }

        let start = Instant::now();
        let successors = self.servers.rebuild_first(number, infrastructure::STORE)?;
        let serving = Instant::now();
        self.lost.push(std::mem::replace(&mut self.servers, successors));
        let loss = self.settled.settle(&writes, &self.servers.keys()?, synced, struck)?;
        println!("disaster {number}, {moment:?}: {loss}; serving after {:.2?}", serving - start);
        self.times.losses.push((moment, loss.age.as_secs_f64()));
        Ok(serving)
    }

    fn finish_rebuild(&mut self, serving: Instant) -> Result<()> {
        self.servers.wait_until_backed_up()?;
        println!("   backed up again after {:.2?}", serving.elapsed());
        self.times.until_backed_up.push(serving.elapsed().as_secs_f64());
        self.servers.rebuild_others()
    }

    /// Waits for the client agent first, because what old servers accept from it would be given up.
    fn let_old_servers_return(&mut self) -> Result<()> {
        self.servers.wait_for_client(&self.web)?;
        while let Some(old) = self.lost.pop() {
            old.boot_until_fenced()?;
        }
        self.servers.wait_for_voters()?;
        self.servers.wait_until_backed_up()?;
        self.settled.compare(&self.servers.keys()?).context("after old servers have returned")
    }

    /// Does what precedes a disaster. Returns when the last sync was called.
    fn approach(&mut self, moment: Moment, is_close: bool) -> Result<Option<Instant>> {
        if moment == Moment::FirstServer {
            self.pause(500, 6000);
            return Ok(None);
        }
        if moment != Moment::Election {
            self.change_leader(is_close)?;
            self.pause(500, 2000);
        }
        self.times.uploads.push(infrastructure::put(
            &format!("http://{}/probe/object", infrastructure::S3),
            "changes",
        )?);
        let called = Instant::now();
        let took = self.servers.time_sync()?;
        self.times.syncs.push(took);
        if moment == Moment::Steady {
            self.pause(3000, 7000);
        } else if moment == Moment::Election {
            self.pause(500, 2500);
            self.change_leader(is_close)?;
            self.pause(0, 4000);
        }
        Ok(Some(called))
    }

    /// An election after a crash may take longer than a close disaster can wait.
    fn change_leader(&mut self, is_close: bool) -> Result<()> {
        if is_close { self.servers.hand_over() } else { self.servers.crash_leader() }
    }

    fn pause(&mut self, least_ms: u64, most_ms: u64) {
        sleep(Duration::from_millis(self.rng.between(least_ms, most_ms)));
    }
}

impl Times {
    fn rows(self) -> Vec<Measure> {
        // A short drill lacks some moments.
        let worst = |name: &str, times: &[f64], limit| {
            let worst = times.iter().copied().fold(f64::NAN, f64::max);
            Measure::at_most(format!("{name}, worst of {}", times.len()), "s", worst, limit)
                .optional()
        };
        let loss = |name: &str, moments: &[Moment], limit| {
            let losses = self.losses.iter().filter(|(moment, _)| moments.contains(moment));
            worst(name, &Vec::from_iter(losses.map(|(_, age)| *age)), limit)
        };
        let upload = table::median(self.uploads) * 1e3;
        let slowest_sync = self.syncs.iter().copied().fold(0.0, f64::max) * 1e3;
        let sync = table::median(self.syncs) * 1e3;
        vec![
            loss("age of the oldest lost write", &[Moment::Steady, Moment::Sync], 3.0),
            loss("the same just after an election", &[Moment::Election], 3.0),
            loss("the same with only the first server rebuilt", &[Moment::FirstServer], 5.0),
            worst("from serving again to being backed up again", &self.until_backed_up, 5.0),
            Measure::at_most("snapshot sync, median", "ms", sync, upload + 100.0)
                .with_ceiling(upload),
            Measure::info("snapshot sync, slowest", "ms", slowest_sync),
            worst("from a rebuild to each second disaster", &self.gaps, 10.0),
        ]
    }
}
