//! Settings of the snapshot agent. Flags override files, which override environment variables, which override defaults.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};
use std::time::Duration;

use backup::Retention;
use backup::seal::{InvalidRecipient, Recipient};
use backup::stores::{Azure, AzureCloud, Gcs, S3, StoreSettings};
use client::{Address, Config, Tls};
use model::GoDuration;

use super::document::{self, Block, Document, Value, Values};
use super::keys::{self, DESTINATIONS, EnvReader, RETENTION, StorageKind};
use crate::command::{http, token_file};
use crate::console::Console;
use crate::flags::{Parsed, Value as FlagValue};
use daemon::config::{self, LogLevel};
use daemon::logging::Facility;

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
        let mut warnings = Vec::new();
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
        for (position, storage) in all.iter().enumerate() {
            let location = location_of(&storage.destination);
            if all[..position].iter().any(|other| location_of(&other.destination) == location) {
                return Err(format!("duplicate destination: {location}"));
            }
        }
        Ok(all)
    }
}

/// Values from several sources, in order of precedence.
#[derive(Clone)]
struct Layers<'a> {
    layers: Vec<&'a Values>,
    env: &'a BTreeMap<String, String>,
}

impl<'a> Layers<'a> {
    /// Adds the values of a destination, with the highest precedence.
    fn with_block(&self, block: &'a Block) -> Self {
        let mut within = self.clone();
        within.layers.insert(0, &block.values);
        within
    }

