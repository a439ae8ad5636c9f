//! `consul agent`: builds [`Settings`] from flags and files, and runs an agent.

use std::path::PathBuf;

use anyhow::{Result, anyhow, bail, ensure};
use wording::{label, labeled};

use super::outcome::{Failure, Status};
use super::setup::{Step, Stores};
use super::snapshot::{self, RebuildFlags};
use crate::console::Console;
use crate::flags::fields::{self, Each};
use crate::flags::{Flag, Ordered, Parsed, Syntax, flags};
use config::{Arguments, Document, Host, Settings, keys};
use daemon::run::{Preparation, Rebuild};

pub(super) const SYNTAX: Syntax = Syntax {
    name: "agent",
    arguments: "",
    summary: "Run a Consul agent",
    about: "Run a Consul agent until it is stopped. Flags override configuration files, and later files override earlier \
            ones.\n\n\
            SIGHUP reloads the configuration. SIGINT and SIGTERM stop the agent; by default a client leaves the cluster \
            first and a server doesn't. SIGUSR2 stops the agent for a restart, without leaving.",
    example: "consul agent -dev\n\
              consul agent -server -init -backup=s3://bucket/prod -data-dir=/var/lib/consul -bind=10.0.0.1\n\
              consul agent -join-token-file=token -data-dir=/var/lib/consul",
    flags: &[
        FILES,
        ModeFlags::TABLE,
        ROLE,
        RestoreFlag::TABLE,
        RebuildFlags::TABLE,
        DataDirFlag::TABLE,
        SETTINGS,
    ],
};

flags! {
    /// Flags that name configuration files.
    struct FileFlags {
        /// Configuration file to read: HCL if it ends in .hcl, else JSON.
        config_file: Ordered as "path",
        /// Directory of configuration files; those that end in .json or .hcl are read in alphabetical order.
        config_dir: Ordered as "path",
        /// Read all files as hcl or json, regardless of their names.
        config_format: Each as "format",
        /// Configuration in HCL, which overrides files and other flags.
        hcl: Vec<String> as "text",
    }

    /// Flags that have no key of their own.
    pub(super) struct ModeFlags {
        /// Run a single server in memory, for development.
        dev: bool,
        // Deprecated name of -datacenter.
        dc: String,
        // For `consul setup`: end after this step of the start.
        setup_step: String,
    }

    /// Flag that starts a cluster from a backup.
    struct RestoreFlag {
        /// With -init, bring back a lost cluster from this snapshot, or from the newest state in this store.
        restore: String as "snapshot",
    }

    /// Flag for the data directory, which is also checked before the configuration is read.
    pub(super) struct DataDirFlag {
        /// Directory for the agent's state. Required without -dev.
        data_dir: Option<String> as "path",
    }
}

pub(super) const FILES: &[Flag] = FileFlags::TABLE;

const JOIN_TOKEN_VARIABLE: &str = "CONSUL_JOIN_TOKEN";
const DATA_DIR: &str = keys::known("data_dir");
const DATACENTER: &str = keys::known("datacenter");

