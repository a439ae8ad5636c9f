//! The command `go`: the tests of `tests/go`, which use a cluster through HashiCorp's Go client.

use std::process::Command;

use anyhow::{Result, ensure};

use crate::arguments::Arguments;
use crate::cargo::{cargo, output, root, run, skip, target_dir};
use crate::steps::Steps;

pub(crate) fn go(mut arguments: Arguments) -> Result<()> {
    let binary = arguments.path("--binary")?;
    let pattern = arguments.operands()?.join("|");
    if Command::new("go").arg("version").output().is_err() {
        return skip("the tests of the Go client need go");
    }
    if binary.is_none() {
        run(&mut cargo(&["build", "-p", "consul", "--locked"]))?;
    }
    let program = binary.unwrap_or_else(|| target_dir().join("debug/consul"));
    ensure!(program.is_file(), "{} is not a file", program.display());
    let mut steps = Steps::default();
    steps.run("format", || {
        // That of the toolchain in use, which may not be on the PATH.
        let gofmt = format!("{}/bin/gofmt", output(in_suite("go").args(["env", "GOROOT"]))?.trim());
        let files = output(in_suite(&gofmt).args(["-l", "."]))?;
        ensure!(files.is_empty(), "run `go fmt` in tests/go; it changes:\n{files}");
        Ok(())
    });
    steps.run("tests", || {
        // Go's cache of results doesn't notice a new program. The tests mostly wait, so all may run at once.
        let flags = ["-count=1", "-parallel=16", "-vet=all", "-timeout=5m", "-v", "-run", &pattern];
        run(in_suite("go").arg("test").args(flags).env("CONSUL_BINARY", &program))
    });
    steps.finish()
}

fn in_suite(program: &str) -> Command {
    let mut command = Command::new(program);
    command.current_dir(root().join("tests/go")).env("CGO_ENABLED", "0");
    command
}
