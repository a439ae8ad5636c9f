//! Tests of defaults and validation, from JSON to [`Settings`].

use std::net::SocketAddr;
use std::path::PathBuf;
use std::time::Duration;

use discovery::discover;
use discovery::join::{JoinAddress, Retry};
use model::{DefaultPolicy, DownPolicy};
use telemetry::logging::{Facility, LogLevel};
use telemetry::metrics::{self, Telemetry};

use super::{AclConfig, ClientAddr, Listener, Pool, Settings, UnixSockets, validate};
use crate::key::Shape;
use crate::keys::KEYS;
use crate::{Host, decode, host, merge};

fn host() -> Host {
    Host {
        name: "host".to_owned(),
        interfaces: vec![host::Interface::new("eth0", "10.0.0.1".parse().unwrap())],
    }
}

fn parse(text: &str, dev: bool) -> Result<Settings, String> {
    let document = decode(text.as_bytes()).unwrap();
    validate(&document, dev, &host()).map_err(|problem| problem.why)
}

/// Validates `text` merged over a minimal server configuration.
fn server(text: &str) -> Result<Settings, String> {
    let mut document = decode(br#"{"server": true, "data_dir": "/nonexistent/consul"}"#).unwrap();
    merge::merge(&mut document, decode(text.as_bytes()).unwrap());
    validate(&document, false, &host()).map_err(|problem| problem.why)
}

#[test]
fn defaults() {
    let settings = server("{}").unwrap();
    assert_eq!(settings.node.name, "host");
    assert_eq!(settings.node.datacenter, "dc1");
    assert_eq!(settings.dns.domain, "consul.");
    assert_eq!(settings.node.data_dir, Some(PathBuf::from("/nonexistent/consul")));
    assert!(
        settings.server.enabled
            && !settings.server.bootstrap
            && settings.process.skip_leave_on_interrupt
    );
    assert!(!settings.process.leave_on_terminate);
    assert_eq!(settings.network.bind_addr.to_string(), "0.0.0.0");
    assert_eq!(settings.network.advertise_addr.to_string(), "10.0.0.1");
    assert_eq!(settings.network.advertise_addr_wan.to_string(), "10.0.0.1");
    assert_eq!(settings.network.http, [Listener::Tcp("127.0.0.1:8500".parse().unwrap())]);
    assert_eq!(settings.network.ports.dns, Some(8600));
    assert_eq!(settings.network.ports.https, None);
    assert_eq!((settings.server.raft_multiplier, settings.node.protocol), (5, 2));
    assert_eq!(settings.server.session_ttl_min, Duration::from_secs(10));
    let history = journal::HistoryConfig { bootstrap: true, ..Default::default() };
    assert_eq!(settings.server.history, history);
    let disabled = specs::Acl { enforce_version_8: false, ..specs::Acl::default() };
    assert_eq!(settings.acl, AclConfig { server: disabled, ..AclConfig::default() });
    assert_eq!(settings.process.log_level, LogLevel::Info);
    assert_eq!(settings.diagnostics.warnings, [""; 0]);
    assert_eq!(settings.diagnostics.no_effect, [""; 0]);
}

#[test]
fn development_mode() {
    let settings = parse("{}", true).unwrap();
    assert!(settings.node.dev && settings.server.enabled && !settings.server.bootstrap);
    assert_eq!(settings.node.data_dir, None);
    assert_eq!(settings.network.bind_addr.to_string(), "127.0.0.1");
    assert_eq!(settings.network.advertise_addr.to_string(), "127.0.0.1");
    assert_eq!(settings.process.log_level, LogLevel::Debug);
    let settings = parse(r#"{"log_level": "warn", "ports": {"http": 80}}"#, true).unwrap();
    assert_eq!(settings.process.log_level, LogLevel::Warn);
    assert_eq!(settings.network.http, [Listener::Tcp("127.0.0.1:80".parse().unwrap())]);
}

#[test]
fn addresses_and_sockets() {
    let http = |text| server(text).unwrap().network.http;
    assert_eq!(
        http(r#"{"client_addr": "0.0.0.0"}"#),
        [Listener::Tcp("0.0.0.0:8500".parse().unwrap())]
    );
    assert_eq!(http(r#"{"client_addr": "::1"}"#), [Listener::Tcp("[::1]:8500".parse().unwrap())]);
    assert_eq!(
        http(r#"{"addresses": {"http": "unix:///run/c.sock"}}"#),
        [Listener::Unix(PathBuf::from("/run/c.sock"))]
    );
    assert_eq!(http(r#"{"ports": {"http": -1}}"#), []);
    let settings =
        server(r#"{"unix_sockets": {"user": "root", "group": "12", "mode": "0600"}}"#).unwrap();
    assert_eq!(
        settings.network.unix_sockets,
        UnixSockets { user: Some(0), group: Some(12), mode: Some(0o600) }
    );
    let settings = server(r#"{"client_addr": "{{ GetPrivateIP }}"}"#).unwrap();
    assert_eq!(settings.network.client_addr, [ClientAddr::Ip("10.0.0.1".parse().unwrap())]);
    let settings = server(r#"{"bind_addr": "10.9.9.9", "advertise_addr_wan": "8.8.8.8"}"#).unwrap();
    assert_eq!(settings.network.advertise_addr.to_string(), "10.9.9.9");
    assert_eq!(settings.network.advertise_addr_wan.to_string(), "8.8.8.8");
}

#[test]
fn pools() {
    let settings = server("{}").unwrap();
    let socket = |text: &str| text.parse::<SocketAddr>().unwrap();
    assert_eq!(settings.network.rpc_advertise, socket("10.0.0.1:8300"));
    assert_eq!(
        settings.gossip.lan,
        Pool {
            bind: socket("0.0.0.0:8301"),
            advertise: socket("10.0.0.1:8301"),
            retry_join: Vec::new(),
            providers: Vec::new(),
            timing: gossip::Timing::lan(),
            retry: Retry { interval: Duration::from_secs(30), retries_max: None },
            reconnect_timeout: Duration::from_secs(72 * 3600),
        }
    );
    let settings = server(
        r#"{"bind_addr": "10.0.0.2", "advertise_addr_wan": "8.8.8.8", "serf_lan_bind": "{{ GetPrivateIP }}",
            "ports": {"serf_lan": 9301, "serf_wan": 9302},
            "advertise_addrs": {"serf_lan": "1.1.1.1:1", "rpc": "[::1]:2"},
            "start_join": ["a", "10.1.1.1:5"], "retry_join": ["[::1]"], "retry_join_wan": ["b"],
            "retry_interval": "5s", "retry_max": 3, "reconnect_timeout": "8h"}"#,
    )
    .unwrap();
    assert_eq!(settings.network.rpc_advertise, socket("[::1]:2"));
    assert_eq!(settings.gossip.lan.bind, socket("10.0.0.1:9301"));
    assert_eq!(settings.gossip.lan.advertise, socket("1.1.1.1:1"));
    assert_eq!(settings.gossip.wan.bind, socket("10.0.0.2:9302"));
    assert_eq!(settings.gossip.wan.advertise, socket("8.8.8.8:9302"));
    let shown =
        |list: &[JoinAddress]| -> Vec<String> { list.iter().map(ToString::to_string).collect() };
    assert_eq!(shown(&settings.gossip.lan.retry_join), ["a:9301", "10.1.1.1:5", "[::1]:9301"]);
    assert_eq!(shown(&settings.gossip.wan.retry_join), ["b:9302"]);
    assert_eq!(settings.gossip.lan.retry.interval, Duration::from_secs(5));
    assert_eq!(settings.gossip.lan.retry.retries_max, Some(3));
    assert_eq!(settings.gossip.lan.reconnect_timeout, Duration::from_secs(8 * 3600));
}

#[test]
fn voters_is_a_small_number_on_servers() {
    for (text, expected) in [
        ("{}", Ok(None)),
        (r#"{"voters": 1}"#, Ok(Some(1))),
        (r#"{"voters": 3, "bootstrap_expect": 3}"#, Ok(Some(3))),
        (r#"{"voters": 9, "bootstrap_expect": 3}"#, Ok(Some(9))),
        (r#"{"voters": 0}"#, Err("voters must be between 1 and 9")),
        (r#"{"voters": 10}"#, Err("voters must be between 1 and 9")),
        (r#"{"voters": 3, "bootstrap_expect": 5}"#, Err("voters is 3, but bootstrap_expect")),
        (r#"{"voters": 3, "server": false}"#, Err("voters is a setting of servers")),
    ] {
        let found = server(text).map(|settings| settings.server.voters);
        match expected {
            Ok(voters) => assert_eq!(found, Ok(voters), "{text}"),
            Err(start) => assert!(found.unwrap_err().starts_with(start), "{text}"),
        }
    }
}

/// An empty string, typically from an unset template variable, leaves any key at its default.
#[test]
fn empty_strings_count_as_unset() {
    let plain = server("{}").unwrap();
    for key in KEYS.iter() {
        let value = match key.shape {
            // It would override the directory of `server`, and has no default.
            Shape::Text if key.path == "data_dir" => continue,
            Shape::Text | Shape::Duration => r#""""#,
            Shape::List => r#"["", " "]"#,
            Shape::Int
            | Shape::Uint
            | Shape::Float
            | Shape::Bool
            | Shape::Map
            | Shape::DurationMap
            | Shape::Definitions
            | Shape::Definition
            | Shape::Any => continue,
        };
        let text = match key.path.split_once('.') {
            Some((group, name)) => format!(r#"{{"{group}": {{"{name}": {value}}}}}"#),
            None => format!(r#"{{"{}": {value}}}"#, key.path),
        };
        assert_eq!(server(&text).as_ref(), Ok(&plain), "{text}");
    }
    let joined = server(r#"{"start_join": ["", "a"], "retry_join": ["b", ""]}"#).unwrap();
    let shown = |list: &[JoinAddress]| list.iter().map(ToString::to_string).collect::<String>();
    assert_eq!(shown(&joined.gossip.lan.retry_join), "a:8301b:8301");
}

/// Consul 0.7.1 starts such a listener, and every handshake fails.
#[test]
fn https_needs_a_certificate() {
    let settings = server(r#"{"ports": {"https": 8501}}"#).unwrap();
    assert_eq!((settings.network.https, settings.network.ports.https), (vec![], None));
    assert!(!settings.tls.https);
    let [warning] = &settings.diagnostics.warnings[..] else {
        panic!("{:?}", settings.diagnostics.warnings);
    };
    assert!(warning.contains("ports.https") && warning.contains("cert_file"), "{warning}");
    for text in [
        r#"{"ports": {"https": 8501}, "cert_file": "/c", "key_file": "/k"}"#,
        r#"{"ports": {"https": 8501}, "verify_incoming": true}"#,
    ] {
        assert_eq!(server(text).unwrap().network.ports.https, Some(8501), "{text}");
    }
}

#[test]
fn clients_leave_on_signals_by_default() {
    let settings = parse(r#"{"data_dir": "/nonexistent/consul"}"#, false).unwrap();
    assert!(!settings.server.enabled && !settings.tls.server);
    assert!(settings.process.leave_on_terminate && !settings.process.skip_leave_on_interrupt);
    let settings = parse(
        r#"{"data_dir": "/nonexistent/consul", "leave_on_terminate": false, "skip_leave_on_interrupt": true}"#,
        false,
    )
    .unwrap();
    assert!(!settings.process.leave_on_terminate && settings.process.skip_leave_on_interrupt);
}

#[test]
fn a_gossip_key_may_have_line_ends() {
    for text in [r"MDEyMzQ1Njc4OWFiY2RlZg==\n", r" MDEyMzQ1Njc4\r\nOWFiY2RlZg== \r\n"] {
        let settings = server(&format!(r#"{{"encrypt": "{text}"}}"#)).unwrap();
        assert_eq!(settings.gossip.encrypt.unwrap().as_base64(), "MDEyMzQ1Njc4OWFiY2RlZg==");
    }
}

#[test]
fn encryption() {
    let settings = server(
        r#"{"encrypt": "MDEyMzQ1Njc4OWFiY2RlZg==", "ca_file": "/ca", "cert_file": "/cert", "key_file": "/key",
            "verify_incoming": true, "verify_server_hostname": true, "server_name": "s", "domain": "Example",
            "tls_min_version": "tls13", "ports": {"https": 8501}, "addresses": {"https": "0.0.0.0"}}"#,
    )
    .unwrap();
    let key = settings.gossip.encrypt.as_ref().unwrap();
    assert_eq!(key.as_base64(), "MDEyMzQ1Njc4OWFiY2RlZg==");
    assert!(!format!("{settings:?}").contains("MDEy"));
    assert_eq!(settings.network.https, [Listener::Tcp("0.0.0.0:8501".parse().unwrap())]);
    assert_eq!(
        settings.tls,
        tls::Config {
            ca_file: Some(PathBuf::from("/ca")),
            cert_file: Some(PathBuf::from("/cert")),
            key_file: Some(PathBuf::from("/key")),
            verify_incoming: true,
            verify_outgoing: false,
            verify_server_hostname: true,
            server_name: Some("s".to_owned()),
            datacenter: "dc1".to_owned(),
            domain: "example.".to_owned(),
            min_version: tls::MinVersion::Tls13,
            server: true,
            https: true,
            ..tls::Config::default()
        }
    );
}

#[test]
fn cloud_discovery() {
    let settings = server(
        r#"{"retry_join_ec2": {"region": "eu-west-1", "tag_key": "role", "tag_value": "consul",
            "access_key_id": "AKID", "secret_access_key": "hidden-from-all"}}"#,
    )
    .unwrap();
    assert!(!format!("{settings:?}").contains("hidden-from-all"));
    let Some(discover::Config::Ec2(ec2)) = settings.gossip.discovery else { unreachable!() };
    assert_eq!((ec2.region.as_str(), ec2.tag_key.as_str()), ("eu-west-1", "role"));
    let settings = server(r#"{"retry_join_gce": {"tag_value": "consul"}}"#).unwrap();
    std::assert_matches!(settings.gossip.discovery, Some(discover::Config::Gce(_)));
    // Every option of every provider with keys can be configured.
    for provider in discover::PROVIDERS {
        let Some(group) = provider.group else { continue };
        for option in provider.options {
            let path = format!("{group}.{option}");
            assert!(KEYS.find(&path).is_some(), "{path}");
        }
    }
}

#[test]
fn dns_settings() {
    let settings = server("{}").unwrap();
    let socket = |text: &str| text.parse::<SocketAddr>().unwrap();
    assert_eq!(settings.network.dns, [socket("127.0.0.1:8600")]);
    let default = dns::Config { node: "host".into(), ..dns::Config::default() };
    assert!(settings.dns == default);

    let settings = server(
        r#"{"client_addr": "10.0.0.1", "addresses": {"dns": "::1"}, "ports": {"dns": 53}, "domain": "Example",
            "datacenter": "dc2", "node_name": "n", "acl_token": "t", "translate_wan_addrs": true,
            "recursors": ["8.8.8.8", "[::1]:54"], "recursor": "::2",
            "dns_config": {"allow_stale": false, "max_stale": "5s", "node_ttl": "10s", "enable_truncate": true,
                "service_ttl": {"*": "1s", "Web": "2s", "web": "3s", "Db": "4s", "zero": "0s"}, "udp_answer_limit": 7,
                "only_passing": true, "disable_compression": true, "recursor_timeout": "300ms"}}"#,
    )
    .unwrap();
    assert_eq!(settings.network.dns, [socket("[::1]:53")]);
    let second = Duration::from_secs(1);
    let ttls = [("*", 1), ("db", 4), ("web", 3), ("zero", 0)];
    let expected = dns::Config {
        domain: "example.".to_owned(),
        datacenter: "dc2".into(),
        node: "n".into(),
        token: "t".into(),
        recursors: vec![socket("8.8.8.8:53"), socket("[::1]:54"), socket("[::2]:53")],
        recursor_timeout: Duration::from_millis(300),
        allow_stale: false,
        max_stale: second * 5,
        node_ttl: second * 10,
        service_ttl: ttls.map(|(name, seconds)| (name.to_owned(), second * seconds)).into(),
        enable_truncate: true,
        udp_answer_limit: 7,
        only_passing: true,
        disable_compression: true,
        translate_wan_addrs: true,
        ..dns::Config::default()
    };
    assert!(settings.dns == expected, "{:?}", settings.dns);

    // Zero selects the default; a negative limit also causes a warning.
    let settings = server(
        r#"{"dns_config": {"max_stale": "0s", "recursor_timeout": "0s", "udp_answer_limit": -1}}"#,
    )
    .unwrap();
    assert!(settings.dns == default);
    assert_eq!(
        settings.diagnostics.warnings,
        ["dns_config.udp_answer_limit must be greater than zero; 3 is used"]
    );
    let off = server(r#"{"ports": {"dns": -1}, "client_addr": "unix:///c"}"#).unwrap();
    assert_eq!((off.network.dns, off.network.ports.dns), (vec![], None));
    let reason = server(r#"{"client_addr": "unix:///c"}"#).unwrap_err();
    assert!(reason.starts_with("Invalid DNS bind address: "), "{reason}");
}

#[test]
fn services_and_checks() {
    let settings = server("{}").unwrap();
    assert_eq!(settings.local.check_update_interval, Duration::from_secs(300));
    let settings = server(
        r#"{"service": {"name": "web"}, "checks": [{"name": "c", "ttl": "5s"}], "check_update_interval": "0s"}"#,
    )
    .unwrap();
    assert_eq!(settings.local.definitions.services[0].service.name, "web");
    assert_eq!(settings.local.definitions.checks[0].name, "c");
    assert_eq!(settings.local.check_update_interval, Duration::ZERO);
    assert_eq!(settings.diagnostics.no_effect, [""; 0]);
}

#[test]
fn the_console_is_on_by_default_only_in_dev_mode() {
    assert!(parse("{}", true).unwrap().api.ui);
    assert!(!parse(r#"{"ui": false}"#, true).unwrap().api.ui);
    assert!(!server("{}").unwrap().api.ui);
}

#[test]
fn reports_keys_without_effect() {
    let settings = server(
        r#"{"ui_dir": "/ui", "ports": {"rpc": 1}, "ui": false,
            "telemetry": {"circonus_api_token": "x"}, "atlas_token": "t", "snapshot_agent": {}, "disable_update_check": true,
            "enable_debug": true}"#,
    )
    .unwrap();
    assert_eq!(settings.diagnostics.no_effect, ["enable_debug"]);
    assert_eq!(
        settings.diagnostics.ignored,
        ["atlas_token", "ports.rpc", "telemetry.circonus_api_token"]
    );
}

#[test]
fn remote_exec_is_opt_in() {
    for (text, expected) in [
        ("{}", false),
        (r#"{"disable_remote_exec": true}"#, false),
        (r#"{"disable_remote_exec": false}"#, true),
    ] {
        let settings = server(text).unwrap();
        assert_eq!(settings.local.remote_exec, expected, "{text}");
        assert_eq!(settings.diagnostics.no_effect, [""; 0]);
    }
}

#[test]
fn telemetry_and_syslog() {
    let settings = server(
        r#"{"statsd_addr": "a:1", "telemetry": {"statsite_address": "b:2", "dogstatsd_tags": ["x"]},
            "enable_syslog": true, "syslog_facility": "local3"}"#,
    )
    .unwrap();
    let address = |text| metrics::Address::parse(text).ok();
    let expected = Telemetry {
        statsd: address("a:1"),
        statsite: address("b:2"),
        dogstatsd_tags: vec!["x".to_owned()],
        ..server("{}").unwrap().telemetry
    };
    assert_eq!(settings.telemetry, expected);
    assert!(settings.telemetry.hostname.is_some());
    assert_eq!(settings.process.syslog, Facility::parse("LOCAL3").ok());
    assert_eq!(server("{}").unwrap().process.syslog, None);
    for (invalid, reason) in [
        (r#"{"statsd_addr": "a"}"#, "telemetry.statsd_address: a is not a valid host:port"),
        (r#"{"syslog_facility": "x"}"#, "invalid syslog facility: x"),
    ] {
        assert_eq!(server(invalid).unwrap_err(), reason);
    }
}

#[test]
fn bootstrap_rules() {
    let settings = server(r#"{"bootstrap_expect": 1}"#).unwrap();
    assert!(settings.server.bootstrap && settings.server.bootstrap_expect.is_none());
    assert_eq!(settings.diagnostics.warnings.len(), 2);
    let settings = server(r#"{"bootstrap_expect": 3}"#).unwrap();
    assert_eq!((settings.server.bootstrap, settings.server.bootstrap_expect), (false, Some(3)));
    assert_eq!(settings.diagnostics.warnings, ["Expect Mode enabled, expecting 3 servers"]);
    assert_eq!(
        parse(r#"{"bootstrap_expect": 2}"#, true).unwrap_err(),
        "Expect mode cannot be enabled when dev mode is enabled"
    );
    for (text, problem) in [
        (
            r#"{"bootstrap": true}"#,
            "Bootstrap mode cannot be enabled when server mode is not enabled",
        ),
        (
            r#"{"bootstrap_expect": 1}"#,
            "Expect mode cannot be enabled when server mode is not enabled",
        ),
    ] {
        let mut document = decode(text.as_bytes()).unwrap();
        merge::merge(&mut document, decode(br#"{"data_dir": "/x"}"#).unwrap());
        assert_eq!(validate(&document, false, &host()).unwrap_err().why, problem);
    }
}

#[test]
fn rejects_invalid_values() {
    let cases = [
        (r#"{"node_name": "  "}"#, "Node name can not be empty"),
        (
            r#"{"datacenter": "a.b"}"#,
            "Datacenter must be alpha-numeric with underscores and hypens only",
        ),
        (
            r#"{"acl_datacenter": "a b"}"#,
            "ACL datacenter must be alpha-numeric with underscores and hypens only",
        ),
        (
            r#"{"bootstrap": true, "bootstrap_expect": 2}"#,
            "Bootstrap cannot be provided with an expected server count",
        ),
        (
            r#"{"log_level": "loud"}"#,
            "Invalid log level: LOUD. Valid log levels are: [TRACE DEBUG INFO WARN ERR]",
        ),
        (r#"{"protocol": 1}"#, "Protocol version '1' too low. Must be in range: [2, 3]"),
        (r#"{"protocol": 4}"#, "Protocol version '4' too high. Must be in range: [2, 3]"),
        (r#"{"performance": {"raft_multiplier": 11}}"#, "Performance.RaftMultiplier must be <= 10"),
        (r#"{"advertise_addr": "foo"}"#, "Failed to parse advertise address: foo"),
        (r#"{"client_addr": "foo"}"#, "Invalid client address: Failed to parse IP: foo"),
        (r#"{"ports": {"http": 70000}}"#, "Ports.http: 70000 is not a valid port number"),
        (r#"{"ports": {"server": -1}}"#, "Ports.server cannot be disabled"),
        (
            r#"{"ports": {"http": 8600}}"#,
            "All listening endpoints must be unique: HTTP address already configured for DNS",
        ),
        (
            r#"{"addresses": {"http": "unix:///s"}, "unix_sockets": {"user": "no such user"}}"#,
            "invalid user specified: no such user",
        ),
        (
            r#"{"addresses": {"http": "unix:///s"}, "unix_sockets": {"group": "wheel"}}"#,
            "invalid group specified: wheel",
        ),
        (
            r#"{"addresses": {"http": "unix:///s"}, "unix_sockets": {"mode": "0888"}}"#,
            "invalid mode specified: 0888",
        ),
        (r#"{"acl_default_policy": "maybe"}"#, "Unsupported default ACL policy: maybe"),
        (r#"{"acl_down_policy": "maybe"}"#, "Unsupported down ACL policy: maybe"),
        (r#"{"domain": "a..b"}"#, "Invalid domain: a..b"),
        (r#"{"recursors": ["x"]}"#, "Invalid recursor address: x"),
        (r#"{"recursor": "10.0.0.1:0"}"#, "Invalid recursor address: 10.0.0.1:0"),
        (r#"{"addresses": {"dns": "x"}}"#, "Invalid DNS bind address: Failed to parse IP: x"),
        (
            r#"{"bind_addr": "{{ GetPublicIP }}"}"#,
            "No addresses found for {{ GetPublicIP }}, please configure one.",
        ),
        (
            r#"{"bind_addr": "::1 {{ GetPrivateIP }}"}"#,
            "Multiple addresses found (\"::1 10.0.0.1\"), please configure one.",
        ),
        (
            r#"{"encrypt": "c2hvcnQ="}"#,
            "Failed to configure keyring: Invalid key: key size must be 16, 24 or 32 bytes",
        ),
        (
            r#"{"retry_join_ec2": {"tag_key": "a"}}"#,
            "tag key and value are both required for EC2 retry-join",
        ),
        (
            r#"{"retry_join_ec2": {"tag_key": "a", "tag_value": "b"}, "retry_join_gce": {"tag_value": "b"}}"#,
            "EC2 and GCE discovery are mutually exclusive. Please provide one or the other.",
        ),
        (r#"{"encrypt": "no base64"}"#, "Invalid encryption key: it is not base64"),
        (r#"{"start_join": ["10.0.0.1", "a b"]}"#, "start_join: invalid join address \"a b\""),
        (
            r#"{"retry_join": ["provider=aws tag_key=a secret_access_key=s"]}"#,
            "retry_join: tag key and value are both required for EC2 retry-join",
        ),
        // Consul 0.7.1 exits too, because the join fails.
        (r#"{"serf_lan_bind": "lan"}"#, "Failed to parse serf_lan_bind: lan"),
        (
            r#"{"advertise_addrs": {"rpc": "10.0.0.1"}}"#,
            "advertise_addrs.rpc: 10.0.0.1 is not a valid host:port",
        ),
        (
            r#"{"advertise_addrs": {"serf_lan": "0.0.0.0:1"}}"#,
            "advertise_addrs.serf_lan: 0.0.0.0:1 is not a valid host:port",
        ),
        (
            r#"{"addresses": {"https": "x"}, "ports": {"https": 1}}"#,
            "Invalid HTTPS bind address: Failed to parse IP: x",
        ),
        (
            r#"{"ports": {"https": 8500}}"#,
            "All listening endpoints must be unique: HTTPS address already configured for HTTP",
        ),
        (
            r#"{"addresses": {"https": "127.0.0.1"}, "ports": {"https": 8500}}"#,
            "All listening endpoints must be unique: HTTPS address already configured for HTTP",
        ),
        (
            r#"{"client_addr": "unix:///c", "ports": {"https": 8501, "dns": -1}}"#,
            "All listening endpoints must be unique: HTTPS address already configured for HTTP",
        ),
        (
            r#"{"ports": {"serf_lan": 8300}}"#,
            "All listening endpoints must be unique: Serf LAN address already configured for RPC Server",
        ),
        (
            r#"{"tls_min_version": "ssl3"}"#,
            "invalid tls_min_version \"ssl3\": expected tls12 or tls13",
        ),
        (r#"{"node_id": "1234"}"#, "node_id: 1234 is not a valid UUID"),
        (
            r#"{"http_api_response_headers": {"A B": "x"}}"#,
            "http_api_response_headers: \"A B\" is not a valid header name",
        ),
        (
            r#"{"http_api_response_headers": {"A": "x\ny"}}"#,
            "http_api_response_headers: the value of A is not a valid header value",
        ),
        (
            r#"{"node_meta": {"consul-x": ""}}"#,
            "Failed to parse node metadata: \"consul-x\": Key prefix 'consul-' is reserved for internal use",
        ),
        (r#"{"service": {"id": "x"}}"#, "Failed to register service 'x': Service name missing"),
    ];
    for (text, problem) in cases {
        assert_eq!(server(text).unwrap_err(), problem, "{text}");
    }
    assert_eq!(parse("{}", false).unwrap_err(), "Must specify data directory using -data-dir");
    let mut no_interfaces = host();
    no_interfaces.interfaces.clear();
    let document = decode(br#"{"data_dir": "/x"}"#).unwrap();
    assert_eq!(
        validate(&document, false, &no_interfaces).unwrap_err().why,
        "Failed to get advertise address: No private IP address found"
    );
}

#[test]
fn access_control() {
    let settings = server(
        r#"{"acl_datacenter": "DC1", "acl_master_token": "root", "acl_token": "secret-t", "acl_default_policy": "deny",
            "acl_replication_token": "secret-r",
            "acl_down_policy": "allow", "acl_ttl": "5s", "acl_agent_master_token": "secret-m", "acl_enforce_version_8": true}"#,
    )
    .unwrap();
    let expected = AclConfig {
        server: specs::Acl {
            datacenter: "dc1".to_owned(),
            default_policy: DefaultPolicy::Deny,
            down_policy: DownPolicy::Allow,
            ttl: Duration::from_secs(5),
            master_token: "root".to_owned(),
            replication_token: "secret-r".to_owned(),
            enforce_version_8: true,
            ..specs::Acl::default()
        },
        token: "secret-t".to_owned(),
        agent_master_token: "secret-m".to_owned(),
        ..AclConfig::default()
    };
    assert!(settings.acl == expected, "{:?}", settings.acl);
    assert!(settings.diagnostics.warnings.is_empty());
    let shown = format!("{:?}", settings.acl);
    assert!(!shown.contains("secret") && !shown.contains("root"), "{shown}");

    let own = r#"{"acl_token": "t", "acl_agent_token": "a"}"#;
    let settings = server(own).unwrap();
    assert_eq!((settings.acl.token, settings.acl.agent_token), ("t".into(), "a".into()));

    // A server warns about ACL keys that have no effect without `acl_datacenter`.
    let error =
        parse(r#"{"data_dir": "/x", "acl": {"default_policy": "deny"}}"#, false).unwrap_err();
    assert!(error.ends_with("set acl.enabled = true"), "{error}");
    server(r#"{"init": true, "acl": {"default_policy": "deny"}}"#).unwrap();
    let open = r#"{"acl_master_token": "root", "acl_default_policy": "deny", "acl_enforce_version_8": true,
        "acl": {"enabled": false}}"#;
    let settings = server(open).unwrap();
    assert!(!settings.acl.server.is_enabled());
    assert_eq!(settings.diagnostics.warnings.len(), 3, "{:?}", settings.diagnostics.warnings);
    // Client agents get their policies from the servers.
    assert!(
        parse(r#"{"data_dir": "/x", "acl_enforce_version_8": true}"#, false)
            .unwrap()
            .diagnostics
            .warnings
            .is_empty()
    );
}

/// Truncated or corrupted input yields settings or an error, never a panic.
#[test]
fn corrupted_files_never_panic() {
    let whole = br#"{"server":true,"data_dir":"/x","ports":{"http":81,"dns":-1},"acl_ttl":"1h2m","encrypt":"MDEyMzQ1Njc4OWFiY2RlZg==",
        "unix_sockets":{"mode":"0600"},"bind_addr":"{{ GetPrivateIP }}","service":{"name":"a","check":{"ttl":"5s"}},
        "watches":[{"type":"key","key":"k","handler":"x"}],"node_meta":{"a":"b"},"recursor":"1.1.1.1","start_join":["\u0061"],"retry_join_ec2":{"tag_key":"\u00e4","tag_value":"b"}}"#;
    let parse = |bytes: &[u8]| {
        if let Ok(document) = decode(bytes) {
            let _ = validate(&document, false, &host()).map_err(|problem| problem.why.len());
        }
    };
    validate(&decode(whole).unwrap(), false, &host()).unwrap();
    for at in 0..whole.len() {
        parse(&whole[..at]);
        for replacement in
            [b'0', b'"', b'{', b'}', b',', b'-', b'e', 0xff, whole[at] ^ 1, whole[at] ^ 0x20]
        {
            let mut damaged = whole.to_vec();
            damaged[at] = replacement;
            parse(&damaged);
        }
    }
}
