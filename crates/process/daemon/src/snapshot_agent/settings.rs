//! Settings of the snapshot agent. Flags override files, which override environment variables, which override defaults.

mod connection;
mod continuous;
mod layers;
pub(super) mod lookup;
mod storage;

use std::collections::BTreeMap;
use std::io::Write;
use std::path::Path;
use std::time::Duration;
use std::{fmt, fs};

use anyhow::{Context as _, Result, anyhow, bail};
use backup::stores::{StoreSettings, as_owner};
use backup::{Defaulted, Retention};
use client::Config;
use config::Document;
use config::reload::Reload;
use config::snapshot_agent::{self, DESTINATIONS, Files, KEYS, Source, StorageKind};
use credentials::client_env;
use credentials::token_source::Origin;
use gocompat::GoDuration;
use snapshots::seal::{InvalidRecipient, Recipient};
use telemetry::logging::{Facility, LogLevel};
use uploader::{Continuous, MonitorUrl};

use self::layers::Layers;
use self::storage::merge_duplicates;

/// Minimum interval between snapshots.
const INTERVAL_MIN: Duration = Duration::from_secs(1);

/// Maximum interval between snapshots. Timeouts that depend on the interval would be meaningless beyond it.
const INTERVAL_MAX: Duration = Duration::from_secs(366 * 24 * 3600);

/// The command line and the environment of a snapshot agent. They stay the same across reloads.
pub struct Arguments<'a> {
    /// The names and values of the flags, in order. Those without a key are skipped.
    pub flags: Vec<(&'a str, &'a str)>,
    /// The configuration files and directories, in order.
    pub sources: Vec<Source<'a>>,
    /// The environment variables.
    pub env: &'a BTreeMap<String, String>,
}

impl fmt::Debug for Arguments<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        // Flags and variables contain secrets.
        f.debug_struct("Arguments").field("sources", &self.sources).finish_non_exhaustive()
    }
}

/// The settings of a snapshot agent.
#[derive(Debug)]
pub(super) struct Settings {
    /// The Consul agent to connect to.
    pub(super) client: Config,
    /// Where the client gets its next token.
    pub(super) token_origin: Origin,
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
    /// Whether the keys that a store records are ignored.
    pub(super) is_unencrypted: bool,
    /// Default retention rules of the destinations.
    pub(super) retention: Retention,
    /// Where to save snapshots; never empty.
    pub(super) destinations: Vec<Storage>,
    /// `None` uploads no changes between snapshots.
    pub(super) continuous: Option<Continuous>,
    pub(super) monitor: Option<MonitorUrl>,
    /// Warnings to log at startup.
    pub(super) warnings: Vec<String>,
}

/// A destination with its retention rules.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Storage {
    pub(super) destination: StoreSettings,
    pub(super) retention: Retention,
    pub(super) defaulted: Defaulted,
}

/// Settings from flags, files and the environment, before validation.
pub(super) struct RawSettings {
    flags: Document,
    files: Files,
    env: BTreeMap<String, String>,
    /// The keys that `env` sets.
    from_env: Document,
}

impl RawSettings {
    /// Converts the flags and variables, and reads the files.
    pub(super) fn read(arguments: &Arguments<'_>) -> Result<Self> {
        let Arguments { flags, sources, env } = arguments;
        // The text of such an error contains its source.
        let invalid = |error: snapshot_agent::Error| anyhow!("{error}");
        Ok(Self {
            flags: snapshot_agent::from_flags(flags.iter().copied()).map_err(invalid)?,
            files: snapshot_agent::read_files(sources).map_err(invalid)?,
            env: (*env).clone(),
            from_env: snapshot_agent::from_env(env),
        })
    }

    /// Returns the keys whose values differ from `before`, each with the time at which a change takes effect.
    pub(super) fn differences(&self, before: &Self) -> Vec<(&'static str, Reload)> {
        let changed = KEYS.iter().filter(|key| {
            snapshot_agent::differs(key, &before.flags, &self.flags)
                || snapshot_agent::differs(key, &before.files.values, &self.files.values)
        });
        let mut changed: Vec<_> = changed.filter_map(|key| Some((key.path, key.reload?))).collect();
        if self.files.destinations != before.files.destinations {
            changed.push((DESTINATIONS, Reload::Rebuild));
        }
        changed
    }

