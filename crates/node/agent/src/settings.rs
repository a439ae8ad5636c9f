//! The active configuration without secrets, as `/v1/agent/self` shows it.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::time::Duration;

use specs::PROTOCOL_DEFAULT;

/// The settings of this agent.
///
/// Tokens, keys and passwords have no field here, since the settings are shown to every client.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Settings {
    /// Metadata of this node that queries can filter by. Default: none.
    pub node_meta: BTreeMap<String, String>,
    /// The tagged addresses of this node. Default: none.
    pub tagged_addresses: BTreeMap<String, String>,
    /// The DNS zone, with its final dot. Default: `consul.`.
    pub domain: String,
    /// Whether this is a development agent, which stores nothing on disk. Default: no.
    pub dev: bool,
    /// The data directory; empty (the default) in development mode.
    pub data_dir: String,
    /// The address that servers and gossip listen on. Default: `0.0.0.0`.
    pub bind_addr: String,
    /// The address that the HTTP API and the DNS server listen on. Default: `127.0.0.1`.
    pub client_addr: String,
    /// The port numbers.
    pub ports: Ports,
    /// The addresses of the DNS server. Default: none.
    pub dns_addrs: Vec<SocketAddr>,
    /// The announced protocol version, 2 or 3. Default: 2.
    pub protocol: u8,
    /// The log level. Default: `INFO`.
    pub log_level: String,
    /// The file for the process id; empty (the default) for none.
    pub pid_file: String,
    /// The first word of the names of metrics. Default: `consul`.
    pub metrics_prefix: String,
    /// Whether the agent leaves the cluster on SIGTERM. Default: no.
    pub leave_on_terminate: bool,
    /// Whether the agent stops on SIGINT without leaving the cluster. Default: no.
    pub skip_leave_on_interrupt: bool,
    /// The authoritative datacenter for ACL tokens; empty (the default) if ACLs are disabled.
    pub acl_datacenter: String,
    /// The access that a token has where no rule matches. Default: `allow`.
    pub acl_default_policy: String,
    /// The ACL policy while the authoritative servers are unreachable. Default: `extend-cache`.
    pub acl_down_policy: String,
    /// How long a resolved ACL token is cached. Default: 30 s.
    pub acl_ttl: Duration,
    /// Whether ACL rules for nodes, sessions and agents are enforced (version 8). Default: no.
    pub acl_enforce_version_8: bool,
    /// The smallest TTL of a session. Default: 10 s.
    pub session_ttl_min: Duration,
    /// How long an update is deferred that changes only the output of a check. Default: 5 minutes.
    pub check_update_interval: Duration,
    /// Whether network coordinates are switched off. Default: no.
    pub disable_coordinates: bool,
    /// The multiplier of Raft's timeouts. Default: 5.
    pub raft_multiplier: u32,
    /// Additional headers of every HTTP response. Default: none.
    pub http_api_response_headers: Vec<(String, String)>,
    /// The keys that files and flags set when they were last read, as a JSON object without secrets. Default: none.
    pub configuration: String,
}

/// The port numbers; 0 disables a listener.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Ports {
    /// DNS. Default: 8600.
    pub dns: u16,
    /// HTTP. Default: 8500.
    pub http: u16,
    /// HTTPS. Default: off.
    pub https: u16,
    /// LAN gossip. Default: 8301.
    pub serf_lan: u16,
    /// WAN gossip. Default: 8302.
    pub serf_wan: u16,
    /// RPC between members. Default: 8300.
    pub server: u16,
}

impl Default for Ports {
    fn default() -> Self {
        Self { dns: 8600, http: 8500, https: 0, serf_lan: 8301, serf_wan: 8302, server: 8300 }
    }
}

impl Default for Settings {
    fn default() -> Self {
        Self {
            node_meta: BTreeMap::new(),
            tagged_addresses: BTreeMap::new(),
            domain: "consul.".to_owned(),
            dev: false,
            data_dir: String::new(),
            bind_addr: "0.0.0.0".to_owned(),
            client_addr: "127.0.0.1".to_owned(),
            ports: Ports::default(),
            dns_addrs: Vec::new(),
            protocol: PROTOCOL_DEFAULT,
            log_level: "INFO".to_owned(),
            pid_file: String::new(),
            metrics_prefix: "consul".to_owned(),
            leave_on_terminate: false,
            skip_leave_on_interrupt: false,
            acl_datacenter: String::new(),
            acl_default_policy: "allow".to_owned(),
            acl_down_policy: "extend-cache".to_owned(),
            acl_ttl: Duration::from_secs(30),
            acl_enforce_version_8: false,
            session_ttl_min: Duration::from_secs(10),
            check_update_interval: Duration::from_secs(5 * 60),
            disable_coordinates: false,
            raft_multiplier: 5,
            http_api_response_headers: Vec::new(),
            configuration: "{}".to_owned(),
        }
    }
}
