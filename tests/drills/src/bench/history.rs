//! History: its cost for writes, the speed of its reads, and what a continuous backup loses and takes to rebuild.
//!
//! `history` alternates seven loads with and without history, and takes the median of the pairs. `strace` counts the
//! syncs.

mod backup;
mod loss;

use std::net::SocketAddr;
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use harness::{TIMEOUT, retry};
use rustix::process::{Pid, Signal, kill_process};
use serde_json::{Value, json};

use self::backup::Store;
use self::loss::Disaster;
use super::Setup;
use super::checkpoints::bytes_per_put;
use super::cluster::{Cluster, KEYS, cost, get_json};
use super::connection::{request, succeed};
use super::kv::{key, load_keys};
use super::load::{Until, run};
use super::process::Agent;
use super::random::Rng;
use super::snapshots::Run;
use super::table::Measure;

const CONNECTIONS: usize = 64;

/// The loads with and without history alternate this often, so that other load on the machine affects both.
const ALTERNATIONS: usize = 7;

/// The size at which a journal counts as full: the default limit, less one segment and its index.
const FULL: f64 = 1024.0 * 1024.0 * 1024.0 * 0.98;

pub(super) fn history(setup: &Setup) -> Result<Vec<Measure>> {
    let mut measures = Vec::new();
    for part in [put_cost, syncs, written, full_journal, feed_delay, build, loss] {
        measures.extend(part(setup)?);
    }
    Ok(measures.into_iter().map(|row| row.prefixed("history")).collect())
}

fn settings(has_history: bool) -> Value {
    json!({"history": {"bootstrap": has_history}})
}

/// Starts a server without history and one with it.
fn both(setup: &Setup) -> Result<[Agent; 2]> {
    Ok([Agent::start(setup, settings(false))?, Agent::start(setup, settings(true))?])
}

fn quantile(mut values: Vec<f64>, percent: usize) -> f64 {
    values.sort_by(f64::total_cmp);
    values.get(values.len() * percent / 100).or(values.last()).copied().unwrap_or(f64::NAN)
}

fn put_cost(setup: &Setup) -> Result<Vec<Measure>> {
    let [off, on] = both(setup)?;
    let mut measures = compare("one server", [&[off], &[on]].map(|it| (&it[..], it[0].address)))?;
    let off = Cluster::start_with(setup, settings(false))?;
    let on = Cluster::start_with(setup, settings(true))?;
    let sides = [(&off.servers[..], off.address(true)?), (&on.servers[..], on.address(true)?)];
    measures.extend(compare("three servers", sides)?);
    Ok(measures)
}

/// Measures the CPU time of a put on all servers, without and with history.
fn compare(name: &str, sides: [(&[Agent], SocketAddr); 2]) -> Result<Vec<Measure>> {
    let mut rng = Rng::new(29);
    let mut costs = [Vec::new(), Vec::new()];
    for _ in 0..ALTERNATIONS {
        for ((servers, address), costs) in sides.iter().zip(&mut costs) {
            let (cpu, _) = cost(servers.iter(), *address, Duration::from_secs(1), |_, out| {
                request(out, "PUT", &format!("/v1/kv/bench/{}", rng.below(KEYS)), &rng.value(64));
            })?;
            costs.push(cpu);
        }
    }
    let ratios = costs[0].iter().zip(&costs[1]).map(|(off, on)| on / off).collect();
    let [off, on] = costs.map(|costs| quantile(costs, 50));
    Ok(vec![
        Measure::info(format!("CPU of a PUT, {name}, without"), "µs", off),
        Measure::info(format!("CPU of a PUT, {name}, with"), "µs", on),
        Measure::at_most(
            format!("CPU of a PUT, {name}, ratio"),
            "%",
            quantile(ratios, 50) * 100.0,
            110.0,
        ),
    ])
}

fn syncs(setup: &Setup) -> Result<Vec<Measure>> {
    let [off, on] = both(setup)?;
    let (off, on) = (count_syncs(setup, &off)?, count_syncs(setup, &on)?);
    // The log prepares its next segment at any time, which takes a few syncs.
    let more = Measure::at_most("further syncs in 1,000 PUTs", "", on - off, 5.0).optional();
    Ok(vec![Measure::info("syncs in 1,000 PUTs, without", "", off).optional(), more])
}

