//! The command `console`: types, lints and browser tests of the web console.

use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result, ensure};

use crate::arguments::{Arguments, unknown_name};
use crate::cargo::{cargo, root, run};
use crate::steps::Steps;

const TEST_SUFFIX: &str = ".test.js";

pub(crate) fn console(mut arguments: Arguments) -> Result<()> {
    let as_built = arguments.switch("--no-build");
    let binary = arguments.path("--binary")?;
    let files = test_files(&arguments.operands()?)?;
    if !is_installed("npm") {
        return crate::cargo::skip("the checks of the console need npm");
    }
    install_packages()?;
    let mut steps = Steps::default();
    steps.run("types", || npm(&["run", "--silent", "types"]));
    steps.run("lints", || npm(&["run", "--silent", "lint"]));
    if std::env::var_os("CHROMIUM").is_none() && !is_installed("chromium") {
        crate::cargo::skip("the browser tests need chromium; install it, or set CHROMIUM")?;
        return steps.finish();
    }
    if !as_built && binary.is_none() {
        run(&mut cargo(&["build", "-p", "consul", "--locked"]))?;
    }
    let target = std::env::var_os("CARGO_TARGET_DIR").unwrap_or_else(|| "target".into());
    let program = binary.unwrap_or_else(|| root().join(target).join("debug/consul"));
    ensure!(program.is_file(), "{} is not a file", program.display());
    steps.run("browser tests", || {
        run(node(&program)
            .args(["--test", "--test-concurrency=2", "--test-reporter=spec"])
            .args(files))
    });
    steps.finish()
}

/// Returns a command of Node.js whose scripts start `program` as their agent.
pub fn node(program: &Path) -> Command {
    let mut command = Command::new("node");
    command.current_dir(folder()).env("CONSUL_BINARY", program);
    command
}

/// Installs the locked npm packages, unless the installation is newer than the lock file.
pub fn install_packages() -> Result<()> {
    let modified = |name| folder().join(name).metadata().and_then(|file| file.modified()).ok();
    if modified("node_modules/.package-lock.json") >= modified("package-lock.json") {
        return Ok(());
    }
    npm(&["ci", "--ignore-scripts", "--no-audit", "--no-fund"])
}

fn folder() -> PathBuf {
    root().join("tests/console")
}

fn npm(words: &[&str]) -> Result<()> {
    run(Command::new("npm").args(words).current_dir(folder()))
}

fn is_installed(program: &str) -> bool {
    Command::new(program).arg("--version").output().is_ok_and(|output| output.status.success())
}

/// Returns the files of the named tests, or of all.
fn test_files(named: &[String]) -> Result<Vec<String>> {
    let mut all = Vec::new();
    for entry in std::fs::read_dir(folder()).context("listing the console's tests")? {
        let name = entry?.file_name();
        all.extend(name.to_string_lossy().strip_suffix(TEST_SUFFIX).map(str::to_owned));
    }
    all.sort();
    if let Some(name) = named.iter().find(|name| !all.contains(name)) {
        return Err(unknown_name(name, &all.iter().map(String::as_str).collect::<Vec<_>>()));
    }
    all.retain(|name| named.is_empty() || named.contains(name));
    Ok(all.into_iter().map(|name| name + TEST_SUFFIX).collect())
}
