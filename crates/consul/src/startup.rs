//! The flags that configure an agent's start, which `validate`, `doctor` and the container's entry point read too.

pub(crate) mod step;

use std::path::PathBuf;

use anyhow::{Result, anyhow, bail};
use config::key::Shape;
use config::{Arguments, Document, keys};
use wording::labeled;

use crate::flags::fields::{self, Each};
use crate::flags::{Flag, Ordered, Parsed, days, flags};

flags! {
    /// Flags that name configuration files.
    pub(crate) struct FileFlags {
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
    pub(crate) struct ModeFlags {
        /// Run a single server in memory, for development.
        dev: bool,
        // Deprecated name of -datacenter.
        dc: String,
        // For `consul setup`: end after this step of the start.
        setup_step: String,
    }

    /// Flag for the data directory, which is also checked before the configuration is read.
    pub(crate) struct DataDirFlag {
        /// Directory for the agent's state. Required without -dev.
        data_dir: Option<String> as "path",
    }
}

pub(crate) const FILES: &[Flag] = FileFlags::TABLE;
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
pub(crate) const ROLE: &[Flag] = key_flags! {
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
    /// Number of servers that vote; further ones stand by. By default, all vote.
    "voters": u64 as "number" => "voters",
};

/// The other flags with a key.
pub(crate) const SETTINGS: &[Flag] = key_flags! {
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

/// Fails at a word that is no flag, since it would end the flags. Only its place is shown, as it may be a secret.
pub(crate) fn refuse_stray_words(parsed: &Parsed) -> Result<()> {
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
pub(crate) fn file_arguments(parsed: &Parsed) -> Result<Arguments> {
    let flags = FileFlags::read(parsed);
    let sources = Ordered::merge([((), &flags.config_file), ((), &flags.config_dir)]);
    let sources = sources.map(|((), path)| PathBuf::from(path)).collect();
    let mut arguments = Arguments { sources, hcl: flags.hcl, ..Arguments::default() };
    for format in flags.config_format.0.iter().filter(|format| !format.is_empty()) {
        arguments.format = Some(format.parse::<config::Format>().map_err(|why| anyhow!("{why}"))?);
    }
    Ok(arguments)
}

/// Returns the value of a flag as its key takes it. An invalid duration stays, so that it gets the configuration's error.
fn setting_text(flag: &Flag, text: &str) -> String {
    let is_duration = keys::KEYS.find(flag.key()).is_some_and(|key| key.shape == Shape::Duration);
    if is_duration && let Ok(duration) = days::to_go_syntax(text) {
        return duration;
    }
    text.to_owned()
}

/// Converts the flags into the input of [`config::load`].
pub(crate) fn arguments(parsed: &Parsed) -> Result<Arguments> {
    let ModeFlags { dev, dc, .. } = ModeFlags::read(parsed);
    let mut arguments = Arguments { dev, ..file_arguments(parsed)? };
    let mut flags = Document::new();
    let mut set = |key, text: &str| flags.set_text(key, text).map_err(|error| labeled!("{error}"));
    // An empty flag comes from a variable that isn't set, and must not replace the value of a file.
    for (name, text) in parsed.given_flags().filter(|(_, text)| !text.trim().is_empty()) {
        if let Some(flag) = ROLE.iter().chain(SETTINGS).find(|flag| flag.name() == name) {
            set(flag.key(), &setting_text(flag, text))?;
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

    #[test]
    fn only_durations_have_days() {
        for (name, text, expected) in [
            ("log-rotate-duration", "7d", "168h0m0s"),
            ("retry-interval", "5", "5"),
            ("node", "7d", "7d"),
        ] {
            let flag = SETTINGS.iter().find(|flag| flag.name() == name).unwrap();
            assert_eq!(setting_text(flag, text), expected, "{name}");
        }
    }
}