    fn value(&self, key: &str) -> Option<&'a Value> {
        self.layers.iter().find_map(|layer| layer.get(key))
    }

    fn env_var(&self, key: &str) -> Option<&'a str> {
        let setting = keys::find(key).filter(|setting| setting.env_reader == EnvReader::Command)?;
        let names = setting.env_vars.iter();
        names
            .filter_map(|name| self.env.get(*name))
            .map(String::as_str)
            .find(|text| !text.is_empty())
    }

    /// Returns whether any source sets this key.
    fn is_set(&self, key: &str) -> bool {
        self.value(key).is_some() || self.env_var(key).is_some()
    }

    /// Returns the first key of this kind of storage that is set.
    fn first_key(&self, kind: StorageKind) -> Option<&'static str> {
        let of_kind = |key: &&'static str| {
            key.strip_prefix(kind.group()).is_some_and(|rest| rest.starts_with('.'))
        };
        let keys = self.layers.iter().flat_map(|layer| layer.keys());
        keys.copied().find(of_kind)
    }

    fn default(key: &str) -> FlagValue {
        keys::find(key).expect("the key is in the table of settings").flag.value()
    }

    fn text(&self, key: &str) -> String {
        match (self.value(key), self.env_var(key), Self::default(key)) {
            (Some(Value::Text(text)), ..) => text.clone(),
            (_, Some(text), _) => text.to_owned(),
            (_, None, FlagValue::Text(default)) => default.to_owned(),
            (_, None, _) => String::new(),
        }
    }

    fn path(&self, key: &str) -> Option<PathBuf> {
        Some(self.text(key)).filter(|text| !text.is_empty()).map(PathBuf::from)
    }

    fn switch(&self, key: &str) -> bool {
        match (self.value(key), Self::default(key)) {
            (Some(Value::Switch(switch)), _) => *switch,
            (_, FlagValue::Switch(default)) => default,
            _ => false,
        }
    }

    fn count(&self, key: &str) -> u64 {
        match (self.value(key), Self::default(key)) {
            (Some(Value::Uint(count)), _) => *count,
            (_, FlagValue::Uint(default)) => default,
            _ => 0,
        }
    }

    fn time(&self, key: &str) -> Duration {
        match (self.value(key), Self::default(key)) {
            (Some(Value::Duration(time)), _) => *time,
            (_, FlagValue::Duration(default)) => {
                GoDuration::parse(default).expect("defaults are durations").to_std()
            }
            _ => Duration::ZERO,
        }
    }

    fn texts(&self, key: &str) -> Vec<String> {
        let mut all: Vec<String> = Vec::new();
        if let Some(Value::List(texts)) = self.value(key) {
            for text in texts {
                if !all.contains(text) {
                    all.push(text.clone());
                }
            }
        }
        all
    }

    fn recipients(&self) -> Result<Vec<Recipient>, String> {
        let texts = self.texts("snapshot.encrypt_to").into_iter();
        // The errors don't show the value: it could be a secret key in the wrong place.
        let recipients = texts.map(|text| {
            text.parse()
                .map_err(|reason: InvalidRecipient| format!("snapshot.encrypt_to: {reason}"))
        });
        recipients.collect()
    }

    fn reject_login(&self) -> Result<(), String> {
        let set = self.layers.iter().flat_map(|layer| layer.keys());
        match set.copied().find(|key| key.starts_with("login.")) {
            Some(key) => Err(format!(
                "{key}: auth methods are not supported by this release; use a token instead"
            )),
            None => Ok(()),
        }
    }

    fn token(&self) -> Result<String, client::Error> {
        let text = |layer: &'a Values, key: &str| match layer.get(key) {
            Some(Value::Text(text)) => text.as_str(),
            _ => "",
        };
        let variable = |key| self.env_var(key).unwrap_or_default();
        let layers = self.layers.iter().map(|&it| (text(it, "token_file"), text(it, "token")));
        token_file::first(layers.chain([(variable("token_file"), variable("token"))]))
    }

    fn client(&self) -> Result<Config, String> {
        let address = match self.text("http_addr") {
            address if address.is_empty() => Address::default(),
            address => {
                address.parse().map_err(|reason: client::Error| format!("http_addr: {reason}"))?
            }
        };
        let server_name = self.text("tls_server_name");
        Ok(Config {
            address,
            token: self.token().map_err(|error| error.to_string())?,
            tls: Tls {
                ca_file: self.path("ca_file"),
                ca_path: self.path("ca_path"),
                cert_file: self.path("cert_file"),
                key_file: self.path("key_file"),
                server_name: Some(server_name).filter(|name| !name.is_empty()),
                skip_verification: self.switch("tls_skip_verify"),
            },
            ..Config::default()
        })
    }

    fn retention(&self) -> Retention {
        // A store never has more than `usize::MAX` snapshots.
        let [newest, hourly, daily, weekly, monthly] =
            RETENTION.map(|key| usize::try_from(self.count(key)).unwrap_or(usize::MAX));
        Retention { newest, hourly, daily, weekly, monthly }
    }

    /// Returns the destination of this kind, if it is configured.
    fn storage(&self, kind: StorageKind) -> Result<Option<Storage>, String> {
        let name = required_key(kind);
        if self.text(name).is_empty() {
            // Sample files set the key prefix without a bucket.
            let values = self.layers.iter().flat_map(|layer| layer.iter());
            let orphan_key = values
                .filter(|(_, value)| **value != Value::Switch(false))
                .map(|(key, _)| *key)
                .find(|key| key.starts_with(kind.group()) && !key.ends_with("key_prefix"));
            return match orphan_key {
                Some(key) => Err(format!("{key} requires {name}")),
                None => Ok(None),
            };
        }
        let destination = match kind {
            StorageKind::Local => StoreSettings::Local(PathBuf::from(self.text(name))),
            StorageKind::Aws => StoreSettings::S3(self.s3()),
            StorageKind::Azure => StoreSettings::Azure(self.azure()?),
            StorageKind::Google => StoreSettings::Gcs(self.google()),
        };
        Ok(Some(Storage { destination, retention: self.retention() }))
    }

    fn s3(&self) -> S3 {
        let text = |name: &str| self.text(&format!("aws_storage.{name}"));
        let switch = |name: &str| self.switch(&format!("aws_storage.{name}"));
        S3 {
            region: text("s3_region"),
            bucket: text("s3_bucket"),
            key_prefix: text("s3_key_prefix"),
            access_key_id: text("access_key_id"),
            secret_access_key: text("secret_access_key"),
            session_token: text("session_token"),
            endpoint: text("s3_endpoint"),
            force_path_style: switch("s3_force_path_style"),
            server_side_encryption: switch("s3_server_side_encryption"),
            enable_kms: switch("s3_enable_kms"),
            kms_key: text("s3_kms_key"),
            static_snapshot_name: text("s3_static_snapshot_name"),
            role_arn: text("role_arn"),
            role_session_name: text("role_session_name"),
            web_identity_token_file: text("web_identity_token_file"),
            sts_endpoint: text("sts_endpoint"),
            iam_endpoint: text("iam_endpoint"),
        }
    }

    fn azure(&self) -> Result<Azure, String> {
        let text = |name: &str| self.text(&format!("azure_blob_storage.{name}"));
        let cloud = text("environment");
        Ok(Azure {
            account_name: text("account_name"),
            account_key: text("account_key"),
            container_name: text("container_name"),
            prefix: text("key_prefix"),
            environment: AzureCloud::parse(&cloud).ok_or_else(|| {
                format!(
                    "azure_blob_storage.environment: unknown cloud {cloud:?}: expected AZUREPUBLICCLOUD, AZURECHINACLOUD, \
                     AZUREGERMANCLOUD or AZUREUSGOVERNMENTCLOUD"
                )
            })?,
            service_principal_id: text("service_principal_id"),
            service_principal_secret: text("service_principal_secret"),
            tenant_id: text("tenant_id"),
            endpoint: text("endpoint"),
        })
    }

    fn google(&self) -> Gcs {
        let text = |name: &str| self.text(&format!("google_storage.{name}"));
        Gcs { bucket: text("bucket"), prefix: text("key_prefix"), endpoint: text("endpoint") }
    }
}

