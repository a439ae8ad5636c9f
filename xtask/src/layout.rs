//! Links the program again, with the functions that idle agents run next to each other.
//!
//! Linux maps at least 64 KiB around each page of code that runs, so a few thousand scattered functions keep most of the
//! program resident. The order is recorded for each build, since the names of functions change between builds.
//! This needs lld, which Rust uses only for Linux on x86_64.

mod link;
#[cfg(test)]
mod tests;
mod trace;

use std::collections::BTreeMap;
use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use anyhow::{Context, Result, ensure};

use self::link::Inputs;
use crate::arguments::{Arguments, UsageError};
use crate::bench::roles::{self, Role};
use crate::cargo::run;

/// Enough time for the tasks that run once a minute.
const IDLE_TIME: Duration = Duration::from_secs(65);

/// Runs the command that builds `program` for this machine, and then orders the program's code.
///
/// If only the ordering fails, this prints a warning and keeps the program as it was built.
pub(crate) fn build(command: &mut Command, program: &Path) -> Result<()> {
    link::save_inputs(command, program);
    run(command)?;
    println!("== ordering the code");
    if let Err(error) = reorder(program) {
        eprintln!("warning: the code is not ordered, so agents will use more memory: {error:#}");
    }
    Ok(())
}

/// The command `functions`.
pub(crate) fn functions(arguments: Arguments) -> Result<()> {
    match &arguments.into_words()[..] {
        [list, program, words @ ..] => trace::record(Path::new(program), words, Path::new(list)),
        _ => Err(UsageError::new("expected a file and a program").into()),
    }
}

fn reorder(program: &Path) -> Result<()> {
    let inputs = Inputs::of(program)?;
    let traced = inputs.link_with_symbols()?;
    let list = |role: Role| traced.with_extension(format!("{role:?}.txt"));
    roles::run(|role| write_launcher(&traced, &list(role)), IDLE_TIME)?;
    let mut lists = Vec::new();
    for role in Role::ALL {
        let names = fs::read_to_string(list(role)).unwrap_or_default();
        ensure!(!names.is_empty(), "no function was recorded for the role {role:?}");
        lists.push(names);
    }
    let order = order(&lists);
    let ordered = inputs.link_in_order(&order)?;
    roles::run(|_| Ok(ordered.clone()), Duration::ZERO).context("testing the ordered program")?;
    // Cargo's file is a hard link into its cache, which a rename leaves unchanged.
    fs::rename(&ordered, program).with_context(|| format!("replacing {}", program.display()))?;
    println!("ordered {} functions", order.len());
    Ok(())
}

/// Writes a script that runs `program` under the command `functions`, and returns its path.
fn write_launcher(program: &Path, list: &Path) -> Result<PathBuf> {
    let quoted = |path: &Path| format!("'{}'", path.to_string_lossy().replace('\'', r"'\''"));
    let script = format!(
        // Unlike the path of xtask, this one stays valid if cargo replaces the file.
        "#!/bin/sh\nexec /proc/{}/exe functions {} {} \"$@\"\n",
        std::process::id(),
        quoted(list),
        quoted(program)
    );
    let path = list.with_extension("sh");
    fs::write(&path, script)
        .and_then(|()| fs::set_permissions(&path, fs::Permissions::from_mode(0o700)))
        .with_context(|| format!("writing {}", path.display()))?;
    Ok(path)
}

/// Groups functions by the set of lists that name them, so that each list covers few ranges of the result.
fn order(lists: &[String]) -> Vec<&str> {
    let mut is_absent = BTreeMap::new();
    for (at, list) in lists.iter().enumerate() {
        for name in list.lines() {
            is_absent.entry(name).or_insert_with(|| vec![true; lists.len()])[at] = false;
        }
    }
    let mut names: Vec<&str> = is_absent.keys().copied().collect();
    names.sort_by_key(|name| &is_absent[name]);
    names
}
