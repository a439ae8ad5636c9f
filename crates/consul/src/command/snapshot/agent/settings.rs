//! Settings of the snapshot agent. Flags override files, which override environment variables, which override defaults.

mod connection;
mod layers;
pub(super) mod lookup;
mod storage;

use std::fs;
use std::path::{Path, PathBuf};
use std::time::Duration;

use backup::Retention;
use backup::seal::Recipient;
use backup::stores::StoreSettings;
use client::Config;
use gocompat::GoDuration;
use telemetry::logging::{Facility, LogLevel};

use self::layers::Layers;
use self::storage::{check_duplicates, required_key};
use super::document::{self, Document, Values};
use super::keys::{self, DESTINATIONS, StorageKind};
use crate::command::http;
use crate::console::Console;
use crate::flags::Parsed;

/// Minimum interval between snapshots.
const INTERVAL_MIN: Duration = Duration::from_secs(1);

/// Maximum interval between snapshots. Timeouts that depend on the interval would be meaningless beyond it.
const INTERVAL_MAX: Duration = Duration::from_secs(366 * 24 * 3600);

/// The settings of a snapshot agent.
#[derive(Debug)]
pub(super) struct Settings {
    /// The Consul agent to connect to.
    pub(super) client: Config,
    pub(super) log_level: LogLevel,
    /// The syslog facility, if it logs to syslog as well.
    pub(super) syslog: Option<Facility>,
    /// Time between snapshots; `None` saves one snapshot and exits.
    pub(super) interval: Option<Duration>,
    pub(super) stale: bool,
    /// Empty for the Consul agent's own datacenter.
    pub(super) datacenter: String,
    pub(super) service: String,
    /// `None` never deregisters the service.
    pub(super) deregister_after: Option<Duration>,
    pub(super) lock_key: String,
    pub(super) max_failures: u32,
    /// Recipients of encrypted snapshots; empty for unencrypted ones.
    pub(super) recipients: Vec<Recipient>,
    /// Default retention rules of the destinations.
    pub(super) retention: Retention,
    /// Where to save snapshots; never empty.
    pub(super) destinations: Vec<Storage>,
    /// Warnings to log at startup.
    pub(super) warnings: Vec<String>,
}

/// A destination with its retention rules.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Storage {
    pub(super) destination: StoreSettings,
    pub(super) retention: Retention,
}

/// Settings from flags and files, before validation.
pub(super) struct RawSettings {
    flags: Values,
    files: Document,
}

impl RawSettings {
    pub(super) fn read(parsed: &Parsed) -> Result<Self, String> {
        if let Some(argument) = parsed.arguments.first() {
            return Err(format!(
                "Too many arguments (expected 0, got {}): {argument:?} is not a flag",
                parsed.arguments.len()
            ));
        }
        Ok(Self { flags: document::from_flags(parsed)?, files: document::read_files(parsed)? })
    }