/// Returns the key that every destination of this kind needs.
fn required_key(kind: StorageKind) -> &'static str {
    match kind {
        StorageKind::Local => "local_storage.path",
        StorageKind::Aws => "aws_storage.s3_bucket",
        StorageKind::Azure => "azure_blob_storage.container_name",
        StorageKind::Google => "google_storage.bucket",
    }
}

/// Returns the location of a destination, to detect duplicates: two in the same location would delete each other's
/// snapshots.
fn location_of(destination: &StoreSettings) -> String {
    match destination {
        StoreSettings::Local(dir) => dir.display().to_string(),
        StoreSettings::S3(s3) => {
            let name = &s3.static_snapshot_name;
            format!("{}s3://{}/{}{name}", s3.endpoint, s3.bucket, directory_prefix(&s3.key_prefix))
        }
        StoreSettings::Gcs(gcs) => {
            format!("{}gs://{}/{}", gcs.endpoint, gcs.bucket, directory_prefix(&gcs.prefix))
        }
        StoreSettings::Azure(azure) => format!(
            "{}az://{}/{}/{}",
            azure.endpoint,
            azure.account_name,
            azure.container_name,
            directory_prefix(&azure.prefix)
        ),
    }
}

fn directory_prefix(prefix: &str) -> String {
    format!("{}/", prefix.trim_matches('/'))
}

/// Creates the directory if needed and checks that it is writable, to report errors at startup.
pub(super) fn ensure_writable(key: &str, dir: &Path) -> Result<(), String> {
    fs::create_dir_all(dir).and_then(|()| tempfile::tempfile_in(dir)).map(drop).map_err(|error| {
        format!("{key}: cannot write to {}: {}", dir.display(), config::reason(&error))
    })
}

#[cfg(test)]
pub(super) mod tests {
    use super::super::SYNTAX;
    use super::*;