/// Declares flags that each set a key of the configuration, in the form of `flags!`.
macro_rules! key_flags {
    ($($(#[doc = $help:literal])* $name:literal: $kind:ty $(as $placeholder:literal)? $(= $default:literal)? => $key:literal,)*) => {
        &[$({
            let value = <$kind as fields::Field>::VALUE;
            $(let value = fields::with_default(value, concat!($default));)?
            fields::flag($name.as_bytes(), value, concat!($($placeholder)?), concat!($($help),*)).with_key(keys::known($key))
        },)*]
    };
}

/// The flags that `-h` shows before `-data-dir`.
pub(super) const ROLE: &[Flag] = key_flags! {
    /// Run as a server.
    "server": bool => "server",
    /// Make a secure cluster of this server, unless its data directory has one.
    "init": bool => "init",
    /// With -init, back the cluster up to this store: a URL or a directory. On every server, it allows that directory.
    "backup": Vec<String> as "store" => "backup.stores",
    /// Public key to encrypt the backup of -init to. Without one, -init writes recovery.key into the data directory.
    "backup-encrypt-to": Vec<String> as "recipient" => "backup.encrypt_to",
    /// Join a secure cluster with this token from 'consul join-token create'. [env: CONSUL_JOIN_TOKEN]
    "join-token": String as "token" => "join_token",
    /// File with the join token; the agent waits for it.
    "join-token-file": String as "path" => "join_token_file",
    /// Bootstrap a cluster with this server alone.
    "bootstrap": bool => "bootstrap",
    /// Number of servers to wait for before bootstrapping the cluster.
    "bootstrap-expect": i64 as "number" => "bootstrap_expect",
};

/// The other flags with a key.
pub(super) const SETTINGS: &[Flag] = key_flags! {
    /// Datacenter of the agent. [default: dc1]
    "datacenter": String as "name" => "datacenter",
    /// Name of this node, unique in the datacenter. Defaults to the host name.
    "node": String as "name" => "node_name",
    /// Unique ID of this node, which survives renaming it.
    "node-id": String as "uuid" => "node_id",
    /// Metadata of this node, for filters in queries.
    "node-meta": Vec<String> as "key:value" => "node_meta",
    /// DNS domain to answer for. [default: consul.]
    "domain": String as "name" => "domain",
    /// Second DNS domain to answer for.
    "alt-domain": String as "name" => "alt_domain",
    /// Protocol version to announce, 2 or 3.
    "protocol": i64 as "number" = -1 => "protocol",
    /// Address to bind for traffic between agents.
    "bind": String as "address" => "bind_addr",
    /// Address to advertise to other agents, instead of -bind.
    "advertise": String as "address" => "advertise_addr",
    /// Address to advertise to other datacenters, instead of -advertise.
    "advertise-wan": String as "address" => "advertise_addr_wan",
    /// Address to bind for LAN gossip, instead of -bind.
    "serf-lan-bind": String as "address" => "serf_lan_bind",
    /// Address to bind for WAN gossip, instead of -bind.
    "serf-wan-bind": String as "address" => "serf_wan_bind",
    /// Address to bind for the HTTP API and DNS. [default: 127.0.0.1]
    "client": String as "address" => "client_addr",
    /// Port of the HTTP API; a negative number disables it. [default: 8500]
    "http-port": i64 as "port" => "ports.http",
    /// Port of the HTTPS API, which is disabled by default.
    "https-port": i64 as "port" => "ports.https",
    /// Port for RPC between agents. [default: 8300]
    "server-port": i64 as "port" => "ports.server",
    /// Port for LAN gossip. [default: 8301]
    "serf-lan-port": i64 as "port" => "ports.serf_lan",
    /// Port for WAN gossip. [default: 8302]
    "serf-wan-port": i64 as "port" => "ports.serf_wan",
    /// Port of the DNS server; a negative number disables it. [default: 8600]
    "dns-port": i64 as "port" => "ports.dns",
    /// Upstream DNS server for names outside of -domain.
    "recursor": Vec<String> as "address" => "recursors",
    /// Like -retry-join.
    "join": Vec<String> as "address" => "start_join",
    /// Like -retry-join-wan.
    "join-wan": Vec<String> as "address" => "start_join_wan",
    /// Agent to join at startup, with retries, or 'provider=NAME ...' (aws, gce, azure, k8s, srv).
    "retry-join": Vec<String> as "address" => "retry_join",
    /// Time between attempts to join. [default: 30s]
    "retry-interval": String as "time" => "retry_interval",
    /// Maximum number of attempts to join; unlimited by default.
    "retry-max": i64 as "number" => "retry_max",
    /// Server of another datacenter to join at startup, with retries.
    "retry-join-wan": Vec<String> as "address" => "retry_join_wan",
    /// Time between attempts to join with -retry-join-wan. [default: 30s]
    "retry-interval-wan": String as "time" => "retry_interval_wan",
    /// Ignored; -retry-join-wan tries until it succeeds.
    "retry-max-wan": i64 as "number" => "retry_max_wan",
    /// Amazon EC2 region to discover agents in.
    "retry-join-ec2-region": String as "name" => "retry_join_ec2.region",
    /// Tag key of the Amazon EC2 instances to join.
    "retry-join-ec2-tag-key": String as "key" => "retry_join_ec2.tag_key",
    /// Tag value of the Amazon EC2 instances to join.
    "retry-join-ec2-tag-value": String as "value" => "retry_join_ec2.tag_value",
    /// Google Compute Engine project to discover agents in.
    "retry-join-gce-project-name": String as "name" => "retry_join_gce.project_name",
    /// Google Compute Engine zones to discover agents in.
    "retry-join-gce-zone-pattern": String as "regexp" => "retry_join_gce.zone_pattern",
    /// Tag of the Google Compute Engine instances to join.
    "retry-join-gce-tag-value": String as "tag" => "retry_join_gce.tag_value",
    /// JSON file with Google credentials.
    "retry-join-gce-credentials-file": String as "path" => "retry_join_gce.credentials_file",
    /// Rejoin the cluster at startup even after the agent has left it.
    "rejoin": bool => "rejoin_after_leave",
    /// Keep gossip keys in memory only.
    "disable-keyring-file": bool => "disable_keyring_file",
    /// Gossip encryption key in base64, from 'consul keygen'.
    "encrypt": String as "key" => "encrypt",
    /// Log level: TRACE, DEBUG, INFO, WARN or ERR. [default: INFO]
    "log-level": String as "level" => "log_level",
    /// Write the log as JSON.
    "log-json": bool => "log_json",
    /// Log to this file as well, or to consul.log if it ends with a slash.
    "log-file": String as "path" => "log_file",
    /// Rotate the log file at this size.
    "log-rotate-bytes": i64 as "number" => "log_rotate_bytes",
    /// Rotate the log file at this age. [default: 24h]
    "log-rotate-duration": String as "time" => "log_rotate_duration",
    /// Rotated log files to keep; 0 keeps all, -1 none.
    "log-rotate-max-files": i64 as "number" => "log_rotate_max_files",
    /// Wait of a blocking query without ?wait. [default: 5m]
    "default-query-time": String as "time" => "default_query_time",
    /// Longest wait of a blocking query. [default: 10m]
    "max-query-time": String as "time" => "max_query_time",
    /// Consul version to announce. [default: 1.8.0]
    "compatible-version": String as "version" => "compatible_version",
    /// Reload when a configuration file or a certificate changes.
    "auto-reload-config": bool => "auto_reload_config",
    /// File to write the agent's process ID to.
    "pid-file": String as "path" => "pid_file",
    /// Log to syslog as well.
    "syslog": bool => "enable_syslog",
    /// Enable the built-in web UI.
    "ui": bool => "ui",
    /// Serve a web UI from this directory.
    "ui-dir": String as "path" => "ui_dir",
    /// Accept HTTP requests that write only from this network.
    "allow-write-http-from": Vec<String> as "cidr" => "http_config.allow_write_http_from",
    /// Longest output of a check that is kept. [default: 4096]
    "check_output_max_size": i64 as "bytes" => "check_output_max_size",
    /// Run the scripts of checks in files. [default: true, unless -enable-script-checks=false]
    "enable-local-script-checks": bool => "enable_local_script_checks",
    /// Allow script checks in registrations over HTTP.
    "enable-script-checks": bool => "enable_script_checks",
    // Ignored: flags of later releases, and of the service Atlas, which was shut down.
    "atlas": String => "atlas_infrastructure",
    "behavior-version": String => "behavior_version",
    "disable-host-node-id": bool => "disable_host_node_id",
    "grpc-port": String => "ports.grpc",
    "grpc-tls-port": String => "ports.grpc_tls",
    "primary-gateway": String => "primary_gateways",
    "token-dirs": String => "token_dirs",
    "raft-protocol": String => "raft_protocol",
    "ui-content-path": String => "ui_content_path",
    "atlas-join": bool => "atlas_join",
    "atlas-token": String => "atlas_token",
    "atlas-endpoint": String => "atlas_endpoint",
};

pub(super) fn run(parsed: &Parsed, console: &mut Console<'_>) -> Result<Status, Failure> {
    load_and_start(parsed, console).map_err(|failure| {
        failure.of_service(console, |cause| is_misconfigured(cause, parsed, console))
    })
}

/// Returns whether the agent has failed for a reason that `consul validate` finds too, and that time doesn't mend.
fn is_misconfigured(cause: &anyhow::Error, parsed: &Parsed, console: &Console<'_>) -> bool {
    let loaded = load(parsed, console.env_var(JOIN_TOKEN_VARIABLE));
    let Err(refusal) = loaded.and_then(|(settings, _)| daemon::run::check(&settings)) else {
        return false;
    };
    !daemon::run::is_transient(&refusal)
        && label::shown(cause).contains(&refusal.root_cause().to_string())
}

fn load_and_start(parsed: &Parsed, console: &mut Console<'_>) -> Result<Status, Failure> {
    let loaded = load(parsed, console.env_var(JOIN_TOKEN_VARIABLE));
    let (settings, arguments) = loaded.map_err(|problem| load_failure(&problem, parsed))?;
    telemetry::logging::queue_streams();
    let status = start(settings, &arguments, parsed, console);
    let status = status.map_err(|error| match Step::parse(&ModeFlags::read(parsed).setup_step) {
        Ok(None) => error.context("==> Error starting agent"),
        Ok(Some(step)) if step.is_quoted() => error,
        _ => label::add(error),
    });
    Ok(Status(status?))
}

/// Returns the failure for invalid settings. Without files the mistake is in the command line.
fn load_failure(problem: &anyhow::Error, parsed: &Parsed) -> Failure {
    const ADVICE: &str =
        "Add -data-dir=<path> to store the agent's state there, or -dev to run a server in memory.";
    let FileFlags { config_file, config_dir, .. } = FileFlags::read(parsed);
    let message = format!("==> {}", label::shown(problem));
    if !parsed.arguments.is_empty() {
        Failure::usage(message)
    } else if !config_file.is_empty() || !config_dir.is_empty() {
        Failure::new(message)
    } else if DataDirFlag::read(parsed).data_dir.is_none() && !ModeFlags::read(parsed).dev {
        Failure::usage(format!("{message}\n{ADVICE}"))
    } else {
        Failure::usage(message)
    }
}

/// Gives the agent its identity if it needs one, and runs it.
fn start(
    mut settings: Settings,
    arguments: &Arguments,
    parsed: &Parsed,
    console: &mut Console<'_>,
) -> Result<u8> {
    let (RestoreFlag { restore }, flags) = (RestoreFlag::read(parsed), RebuildFlags::read(parsed));
    let (step, restores) = (Step::parse(&ModeFlags::read(parsed).setup_step)?, !restore.is_empty());
    if !restores && flags.is_any_set() {
        const NEEDS: &str =
            "-identity, -clone, -at, -timeline and the flags for deleted tokens need -restore";
        // Only an empty server would start without the data that these flags ask for.
        let has_log = settings.node.data_dir.as_deref().is_some_and(daemon::run::has_log);
        ensure!(has_log, NEEDS);
        settings.diagnostics.warnings.push(format!("{NEEDS}, and are ignored"));
    }
    flags.check()?;
    if let Some(Step::Check(wanted)) = step {
        return super::http::block_on(daemon::run::check_stores(&settings, wanted)).map(|()| 0);
    }
    let stores = match step {
        Some(Step::DryRun(stores) | Step::Prepare(stores)) => stores,
        Some(Step::Check(_)) | None => Stores::Usual,
    };
    let names_all_stores = stores == Stores::Named;
    let is_declined = stores == Stores::Declined;
    let rebuild = Rebuild { source: &restore, is_clone: flags.clone, names_all_stores };
    let skipped_prefixes = Vec::from_iter(flags.skip_prefix.iter().map(|it| it.as_str().into()));
    if let Some(Step::DryRun(_)) = step {
        let mut backup = daemon::run::draft_backup(&settings, Some(rebuild), is_declined)?;
        let fetched =
            snapshot::fetch_for_agent(&restore, &flags, (&settings, backup.as_mut()), console)?;
        let check = daemon::run::check_rebuild(&settings, fetched, flags.clone, &skipped_prefixes);
        return super::http::block_on(check).map(|()| 0);
    }
    if restores {
        daemon::run::intend_rebuild(&settings)?;
    }
    let mut backup = daemon::run::plan_backup(&settings, restores.then_some(rebuild), is_declined)?;
    let preparation = Preparation::begin(&settings, restores.then_some(flags.clone))?;
    let fetch =
        || snapshot::fetch_for_agent(&restore, &flags, (&settings, backup.as_mut()), console);
    let fetched = preparation.is_rebuild().then(fetch).transpose()?;
    if preparation.finish(fetched, skipped_prefixes, backup)? {
        settings = config::load(arguments.clone(), &Host::detect())?;
    }
    if step.is_some() {
        return Ok(0);
    }
    // The server must not keep the key of its backup.
    console.input_keys = None;
    daemon::run::agent(settings, arguments)
}

fn load(parsed: &Parsed, join_token: Option<&str>) -> Result<(Settings, Arguments)> {
    const JOIN_TOKEN: &str = keys::known("join_token");
    refuse_stray_words(parsed)?;
    let mut arguments = arguments(parsed)?;
    if let Some(token) =
        join_token.filter(|it| !it.is_empty() && arguments.flags.get(JOIN_TOKEN).is_none())
    {
        arguments.flags.set_text(JOIN_TOKEN, token).map_err(|it| anyhow!("{it}"))?;
    }
    Ok((config::load(arguments.clone(), &Host::detect())?, arguments))
}

/// Fails at a word that is no flag, since it would end the flags. Only its place is shown, as it may be a secret.
pub(super) fn refuse_stray_words(parsed: &Parsed) -> Result<()> {
    if parsed.arguments.is_empty() {
        return Ok(());
    }
    let Some((flag, _)) = parsed.given_flags().last() else {
        bail!("the first word after the command is no flag; write flags as -name=value");
    };
    bail!(
        "the word after -{flag} is no flag; write flags as -name=value, and quote a value that has spaces"
    )
}

/// Converts the flags of [`FILES`].
pub(super) fn file_arguments(parsed: &Parsed) -> Result<Arguments> {
    let flags = FileFlags::read(parsed);
    let sources = Ordered::merge([((), &flags.config_file), ((), &flags.config_dir)]);
    let sources = sources.map(|((), path)| PathBuf::from(path)).collect();
    let mut arguments = Arguments { sources, hcl: flags.hcl, ..Arguments::default() };
    for format in flags.config_format.0.iter().filter(|format| !format.is_empty()) {
        arguments.format = Some(format.parse::<config::Format>().map_err(|why| anyhow!("{why}"))?);
    }
    Ok(arguments)
}

/// Converts the flags into the input of [`config::load`].
pub(super) fn arguments(parsed: &Parsed) -> Result<Arguments> {
    let ModeFlags { dev, dc, .. } = ModeFlags::read(parsed);
    let mut arguments = Arguments { dev, ..file_arguments(parsed)? };
    let mut flags = Document::new();
    let mut set = |key, text: &str| flags.set_text(key, text).map_err(|error| labeled!("{error}"));
    // An empty flag comes from a variable that isn't set, and must not replace the value of a file.
    for (name, text) in parsed.given_flags().filter(|(_, text)| !text.trim().is_empty()) {
        if let Some(flag) = ROLE.iter().chain(SETTINGS).find(|flag| flag.name() == name) {
            set(flag.key(), text)?;
        }
    }
    if let Some(dir) = DataDirFlag::read(parsed).data_dir {
        set(DATA_DIR, &dir)?;
    }
    if !dc.trim().is_empty() {
        let message = "the 'dc' flag has been deprecated. Use 'datacenter' instead";
        arguments.warnings.push(message.to_owned());
        set(DATACENTER, &dc)?;
    }
    arguments.flags = flags;
    Ok(arguments)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::console::tests::consul;

    fn settings(line: &str) -> Result<Settings, String> {
        let words: Vec<String> = line.split_whitespace().map(str::to_owned).collect();
        load(&SYNTAX.parse(&words).unwrap(), None)
            .map(|(settings, _)| settings)
            .map_err(|it| label::shown(&it))
    }

    #[test]
    fn every_flag_has_an_effect() {
        for flag in ROLE.iter().chain(SETTINGS) {
            assert!(keys::KEYS.find(flag.key()).is_some(), "{}", flag.name());
        }
    }

    #[test]
    fn flags_set_configuration_keys() {
        let all = "-dev -node=n -datacenter=DC2 -bind=10.1.1.1 -client 0.0.0.0 -http-port=81 -log-level=err \
                   -pid-file=/run/c.pid -join=a -join b -retry-interval 5s -dns-port=-1 -node-meta=rack:7 \
                   -check_output_max_size=99 -allow-write-http-from=10.0.0.0/8";
        let settings = settings(all).unwrap();
        assert!(settings.node.dev);
        assert_eq!(settings.node.name, "n");
        assert_eq!(settings.node.datacenter, "dc2");
        assert_eq!(settings.network.advertise_addr.to_string(), "10.1.1.1");
        assert_eq!(settings.network.ports.http, Some(81));
        assert_eq!(settings.network.ports.dns, None);
        assert_eq!(settings.node.meta["rack"], "7");
        let joined: Vec<String> =
            settings.gossip.lan.retry_join.iter().map(ToString::to_string).collect();
        assert_eq!(joined, ["a:8301", "b:8301"]);
        assert_eq!(settings.gossip.lan.retry.interval.as_secs(), 5);
        assert_eq!(settings.local.check_output_max_size, 99);
        assert_eq!(settings.diagnostics.no_effect, [""; 0]);
    }

    #[test]
    fn a_stray_word_is_an_error_that_shows_only_its_place() {
        for (line, reason) in [
            ("-dev -ui yes -encrypt=s3cret", "the word after -ui is no flag;"),
            ("-dev -node=a s3cret", "the word after -node is no flag;"),
            ("s3cret -dev", "the first word after the command is no flag;"),
        ] {
            let error = settings(line).unwrap_err();
            assert!(error.starts_with(reason) && !error.contains("s3cret"), "{error}");
        }
    }

    #[test]
    fn a_switch_takes_its_value_from_the_next_word() {
        let settings = settings("-dev true -ui false -node=n").unwrap();
        assert_eq!((settings.api.ui, settings.node.name.as_str()), (false, "n"));
    }

    #[test]
    fn an_empty_flag_sets_nothing() {
        let texts = ROLE.iter().chain(SETTINGS);
        let texts = texts.filter_map(|flag| SYNTAX.parse(&[format!("-{}= ", flag.name())]).ok());
        let keys = Vec::from_iter(texts.map(|parsed| arguments(&parsed).unwrap().flags));
        assert!(keys.len() > 40 && keys.iter().all(|keys| *keys == Document::new()), "{keys:?}");

        let dir = tempfile::tempdir().unwrap();
        let file = dir.path().join("a.hcl");
        std::fs::write(&file, r#"datacenter = "harbor""#).unwrap();
        let line = format!("-dev -config-file={} -datacenter=", file.display());
        assert_eq!(settings(&line).unwrap().node.datacenter, "harbor");
    }

    #[test]
    fn flags_of_later_releases_are_accepted() {
        let line = "-dev -raft-protocol=3 -disable-host-node-id -log-json=false -grpc-port=-1 -server-port=9300";
        let settings = settings(line).unwrap();
        assert_eq!(settings.network.ports.server, 9300);
        assert_eq!(
            settings.diagnostics.ignored,
            ["disable_host_node_id", "ports.grpc", "raft_protocol"]
        );
    }

    #[test]
    fn hcl_overrides_other_flags() {
        let line = "-dev -hcl=ports{http=1} -http-port=2 -config-format=hcl";
        assert_eq!(settings(line).unwrap().network.ports.http, Some(1));
        assert!(settings("-dev -config-format=yaml").unwrap_err().ends_with("not 'yaml'"));
    }

    #[test]
    fn the_deprecated_datacenter_flag_wins_with_a_warning() {
        let settings = settings("-dev -dc=old -datacenter=new").unwrap();
        assert_eq!(settings.node.datacenter, "old");
        assert_eq!(settings.diagnostics.warnings.len(), 1);
        let settings = super::tests::settings("-dev -dc= -datacenter=new").unwrap();
        assert_eq!(settings.node.datacenter, "new");
        assert_eq!(settings.diagnostics.warnings, [""; 0]);
    }

    #[test]
    fn invalid_settings_print_one_error() {
        let cases = [
            (
                &["agent", "-dev", "-retry-interval=5"][..],
                "==> Error: RetryInterval invalid: time: missing unit in duration 5\n",
            ),
            (
                &["agent", "-dev", "-config-file=/nonexistent"],
                "==> Error reading '/nonexistent': no such file or directory\n",
            ),
        ];
        for (line, output) in cases {
            let printed = consul(line, b"", &[]);
            assert_eq!((printed.status, printed.text()), (1, output), "{line:?}");
        }
        let printed = consul(&["agent", "-server"], b"", &[]);
        let error = "==> Must specify data directory using -data-dir\nAdd -data-dir=<path> ";
        let hint = "Usage: consul agent [options]\nFor more information, try 'consul agent -h'.\n";
        assert!(printed.error().starts_with(error), "{}", printed.stderr);
        assert!(printed.stderr.ends_with(hint), "{}", printed.stderr);
    }
}