/// Counts the syncs of 1,000 puts over one connection; NaN if `strace` is missing or may not attach.
fn count_syncs(setup: &Setup, agent: &Agent) -> Result<f64> {
    agent.settle()?;
    let calls = setup.scratch.path().join("syncs");
    let mut strace = Command::new("strace");
    strace.args(["-f", "-e", "trace=fsync,fdatasync", "-p", &agent.id().to_string(), "-o"]);
    let Ok(mut strace) = strace.arg(&calls).stderr(Stdio::null()).spawn() else {
        return Ok(f64::NAN);
    };
    let has_attached = retry(TIMEOUT, "strace attaches or gives up", || {
        let has_ended = strace.try_wait()?.is_some();
        ensure!(has_ended || is_traced(agent.id())?, "a thread has no tracer");
        Ok(!has_ended)
    });
    if matches!(has_attached, Ok(false)) {
        return Ok(f64::NAN);
    }
    let load = has_attached.and_then(|_| {
        run(agent.address, 1, Until::Count(1000), |number, out| {
            request(out, "PUT", &format!("/v1/kv/bench/{number}"), b"value");
        })
    });
    kill_process(Pid::from_child(&strace), Signal::INT)?;
    strace.wait()?;
    load?;
    let count = std::fs::read_to_string(calls).unwrap_or_default().matches("sync(").count();
    Ok(if count == 0 { f64::NAN } else { count as f64 })
}

/// Returns whether all threads of a process have a tracer; see `proc_pid_status(5)`.
fn is_traced(process: u32) -> Result<bool> {
    for thread in std::fs::read_dir(format!("/proc/{process}/task"))? {
        if std::fs::read_to_string(thread?.path().join("status"))?.contains("TracerPid:\t0\n") {
            return Ok(false);
        }
    }
    Ok(true)
}

fn written(setup: &Setup) -> Result<Vec<Measure>> {
    let per_put = |has_history| -> Result<f64> {
        let rows = bytes_per_put(&Agent::start(setup, settings(has_history))?)?;
        Ok(rows.first().context("the bytes per put")?.value)
    };
    Ok(vec![
        Measure::info("written per PUT of 1 kB, without", "kB", per_put(false)?),
        Measure::at_most("written per PUT of 1 kB, with", "kB", per_put(true)?, 4.5),
    ])
}

/// Fills a journal with overwrites of 1,000 keys, and gives a server without history the same writes.
fn full_journal(setup: &Setup) -> Result<Vec<Measure>> {
    const VERSIONS: usize = 20;
    let [off, on] = both(setup)?;
    // The oldest versions cost most: every segment has to be asked for the key.
    let rare = |agent: &Agent| (0..VERSIONS).try_for_each(|_| agent.put("/v1/kv/rare", b"value"));
    let value = Rng::new(30).value(1000);
    let mut bytes = 0.0;
    for round in 0.. {
        for agent in [&off, &on] {
            run(agent.address, CONNECTIONS, Until::Count(10_000), |number, out| {
                request(out, "PUT", &format!("/v1/kv/bench/{}", number % KEYS), &value);
            })?;
            if round == 2 {
                rare(agent)?;
            }
        }
        let before = bytes;
        bytes = get_json(on.address, "/v1/history/status")?["Bytes"].as_f64().context("Bytes")?;
        ensure!(bytes > before, "the journal stops growing at {bytes} bytes; is the disk full?");
        if bytes >= FULL {
            break;
        }
    }
    let last_versions = |key: &str| -> Result<f64> {
        let path = format!("/v1/history/changes?kind=kv&name={key}&order=desc&limit={VERSIONS}");
        let start = Instant::now();
        let found = get_json(on.address, &path)?["Changes"].as_array().map_or(0, Vec::len);
        ensure!(found == VERSIONS, "{path} has {found} changes");
        Ok(start.elapsed().as_secs_f64() * 1e3)
    };
    off.settle()?;
    on.settle()?;
    let (rare, busy) = (last_versions("rare")?, last_versions("bench/7")?);
    let more = (on.private_memory()? - off.private_memory()?) / 1e6;
    Ok(vec![
        Measure::at_most("further memory with a journal of 1 GiB", "MB", more, 32.0),
        Measure::at_most("last 20 versions of a key, at the journal's start", "ms", rare, 100.0),
        Measure::at_most("last 20 versions of a key, at its end", "ms", busy, 100.0),
    ])
}

