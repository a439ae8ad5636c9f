//! The command `package`: a Debian package, an RPM, a tar archive and a container image.
//!
//! The distribution's tools do the packing, from the templates in `packaging/`. Version, completions and man pages come
//! from running the program, so packages for another platform also need a build for this machine.

mod contents;
mod formats;
mod guided;
mod image;
pub(crate) mod licenses;
mod man;
pub(crate) mod release;
mod sbom;
mod target;

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result, ensure};

use crate::arguments::{Arguments, unknown_name};
use crate::cargo::{cargo, output, root, run, target_dir};
use crate::steps::Steps;
use contents::Contents;
use target::Target;

/// The name of all packages. Under the name `consul`, an upgrade would replace them by HashiCorp's higher version.
const NAME: &str = "consul-rs";

/// What the packages install in `share/doc/consul-rs`, under the same names, so that the links between them work.
pub(crate) const DOCUMENTS: [&str; 3] = ["CHANGELOG.md", "SECURITY.md", "docs"];

/// A kind of package.
struct Format {
    name: &'static str,
    is_available: fn(Target) -> bool,
    /// Makes the package in an empty directory and returns its file name.
    make: fn(&Contents, &Path) -> Result<String>,
}

const FORMATS: &[Format] = &[
    Format { name: "deb", is_available: Target::is_linux, make: formats::deb },
    Format { name: "rpm", is_available: Target::is_linux, make: formats::rpm },
    Format { name: "tar", is_available: |_| true, make: formats::archive },
    // Its base layer comes from this machine's apt sources.
    Format { name: "image", is_available: |it| it.is_linux() && it.is_host(), make: image::image },
];

/// Makes the named packages, or all that the target has.
pub(crate) fn package(mut arguments: Arguments) -> Result<()> {
    let triple = arguments.value("--target", "a target triple")?;
    let target = triple.as_deref().map_or_else(Target::host, Target::parse)?;
    let (binary, host_binary) = (arguments.path("--binary")?, arguments.path("--host-binary")?);
    let destination = arguments.path("--output")?.unwrap_or_else(|| root().join("target/packages"));
    let gzip_level = gzip_level(&mut arguments);
    let formats = select_formats(&arguments.operands()?, target)?;
    // A build of the checkout could have another version than the given program.
    ensure!(
        target.is_host() || binary.is_none() || host_binary.is_some(),
        "this machine cannot run a program for {} to get its version and man pages; \
         pass --host-binary with a build of the same release for this machine",
        target.triple
    );
    let binary = binary.map_or_else(|| build(target), Ok)?;
    target.verify(&binary)?;
    let host_binary = match host_binary {
        Some(path) => path,
        None if target.is_host() => binary.clone(),
        None => build_for_host()?,
    };
    let contents = Contents::collect(target, binary, host_binary, gzip_level)?;
    fs::create_dir_all(&destination)
        .with_context(|| format!("creating {}", destination.display()))?;
    make_packages(&formats, &contents, &destination)
}

/// Takes the flag `--quick`, and returns the level of compression.
fn gzip_level(arguments: &mut Arguments) -> u8 {
    if arguments.switch("--quick") { 1 } else { 9 }
}

/// Writes a package of each format into the directory `destination`.
fn make_packages(formats: &[&Format], contents: &Contents, destination: &Path) -> Result<()> {
    let mut steps = Steps::default();
    for Format { name, make, .. } in formats {
        steps.run(name, || {
            let work = tempfile::tempdir_in(destination)?;
            let file = make(contents, work.path())?;
            fs::rename(work.path().join(&file), destination.join(&file))?;
            println!("{}", destination.join(file).display());
            Ok(())
        });
    }
    steps.finish()
}

fn select_formats(named: &[String], target: Target) -> Result<Vec<&'static Format>> {
    let mut formats: Vec<_> = FORMATS.iter().filter(|it| (it.is_available)(target)).collect();
    let names: Vec<&str> = formats.iter().map(|format| format.name).collect();
    if let Some(name) = named.iter().find(|name| !names.contains(&name.as_str())) {
        ensure!(
            FORMATS.iter().all(|format| format.name != name),
            "cannot make {name} for {} on this machine; choose from: {}",
            target.triple,
            names.join(", ")
        );
        return Err(unknown_name(name, &names));
    }
    formats.retain(|format| named.is_empty() || named.iter().any(|name| name == format.name));
    Ok(formats)
}

/// Builds the program with its commit in the `Build` line, and returns its path.
fn build(target: Target) -> Result<PathBuf> {
    let Target { triple, os, .. } = target;
    ensure!(
        os == std::env::consts::OS,
        "building for {triple} requires the system libraries of {os}; run this command there, or pass --binary"
    );
    println!("== building for {triple}");
    let commit = git(&["describe", "--always", "--dirty", "--abbrev=10", "--exclude=*"]);
    let commit = commit.unwrap_or_default();
    let program = built_program(target);
    if guided::is_possible(target) {
        guided::build(target, &commit, &program)?;
    } else {
        let mut command = dist_build(&target_dir());
        if !target.is_host() {
            command.args(["--target", triple]).envs(cross_linker(target));
        }
        run(command.env("BUILD_COMMIT", commit))?;
    }
    Ok(program)
}

/// Returns the command that builds the program with the profile `dist` in a build directory.
fn dist_build(directory: &Path) -> Command {
    let mut command = cargo(&["build", "--profile", "dist", "-p", "consul", "--locked"]);
    command.arg("--target-dir").arg(directory);
    command
}

/// Returns where [`build`] leaves the program.
fn built_program(target: Target) -> PathBuf {
    let directory = if guided::is_possible(target) {
        guided::directory().join(target.triple)
    } else if target.is_host() {
        target_dir()
    } else {
        target_dir().join(target.triple)
    };
    directory.join("dist/consul")
}

/// Builds the program as it is packaged for this machine, and returns its path.
pub fn build_for_host() -> Result<PathBuf> {
    build(Target::host()?)
}

/// Returns the path of the program that [`build_for_host`] has built last.
pub fn built_for_host() -> Result<PathBuf> {
    Ok(built_program(Target::host()?))
}

/// Returns the variable that selects Debian's cross compiler as the linker, unless the user has set it.
fn cross_linker(target: Target) -> Option<(String, String)> {
    let key = format!("CARGO_TARGET_{}_LINKER", target.triple.to_uppercase().replace('-', "_"));
    let is_needed = target.is_linux() && !target.is_host() && std::env::var_os(&key).is_none();
    is_needed.then(|| (key, format!("{}-linux-gnu-gcc", target.processor())))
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_target_gets_the_formats_that_it_has() {
        for target in target::TARGETS {
            let formats = select_formats(&[], target).unwrap();
            let names: Vec<_> = formats.iter().map(|format| format.name).collect();
            let expected = match (target.os, target.is_host()) {
                ("linux", true) => "deb rpm tar image",
                ("linux", false) => "deb rpm tar",
                _ => "tar",
            };
            assert_eq!(names.join(" "), expected);
        }
    }

    #[test]
    fn impossible_requests_are_refused_before_building() {
        let foreign = target::TARGETS.into_iter().find(|target| !target.is_host()).unwrap().triple;
        for (words, remedy) in [
            (["--target", "aarch64-apple-darwin", "deb"], "choose from: tar"),
            (["--target", "windows", "tar"], "aarch64-unknown-linux-gnu"),
            (["--target", foreign, "--binary=consul"], "pass --host-binary"),
        ] {
            let error = package(Arguments::new(words.into_iter().map(str::to_owned))).unwrap_err();
            assert!(error.to_string().contains(remedy), "{error}");
        }
    }
}
