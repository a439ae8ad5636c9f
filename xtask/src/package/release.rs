//! The command `release`: one folder with all packages, their bills of materials, checksums and a signed apt repository.
//!
//! The folder is filled under another name and renamed at the end, so a folder with the release's name is complete.
//! `packaging/release/sign.sh` makes the repository and the signatures. Only that script reads the secret key.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result, ensure};

use super::{Contents, NAME, Target, build, make_packages, sbom, select_formats, tool};
use crate::arguments::{Arguments, UsageError};
use crate::cargo::{output, root};

/// The release of this checkout, from which the manual and the bills of materials come.
const VERSION: &str = env!("CARGO_PKG_VERSION");

/// The programs that a minimal Debian lacks, each with its package.
const TOOLS: [(&str, &str); 5] = [
    ("apt-ftparchive", "apt-utils"),
    ("objdump", "binutils"),
    ("gpg", "gnupg"),
    ("openssl", "openssl"),
    ("rpmbuild", "rpm"),
];

/// A platform of the release.
struct Platform {
    target: Target,
    /// Its program, unless that has to be built.
    binary: Option<PathBuf>,
}

/// The files of the secret key that signs the release.
struct SigningKey {
    file: PathBuf,
    passphrase_file: Option<PathBuf>,
}

/// Makes the folder of a release, for this machine's platform and the named ones.
pub(crate) fn release(mut arguments: Arguments) -> Result<()> {
    let key_file = arguments.path("--key")?;
    let passphrase_file = arguments.path("--passphrase-file")?;
    let default_destination = root().join(format!("target/{NAME}-{VERSION}"));
    let destination = arguments.path("--output")?.unwrap_or(default_destination);
    let gzip_level = super::gzip_level(&mut arguments);
    let platforms = select_platforms(&mut arguments)?;
    arguments.expect_no_operands()?;
    let Some(file) = key_file else {
        return Err(UsageError::new("pass the file of the secret key with --key").into());
    };
    let key = SigningKey::new(file, passphrase_file)?;

    // A build takes many minutes, so a missing tool or a wrong passphrase must show before it.
    require_tools()?;
    key.sign(tempfile::tempdir()?.path())?;

    let fingerprint = create_whole(&destination, |folder| {
        add_packages(platforms, gzip_level, folder)?;
        key.sign(folder)
    })?;
    println!("\nThe release is in {}.", destination.display());
    println!("It is signed by the key {fingerprint}.");
    Ok(())
}

/// Takes each `--target` and `--binary`, and returns their platforms after that of this machine.
fn select_platforms(arguments: &mut Arguments) -> Result<Vec<Platform>> {
    let mut platforms = vec![Platform { target: Target::host()?, binary: None }];
    while let Some(binary) = arguments.path("--binary")? {
        let target = Target::of_program(&binary)?.with_context(|| {
            format!("{} is not a program for a supported platform", binary.display())
        })?;
        match platforms.iter_mut().find(|platform| platform.target == target) {
            Some(platform) => {
                ensure!(platform.binary.is_none(), "two programs are for {}", target.triple);
                platform.binary = Some(binary);
            }
            None => platforms.push(Platform { target, binary: Some(binary) }),
        }
    }
    while let Some(triple) = arguments.value("--target", "a target triple")? {
        let target = Target::parse(&triple)?;
        if platforms.iter().all(|platform| platform.target != target) {
            platforms.push(Platform { target, binary: None });
        }
    }
    Ok(platforms)
}

fn require_tools() -> Result<()> {
    let mut missing = Vec::new();
    for (program, package) in TOOLS {
        if Command::new(program).arg("--version").output().is_err() {
            missing.push(package);
        }
    }
    ensure!(missing.is_empty(), "tools are missing; run: sudo apt install {}", missing.join(" "));
    Ok(())
}

/// Lets `fill` write into an empty folder, and gives that the name `destination` only if it succeeds.
fn create_whole<T>(destination: &Path, fill: impl FnOnce(&Path) -> Result<T>) -> Result<T> {
    let shown = destination.display();
    ensure!(!destination.exists(), "{shown} exists already; remove it, or pass another --output");
    let parent = destination.parent().with_context(|| format!("{shown} has no parent"))?;
    fs::create_dir_all(parent).with_context(|| format!("creating {}", parent.display()))?;
    // An error deletes it. After a signal it stays, and its name says what it is.
    let mut unfinished = tempfile::Builder::new().prefix("unfinished-").tempdir_in(parent)?;
    let result = fill(unfinished.path())?;
    fs::rename(unfinished.path(), destination).with_context(|| format!("creating {shown}"))?;
    unfinished.disable_cleanup(true);
    Ok(result)
}

