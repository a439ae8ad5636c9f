//! The commands `check`, `lint`, `fix`, `tidy` and `advisories`.

use std::process::Command;

use anyhow::{Context, Result, bail, ensure};

use crate::arguments::Arguments;
use crate::cargo::{cargo, has, output, root, run, target_dir};
use crate::package::licenses;
use crate::steps::Steps;
use crate::{development, tidy};

/// Runs everything that a change must pass, also if the first part fails.
pub(crate) fn check(arguments: Arguments) -> Result<()> {
    arguments.clone().expect_no_operands()?;
    lint(arguments.clone()).and(documentation()).and(development::test(arguments))
}

/// Checks the links and the markup of the doc comments. CI leaves it out, since it checks all crates once more.
fn documentation() -> Result<()> {
    // With an example among its targets, cargo reuses the dependencies that the lints have checked.
    // The other programs have the names of their libraries, and cargo can't document both.
    run(cargo(&["doc", "--workspace", "--no-deps", "--locked", "--quiet"])
        .args(["--lib", "--bin=contender", "--bin=drills", "--example=nothing"])
        .env("RUSTDOCFLAGS", "-D warnings"))
}

/// Runs the checks that run no test.
pub(crate) fn lint(mut arguments: Arguments) -> Result<()> {
    let runs_clippy = !arguments.switch("--no-clippy");
    arguments.expect_no_operands()?;
    let mut steps = Steps::default();
    steps.run("format", || format(&["--check"]));
    steps.run("tidy", tidy_rules);
    steps.run("licenses", licenses::check);
    steps.run("dependencies", dependencies);
    steps.run("shell scripts", shell_scripts);
    if runs_clippy {
        steps.run("lints", clippy);
    }
    steps.run("fuzz targets", || check_fuzz_targets(&["--locked"]));
    steps.finish()
}

fn clippy() -> Result<()> {
    let words = ["clippy", "--workspace", "--all-targets", "--locked", "--quiet"];
    run(cargo(&words).args(["--", "-D", "warnings"]))
}

/// Applies automatic fixes of lints and format.
pub(crate) fn fix(arguments: Arguments) -> Result<()> {
    arguments.expect_no_operands()?;
    let mut steps = Steps::default();
    steps.run("lints", || {
        run(&mut cargo(&[
            "clippy",
            "--workspace",
            "--all-targets",
            "--fix",
            "--allow-dirty",
            "--allow-staged",
        ]))
    });
    steps.run("lock file of the fuzz targets", || check_fuzz_targets(&[]));
    steps.run("format", || format(&[]));
    steps.finish()
}

/// Checks the tidy rules alone.
pub(crate) fn tidy(arguments: Arguments) -> Result<()> {
    arguments.expect_no_operands()?;
    tidy_rules()
}

fn tidy_rules() -> Result<()> {
    let metadata = output(&mut cargo(&[
        "metadata",
        "--no-deps",
        "--format-version",
        "1",
        "--locked",
        "--offline",
    ]))?;
    let findings = tidy::findings(&tidy::Tree::read(&root())?, &tidy::members(&metadata)?);
    for finding in &findings {
        println!("{finding}");
    }
    match findings.len() {
        0 => Ok(()),
        1 => bail!("1 tidy rule is violated"),
        n => bail!("{n} tidy rules are violated"),
    }
}

/// Checks the bans, licenses and sources of `deny.toml`. [`advisories`] checks the rest.
fn dependencies() -> Result<()> {
    if !has("deny") {
        return crate::cargo::skip("cargo-deny is not installed");
    }
    run(&mut cargo(&["deny", "--locked", "check", "bans", "licenses", "sources"]))
}

/// Checks the dependencies against today's RustSec database, and for yanked releases.
///
/// The result changes without a commit, so this is a step of a release and not of `lint`. It is never skipped.
pub(crate) fn advisories(arguments: Arguments) -> Result<()> {
    arguments.expect_no_operands()?;
    ensure!(has("deny"), "cargo-deny is not installed; run `cargo install --locked cargo-deny`");
    // A database that can't be fetched is an error anyway, but an unreadable index of crates only a warning.
    run(&mut cargo(&["deny", "--locked", "check", "--deny", "index-failure", "advisories"]))
        .context("don't release: mend what the output names, and run this check again")
}

/// Lints the shell scripts, some of which run as root on users' machines.
fn shell_scripts() -> Result<()> {
    if Command::new("shellcheck").arg("--version").output().is_err() {
        return crate::cargo::skip("shellcheck is not installed");
    }
    let tree = tidy::Tree::read(&root())?;
    let mut command = Command::new("shellcheck");
    run(command.arg("--severity=warning").args(tree.shell_scripts()).current_dir(root()))
}

/// Formats the workspace, and the fuzz targets, which are a workspace of their own.
fn format(flags: &[&str]) -> Result<()> {
    for words in [["fmt", "--all"].as_slice(), &["fmt", "--manifest-path", "fuzz/Cargo.toml"]] {
        run(cargo(words).args(flags))?;
    }
    Ok(())
}

/// Type-checks the fuzz targets. It reuses the dependencies that clippy may have checked, and doesn't compile libFuzzer.
fn check_fuzz_targets(flags: &[&str]) -> Result<()> {
    let words = ["check", "--manifest-path", "fuzz/Cargo.toml", "--no-default-features", "--quiet"];
    run(cargo(&words).args(flags).arg("--target-dir").arg(target_dir()))
}
