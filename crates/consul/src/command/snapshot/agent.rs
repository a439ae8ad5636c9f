//! `consul snapshot agent`: reads settings from flags, files and the environment, and runs the agent.
//!
//! The agent itself is in `backup::agent`. A new setting is one line in `keys.rs`, one in `docs/reference/snapshot-agent.md`, and a
//! field of the settings struct that uses it.

mod banner;
mod document;
mod keys;
mod runner;
mod settings;

use crate::command::FAILED;
use crate::console::Console;
use crate::flags::{Flag, Parsed, Syntax, Value};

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
            Flags override configuration files, which override environment variables. Several destinations require a \
            configuration file. SIGINT and SIGTERM stop the agent gracefully; SIGHUP reloads the configuration.",
    example: "consul snapshot agent -local-path=/var/backups/consul -retain=48 -retain-daily=30\n\
              consul snapshot agent -aws-s3-region=eu-west-1 -aws-s3-bucket=backups -encrypt-to=age1...\n\
              consul snapshot agent -config-dir=/etc/consul-snapshot.d\n\
              consul snapshot agent -interval=0 -local-path=/var/backups/consul",
    flags: &[FILES, &keys::FLAGS],
};

/// The flags of the destinations, which other commands accept too.
pub(super) const STORAGE_FLAGS: &[Flag] = keys::FLAGS.split_at(keys::FIRST_STORAGE).1;

/// Flags for configuration files.
pub(super) const FILES: &[Flag] = &[
    Flag::new(
        "config-file",
        Value::List,
        "path",
        "JSON configuration file with an object snapshot_agent; its name must end in .json.",
    ),
    Flag::new(
        "config-dir",
        Value::List,
        "path",
        "Directory of configuration files; those that end in .json are read in alphabetical order.",
    ),
];

pub(in crate::command) fn run(parsed: &Parsed, console: &mut Console<'_>) -> u8 {
    let started = RawSettings::read(parsed).and_then(|raw| {
        let settings = raw.resolve(console)?;
        let prepared = runner::PreparedAgent::new(&settings)?;
        Ok((raw, settings, prepared))
    });
    let outcome = started.and_then(|(raw, settings, prepared)| {
        runner::run(parsed, raw, settings, prepared, console)
            .map_err(|why| format!("Error starting snapshot agent: {why:#}"))
    });
    outcome.unwrap_or_else(|problem| {
        console.println(format_args!("==> {problem}"));
        FAILED
    })
}

/// Returns whether a configuration file has settings for the snapshot agent.
///
/// # Errors
/// When the file is invalid.
pub fn has_snapshot_agent_settings(bytes: &[u8]) -> Result<bool, String> {
    document::decode(bytes).map(|document| document.is_some())
}
