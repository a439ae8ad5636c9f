//! The commands that the training's operator runs.

use std::fs;

use anyhow::{Context, Result, ensure};
use harness::Cluster;

/// The commands for each cluster, in their order. `{}` stands for a directory with the files of [`run_all`].
const COMMANDS: &[&str] = &[
    "snapshot save {}/all.snap",
    "snapshot inspect -kvdetails {}/all.snap",
    "kv delete -recurse config/1",
    "snapshot restore -dry-run {}/all.snap",
    "snapshot restore {}/all.snap",
    "kv import -prefix=copy @{}/keys.json",
    "kv sync {}/files copy/",
    "kv sync -prune {}/files copy/config/001",
    "kv put greeting hello",
    "kv get -recurse config/001/",
    "catalog nodes -service=service-0001",
    "health service-0001",
    "members",
];

/// The further commands for a cluster with access control, history and a backup.
const PRODUCTION_COMMANDS: &[&str] = &[
    "history list",
    "history list -name=config/000/00 -diff",
    "history list -accessor=00000000",
    "acl token list",
    "snapshot sync",
];

/// Runs the commands at the last agent, which is the client agent if there is one.
pub(super) fn run_all(cluster: &Cluster) -> Result<()> {
    let agent = cluster.agents.last().context("a cluster without agents")?;
    let directory = cluster.directory();
    fs::write(directory.join("keys.json"), agent.run_ok(&["kv", "export", "config/0"])?)?;
    let files = directory.join("files");
    fs::create_dir(&files)?;
    for number in 0..500 {
        fs::write(files.join(format!("{number}.conf")), format!("port = {number}\n"))?;
    }

    let further = if cluster.token().is_some() { PRODUCTION_COMMANDS } else { &[] };
    let directory = directory.display().to_string();
    for line in COMMANDS.iter().chain(further) {
        let words = Vec::from_iter(line.split(' ').map(|word| word.replace("{}", &directory)));
        let ended = agent.run(&Vec::from_iter(words.iter().map(String::as_str)))?;
        // A dry run that finds changes has the status 2.
        let expected = if line.contains("-dry-run") { 2 } else { 0 };
        ensure!(ended.code == expected, "consul {line}: status {}: {}", ended.code, ended.err);
    }
    Ok(())
}
