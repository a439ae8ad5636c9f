//! The command `cluster`: clusters of real processes under random faults.

use anyhow::Result;

use crate::arguments::Arguments;
use crate::cargo::{cargo, root, run};
use crate::development::FULL_TESTS;
use crate::rounds::random_seed;

/// Runs the randomized tests of real clusters, and the transcripts of several datacenters with their slow parts.
pub(crate) fn cluster(mut arguments: Arguments) -> Result<()> {
    let rounds = arguments.number("--rounds")?.unwrap_or(20);
    let seed = match arguments.number("--seed")? {
        Some(seed) => seed,
        None => random_seed()?,
    };
    arguments.expect_no_operands()?;
    println!(
        "seed {seed}; to repeat this run: cargo xtask cluster --rounds {rounds} --seed {seed}"
    );
    run(&mut cargo(&["build", "--release", "-p", "consul", "--locked"]))?;
    let mut command = cargo(&[
        "test",
        "-p",
        "cluster",
        "--test",
        "it",
        "--locked",
        "--",
        "rounds::",
        "datacenters::",
        "--nocapture",
        "--test-threads=1",
    ]);
    run(command
        .env("CONSUL_PROGRAM", root().join("target/release/consul"))
        .env("CLUSTER_FULL", "1")
        .env(FULL_TESTS, "1")
        .env("CLUSTER_ROUNDS", rounds.to_string())
        .env("CLUSTER_SEED", seed.to_string()))
}