    /// Resolves the settings from flags, an object `snapshot_agent` and environment variables.
    pub(in super::super) fn resolve(
        args: &[&str],
        section: &str,
        environment: &[(&str, &str)],
    ) -> Result<Settings, String> {
        let dir = tempfile::tempdir().unwrap();
        let file = dir.path().join("agent.json");
        fs::write(&file, format!(r#"{{"snapshot_agent": {section}}}"#)).unwrap();
        let mut line: Vec<String> = args.iter().map(|&arg| arg.to_owned()).collect();
        line.insert(0, format!("-config-file={}", file.display()));
        let raw = RawSettings::read(&SYNTAX.parse(&line).unwrap())?;
        let (mut output, mut errors) = (Vec::new(), Vec::new());
        raw.resolve(&mut Console {
            stdin: &mut &b""[..],
            stdout: &mut output,
            stderr: &mut errors,
            stdout_is_terminal: false,
            stderr_is_terminal: false,
            env: environment
                .iter()
                .map(|&(name, value)| (name.to_owned(), value.to_owned()))
                .collect(),
        })
    }

    fn address(settings: &Settings) -> String {
        format!("{:?}", settings.client.address)
    }

    #[test]
    fn precedence_is_flags_then_files_then_environment() {
        let environment = [
            ("CONSUL_HTTP_ADDR", "environment:1"),
            ("CONSUL_HTTP_TOKEN", "environment"),
            ("CONSUL_CAPATH", "/environment"),
        ];
        let file = r#"{"http_addr": "file:1", "token": "file", "snapshot": {"retain": 7, "interval": "2h"}}"#;
        let flags = ["-http-addr=flag:1", "-token=flag", "-retain=8", "-interval=3h"];
        let seen = |args: &[&str], file: &str, environment: &[(&str, &str)]| {
            let settings = resolve(args, file, environment).unwrap();
            (
                address(&settings),
                settings.client.token.clone(),
                settings.retention.newest,
                settings.interval.unwrap().as_secs() / 3600,
            )
        };
        let http = |host: &str| format!("{:?}", Address::Http(format!("{host}:1")));
        let default = format!("{:?}", Address::default());
        assert_eq!(seen(&[], "{}", &[]), (default, String::new(), 30, 1));
        assert_eq!(
            seen(&[], "{}", &environment),
            (http("environment"), "environment".to_owned(), 30, 1)
        );
        assert_eq!(seen(&[], file, &environment), (http("file"), "file".to_owned(), 7, 2));
        assert_eq!(seen(&flags, file, &environment), (http("flag"), "flag".to_owned(), 8, 3));
        // Empty values count as not set.
        assert_eq!(seen(&["-token="], r#"{"token": ""}"#, &environment).1, "environment");
        let tls =
            resolve(&["-client-cert=c"], r#"{"key_file": "k"}"#, &environment).unwrap().client.tls;
        assert_eq!(
            tls,
            Tls {
                ca_path: Some("/environment".into()),
                cert_file: Some("c".into()),
                key_file: Some("k".into()),
                ..Tls::default()
            }
        );
    }

    #[test]
    fn environment_variables_for_tls_and_authentication() {
        let environment = [
            ("CONSUL_HTTP_SSL", "true"),
            ("CONSUL_HTTP_SSL_VERIFY", "false"),
            ("CONSUL_HTTP_AUTH", "user:word"),
        ];
        let client = resolve(&[], r#"{"http_addr": "h:1"}"#, &environment).unwrap().client;
        assert!(matches!(client.address, Address::Https(_)));
        assert!(client.tls.skip_verification);
        assert_eq!(client.credentials.unwrap().user, "user");
    }

    #[test]
    fn defaults_are_those_of_the_original() {
        let settings = resolve(&[], "{}", &[]).unwrap();
        assert_eq!(settings.log_level, LogLevel::Info);
        assert_eq!(settings.syslog, None);
        assert_eq!(settings.interval, Some(Duration::from_secs(3600)));
        assert_eq!(settings.deregister_after, Some(Duration::from_secs(72 * 3600)));
        assert_eq!(settings.service, "consul-snapshot");
        assert_eq!(settings.lock_key, "consul-snapshot/lock");
        assert_eq!((settings.max_failures, settings.stale), (3, false));
        assert_eq!(settings.warnings, [""; 0]);
        let storage = Storage {
            destination: StoreSettings::Local(".".into()),
            retention: Retention { newest: 30, ..Retention::default() },
        };
        assert_eq!(settings.destinations, [storage]);
        let settings =
            resolve(&["-deregister-after=0", "-interval=0", "-syslog"], "{}", &[]).unwrap();
        assert_eq!((settings.deregister_after, settings.interval), (None, None));
        assert_eq!(settings.syslog, Some(Facility::LOCAL0));
    }

    #[test]
    fn passes_all_cloud_settings_to_the_store() {
        let amazon = r#"{"aws_storage": {
            "access_key_id": "id", "secret_access_key": "secret", "session_token": "token", "iam_endpoint": "http://iam",
            "role_arn": "arn", "role_session_name": "name", "web_identity_token_file": "/token",
            "sts_endpoint": "http://sts", "s3_region": "r", "s3_bucket": "b", "s3_key_prefix": "p",
            "s3_server_side_encryption": true, "s3_static_snapshot_name": "static", "s3_enable_kms": true,
            "s3_kms_key": "kms", "s3_endpoint": "http://s3", "s3_force_path_style": true}}"#;
        let s3 = S3 {
            region: "r".into(),
            bucket: "b".into(),
            key_prefix: "p".into(),
            access_key_id: "id".into(),
            secret_access_key: "secret".into(),
            session_token: "token".into(),
            endpoint: "http://s3".into(),
            force_path_style: true,
            server_side_encryption: true,
            enable_kms: true,
            kms_key: "kms".into(),
            static_snapshot_name: "static".into(),
            role_arn: "arn".into(),
            role_session_name: "name".into(),
            web_identity_token_file: "/token".into(),
            sts_endpoint: "http://sts".into(),
            iam_endpoint: "http://iam".into(),
        };
        let destination = |args: &[&str], file: &str, environment: &[(&str, &str)]| {
            let mut settings = resolve(args, file, environment).unwrap();
            assert_eq!(settings.destinations.len(), 1);
            settings.destinations.remove(0).destination
        };
        assert_eq!(destination(&[], amazon, &[]), StoreSettings::S3(s3));
        // Environment variables of the cloud providers are left to the store.
        let environment = [("AWS_REGION", "there"), ("AWS_ROLE_ARN", "arn")];
        let s3 = S3 { bucket: "b".into(), key_prefix: "consul-snapshot".into(), ..S3::default() };
        assert_eq!(destination(&["-aws-s3-bucket=b"], "{}", &environment), StoreSettings::S3(s3));
        let azure = r#"{"azure_blob_storage": {"account_name": "a", "account_key": "k", "container_name": "c",
            "environment": "AzureChinaCloud", "service_principal_id": "id", "service_principal_secret": "secret",
            "tenant_id": "t", "key_prefix": "p", "endpoint": "http://az"}}"#;
        let expected = Azure {
            account_name: "a".into(),
            account_key: "k".into(),
            container_name: "c".into(),
            prefix: "p".into(),
            environment: AzureCloud::China,
            service_principal_id: "id".into(),
            service_principal_secret: "secret".into(),
            tenant_id: "t".into(),
            endpoint: "http://az".into(),
        };
        assert_eq!(destination(&[], azure, &[]), StoreSettings::Azure(expected));
        let expected = Gcs {
            bucket: "b".into(),
            prefix: "consul-snapshot".into(),
            endpoint: "http://g".into(),
        };
        assert_eq!(
            destination(&["-gcs-bucket=b", "-gcs-endpoint=http://g"], "{}", &[]),
            StoreSettings::Gcs(expected)
        );
    }

    #[test]
    fn destinations_have_their_own_retention() {
        let file = r#"{"snapshot": {"retain": 5, "retain_daily": 6}, "backup_destinations": {
            "local_storage": [{"path": "/a"}, {"path": "/b", "retain": 0, "retain_monthly": 2}],
            "aws_storage": [{"s3_bucket": "x", "s3_region": "r"}, {"s3_bucket": "x", "s3_region": "r", "s3_key_prefix": "other"}]}}"#;
        let settings = resolve(&["-retain-daily=9"], file, &[]).unwrap();
        let mut shown: Vec<_> = settings
            .destinations
            .iter()
            .map(|storage| {
                let Retention { newest, daily, monthly, .. } = storage.retention;
                (location_of(&storage.destination), newest, daily, monthly)
            })
            .collect();
        shown.sort();
        let expected = [
            ("/a", 5, 9, 0),
            ("/b", 0, 9, 2),
            ("s3://x/consul-snapshot/", 5, 9, 0),
            ("s3://x/other/", 5, 9, 0),
        ];
        assert_eq!(
            shown,
            expected.map(|(location, newest, daily, monthly)| (
                location.to_owned(),
                newest,
                daily,
                monthly
            ))
        );

        // Several kinds outside of the list are several destinations, except for the directory.
        let args = ["-aws-s3-bucket=b", "-gcs-bucket=b", "-local-path=/a"];
        let settings = resolve(&args, "{}", &[]).unwrap();
        assert_eq!(settings.destinations.len(), 2);
        assert_eq!(
            settings.warnings,
            [
                "ignoring local_storage.path: another storage is configured; use backup_destinations for several"
            ]
        );
    }

