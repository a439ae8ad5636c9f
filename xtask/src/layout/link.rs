//! Repeats the last step of a build from the linker's saved inputs, which takes seconds instead of minutes of LTO.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result, ensure};
use tempfile::TempDir;

use crate::cargo::{output, root, run};

/// Options that merge identical functions and the common ends of strings.
const MERGE: [&str; 2] = ["--icf=all", "-O2"];

/// Makes lld save its files and options in an archive beside `program`. Other linkers ignore the request.
pub(super) fn save_inputs(build: &mut Command, program: &Path) {
    build.env("LLD_REPRODUCE", archive(program));
}

fn archive(program: &Path) -> PathBuf {
    program.with_extension("link.tar")
}

/// The unpacked inputs of a link. Programs linked from them are deleted with them.
pub(super) struct Inputs {
    folder: TempDir,
    linker: PathBuf,
    /// The original options, one per line.
    options: String,
}

impl Inputs {
    /// Unpacks the inputs of `program`, and verifies that they result in exactly that file.
    pub(super) fn of(program: &Path) -> Result<Self> {
        const REMEDY: &str =
            "run `cargo clean --profile dist -p consul`, and use Rust's own linker";
        let archive = archive(program);
        ensure!(archive.is_file(), "{} is missing; {REMEDY}", archive.display());
        let folder = TempDir::with_prefix_in("link-", program.with_file_name(""))
            .context("creating a scratch folder")?;
        run(Command::new("tar")
            .args(["--strip-components=1", "-xf"])
            .arg(&archive)
            .current_dir(&folder))?;
        let options = fs::read_to_string(folder.path().join("response.txt"))
            .context("reading the options of the linker")?;
        let libraries =
            output(Command::new("rustc").arg("--print=target-libdir").current_dir(root()))?;
        let linker = Path::new(libraries.trim()).with_file_name("bin/rust-lld");
        let inputs = Self { folder, linker, options };
        let repeated = inputs.link("repeated", inputs.options.lines())?;
        let is_current = fs::read(repeated)? == fs::read(program)?;
        ensure!(is_current, "{} is from another build; {REMEDY}", archive.display());
        Ok(inputs)
    }

    /// Links a program that has the names of its functions.
    pub(super) fn link_with_symbols(&self) -> Result<PathBuf> {
        let options = self.options.lines().filter(|option| *option != "--strip-all");
        self.link("named", options.chain(MERGE))
    }

    /// Links a program whose code begins with these functions.
    pub(super) fn link_in_order(&self, functions: &[&str]) -> Result<PathBuf> {
        fs::write(self.folder.path().join("order.txt"), functions.join("\n"))
            .context("writing the order of functions")?;
        let order = ["--symbol-ordering-file=order.txt", "--no-warn-symbol-ordering"];
        self.link("ordered", self.options.lines().chain(MERGE).chain(order))
    }

    fn link<'a>(&self, name: &str, options: impl Iterator<Item = &'a str>) -> Result<PathBuf> {
        fs::write(self.folder.path().join("options.txt"), options.collect::<Vec<_>>().join("\n"))
            .context("writing the options of the linker")?;
        run(Command::new(&self.linker)
            .args(["-flavor", "gnu", "@options.txt", "-o", name])
            .current_dir(&self.folder))?;
        Ok(self.folder.path().join(name))
    }
}
