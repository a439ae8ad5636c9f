//! `consul agent`: builds [`Settings`] from flags and files, and runs an agent.

use std::path::PathBuf;

use super::FAILED;
use crate::console::Console;
use crate::flags::{Flag, Parsed, Syntax, Value};
use daemon::config::{self, Arguments, Document, Host, Settings};

pub(super) const SYNTAX: Syntax = Syntax {
    name: "agent",
    arguments: "",
    summary: "Run a Consul agent",
    about: "Run a Consul agent until it is stopped. Flags override configuration files, and later files override earlier \
            ones.\n\n\
            SIGHUP reloads the configuration. SIGINT and SIGTERM stop the agent; by default a client leaves the cluster \
            first and a server doesn't.",
    example: "consul agent -dev\n\
              consul agent -server -bootstrap-expect=1 -data-dir=/var/lib/consul -bind=10.0.0.1",
    flags: &[FILES, DEVELOPMENT, IDENTITY, ADDRESSES, JOINING, REST],
};

const fn text(name: &'static str, placeholder: &'static str, help: &'static str) -> Flag {
    Flag::new(name, Value::Text(""), placeholder, help)
}

const fn many(name: &'static str, placeholder: &'static str, help: &'static str) -> Flag {
    Flag::new(name, Value::List, placeholder, help)
}

const fn int(name: &'static str, placeholder: &'static str, help: &'static str) -> Flag {
    Flag::new(name, Value::Int(0), placeholder, help)
}

const fn switch(name: &'static str, help: &'static str) -> Flag {
    Flag::switch(name, false, help)
}

/// Flags for configuration files.
pub(super) const FILES: &[Flag] = &[
    many("config-file", "path", "Configuration file to read: HCL if it ends in .hcl, else JSON."),
    many(
        "config-dir",
        "path",
        "Directory of configuration files; those that end in .json or .hcl are read in alphabetical order.",
    ),
    text("config-format", "format", "Read all files as hcl or json, regardless of their names."),
    many("hcl", "text", "Configuration in HCL, which overrides files and other flags."),
];

/// Flag for development mode.
pub(super) const DEVELOPMENT: &[Flag] =
    &[switch("dev", "Run a single server in memory, for development.")];

/// Flags for the role and the identity of the agent.
pub(super) const IDENTITY: &[Flag] = &[
    switch("server", "Run as a server."),
    switch("bootstrap", "Bootstrap a cluster with this server alone."),
    int(
        "bootstrap-expect",
        "number",
        "Number of servers to wait for before bootstrapping the cluster.",
    ),
    text("data-dir", "path", "Directory for the agent's state. Required without -dev."),
    text("datacenter", "name", "Datacenter of the agent. [default: dc1]"),
    text("dc", "name", "Deprecated name of -datacenter.").hidden(),
    text("node", "name", "Name of this node, unique in the datacenter. Defaults to the host name."),
    text("node-id", "uuid", "Unique ID of this node, which survives renaming it."),
    many("node-meta", "key:value", "Metadata of this node, for filters in queries."),
    text("domain", "name", "DNS domain to answer for. [default: consul.]"),
    text("alt-domain", "name", "Second DNS domain to answer for."),
    Flag::new("protocol", Value::Int(-1), "number", "Protocol version to announce, 2 or 3."),
];

/// Flags for addresses and ports.
pub(super) const ADDRESSES: &[Flag] = &[
    text("bind", "address", "Address to bind for traffic between agents."),
    text("advertise", "address", "Address to advertise to other agents, instead of -bind."),
    text(
        "advertise-wan",
        "address",
        "Address to advertise to other datacenters, instead of -advertise.",
    ),
    text("serf-lan-bind", "address", "Address to bind for LAN gossip, instead of -bind."),
    text("serf-wan-bind", "address", "Address to bind for WAN gossip, instead of -bind."),
    text("client", "address", "Address to bind for the HTTP API and DNS. [default: 127.0.0.1]"),
    int(
        "http-port",
        "port",
        "Port of the HTTP API; a negative number disables it. [default: 8500]",
    ),
    int("https-port", "port", "Port of the HTTPS API, which is disabled by default."),
    int("server-port", "port", "Port for RPC between agents. [default: 8300]"),
    int("serf-lan-port", "port", "Port for LAN gossip. [default: 8301]"),
    int("serf-wan-port", "port", "Port for WAN gossip. [default: 8302]"),
    int(
        "dns-port",
        "port",
        "Port of the DNS server; a negative number disables it. [default: 8600]",
    ),
    many("recursor", "address", "Upstream DNS server for names outside of -domain."),
];

