//! The files and settings that all package formats share.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result};

use super::{DOCUMENTS, NAME, Target, git, licenses, man, read, tool, write};
use crate::cargo::{output, root, run};

const COMPLETIONS: [(&str, &str); 3] = [
    ("bash", "share/bash-completion/completions/consul"),
    ("fish", "share/fish/vendor_completions.d/consul.fish"),
    ("zsh", "share/zsh/site-functions/_consul"),
];

/// The files of `packaging/` that are installed in `share/consul-rs`.
const MONITORING: [&str; 2] = ["grafana/consul.json", "prometheus/alerts.yml"];

/// A built program and the files that are installed with it.
pub(super) struct Contents {
    pub(super) target: Target,
    pub(super) binary: PathBuf,
    /// A build of the same release that runs on this machine.
    host_binary: PathBuf,
    pub(super) version: String,
    pub(super) gzip_level: u8,
    /// The Unix time of the last commit. All files get it, so that packing is reproducible.
    pub(super) timestamp: String,
    licenses: String,
    pages: Vec<man::Page>,
}

impl Contents {
    pub(super) fn collect(
        target: Target,
        binary: PathBuf,
        host_binary: PathBuf,
        gzip_level: u8,
    ) -> Result<Self> {
        let printed = output(Command::new(&host_binary).arg("version"))?;
        let version =
            printed.lines().find_map(|line| line.strip_prefix("Build ")?.split(' ').next());
        let version = version.with_context(|| {
            format!(
                "{} is not a build of this project: `version` prints no Build line",
                host_binary.display()
            )
        })?;
        Ok(Self {
            pages: man::pages(&host_binary, version)?,
            licenses: licenses::third_party(target)?,
            timestamp: git(&["log", "-1", "--format=%ct"]).unwrap_or_else(|| "1".to_owned()),
            version: version.to_owned(),
            target,
            binary,
            host_binary,
            gzip_level,
        })
    }

    /// Returns the name of the release for its platform, such as `consul-rs-1.2.3-linux-amd64`.
    pub(super) fn platform_name(&self) -> String {
        format!("{NAME}-{}-{}-{}", self.version, self.target.os, self.target.architecture)
    }

    /// Writes all files into `directory`, which is going to be installed as `prefix`.
    pub(super) fn stage(&self, directory: &Path, prefix: &str) -> Result<()> {
        for (shell, path) in COMPLETIONS {
            let script = output(Command::new(&self.host_binary).args(["completion", shell]))?;
            write(&directory.join(path), script)?;
        }
        for page in &self.pages {
            write(&directory.join(format!("share/man/man1/{}.1", page.name)), &page.roff)?;
        }
        // Debian's tools look for the change log under this name.
        let changelog = Path::new("share/doc").join(NAME).join("changelog");
        write(&directory.join(&changelog), read("CHANGELOG.md")?)?;
        let documents = directory.join("share/doc").join(NAME);
        run(tool("cp", &root()).arg("-R").args(DOCUMENTS).arg(documents))?;
        let compress = ["-9", "--no-name", "--recursive", "share/man"];
        run(tool("gzip", directory).args(compress).arg(changelog))?;
        for path in MONITORING {
            write(
                &directory.join("share").join(NAME).join(path),
                read(&format!("packaging/{path}"))?,
            )?;
        }
        if self.target.is_linux() {
            stage_units(directory, prefix)?;
        }
        self.stage_program(directory)
    }

    /// Writes the program and its licenses into `directory`, and makes all modes there independent of the umask.
    pub(super) fn stage_program(&self, directory: &Path) -> Result<()> {
        let documents = directory.join("share/doc").join(NAME);
        write(&documents.join("copyright"), read("LICENSE")?)?;
        write(&documents.join("THIRD-PARTY-LICENSES"), &self.licenses)?;
        fs::create_dir_all(directory.join("bin"))?;
        fs::copy(&self.binary, directory.join("bin/consul")).context("copying the program")?;
        // A foreign program may have lost its mode on the way here, and is never run.
        run(tool("chmod", directory).args(["u+x", "bin/consul"]))?;
        run(tool("chmod", directory).args(["-R", "u=rwX,go=rX", "."]))
    }

    /// Reads a file of `packaging/` and fills in the placeholders that all formats have.
    pub(super) fn template(&self, path: &str) -> Result<String> {
        Ok(read(&format!("packaging/{path}"))?
            .replace("@NAME@", NAME)
            .replace("@VERSION@", &self.version)
            .replace("@FUNCTIONS@", &read("packaging/functions.sh")?))
    }

    /// Returns a command that creates a tar archive, in which all files have this user and group.
    pub(super) fn tar(&self, directory: &Path, file: &str, (user, group): (u32, u32)) -> Command {
        // The options are those of GNU tar.
        let mut tar = tool(if cfg!(target_os = "macos") { "gtar" } else { "tar" }, directory);
        tar.args(["--create", "--sort=name", "--numeric-owner", "--file", file]).args([
            format!("--owner={user}"),
            format!("--group={group}"),
            format!("--mtime=@{}", self.timestamp),
        ]);
        tar
    }

    /// Replaces a file by a compressed one and returns the new name.
    pub(super) fn gzip(&self, directory: &Path, file: &str) -> Result<String> {
        run(tool("gzip", directory)
            .arg(format!("-{}", self.gzip_level))
            .args(["--no-name", file]))?;
        Ok(format!("{file}.gz"))
    }
}

fn stage_units(directory: &Path, prefix: &str) -> Result<()> {
    for unit in fs::read_dir(root().join("packaging/systemd"))? {
        let unit = unit?;
        let text = fs::read_to_string(unit.path())?.replace("/usr/local", prefix);
        write(&directory.join("lib/systemd/system").join(unit.file_name()), text)?;
    }
    Ok(())
}
