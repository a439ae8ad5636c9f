//! `consul snapshot agent`, and its flags in the other commands that use its stores.
//!
//! The process is in `daemon::snapshot_agent`. The keys behind the flags are declared in `config::snapshot_agent`.

mod flags;

use anyhow::Result;
use config::snapshot_agent::KEYS;
use daemon::snapshot_agent::{self, Arguments, StorageSettings};
use wording::label;

use self::flags::{FileFlags, KEY_FLAGS};
use crate::command::outcome::{Failure, Status};
use crate::console::Console;
use crate::flags::{Flag, Parsed, Syntax};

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
    if let Some(argument) = parsed.arguments.first() {
        let count = parsed.arguments.len();
        return Err(Failure::new(format!(
            "==> Too many arguments (expected 0, got {count}): {argument:?} is not a flag"
        )));
    }
    let files = FileFlags::read(parsed);
    let flags = parsed.given_flags().collect();
    let arguments = Arguments { flags, sources: files.sources(), env: &console.env };
    let status = snapshot_agent::run(&arguments, console.stdout, console.stderr);
    status.map(Status).map_err(|problem| {
        let failure = Failure::new(format!("==> {problem:#}"));
        failure.of_service(console, |_| arguments.are_invalid())
    })
}

/// Returns whether the command line has a configuration file or a storage flag.
pub(super) fn has_storage_settings(parsed: &Parsed) -> bool {
    parsed.has_any(FILES) || parsed.has_any(STORAGE_FLAGS)
}

/// The snapshot agent's files and flags on the command line of another command.
#[derive(Default)]
pub(super) struct StorageFlags {
    /// All flags of the command, which count only beside a file or a storage flag.
    flags: Vec<(&'static str, String)>,
    files: Option<FileFlags>,
}

impl StorageFlags {
    pub(super) fn read(parsed: &Parsed) -> Self {
        if !has_storage_settings(parsed) {
            return Self::default();
        }
        Self {
            flags: parsed.given_flags().map(|(name, text)| (name, text.to_owned())).collect(),
            files: parsed.has_any(FILES).then(|| FileFlags::read(parsed)),
        }
    }

    pub(super) fn has_files(&self) -> bool {
        self.files.is_some()
    }

    /// Reads the settings from the flags, the files and the environment.
    pub(super) fn load(&self, console: &Console<'_>) -> Result<StorageSettings> {
        let flags = self.flags.iter().map(|(name, text)| (*name, text.as_str())).collect();
        let sources = self.files.iter().flat_map(FileFlags::sources).collect();
        let env = console.store_env();
        StorageSettings::read(&Arguments { flags, sources, env: &env }).map_err(label::add)
    }
}