/// Flags for joining a cluster.
pub(super) const JOINING: &[Flag] = &[
    many("join", "address", "Agent to join at startup."),
    many("join-wan", "address", "Server of another datacenter to join at startup."),
    many(
        "retry-join",
        "address",
        "Agent to join at startup, with retries, or 'provider=aws ...' or 'provider=gce ...'.",
    ),
    text("retry-interval", "time", "Time between attempts to join. [default: 30s]"),
    int("retry-max", "number", "Maximum number of attempts to join; unlimited by default."),
    many(
        "retry-join-wan",
        "address",
        "Server of another datacenter to join at startup, with retries.",
    ),
    text(
        "retry-interval-wan",
        "time",
        "Time between attempts to join with -retry-join-wan. [default: 30s]",
    ),
    int("retry-max-wan", "number", "Ignored; -retry-join-wan tries until it succeeds."),
    text("retry-join-ec2-region", "name", "Amazon EC2 region to discover agents in."),
    text("retry-join-ec2-tag-key", "key", "Tag key of the Amazon EC2 instances to join."),
    text("retry-join-ec2-tag-value", "value", "Tag value of the Amazon EC2 instances to join."),
    text(
        "retry-join-gce-project-name",
        "name",
        "Google Compute Engine project to discover agents in.",
    ),
    text(
        "retry-join-gce-zone-pattern",
        "regexp",
        "Google Compute Engine zones to discover agents in.",
    ),
    text("retry-join-gce-tag-value", "tag", "Tag of the Google Compute Engine instances to join."),
    text("retry-join-gce-credentials-file", "path", "JSON file with Google credentials."),
    switch("rejoin", "Rejoin the cluster at startup even after the agent has left it."),
    switch("disable-keyring-file", "Keep gossip keys in memory only."),
    text("encrypt", "key", "Gossip encryption key in base64, from 'consul keygen'."),
];

const LATER: &str = "Ignored: flag of a later release.";

/// Other flags.
pub(super) const REST: &[Flag] = &[
    text("log-level", "level", "Log level: TRACE, DEBUG, INFO, WARN or ERR. [default: INFO]"),
    switch("log-json", "Write the log as JSON."),
    text("log-file", "path", "Log to this file as well, or to consul.log if it ends with a slash."),
    int("log-rotate-bytes", "number", "Rotate the log file at this size."),
    text("log-rotate-duration", "time", "Rotate the log file at this age. [default: 24h]"),
    int("log-rotate-max-files", "number", "Rotated log files to keep; 0 keeps all, -1 none."),
    text("default-query-time", "time", "Wait of a blocking query without ?wait. [default: 5m]"),
    text("max-query-time", "time", "Longest wait of a blocking query. [default: 10m]"),
    text(
        "compatible-version",
        "version",
        "Consul version to announce; 0.7.1 gives that release's responses. [default: 1.8.0]",
    ),
    text("pid-file", "path", "File to write the agent's process ID to."),
    switch("syslog", "Log to syslog as well."),
    switch("ui", "Enable the built-in web UI."),
    text("ui-dir", "path", "Serve a web UI from this directory."),
    text("atlas", "name", "Ignored: the service was shut down.").hidden(),
    // Flags of later releases that can be ignored without a difference.
    switch("auto-reload-config", LATER).hidden(),
    switch("disable-host-node-id", LATER).hidden(),
    switch(
        "enable-local-script-checks",
        "Refuse script checks from other hosts even with an ACL token. Files may always define them.",
    ),
    switch(
        "enable-script-checks",
        "Allow script checks in registrations over HTTP, even if the HTTP API isn't limited to this host.",
    ),
    text("grpc-port", "port", LATER).hidden(),
    text("grpc-tls-port", "port", LATER).hidden(),
    text("raft-protocol", "number", LATER).hidden(),
    text("ui-content-path", "path", LATER).hidden(),
    switch("atlas-join", "Ignored: the service was shut down.").hidden(),
    text("atlas-token", "token", "Ignored: the service was shut down.").hidden(),
    text("atlas-endpoint", "url", "Ignored: the service was shut down.").hidden(),
];