    #[test]
    fn reports_invalid_settings() {
        let cases: &[(&[&str], &str, &str)] = &[
            (
                &["-interval=1ms"],
                "{}",
                "snapshot.interval: 1ms is out of range: must be 0 or from 1s to 8784h0m0s",
            ),
            (
                &["-interval=9000h"],
                "{}",
                "snapshot.interval: 9000h0m0s is out of range: must be 0 or from 1s to 8784h0m0s",
            ),
            (
                &["-log-level=loud"],
                "{}",
                "log.level: Invalid log level: LOUD. Valid log levels are: [TRACE DEBUG INFO WARN ERR]",
            ),
            (
                &["-syslog", "-syslog-facility=x"],
                "{}",
                "log.syslog_facility: invalid syslog facility: x",
            ),
            (&["-http-addr=a b"], "{}", "http_addr: invalid address \"a b\""),
            (&["extra"], "{}", "Too many arguments (expected 0, got 1): \"extra\" is not a flag"),
            (
                &["-azure-blob-container-name=c", "-azure-blob-environment=moon"],
                "{}",
                "azure_blob_storage.environment: unknown cloud \"moon\": expected AZUREPUBLICCLOUD, AZURECHINACLOUD, \
                 AZUREGERMANCLOUD or AZUREUSGOVERNMENTCLOUD",
            ),
            (&["-aws-s3-region=r"], "{}", "aws_storage.s3_region requires aws_storage.s3_bucket"),
            (
                &["-encrypt-to=ssh-ed25519 AAAA"],
                "{}",
                "snapshot.encrypt_to: SSH keys are not supported; create a key with age-keygen",
            ),
            (
                &["-local-scratch-path=/dev/null/x"],
                "{}",
                "snapshot.local_scratch_path: cannot write to /dev/null/x: not a directory",
            ),
            (
                &["-login-auth-method=k8s"],
                "{}",
                "login.auth_method: auth methods are not supported by this release; use a token instead",
            ),
            (
                &["-gcs-bucket=b"],
                r#"{"backup_destinations": {"local_storage": [{"path": "/a"}]}}"#,
                "google_storage.bucket can't be combined with backup_destinations: move it into backup_destinations",
            ),
            (
                &[],
                r#"{"backup_destinations": {"google_storage": [{"bucket": "a"}, {}]}}"#,
                "backup_destinations.google_storage[1]: missing google_storage.bucket",
            ),
            (
                &[],
                r#"{"backup_destinations": {"local_storage": [{"path": "/a", "retain": 3}, {"path": "/a"}]}}"#,
                "duplicate destination: /a",
            ),
            (
                &[],
                r#"{"backup_destinations": {"aws_storage": [{"s3_bucket": "a"}, {"s3_bucket": "a", "s3_key_prefix": "/consul-snapshot/"}]}}"#,
                "duplicate destination: s3://a/consul-snapshot/",
            ),
        ];
        for (args, file, message) in cases {
            assert_eq!(resolve(args, file, &[]).err().as_deref(), Some(*message));
        }
    }

