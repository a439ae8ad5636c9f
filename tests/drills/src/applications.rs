//! The command `applications`: real programs run on a production cluster, and their users keep working through events.
//!
//! Two machines each have Patroni with PostgreSQL, a Spring Cloud Consul application, and a job under `consul lock`. A third
//! has HAProxy. Each program has a token of its own, and uses its machine's client agent. Their files are in `applications/`.
//!
//! It checks these invariants:
//!
//! 1. Commits, routed requests, the primary's name in DNS and the job are interrupted for no longer than the event allows.
//! 2. Where it allows no interruption, the primary and the job stay the same processes, and no commit is lost.
//! 3. The application has each change of its setting within 2 s.
//! 4. Two jobs never run at once, and a stopped `consul lock` exits with 0.
//! 5. An application that floods small servers is refused, ends none of them, and leaves no gap in the backup.
//! 6. Without servers, the application starts with its present setting, and HAProxy routes only to the living.

mod deployment;
mod events;
mod flood;
mod job;
mod programs;
mod unit;
mod users;
mod verdict;

use std::time::Instant;

use anyhow::{Result, ensure};
use harness::namespace;
use xtask::arguments::{Arguments, unknown_name};
use xtask::build_for_host;

use self::deployment::Deployment;
use self::events::{EVENTS, Event};
use self::programs::Programs;

pub(crate) fn applications(mut arguments: Arguments) -> Result<()> {
    let binary = arguments.path("--binary")?;
    let events = select(&arguments.operands()?)?;
    let programs = Programs::find(std::path::absolute(binary.map_or_else(build_for_host, Ok)?)?)?;
    // Maven needs the network, which the namespaces lack.
    if !namespace::is_inside() {
        programs.build_shop()?;
    }
    if !namespace::enter()? {
        return Ok(());
    }
    let began = Instant::now();
    let mut failed = Vec::new();
    let mut reusable = None;
    for event in events {
        let mut deployment = match reusable.take() {
            Some(deployment) => deployment,
            None => Deployment::start(&programs)?,
        };
        let verdict = event.run(&mut deployment);
        println!("{:16} after {:3} s: {verdict}", event.name, began.elapsed().as_secs());
        if !verdict.faults.is_empty() {
            println!("  The logs are in {}", deployment.keep_files().display());
            failed.push(event.name);
        }
        // Lasting harm would fail all later events too.
        if verdict.has_recovered {
            reusable = Some(deployment);
        }
    }
    ensure!(failed.is_empty(), "users have noticed: {}", failed.join(", "));
    Ok(())
}

/// Returns the events with these names, or all, in the order of the table.
fn select(names: &[String]) -> Result<Vec<&'static Event>> {
    let known = Vec::from_iter(EVENTS.iter().map(|event| event.name));
    if let Some(name) = names.iter().find(|name| !known.contains(&name.as_str())) {
        return Err(unknown_name(name, &known));
    }
    let is_named = |event: &&Event| names.is_empty() || names.iter().any(|name| name == event.name);
    Ok(EVENTS.iter().filter(is_named).collect())
}
