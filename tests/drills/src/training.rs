//! The drill `train`: the work whose profile guides the build of the packages.
//!
//! The compiler optimizes code that never runs here for size, and the linker lays it apart. So the work is broad, and its
//! amounts follow what is frequent in production. They are numbers of requests, so that a slow machine gives the same
//! weights as a fast one. Only DNS is asked for a time.

mod caller;
mod commands;
mod loads;

use std::path::Path;
use std::time::Instant;

use anyhow::{Context, Result, ensure};
use harness::{Agent, Cluster, ClusterConfig};
use serde_json::json;
use xtask::arguments::{Arguments, UsageError};
use xtask::cargo::target_dir;

use crate::bench::raise_open_files;

/// The numbers of cores that the agents assume. With few, the event loop does what worker threads do with many.
const FEW_CORES: u32 = 2;
const MANY_CORES: u32 = 8;

pub(crate) fn train(mut arguments: Arguments) -> Result<()> {
    let binary = arguments.path("--binary")?;
    let counts = arguments.path("--counts")?;
    arguments.expect_no_operands()?;
    let Some(program) = binary else {
        return Err(UsageError::new("pass the program with --binary").into());
    };
    ensure!(program.is_file(), "{} is not a file", program.display());
    raise_open_files()?;
    // On a disk, where a sync makes writes wait and form batches.
    let scratch = target_dir();
    std::fs::create_dir_all(&scratch).context("creating the build directory")?;

    let servers = ClusterConfig::servers(3)
        .running(vec![program; 4])
        .below(&scratch)
        .with(&json!({"log_level": "info", "leave_on_terminate": false}));
    for (name, config) in [
        ("three plain servers", servers.clone().plain()),
        ("the production set-up", servers.clients(1).with_backup()),
    ] {
        println!("== training with {name}");
        let mut cluster = Cluster::new(&config);
        train_cluster(&mut cluster, counts.as_deref())
            .with_context(|| format!("{}the training with {name} has failed", cluster.logs()))?;
    }
    Ok(())
}

fn train_cluster(cluster: &mut Cluster, counts: Option<&Path>) -> Result<()> {
    step("start", || start(cluster, FEW_CORES, counts))?;
    let tokens = step("fill", || loads::fill(cluster))?;
    loads::run_all(cluster, &tokens)?;
    step("commands", || commands::run_all(cluster))?;
    // The restore among the commands has left a checkpoint, and those after it a log.
    step("restart", || {
        stop(cluster, counts)?;
        start(cluster, MANY_CORES, counts)
    })?;
    loads::run_all(cluster, &tokens)?;
    step("stop", || stop(cluster, counts))
}

/// Does a part of the training, and prints its duration.
fn step<T>(name: &str, work: impl FnOnce() -> Result<T>) -> Result<T> {
    let start = Instant::now();
    let result = work().with_context(|| format!("in the step {name:?}"))?;
    println!("   {name}: {:.1?}", start.elapsed());
    Ok(result)
}

/// Starts all agents, and waits until each takes writes. Each process gets a file of its own in `counts`.
fn start(cluster: &mut Cluster, cores: u32, counts: Option<&Path>) -> Result<()> {
    for index in 0..cluster.agents.len() {
        let spec = &mut cluster.agents[index].spec;
        spec.cores = Some(cores);
        if let Some(counts) = counts {
            // LLVM's runtime replaces `%p` by the id of the process.
            let variable = format!("LLVM_PROFILE_FILE={}/%p.profraw", counts.display());
            spec.command_prefix = vec!["env".to_owned(), variable];
        }
        cluster.start(index);
    }
    cluster.wait_for_members(cluster.agents.len());
    cluster.wait_until_all_vote()?;
    for agent in &mut cluster.agents {
        agent.wait_until_answers("PUT", "/v1/kv/ready")?;
    }
    Ok(())
}

/// Stops all agents, the client agent first.
fn stop(cluster: &mut Cluster, counts: Option<&Path>) -> Result<()> {
    for agent in cluster.agents.iter_mut().rev() {
        ensure!(!agent.has_exited(), "{} has stopped by itself", agent.spec.name);
        agent.stop()?;
        if let Some(counts) = counts {
            expect_counts(agent, counts)?;
        }
    }
    Ok(())
}

/// Fails unless a stopped agent has written its counts.
///
/// Its exit status doesn't tell: the watchdog ends a slow stop with the usual one, but without the handlers that write them.
fn expect_counts(agent: &Agent, counts: &Path) -> Result<()> {
    let (name, file) = (&agent.spec.name, counts.join(format!("{}.profraw", agent.process().id())));
    let shown = file.display();
    let metadata = std::fs::metadata(&file)
        .with_context(|| format!("{name} has not made {shown}; is the program instrumented?"))?;
    ensure!(metadata.len() > 0, "{name} has ended without writing its counts to {shown}");
    Ok(())
}