    #[test]
    fn accepts_the_sample_file_of_the_original() {
        // From its documentation: every key with its default.
        let file = r#"{"http_addr": "127.0.0.1:8500", "token": "", "datacenter": "", "ca_file": "", "ca_path": "",
            "cert_file": "", "key_file": "", "license_path": "/etc/license.hclic", "tls_server_name": "",
            "login": {"auth_method": "", "bearer_token": "", "bearer_token_file": "", "meta": {}},
            "log": {"level": "INFO", "enable_syslog": false, "syslog_facility": "LOCAL0"},
            "snapshot": {"interval": "1h", "retain": 30, "stale": false, "service": "consul-snapshot",
                "deregister_after": "72h", "lock_key": "consul-snapshot/lock", "max_failures": 3, "local_scratch_path": ""},
            "local_storage": {"path": "."},
            "aws_storage": {"access_key_id": "", "secret_access_key": "", "s3_region": "", "s3_bucket": "",
                "s3_key_prefix": "consul-snapshot", "s3_server_side_encryption": false, "s3_static_snapshot_name": ""},
            "azure_blob_storage": {"account_name": "", "account_key": "", "container_name": ""},
            "google_storage": {"bucket": ""}}"#;
        let settings = resolve(&[], file, &[]).unwrap();
        assert_eq!(settings.destinations.len(), 1);
        assert_eq!(settings.warnings, ["ignoring the license: none is needed"]);
    }

    #[test]
    fn lists_changed_keys() {
        let raw = |args: &[&str]| {
            let args: Vec<String> = args.iter().map(|&arg| arg.to_owned()).collect();
            RawSettings::read(&SYNTAX.parse(&args).unwrap()).unwrap()
        };
        let before = raw(&["-token=a", "-retain=3"]);
        assert_eq!(before.differences(&before), [""; 0]);
        let after = raw(&["-token=b", "-stale"]);
        assert_eq!(after.differences(&before), ["token", "snapshot.retain", "snapshot.stale"]);
    }
}
