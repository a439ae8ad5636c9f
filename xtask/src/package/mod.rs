//! The command `package`: a Debian package, an RPM, a tar archive and a container image.
//!
//! The distribution's tools do the packing, from the templates in `packaging/`. Version, completions and man pages come
//! from running the program, so packages are made on a machine of their architecture.

mod contents;
mod formats;
mod image;
pub(crate) mod licenses;
mod man;

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result};

use crate::arguments::{Arguments, unknown_name};
use crate::cargo::{cargo, output, root, run};
use crate::steps::Steps;
use contents::Contents;

/// The name of all packages. Under the name `consul`, an upgrade would replace them by HashiCorp's higher version.
const NAME: &str = "consul-rs";

/// Makes a package in an empty directory and returns its file name.
type Format = fn(&Contents, &Path) -> Result<String>;

const FORMATS: &[(&str, Format)] = &[
    ("deb", formats::deb),
    ("rpm", formats::rpm),
    ("tar", formats::archive),
    ("image", image::image),
];

/// Makes the named packages, or all.
pub(crate) fn package(mut arguments: Arguments) -> Result<()> {
    let binary = arguments.path("--binary")?;
    let destination = arguments.path("--output")?.unwrap_or_else(|| root().join("target/packages"));
    let gzip_level = if arguments.switch("--quick") { 1 } else { 9 };
    let named = arguments.operands()?;
    let names: Vec<&str> = FORMATS.iter().map(|(name, _)| *name).collect();
    if let Some(name) = named.iter().find(|name| !names.contains(&name.as_str())) {
        return Err(unknown_name(name, &names));
    }
    let contents = Contents::collect(binary.map_or_else(build, Ok)?, gzip_level)?;
    fs::create_dir_all(&destination)
        .with_context(|| format!("creating {}", destination.display()))?;

    let mut steps = Steps::default();
    for (name, make) in FORMATS {
        if !named.is_empty() && !named.iter().any(|wanted| wanted == name) {
            continue;
        }
        steps.run(name, || {
            let work = tempfile::tempdir_in(&destination)?;
            let file = make(&contents, work.path())?;
            fs::rename(work.path().join(&file), destination.join(&file))?;
            println!("{}", destination.join(file).display());
            Ok(())
        });
    }
    steps.finish()
}

/// Builds the program with its commit in the `Build` line, and returns its path.
fn build() -> Result<PathBuf> {
    println!("== building");
    let commit = git(&["describe", "--always", "--dirty", "--abbrev=10", "--exclude=*"]);
    let target = std::env::var_os("CARGO_TARGET_DIR").unwrap_or_else(|| "target".into());
    let target = root().join(target);
    run(cargo(&["build", "--profile", "dist", "-p", "consul", "--locked", "--target-dir"])
        .arg(&target)
        .env("BUILD_COMMIT", commit.unwrap_or_default()))?;
    Ok(target.join("dist/consul"))
}

/// Returns the output of git, or `None` outside of a repository.
fn git(words: &[&str]) -> Option<String> {
    Some(output(tool("git", &root()).args(words)).ok()?.trim().to_owned())
}

/// Returns a command that runs in `directory`.
fn tool(program: &str, directory: &Path) -> Command {
    let mut command = Command::new(program);
    command.current_dir(directory);
    command
}

/// Reads a file of the repository.
fn read(path: &str) -> Result<String> {
    fs::read_to_string(root().join(path)).with_context(|| format!("reading {path}"))
}

/// Writes a file and creates its parent directories.
fn write(path: &Path, content: impl AsRef<[u8]>) -> Result<()> {
    let parents = path.parent().map_or(Ok(()), fs::create_dir_all);
    parents
        .and_then(|()| fs::write(path, content))
        .with_context(|| format!("writing {}", path.display()))
}

/// Returns this machine's architecture as Debian and OCI name it.
fn architecture() -> &'static str {
    match std::env::consts::ARCH {
        "x86_64" => "amd64",
        "aarch64" => "arm64",
        other => other,
    }
}