/// Measures from sending a put to the leader until a waiting consumer at a follower has the change.
fn feed_delay(setup: &Setup) -> Result<Vec<Measure>> {
    const FEED: &str = "/v1/history/changes?kind=kv&prefix=feed/";
    let cluster = Cluster::start_with(setup, settings(true))?;
    cluster.servers.iter().try_for_each(Agent::settle)?;
    let (leader, follower) = (cluster.address(true)?, cluster.address(false)?);
    let mut page = get_json(leader, FEED)?;
    let mut delays = Vec::new();
    for number in 0..500 {
        let path = format!("{FEED}&wait=10s&after={}", page["Cursor"].as_str().context("Cursor")?);
        page = std::thread::scope(|scope| {
            let consumer = scope.spawn(|| (get_json(follower, &path), Instant::now()));
            std::thread::sleep(Duration::from_millis(5));
            let sent = Instant::now();
            succeed(leader, "PUT", &format!("/v1/kv/feed/{number}"), b"value")?;
            let (page, received) = consumer.join().ok().context("the consumer has panicked")?;
            delays.push(received.duration_since(sent).as_secs_f64() * 1e3);
            page
        })?;
        ensure!(page["Changes"][0]["Name"] == format!("feed/{number}"), "unexpected page {page}");
    }
    Ok(vec![Measure::at_most("delay of the feed, p99", "ms", quantile(delays, 99), 20.0)])
}

/// Backs up 100,000 keys and a million single puts, and builds the states after a tenth and after all of them.
fn build(setup: &Setup) -> Result<Vec<Measure>> {
    const BASE_KEYS: u64 = 100_032;
    let agent = Agent::start(setup, settings(true))?;
    load_keys(agent.address, BASE_KEYS, 100, 31)?;
    let store = Store::local(setup)?;
    let uploader = store.start_agent(agent.address)?;
    store.wait_for(agent.address)?;
    let mut rng = Rng::new(32);
    let mut points = Vec::new();
    for changes in [100_000, 900_000] {
        run(agent.address, CONNECTIONS, Until::Count(changes), |_, out| {
            request(out, "PUT", &format!("/v1/kv/{}", key(rng.below(BASE_KEYS))), &rng.value(100));
        })?;
        points.push(store.wait_for(agent.address)?);
    }
    drop((uploader, agent));
    let build = |index: u64| {
        let file = setup.scratch.path().join(format!("built-{index}.snap"));
        let run =
            Run::of(store.read("build", &index.to_string()).arg(&file).stderr(Stdio::null()), 0)?;
        std::fs::remove_file(file)?;
        anyhow::Ok(run)
    };
    let (tenth, all) = (build(points[0])?, build(points[1])?);
    let ratio = all.took.as_secs_f64() / tenth.took.as_secs_f64();
    Ok(vec![
        Measure::at_most(
            "build of 100,000 keys and a million changes",
            "s",
            all.took.as_secs_f64(),
            15.0,
        ),
        Measure::info("build: peak memory", "MB", all.peak / 1e6),
        Measure::at_most("build: a million changes against 100,000", "×", ratio, 12.0),
    ])
}

fn loss(setup: &Setup) -> Result<Vec<Measure>> {
    let mut rng = Rng::new(33);
    let mut worst = |disaster| {
        (0..3).try_fold(0.0, |worst, _| {
            let lost = loss::round(setup, &Store::local(setup)?, disaster, &mut rng)?;
            anyhow::Ok(f64::max(worst, lost.as_secs_f64()))
        })
    };
    Ok(vec![
        Measure::at_most(
            "loss when all servers die, worst of 3",
            "s",
            worst(Disaster::AtOnce)?,
            3.0,
        ),
        Measure::at_most(
            "loss when the uploading agent dies before, worst of 3",
            "s",
            worst(Disaster::UploaderFirst)?,
            10.0,
        ),
    ])
}
