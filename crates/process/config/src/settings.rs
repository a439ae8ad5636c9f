//! The validated configuration with defaults applied, composed of one configuration for each part of the agent.
//!
//! Each part has one file. Its `read` validates the values of the part's keys.

mod acl;
mod api;
mod backup;
mod client_addresses;
mod dns;
mod gossip;
mod gossip_timing;
mod http_limits;
mod identity;
mod kv_replication;
mod local;
pub mod loopback;
mod network;
mod node;
mod offline;
mod overruled;
mod process;
mod recovery;
#[cfg(test)]
mod refusal_tests;
mod server;
mod telemetry;
mod templates;
#[cfg(test)]
mod tests;
mod tls;
mod traces;

use ::telemetry::metrics::Telemetry;
use model::Text;

pub use self::acl::AclConfig;
pub use self::api::ApiConfig;
pub use self::backup::BackupConfig;
pub use self::client_addresses::{ClientAddr, Listener};
pub use self::gossip::{EncryptKey, GossipConfig, Pool};
pub use self::http_limits::{ClientConnections, HttpLimits};
pub use self::identity::IdentityConfig;
pub use self::local::LocalConfig;
pub use self::network::{NetworkConfig, Ports, UnixSockets};
pub use self::node::NodeConfig;
pub use self::offline::OfflineConfig;
pub use self::process::ProcessConfig;
pub use self::recovery::RecoveryConfig;
pub use self::server::ServerConfig;

pub(crate) use self::overruled::switches as overruled_switches;
pub(crate) use self::templates::look_up_recursors;
pub(crate) use self::tls::{
    files_differ as tls_files_differ, https_policy_differs, unverified_ports,
};

use super::key::Effect;
use super::keys::{KEYS, Values};
use super::watches::{self, WatchDefinition};
use super::{Document, Host, Problem, merge};

/// The agent's complete, validated configuration.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Settings {
    /// The node's identity and data directory.
    pub node: NodeConfig,
    /// The server role.
    pub server: ServerConfig,
    /// Addresses and ports.
    pub network: NetworkConfig,
    /// Gossip and joining.
    pub gossip: GossipConfig,
    /// Access control.
    pub acl: AclConfig,
    /// TLS for server RPC and HTTPS. Its consistency is checked when the files are loaded.
    pub tls: ::tls::Config,
    /// How the agent gets a certificate from its cluster.
    pub identity: IdentityConfig,
    /// This server's own part of the settings of backups.
    pub backup: BackupConfig,
    /// The recovery without a person; `None` if it is off.
    pub recovery: Option<RecoveryConfig>,
    /// What the agent serves without servers.
    pub offline: OfflineConfig,
    /// The DNS interface. The seed is set when the DNS server starts.
    pub dns: ::dns::Config,
    /// The HTTP API.
    pub api: ApiConfig,
    /// Services, checks and remote execution.
    pub local: LocalConfig,
    /// Watches and their handlers.
    pub watches: Vec<WatchDefinition>,
    /// Logging, the PID file and signals.
    pub process: ProcessConfig,
    /// Metric names and sinks.
    pub telemetry: Telemetry,
    /// The export of traces.
    pub traces: ::telemetry::traces::Config,
    /// Findings to report to the operator.
    pub diagnostics: Diagnostics,
}

impl Settings {
    /// Returns whether a server with these settings listens for other agents beyond loopback.
    pub fn is_reachable(&self) -> bool {
        let wan = (self.network.ports.serf_wan != 0).then_some(self.gossip.wan.bind.ip());
        let mut addresses =
            [self.network.bind_addr, self.gossip.lan.bind.ip()].into_iter().chain(wan);
        addresses.any(|address| !address.to_canonical().is_loopback())
    }
}

/// Findings about a configuration whose values are valid.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Diagnostics {
    /// The IDs of services that configured checks refer to but no file defines, each with an error message that names
    /// the file and line.
    pub undefined_services: Vec<(Text, String)>,
    /// Lines to print before anything else, each after `WARNING: `.
    pub warnings: Vec<String>,
    /// Why the agent must not start: each is a protection that the settings turn on only by half.
    pub refusals: Vec<String>,
    /// Keys that are set but not implemented in this version.
    pub no_effect: Vec<String>,
    /// Keys that are set but belong to other releases or discontinued services.
    pub ignored: Vec<String>,
    /// The keys that files and flags set, as a JSON object without secrets.
    pub redacted: String,
}

/// Decodes the merged document, applies defaults and validates the result.
///
/// # Errors
/// The first problem.
pub fn validate(document: &Document, dev: bool, host: &Host) -> Result<Settings, Problem> {
    let mut warnings = Vec::new();
    let document = templates::resolve(document, host, &mut warnings)?;
    let values = &Values::new(&[&document]);

    let node = node::read(values, dev, host)?;
    let server = server::read(values, dev, &node.datacenter, &mut warnings)?;
    let identity = identity::read(values, dev, server.enabled, &mut warnings)?;
    let backup = backup::read(values, server.enabled, &mut warnings);
    let recovery = recovery::read(values, server.enabled, &mut warnings)?;
    let network = network::read(values, dev, host, &mut warnings)?;
    let process = process::read(values, dev, server.enabled)?;
    let acl =
        acl::read(values, &node.datacenter, server.enabled, identity.enrolls(), &mut warnings)?;
    let dns = dns::read(values, &node, &acl.token, &mut warnings)?;
    let has_https = !network.https.is_empty();
    let tls = tls::read(values, &node.datacenter, &dns.domain, server.enabled, has_https)?;
    let watches = watches::watches(values.watches.get())?;
    if !watches.is_empty() && network.http.is_empty() && !has_https {
        return Err(values
            .watches
            .problem("watches need this agent's HTTP API, which is disabled"));
    }
    let local = local::read(values, &mut warnings)?;
    let gossip = gossip::read(values, &network, server.enabled, &mut warnings)?;
    warnings.extend(gossip::unverified(&gossip));
    let api = api::read(values, dev, &mut warnings)?;
    let telemetry = telemetry::read(values, host, &mut warnings)?;
    overruled::warn(values, dev, &mut warnings);
    let mut refusals = Vec::from_iter(tls::unused_certificate(values, &tls, &identity)?);
    // The identity that an agent is about to get denies by default.
    if !identity.enrolls() {
        refusals.extend(acl::half_enabled(values, &acl.server, &node, server.enabled));
    }
    let diagnostics = Diagnostics {
        refusals,
        undefined_services: Vec::new(),
        warnings,
        no_effect: keys_with(&document, &[Effect::Unimplemented]),
        ignored: keys_with(&document, &[Effect::Ignored, Effect::Refused]),
        redacted: "{}".to_owned(),
    };
    Ok(Settings {
        node,
        server,
        network,
        gossip,
        acl,
        tls,
        identity,
        backup,
        recovery,
        offline: offline::read(values)?,
        dns,
        api,
        local,
        watches,
        process,
        telemetry,
        traces: traces::read(values)?,
        diagnostics,
    })
}

/// Returns the keys that are set and have one of these effects.
fn keys_with(document: &Document, effects: &[Effect]) -> Vec<String> {
    let is_reported = |(path, value): &(&str, &serde_json::Value)| {
        KEYS.find(path).filter(|key| effects.contains(&key.effect)).is_some_and(|key| {
            // `false` may turn off what a current Consul does by default.
            !merge::is_silent(path, value) || (key.effect == Effect::Ignored && value.is_boolean())
        })
    };
    document.entries().filter(is_reported).map(|(path, _)| path.to_owned()).collect()
}
