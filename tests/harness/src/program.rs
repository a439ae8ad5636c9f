//! Locates the `consul` binary and runs its commands.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::{Mutex, PoisonError};

use anyhow::Result;

use crate::process::{CommandOutput, command, output};
use crate::wait::or_panic;

/// The path of the binary: `CONSUL_PROGRAM`, or `consul` in this test's target directory.
///
/// # Panics
/// If the binary has not been built.
pub fn program() -> PathBuf {
    if let Some(path) = std::env::var_os("CONSUL_PROGRAM") {
        return PathBuf::from(path);
    }
    let test = std::env::current_exe().expect("the path of the test binary");
    let built = test.parent().and_then(|dir| dir.parent());
    let path = built.map(|dir| dir.join("consul"));
    match path {
        Some(path) if path.is_file() => path,
        _ => panic!(
            "the program is not built beside {}; build it with: cargo build -p consul",
            test.display()
        ),
    }
}

/// Runs `consul` with `args` and waits for it to exit.
///
/// # Panics
/// On timeout.
pub fn consul(args: &[&str]) -> CommandOutput {
    or_panic(output(command(program()).args(args)))
}

/// Returns whether a binary has the setting `performance.cores`. Releases before 0.5.0 and HashiCorp's refuse it.
pub(crate) fn knows_cores(program: &Path) -> Result<bool> {
    static KNOWN: Mutex<BTreeMap<PathBuf, bool>> = Mutex::new(BTreeMap::new());
    let mut known = KNOWN.lock().unwrap_or_else(PoisonError::into_inner);
    if let Some(knows) = known.get(program) {
        return Ok(*knows);
    }
    // The version doesn't tell, since a build has the number of the previous release until the next one is made.
    let file = tempfile::Builder::new().suffix(".json").tempfile()?;
    std::fs::write(&file, r#"{"performance": {"cores": 8}}"#)?;
    let ended = output(command(program).arg("validate").arg(file.path()))?;
    let knows = ![ended.out, ended.err].concat().contains("performance.cores");
    known.insert(program.to_owned(), knows);
    Ok(knows)
}