    fn layers(&self) -> Layers<'_> {
        Layers::new(vec![&self.flags, &self.files.values, &self.from_env])
    }

    /// Validates and merges all settings.
    pub(super) fn resolve(&self, stderr: &mut dyn Write) -> Result<Settings> {
        let layers = self.layers();
        let values = &layers.values;
        let mut warnings = self.files.warnings.clone();
        if values.license_path.is_set()
            || self.env.get("CONSUL_LICENSE").is_some_and(|it| !it.is_empty())
        {
            warnings.push("ignoring the license: none is needed".to_owned());
        }
        if let Some(dir) = values.snapshot_local_scratch_path.to_path() {
            ensure_writable(values.snapshot_local_scratch_path.path, &dir)?;
            warnings.push(
                "ignoring snapshot.local_scratch_path: snapshots need no scratch files".to_owned(),
            );
        }
        let retention = layers.retention();
        let destinations = self.destinations(&layers, &mut warnings)?;
        let interval = match values.snapshot_interval.get() {
            Duration::ZERO => None,
            interval if !(INTERVAL_MIN..=INTERVAL_MAX).contains(&interval) => {
                bail!(
                    "snapshot.interval: {} is out of range: must be 0 or from {} to {}",
                    GoDuration::from(interval),
                    GoDuration::from(INTERVAL_MIN),
                    GoDuration::from(INTERVAL_MAX),
                );
            }
            interval => Some(interval),
        };
        let continuous = layers.continuous(interval, &destinations, &mut warnings)?;
        let syslog = values
            .log_enable_syslog
            .get()
            .then(|| Facility::parse(values.log_syslog_facility.get()))
            .transpose()
            .map_err(|error| anyhow!("log.syslog_facility: {error}"))?;
        let max_failures = values.snapshot_max_failures.get();
        let settings = Settings {
            log_level: LogLevel::parse(values.log_level.get())
                .map_err(|error| anyhow!("log.level: {error}"))?,
            syslog,
            interval,
            stale: values.snapshot_stale.get(),
            datacenter: values.datacenter.get().to_owned(),
            service: values.snapshot_service.get().to_owned(),
            deregister_after: Some(values.snapshot_deregister_after.get())
                .filter(|time| !time.is_zero()),
            lock_key: values.snapshot_lock_key.get().to_owned(),
            max_failures: u32::try_from(max_failures)
                .map_err(|_| anyhow!("snapshot.max_failures: {max_failures} is too large"))?,
            is_unencrypted: values.snapshot_unencrypted.get(),
            recipients: recipients(values.snapshot_encrypt_to)
                .map_err(|reason| anyhow!("snapshot.encrypt_to: {reason}"))?,
            retention,
            destinations,
            continuous,
            monitor: MonitorUrl::parse(values.snapshot_heartbeat_url.get())
                .map_err(|reason| anyhow!("snapshot.heartbeat_url: {reason}"))?,
            warnings,
            client: layers.client()?,
            token_origin: layers.token_origin()?,
        };
        let client = client_env::apply(settings.client, &self.env, stderr);
        Ok(Settings { client, ..settings })
    }

    /// Returns the configured destinations, or the current directory.
    fn destinations(
        &self,
        layers: &Layers<'_>,
        warnings: &mut Vec<String>,
    ) -> Result<Vec<Storage>> {
        let mut all = Vec::new();
        for block in &self.files.destinations {
            let storage = layers.with_block(block).storage(block.kind);
            let storage = storage.and_then(|storage| {
                storage.with_context(|| format!("missing {}", layers.required(block.kind).path))
            });
            all.push(storage.with_context(|| block.path.clone())?);
        }
        if all.is_empty() {
            for kind in [StorageKind::Aws, StorageKind::Azure, StorageKind::Google] {
                all.extend(layers.storage(kind)?);
            }
            match layers.first_key(|path, _| StorageKind::Local.has(path)) {
                _ if all.is_empty() => all.extend(layers.storage(StorageKind::Local)?),
                Some(key) => warnings.push(format!(
                    "ignoring {key}: another storage is configured; use {DESTINATIONS} for several"
                )),
                None => {}
            }
        } else if let Some(key) =
            StorageKind::ALL.into_iter().find_map(|kind| layers.first_key(|path, _| kind.has(path)))
        {
            bail!("{key} can't be combined with {DESTINATIONS}: move it into {DESTINATIONS}");
        }
        Ok(merge_duplicates(all, warnings))
    }
}

impl Arguments<'_> {
    /// Returns whether the settings are invalid, and would be so even if all files that they name were there.
    pub fn are_invalid(&self) -> bool {
        if let Err(snapshot_agent::Error::Read(error)) = snapshot_agent::read_files(&self.sources) {
            return !error.is_transient();
        }
        let resolved = RawSettings::read(self).and_then(|raw| raw.resolve(&mut std::io::sink()));
        resolved.is_err_and(|error| !error.is::<UnavailablePath>())
    }
}

/// The context of an error in using the path that this key names.
#[derive(Debug)]
struct UnavailablePath(&'static str);

impl fmt::Display for UnavailablePath {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.0)
    }
}

/// Parses the recipients, each once. The error omits the value, which could be a secret key in the wrong place.
fn recipients(list: config::field::List<'_>) -> Result<Vec<Recipient>, InvalidRecipient> {
    let list = list.get();
    let first = list.iter().enumerate().filter(|(index, it)| !list[..*index].contains(it));
    first.filter_map(|(_, it)| it.as_str()).map(str::parse).collect()
}

/// Creates the directory if needed and checks that it is writable, to report errors at startup.
///
/// A mount that hangs passes, since the other destinations must not wait for it.
pub(super) fn ensure_writable(key: &'static str, dir: &Path) -> Result<()> {
    let ((sender, outcome), owned) = (std::sync::mpsc::channel(), dir.to_owned());
    let write = move || {
        let written = as_owner(&owned, || {
            fs::create_dir_all(&owned).and_then(|()| tempfile::tempfile_in(&owned))
        });
        drop(sender.send(written));
    };
    std::thread::Builder::new().spawn(write)?;
    match outcome.recv_timeout(Duration::from_secs(2)) {
        Ok(Err(error)) => {
            let error = anyhow!("cannot write to {}: {}", dir.display(), gocompat::reason(&error));
            Err(error.context(UnavailablePath(key)))
        }
        Ok(Ok(_)) | Err(_) => Ok(()),
    }
}

#[cfg(test)]
pub(super) mod tests;
