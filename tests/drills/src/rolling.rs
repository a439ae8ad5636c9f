//! The command `rolling`: a cluster rolls from the previous release, and an older one upgrades with a full stop.
//!
//! `docs/internals/testing.md` describes the steps.

mod full_stop;
mod points;
mod production;
mod requests;
mod steps;

use std::net::Ipv4Addr;
use std::path::PathBuf;
use std::process::Command;
use std::time::{Duration, Instant};

use anyhow::{Context, Result};
use harness::{Agent, Host, Ports, namespace};
use serde_json::Value;
use xtask::arguments::{Arguments, UsageError};
use xtask::cargo::{cargo, output, root, run};

/// The longest time until a change has reached all agents. Gossip looks for lost members every 30 s.
const TIMEOUT: Duration = Duration::from_secs(120);

const SERVERS: usize = 3;

/// A binary, and the release that it reports.
struct Program {
    path: PathBuf,
    release: String,
}

impl Program {
    fn new(path: impl Into<PathBuf>) -> Result<Self> {
        let path = path.into();
        let text = output(Command::new(&path).arg("version"))?;
        let release = text.lines().find_map(|line| line.strip_prefix("Build ")?.split(' ').next());
        let release = release.with_context(|| format!("{} names no build", path.display()))?;
        Ok(Self { path, release: release.to_owned() })
    }
}

struct Programs {
    new: Program,
    /// The release from which a cluster rolls.
    previous: Program,
    /// A release whose agents are refused, so that its cluster needs a full stop.
    older: Program,
}

pub(crate) fn rolling(mut arguments: Arguments) -> Result<()> {
    let binary = arguments.path("--binary")?;
    let (rolls, stops) = (arguments.switch("--roll"), arguments.switch("--full-stop"));
    let [previous, older] = &arguments.operands()?[..] else {
        return Err(UsageError::new("two older binaries are required").into());
    };
    if binary.is_none() && !namespace::is_inside() {
        run(&mut cargo(&["build", "-p", "consul", "--locked"]))?;
    }
    // The agents use the default ports on their own loopback addresses, so they need their own network namespace.
    if !namespace::enter()? {
        return Ok(());
    }
    let programs = Programs {
        new: Program::new(binary.unwrap_or_else(|| root().join("target/debug/consul")))?,
        previous: Program::new(previous)?,
        older: Program::new(older)?,
    };
    if rolls || !stops {
        steps::run(&programs)?;
    }
    if stops || !rolls {
        step("full stop", || full_stop::run(&programs))?;
    }
    Ok(())
}

/// Runs a step, and prints its summary with its time.
fn step(name: &str, run: impl FnOnce() -> Result<String>) -> Result<()> {
    let start = Instant::now();
    let summary = run().with_context(|| format!("step {name:?}"))?;
    println!("{name} ({:.0?}): {summary}", start.elapsed());
    Ok(())
}

/// Returns the hosts from 127.0.0.1 on.
fn hosts(count: u8) -> Vec<Host> {
    let host = |number| Host {
        address: Ipv4Addr::new(127, 0, 0, number),
        ports: Ports::DEFAULT,
        command_prefix: Vec::new(),
        namespace: None,
    };
    (1..=count).map(host).collect()
}

/// Repeats an attempt until it succeeds, seldom enough to be no load of its own.
fn retry<T>(what: &str, mut attempt: impl FnMut() -> Result<T>) -> Result<T> {
    let pause = |_: &anyhow::Error| std::thread::sleep(Duration::from_millis(100));
    harness::retry(TIMEOUT, what, || attempt().inspect_err(pause))
}

/// Sends JSON with the management token, and returns the response's. Null stands for an empty body.
fn call(agent: &Agent, method: &str, path: &str, body: &Value) -> Result<Value> {
    let body = if body.is_null() { String::new() } else { body.to_string() };
    let response = agent.try_request(method, path, body.as_bytes());
    Ok(response.with_context(|| format!("{method} {path} at {}", agent.spec.name))?.json())
}

fn get(agent: &Agent, path: &str) -> Result<Value> {
    call(agent, "GET", path, &Value::Null)
}

/// Returns the items of a JSON array, and none of any other value.
fn items(list: &Value) -> &[Value] {
    list.as_array().map_or(&[], Vec::as_slice)
}

fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
}

fn alive_members(agent: &Agent) -> Result<Vec<String>> {
    agent.members("alive").map_err(anyhow::Error::msg)
}