/// The configuration key that each flag sets. Flags without an entry are handled by [`arguments`].
const FLAG_KEYS: &[(&str, &str)] = &[
    ("advertise", "advertise_addr"),
    ("advertise-wan", "advertise_addr_wan"),
    ("alt-domain", "alt_domain"),
    ("atlas", "atlas_infrastructure"),
    ("atlas-endpoint", "atlas_endpoint"),
    ("atlas-join", "atlas_join"),
    ("atlas-token", "atlas_token"),
    ("auto-reload-config", "auto_reload_config"),
    ("bind", "bind_addr"),
    ("bootstrap", "bootstrap"),
    ("bootstrap-expect", "bootstrap_expect"),
    ("client", "client_addr"),
    ("compatible-version", "compatible_version"),
    ("data-dir", "data_dir"),
    ("datacenter", "datacenter"),
    ("default-query-time", "default_query_time"),
    ("disable-host-node-id", "disable_host_node_id"),
    ("disable-keyring-file", "disable_keyring_file"),
    ("dns-port", "ports.dns"),
    ("domain", "domain"),
    ("enable-local-script-checks", "enable_local_script_checks"),
    ("enable-script-checks", "enable_script_checks"),
    ("encrypt", "encrypt"),
    ("grpc-port", "ports.grpc"),
    ("grpc-tls-port", "ports.grpc_tls"),
    ("http-port", "ports.http"),
    ("https-port", "ports.https"),
    ("join", "start_join"),
    ("join-wan", "start_join_wan"),
    ("log-file", "log_file"),
    ("log-json", "log_json"),
    ("log-level", "log_level"),
    ("log-rotate-bytes", "log_rotate_bytes"),
    ("log-rotate-duration", "log_rotate_duration"),
    ("log-rotate-max-files", "log_rotate_max_files"),
    ("max-query-time", "max_query_time"),
    ("node", "node_name"),
    ("node-id", "node_id"),
    ("node-meta", "node_meta"),
    ("pid-file", "pid_file"),
    ("protocol", "protocol"),
    ("raft-protocol", "raft_protocol"),
    ("recursor", "recursors"),
    ("rejoin", "rejoin_after_leave"),
    ("retry-interval", "retry_interval"),
    ("retry-interval-wan", "retry_interval_wan"),
    ("retry-join", "retry_join"),
    ("retry-join-ec2-region", "retry_join_ec2.region"),
    ("retry-join-ec2-tag-key", "retry_join_ec2.tag_key"),
    ("retry-join-ec2-tag-value", "retry_join_ec2.tag_value"),
    ("retry-join-gce-credentials-file", "retry_join_gce.credentials_file"),
    ("retry-join-gce-project-name", "retry_join_gce.project_name"),
    ("retry-join-gce-tag-value", "retry_join_gce.tag_value"),
    ("retry-join-gce-zone-pattern", "retry_join_gce.zone_pattern"),
    ("retry-join-wan", "retry_join_wan"),
    ("retry-max", "retry_max"),
    ("retry-max-wan", "retry_max_wan"),
    ("serf-lan-bind", "serf_lan_bind"),
    ("serf-lan-port", "ports.serf_lan"),
    ("serf-wan-bind", "serf_wan_bind"),
    ("serf-wan-port", "ports.serf_wan"),
    ("server", "server"),
    ("server-port", "ports.server"),
    ("syslog", "enable_syslog"),
    ("ui", "ui"),
    ("ui-content-path", "ui_content_path"),
    ("ui-dir", "ui_dir"),
];

pub(super) fn run(parsed: &Parsed, console: &mut Console<'_>) -> u8 {
    let settings = match load(parsed) {
        Ok(settings) => settings,
        Err(problem) => {
            console.println(format_args!("==> {problem}"));
            // Without files the mistake is in the command line.
            if !parsed.given("config-file") && !parsed.given("config-dir") {
                if !parsed.given("data-dir") && !parsed.switch("dev") {
                    console.eprintln(
                        "Add -data-dir=<path> to store the agent's state there, or -dev to run a server in memory.",
                    );
                }
                console.eprintln(SYNTAX.hint());
            }
            return FAILED;
        }
    };
    match daemon::run::agent(settings, &|| load(parsed)) {
        Ok(status) => status,
        Err(problem) => {
            console.println(format_args!("==> Error starting agent: {problem:#}"));
            FAILED
        }
    }
}

fn load(parsed: &Parsed) -> Result<Settings, String> {
    let arguments = arguments(parsed)?;
    config::load(arguments, &Host::detect()).map_err(|problem| problem.to_string())
}

