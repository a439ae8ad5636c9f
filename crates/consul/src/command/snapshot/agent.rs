//! `consul snapshot agent`: reads settings from flags, files and the environment, and runs the agent.
//!
//! The agent itself is in `backup::agent`. Its keys are declared in `config::snapshot_agent`.

mod banner;
mod flags;
mod runner;
mod settings;

use anyhow::{Context as _, anyhow};
use config::snapshot_agent::KEYS;

use self::flags::{FileFlags, KEY_FLAGS};
use crate::command::outcome::{Failure, Status};
use crate::console::Console;
use crate::flags::{Flag, Parsed, Syntax};

use settings::RawSettings;
pub(super) use settings::lookup::{StorageSettings, store_arguments};

pub(in crate::command) const SYNTAX: Syntax = Syntax {
    name: "snapshot agent",
    arguments: "",
    summary: "Save snapshots periodically and rotate them",
    about: "Save the state of the cluster periodically to a directory or to cloud storage, verify each snapshot by \
            restoring it into a temporary store, and delete old snapshots.\n\n\
            For high availability, run two or three instances, each next to a Consul agent. They elect a leader, which \
            saves the snapshots; if it fails, another takes over. With -interval=0, save one snapshot and exit, for cron \
            and systemd timers.\n\n\
            With -continuous, also upload the changes between snapshots within seconds, so that 'consul snapshot restore \
            -at' can restore any point.\n\n\
            Flags override configuration files, which override environment variables. Several destinations require a \
            configuration file. SIGINT and SIGTERM stop the agent gracefully; SIGHUP reloads the configuration.",
    example: "consul snapshot agent -local-path=/var/backups/consul -retain=48 -retain-daily=30\n\
              consul snapshot agent -aws-s3-region=eu-west-1 -aws-s3-bucket=backups -encrypt-to=age1...\n\
              consul snapshot agent -continuous -aws-s3-region=eu-west-1 -aws-s3-bucket=backups\n\
              consul snapshot agent -config-dir=/etc/consul-snapshot.d\n\
              consul snapshot agent -interval=0 -local-path=/var/backups/consul",
    flags: &[FILES, &KEY_FLAGS],
};

/// The flags of the destinations, which other commands accept too.
pub(in crate::command) const STORAGE_FLAGS: &[Flag] =
    KEY_FLAGS.split_at(KEYS.position("local_storage.path")).1;

/// Flags for configuration files.
pub(in crate::command) const FILES: &[Flag] = FileFlags::TABLE;

pub(in crate::command) fn run(
    parsed: &Parsed,
    console: &mut Console<'_>,
) -> Result<Status, Failure> {
    let start = |console: &mut Console<'_>| {
        let raw = RawSettings::read(parsed)?;
        let settings = raw.resolve(console)?;
        let prepared = runner::PreparedAgent::new(&settings)?;
        runner::run(parsed, raw, settings, prepared, console)
            .context("Error starting snapshot agent")
    };
    Ok(start(console).map_err(|problem| anyhow!("==> {problem:#}"))?)
}