    /// Returns the keys whose values differ from `before`.
    pub(super) fn differences(&self, before: &Self) -> Vec<&'static str> {
        let is_changed = |key: &&str| {
            self.flags.get(key) != before.flags.get(key)
                || self.files.values.get(key) != before.files.values.get(key)
        };
        let settings = keys::SETTINGS.iter().map(|setting| setting.key);
        let mut changed: Vec<_> = settings.filter(is_changed).collect();
        if self.files.destinations != before.files.destinations {
            changed.push(DESTINATIONS);
        }
        changed
    }

    /// Validates and merges all settings.
    pub(super) fn resolve(&self, console: &mut Console<'_>) -> Result<Settings, String> {
        let layers = Layers { layers: vec![&self.flags, &self.files.values], env: &console.env };
        let mut warnings = self.files.warnings.clone();
        layers.reject_login()?;
        if layers.is_set("license_path") || console.env_var("CONSUL_LICENSE").is_some() {
            warnings.push("ignoring the license: none is needed".to_owned());
        }
        if layers.is_set("snapshot.local_scratch_path") {
            let dir = PathBuf::from(layers.text("snapshot.local_scratch_path"));
            ensure_writable("snapshot.local_scratch_path", &dir)?;
            warnings.push(
                "ignoring snapshot.local_scratch_path: snapshots need no scratch files".to_owned(),
            );
        }
        let retention = layers.retention();
        let destinations = self.destinations(&layers, &mut warnings)?;
        let interval = match layers.time("snapshot.interval") {
            Duration::ZERO => None,
            interval if !(INTERVAL_MIN..=INTERVAL_MAX).contains(&interval) => {
                return Err(format!(
                    "snapshot.interval: {} is out of range: must be 0 or from {} to {}",
                    GoDuration::from(interval),
                    GoDuration::from(INTERVAL_MIN),
                    GoDuration::from(INTERVAL_MAX),
                ));
            }
            interval => Some(interval),
        };
        let syslog = layers
            .switch("log.enable_syslog")
            .then(|| Facility::parse(&layers.text("log.syslog_facility")))
            .transpose()
            .map_err(|error| format!("log.syslog_facility: {error}"))?;
        let max_failures = layers.count("snapshot.max_failures");
        let settings = Settings {
            log_level: LogLevel::parse(&layers.text("log.level"))
                .map_err(|error| format!("log.level: {error}"))?,
            syslog,
            interval,
            stale: layers.switch("snapshot.stale"),
            datacenter: layers.text("datacenter"),
            service: layers.text("snapshot.service"),
            deregister_after: Some(layers.time("snapshot.deregister_after"))
                .filter(|time| !time.is_zero()),
            lock_key: layers.text("snapshot.lock_key"),
            max_failures: u32::try_from(max_failures)
                .map_err(|_| format!("snapshot.max_failures: {max_failures} is too large"))?,
            recipients: layers.recipients()?,
            retention,
            destinations,
            warnings,
            client: layers.client()?,
        };
        let client = http::apply_env(settings.client, console);
        Ok(Settings { client, ..settings })
    }

    /// Returns the configured destinations, or the current directory.
    fn destinations(
        &self,
        layers: &Layers<'_>,
        warnings: &mut Vec<String>,
    ) -> Result<Vec<Storage>, String> {
        let mut all = Vec::new();
        for block in &self.files.destinations {
            let storage = layers.with_block(block).storage(block.kind);
            let storage = storage.and_then(|storage| {
                storage.ok_or_else(|| format!("missing {}", required_key(block.kind)))
            });
            all.push(storage.map_err(|error| format!("{}: {error}", block.path))?);
        }
        if all.is_empty() {
            for kind in [StorageKind::Aws, StorageKind::Azure, StorageKind::Google] {
                all.extend(layers.storage(kind)?);
            }
            match layers.first_key(StorageKind::Local) {
                _ if all.is_empty() => all.extend(layers.storage(StorageKind::Local)?),
                Some(key) => warnings.push(format!(
                    "ignoring {key}: another storage is configured; use {DESTINATIONS} for several"
                )),
                None => {}
            }
        } else if let Some(key) =
            StorageKind::ALL.into_iter().find_map(|kind| layers.first_key(kind))
        {
            return Err(format!(
                "{key} can't be combined with {DESTINATIONS}: move it into {DESTINATIONS}"
            ));
        }
        check_duplicates(&all, warnings)?;
        Ok(all)
    }
}

/// Creates the directory if needed and checks that it is writable, to report errors at startup.
pub(super) fn ensure_writable(key: &str, dir: &Path) -> Result<(), String> {
    fs::create_dir_all(dir).and_then(|()| tempfile::tempfile_in(dir)).map(drop).map_err(|error| {
        format!("{key}: cannot write to {}: {}", dir.display(), config::reason(&error))
    })
}

#[cfg(test)]
pub(super) mod tests;