/// Converts the flags of [`FILES`].
pub(super) fn file_arguments(parsed: &Parsed) -> Result<Arguments, String> {
    let mut arguments = Arguments::default();
    for (name, text) in parsed.given_flags() {
        match name {
            "config-file" | "config-dir" => arguments.sources.push(PathBuf::from(text)),
            "config-format" if !text.is_empty() => arguments.format = Some(text.parse()?),
            "hcl" => arguments.hcl.push(text.to_owned()),
            _ => {}
        }
    }
    Ok(arguments)
}

/// Converts the flags into the input of [`config::load`].
pub(super) fn arguments(parsed: &Parsed) -> Result<Arguments, String> {
    let mut arguments = Arguments { dev: parsed.switch("dev"), ..file_arguments(parsed)? };
    let mut flags = Document::new();
    let mut set =
        |key, text: &str| flags.set_text(key, text).map_err(|error| format!("Error: {error}"));
    for (name, text) in parsed.given_flags() {
        if let Some((_, key)) = FLAG_KEYS.iter().find(|(flag, _)| *flag == name) {
            set(key, text)?;
        }
    }
    if !parsed.text("dc").is_empty() {
        let message = "the 'dc' flag has been deprecated. Use 'datacenter' instead";
        arguments.warnings.push(message.to_owned());
        set("datacenter", parsed.text("dc"))?;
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
        load(&SYNTAX.parse(&words).unwrap())
    }

    #[test]
    fn every_flag_has_an_effect() {
        for flag in SYNTAX.flags.iter().flat_map(|group| group.iter()) {
            let special = ["config-file", "config-dir", "config-format", "hcl", "dev", "dc"]
                .contains(&flag.name());
            let keyed = FLAG_KEYS.iter().filter(|(name, _)| *name == flag.name()).count();
            assert_eq!(keyed, usize::from(!special), "{}", flag.name());
        }
        for (flag, key) in FLAG_KEYS {
            assert!(
                SYNTAX.flags.iter().any(|group| group.iter().any(|f| f.name() == *flag)),
                "{flag}"
            );
            assert!(config::keys::find(key).is_some(), "{key}");
        }
    }

    #[test]
    fn flags_set_configuration_keys() {
        let all = "-dev -node=n -datacenter=DC2 -bind=10.1.1.1 -client 0.0.0.0 -http-port=81 -log-level=err \
                   -pid-file=/run/c.pid -join=a -join b -retry-interval 5s -dns-port=-1 -node-meta=rack:7 extra";
        let settings = settings(all).unwrap();
        assert!(settings.node.dev);
        assert_eq!(settings.node.name, "n");
        assert_eq!(settings.node.datacenter, "dc2");
        assert_eq!(settings.network.advertise_addr.to_string(), "10.1.1.1");
        assert_eq!(settings.network.ports.http, Some(81));
        assert_eq!(settings.network.ports.dns, None);
        assert_eq!(settings.node.meta["rack"], "7");
        let joined: Vec<String> =
            settings.gossip.lan.start_join.iter().map(ToString::to_string).collect();
        assert_eq!(joined, ["a:8301", "b:8301"]);
        assert_eq!(settings.gossip.lan.retry.interval.as_secs(), 5);
        assert_eq!(settings.diagnostics.no_effect, [""; 0]);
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
            (&["agent"][..], "==> Must specify data directory using -data-dir\n"),
            (
                &["agent", "-dev", "-retry-interval=5"],
                "==> Error: RetryInterval invalid: time: missing unit in duration 5\n",
            ),
            (
                &["agent", "-dev", "-config-file=/nonexistent"],
                "==> Error reading '/nonexistent': no such file or directory\n",
            ),
        ];
        for (line, output) in cases {
            let printed = consul(line, b"", &[]);
            assert_eq!((printed.status, printed.stdout.as_str()), (1, output), "{line:?}");
        }
        let printed = consul(&["agent", "-server"], b"", &[]);
        assert_eq!(printed.stdout, "==> Must specify data directory using -data-dir\n");
        let hint = "Usage: consul agent [options]\nFor more information, try 'consul agent -h'.\n";
        assert!(printed.stderr.starts_with("Add -data-dir=<path> "), "{}", printed.stderr);
        assert!(printed.stderr.ends_with(hint), "{}", printed.stderr);
    }
}
