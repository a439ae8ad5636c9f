//! `consul kv sync` of a folder with 20,000 files.

use std::fs;
use std::process::Command;

use anyhow::Result;

use super::Setup;
use super::connection::succeed;
use super::snapshots::Run;
use super::table::Measure;

const FILES: usize = 20_000;

pub(super) fn kv_sync(setup: &Setup) -> Result<Vec<Measure>> {
    let dir = tempfile::tempdir_in(setup.scratch.path())?;
    for number in 0..FILES {
        let folder = dir.path().join(format!("service-{}", number / 100));
        fs::create_dir_all(&folder)?;
        fs::write(folder.join(format!("setting-{number}")), format!("{number:0256}"))?;
    }
    let agent = setup.agent()?;
    let sync = || -> Result<f64> {
        let mut command = Command::new(&setup.program);
        command.args(["kv", "sync", "-prune", &format!("-http-addr={}", agent.address)]);
        Ok(Run::of(command.arg(dir.path()).arg("app/"), 0)?.took.as_secs_f64())
    };
    let index =
        || succeed(agent.address, "GET", "/v1/kv/?keys&separator=/", b"").map(|it| it.index);
    let (first, before) = (sync()?, index()?);
    let (second, after) = (sync()?, index()?);
    Ok(vec![
        Measure::info("kv sync of 20,000 new files", "s", first),
        Measure::at_most("kv sync of 20,000 unchanged files", "s", second, 2.0),
        Measure::at_most(
            "kv sync of 20,000 unchanged files: writes",
            "",
            (after - before) as f64,
            0.0,
        ),
    ])
}
