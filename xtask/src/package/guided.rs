//! The build that is guided by a profile: an instrumented program runs the drill `train`, and its counts tell the
//! compiler what to inline, and the linker which functions to lay together.
//!
//! The steps are those of the rustc book's chapter "Profile-guided Optimization". Both builds name their target, so that
//! cargo keeps the flags away from build scripts and macros.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result, ensure};

use super::image::sha256;
use super::{Target, dist_build, tool};
use crate::cargo::{drills, output, root, run, target_dir};

/// The variable with rustc's flags that cargo prefers to all other sources, and the separator of its flags.
const ENCODED_FLAGS: &str = "CARGO_ENCODED_RUSTFLAGS";
const SEPARATOR: &str = "\x1f";

const INSTRUMENTED: &str = "instrumented";

/// Returns whether the program for a target can be trained here. The drills run only on Linux.
pub(super) fn is_possible(target: Target) -> bool {
    target.is_host() && target.is_linux()
}

/// Returns the build directory of both builds. It also has the instrumented program and its profile.
pub(super) fn directory() -> PathBuf {
    target_dir().join("guided")
}

/// Builds the program. Cargo writes it to `program`.
pub(super) fn build(target: Target, commit: &str, program: &Path) -> Result<()> {
    let profdata = find_profdata(target)?;
    let directory = directory();
    let counts = directory.join("counts");

    // Without the commit, a change of the documents leaves this program as it is, and so its profile.
    let mut instrument = build_with(target, &format!("-Cprofile-generate={}", counts.display()));
    run(instrument.env_remove("BUILD_COMMIT"))?;
    // After a failure, nobody must take the instrumented program for the finished one.
    fs::copy(program, directory.join(INSTRUMENTED))
        .and_then(|_| fs::remove_file(program))
        .with_context(|| format!("moving {} aside", program.display()))?;

    let profile = directory.join(format!("{}.profdata", sha256(&directory, INSTRUMENTED)?));
    if !profile.exists() {
        train(&directory.join(INSTRUMENTED), &counts)?;
        merge(&profdata, &counts, &profile)?;
        remove_other_profiles(&directory, &profile)?;
    }

    let mut optimize = build_with(target, &format!("-Cprofile-use={}", profile.display()));
    run(optimize.env("BUILD_COMMIT", commit))
}

/// Returns the path of the `llvm-profdata` that has the version of rustc's LLVM.
fn find_profdata(target: Target) -> Result<PathBuf> {
    let sysroot = output(tool("rustc", &root()).args(["--print", "sysroot"]))?;
    let tools = Path::new(sysroot.trim()).join("lib/rustlib").join(target.triple).join("bin");
    let profdata = tools.join("llvm-profdata");
    ensure!(
        profdata.is_file(),
        "{} is missing; run in the clone: rustup component add llvm-tools",
        profdata.display()
    );
    Ok(profdata)
}

/// Returns the command that builds the program with the user's flags and one more.
fn build_with(target: Target, flag: &str) -> Command {
    let (encoded, plain) = (std::env::var(ENCODED_FLAGS).ok(), std::env::var("RUSTFLAGS").ok());
    let mut flags = users_flags(encoded.as_deref(), plain.as_deref());
    flags.push(flag);
    println!("== with {}, in place of any rustflags in cargo's configuration", flags.join(" "));
    let mut command = dist_build(&directory());
    command.args(["--target", target.triple]).env(ENCODED_FLAGS, flags.join(SEPARATOR));
    command
}

/// Returns the flags that cargo takes from these values of [`ENCODED_FLAGS`] and `RUSTFLAGS`.
fn users_flags<'a>(encoded: Option<&'a str>, plain: Option<&'a str>) -> Vec<&'a str> {
    match encoded {
        Some(encoded) => encoded.split_terminator(SEPARATOR).collect(),
        None => plain.unwrap_or_default().split_whitespace().collect(),
    }
}

/// Runs the drill, which leaves only its own counts in the directory `counts`.
fn train(instrumented: &Path, counts: &Path) -> Result<()> {
    if counts.exists() {
        fs::remove_dir_all(counts).with_context(|| format!("removing {}", counts.display()))?;
    }
    let mut drill = drills();
    drill.args(["train", "--binary"]).arg(instrumented).arg("--counts").arg(counts);
    // With `%m`, all commands add to one file. The drill names those of the agents.
    run(drill.env("LLVM_PROFILE_FILE", counts.join("commands-%m.profraw")))
}

/// Replaces the directory `counts` by a profile, which gets its name only when it is complete.
fn merge(profdata: &Path, counts: &Path, profile: &Path) -> Result<()> {
    let unfinished = profile.with_file_name("unfinished.profdata");
    run(Command::new(profdata).arg("merge").arg("--output").arg(&unfinished).arg(counts))?;
    fs::rename(unfinished, profile).with_context(|| format!("creating {}", profile.display()))?;
    fs::remove_dir_all(counts).with_context(|| format!("removing {}", counts.display()))
}

fn remove_other_profiles(directory: &Path, kept: &Path) -> Result<()> {
    for entry in fs::read_dir(directory)? {
        let path = entry?.path();
        if path != kept && path.extension().is_some_and(|extension| extension == "profdata") {
            fs::remove_file(&path).with_context(|| format!("removing {}", path.display()))?;
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_users_flags_are_read_as_cargo_reads_them() {
        for (encoded, plain, expected) in [
            (None, None, vec![]),
            (None, Some(" -C  target-cpu=native "), vec!["-C", "target-cpu=native"]),
            (Some("-L\x1fmy libraries"), Some("-g"), vec!["-L", "my libraries"]),
            (Some(""), Some("-g"), vec![]),
        ] {
            assert_eq!(users_flags(encoded, plain), expected);
        }
    }

    #[test]
    fn only_other_profiles_are_removed() {
        let directory = tempfile::tempdir().unwrap();
        let files =
            ["new.profdata", "old.profdata", INSTRUMENTED].map(|name| directory.path().join(name));
        for file in &files {
            fs::write(file, "").unwrap();
        }
        remove_other_profiles(directory.path(), &files[0]).unwrap();
        assert_eq!(files.map(|file| file.exists()), [true, false, true]);
    }
}
