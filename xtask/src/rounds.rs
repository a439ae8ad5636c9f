//! The commands `sim-crates`, `crash`, `compat` and `fuzz`, which run existing tests more often or alone.
//!
//! The tests are in the crates that they test. This file knows their modules and the variables that set the number of runs:
//!
//! | tests | modules | variables |
//! | --- | --- | --- |
//! | simulations | [`SIMULATION`] | `SIM_SEEDS=from..to`, without `to` |
//! | kill -9 | `crash` of the program | `CRASH_ROUNDS`, `CRASH_RESTORE_ROUNDS`, `CRASH_SEED` |
//! | compatibility | [`COMPATIBILITY`] | |

use std::process::Command;

use anyhow::{Context, Result, bail};

use crate::arguments::{Arguments, parse_number, unknown_name};
use crate::cargo::{cargo, has, remove_package_variables, root, run};
use crate::development::never_write;
use crate::steps::Steps;

/// The modules of deterministic simulations from a seed.
const SIMULATION: &[&str] = &["simulation"];

/// The modules of tests against transcripts and snapshot files of Consul 0.7.1.
const COMPATIBILITY: &[&str] = &["archive", "scripts", "snapshots"];

/// Runs the simulations of single crates with chosen seeds.
pub(crate) fn sim_crates(mut arguments: Arguments) -> Result<()> {
    let seeds = arguments.number("--seeds")?;
    let release = arguments.switch("--release");
    let named = arguments.operands()?;
    let mut ranges: Vec<(u64, u64)> = Vec::new();
    for word in &named {
        let seed = parse_number(word)?;
        let end = seed.checked_add(1).context("the seed is too large")?;
        ranges.push((seed, end));
    }
    if let Some(seeds) = seeds.or(named.is_empty().then_some(1000)) {
        ranges.push((0, seeds));
    }
    let mut steps = Steps::default();
    for (from, to) in ranges {
        steps.run(&format!("seeds {from}..{to}"), || {
            let mut command = tests_in(SIMULATION, release);
            run(command.env("SIM_SEEDS", format!("{from}..{to}")))
        });
    }
    steps.finish()
}

/// Runs the tests that kill agents under load and during restores.
pub(crate) fn crash(mut arguments: Arguments) -> Result<()> {
    let rounds = arguments.number("--rounds")?.unwrap_or(200);
    let restores = arguments.number("--restore-rounds")?.unwrap_or(100);
    let seed = match arguments.number("--seed")? {
        Some(seed) => seed,
        None => random_seed()?,
    };
    arguments.expect_no_operands()?;
    println!(
        "seed {seed}; to repeat this run: cargo xtask crash --rounds {rounds} --restore-rounds {restores} --seed {seed}"
    );
    let mut command = cargo(&[
        "test",
        "-p",
        "consul",
        "--test",
        "it",
        "--locked",
        "crash::",
        "--",
        "--nocapture",
        "--test-threads=1",
    ]);
    run(command
        .env("CRASH_ROUNDS", rounds.to_string())
        .env("CRASH_RESTORE_ROUNDS", restores.to_string())
        .env("CRASH_SEED", seed.to_string()))
}

/// Runs the tests against the recorded behaviour of Consul 0.7.1.
pub(crate) fn compat(arguments: Arguments) -> Result<()> {
    arguments.expect_no_operands()?;
    run(&mut tests_in(COMPATIBILITY, false))
}

/// Runs fuzz targets for a limited time each.
pub(crate) fn fuzz(mut arguments: Arguments) -> Result<()> {
    let seconds = arguments.number("--seconds")?.unwrap_or(60);
    let named = arguments.operands()?;
    let known = fuzz_targets()?;
    let known: Vec<&str> = known.iter().map(String::as_str).collect();
    for name in &named {
        if !known.contains(&name.as_str()) {
            return Err(unknown_name(name, &known));
        }
    }
    if !has("fuzz") {
        bail!("cargo-fuzz is missing; install it with: cargo install cargo-fuzz --locked");
    }
    let has_nightly =
        nightly(&["rustc", "--version"]).output().is_ok_and(|output| output.status.success());
    if !has_nightly {
        println!("fuzzing without AddressSanitizer, which needs the nightly toolchain");
    }
    let mut steps = Steps::default();
    for target in known {
        if !named.is_empty() && !named.iter().any(|name| name == target) {
            continue;
        }
        steps.run(&format!("{target} for {seconds} s"), || fuzz_one(target, seconds, has_nightly));
    }
    steps.finish()
}