/// Writes all packages and the bill of materials of each platform. The first platform must be this machine's.
fn add_packages(platforms: Vec<Platform>, gzip_level: u8, folder: &Path) -> Result<()> {
    let mut first_binary = None;
    for Platform { target, binary } in platforms {
        let binary = binary.map_or_else(|| build(target), Ok)?;
        let host_binary = first_binary.get_or_insert_with(|| binary.clone()).clone();
        let contents = Contents::collect(target, binary, host_binary, gzip_level)?;
        ensure!(
            contents.version == VERSION,
            "{} is release {}, but this checkout is {VERSION}; pass a program that was built from it",
            contents.binary.display(),
            contents.version
        );
        make_packages(&select_formats(&[], target)?, &contents, folder)?;
        sbom::write_into(&contents, folder)?;
    }
    Ok(())
}

impl SigningKey {
    /// Fails if a file is missing, or lies in the checkout, of which the packages copy whole folders.
    fn new(file: PathBuf, passphrase_file: Option<PathBuf>) -> Result<Self> {
        let checkout = root().canonicalize()?;
        for secret in std::iter::once(&file).chain(&passphrase_file) {
            // A pipe could not be read twice.
            ensure!(secret.is_file(), "{} is not a file", secret.display());
            ensure!(
                !secret.canonicalize()?.starts_with(&checkout),
                "{} could get into a package or a commit; move it out of {}",
                secret.display(),
                checkout.display()
            );
        }
        Ok(Self { file, passphrase_file })
    }

    /// Adds the repository's indexes, the checksums, their signatures and the public key. Returns the key's fingerprint.
    fn sign(&self, folder: &Path) -> Result<String> {
        let mut script = tool("bash", folder);
        script.arg(root().join("packaging/release/sign.sh"));
        let printed = output(script.arg(&self.file).args(&self.passphrase_file))?;
        Ok(printed.trim().to_owned())
    }
}

#[cfg(test)]
mod tests {
    use anyhow::bail;

    use super::*;
    use crate::package::target::TARGETS;
    use crate::package::write;

    fn typed(words: &[&str]) -> Arguments {
        Arguments::new(words.iter().copied().map(str::to_owned))
    }

    #[test]
    fn the_folder_gets_its_name_only_when_it_is_complete() {
        let parent = tempfile::tempdir().unwrap();
        let destination = parent.path().join("release");
        let entries = || fs::read_dir(parent.path()).unwrap().count();

        let failed: Result<()> = create_whole(&destination, |folder| {
            write(&folder.join("package"), "half")?;
            bail!("the disk is full")
        });
        assert_eq!(failed.unwrap_err().to_string(), "the disk is full");
        assert_eq!(entries(), 0);

        let complete = create_whole(&destination, |folder| {
            assert!(!destination.exists());
            write(&folder.join("package"), "first")
        });
        complete.unwrap();
        assert_eq!(entries(), 1);

        let again = create_whole(&destination, |folder| write(&folder.join("package"), "second"));
        assert!(again.unwrap_err().to_string().contains("exists already"));
        assert_eq!(fs::read_to_string(destination.join("package")).unwrap(), "first");
    }

    #[test]
    fn each_platform_is_packed_once_and_this_machines_first() {
        let program = std::env::current_exe().unwrap();
        let host = Target::host().unwrap();
        let foreign = TARGETS.into_iter().find(|target| !target.is_host()).unwrap();
        let path = program.to_str().unwrap();
        let words = ["--target", foreign.triple, "--target", host.triple, "--binary", path];
        let platforms = select_platforms(&mut typed(&words)).unwrap();
        let found: Vec<_> =
            platforms.into_iter().map(|platform| (platform.target, platform.binary)).collect();
        assert_eq!(found, [(host, Some(program)), (foreign, None)]);
    }

    #[test]
    fn impossible_requests_are_refused_before_building() {
        let (program, license) = (std::env::current_exe().unwrap(), root().join("LICENSE"));
        let (program, license) = (program.to_str().unwrap(), license.to_str().unwrap());
        for (words, cause) in [
            (vec!["--quick"], "with --key"),
            (vec!["--key", "no-such-key"], "no-such-key is not a file"),
            (vec!["--key", license], "could get into a package"),
            (vec!["--binary", license], "not a program"),
            (vec!["--binary", program, "--binary", program], "two programs"),
        ] {
            let error = release(typed(&words)).unwrap_err();
            assert!(error.to_string().contains(cause), "{words:?}: {error}");
        }
    }
}