fn fuzz_one(target: &str, seconds: u64, has_nightly: bool) -> Result<()> {
    // New inputs are kept in the build directory; the corpus in the repository has only the seeds.
    let found = root().join("fuzz/target/corpus").join(target);
    std::fs::create_dir_all(&found).with_context(|| format!("creating {}", found.display()))?;
    let seconds = format!("-max_total_time={seconds}");
    let found = found.to_string_lossy().into_owned();
    let seeds = format!("fuzz/corpus/{target}");
    let mut command = if has_nightly {
        nightly(&["cargo", "fuzz", "run"])
    } else {
        cargo(&["fuzz", "run", "--sanitizer", "none"])
    };
    command.args([target, &found, &seeds, "--", &seconds, "-rss_limit_mb=2048"]);
    // A slow input is a bug too: decoders must take time proportional to the size of their input.
    let output = command.arg("-timeout=10").output().context("starting cargo-fuzz")?;
    let log = String::from_utf8_lossy(&output.stderr);
    if !output.status.success() {
        bail!("{log}\n{target}: {}", output.status);
    }
    let summary = log.lines().rfind(|line| line.starts_with("Done "));
    println!("{}", summary.unwrap_or("no summary"));
    Ok(())
}

/// Returns a command that runs with the nightly toolchain, which cargo-fuzz needs for sanitizers.
fn nightly(words: &[&str]) -> Command {
    let mut command = Command::new("rustup");
    command.args(["run", "nightly"]).args(words).current_dir(root());
    remove_package_variables(&mut command);
    // These variables select the pinned toolchain and override `rustup run`.
    for name in ["RUSTUP_TOOLCHAIN", "CARGO", "RUSTC", "RUSTDOC"] {
        command.env_remove(name);
    }
    command
}

/// Returns the names of the fuzz targets, which have a file each.
fn fuzz_targets() -> Result<Vec<String>> {
    let folder = root().join("fuzz/fuzz_targets");
    let mut names = Vec::new();
    for entry in
        std::fs::read_dir(&folder).with_context(|| format!("reading {}", folder.display()))?
    {
        let path = entry?.path();
        if path.extension().is_some_and(|ending| ending == "rs")
            && let Some(name) = path.file_stem()
        {
            names.push(name.to_string_lossy().into_owned());
        }
    }
    names.sort();
    Ok(names)
}

/// Returns a command that runs the tests in top-level modules of these names, in all crates.
fn tests_in(modules: &[&str], release: bool) -> Command {
    let nextest = has("nextest");
    let mut command = if nextest {
        cargo(&["nextest", "run", "--workspace", "--locked", "--no-fail-fast"])
    } else {
        cargo(&["test", "--workspace", "--tests", "--locked", "--no-fail-fast"])
    };
    if release {
        command.arg("--release");
    }
    if nextest {
        let filter = format!("test(/^({})::/)", modules.join("|"));
        command.args(["-E", &filter]);
    } else {
        command.arg("--").args(modules.iter().map(|module| format!("{module}::")));
    }
    never_write(&mut command);
    command
}

/// Returns a random seed.
pub(crate) fn random_seed() -> Result<u64> {
    let mut bytes = [0; 4];
    let mut source = std::fs::File::open("/dev/urandom").context("opening /dev/urandom")?;
    std::io::Read::read_exact(&mut source, &mut bytes).context("reading a seed")?;
    Ok(u64::from(u32::from_le_bytes(bytes)))
}
