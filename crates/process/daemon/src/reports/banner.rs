//! The banner and the warnings at the end of startup.

use std::net::{IpAddr, Ipv4Addr, SocketAddr};

use config::Settings;
use telemetry::logging::print_notice;
use tls::Tls;

use crate::describe::client_addr;
use crate::node::Node;
use crate::release;

/// Prints the startup banner in Consul 0.7.1's format.
pub(crate) fn print(settings: &Settings, node: &Node, tls: &Tls) {
    let port = |port: Option<u16>| port.map_or_else(|| "-1".to_owned(), |port| port.to_string());
    let ports = &settings.network.ports;
    print_notice("==> Consul agent running!");
    let lines = [
        ("Version", format!("'{}'", release::BUILD)),
        ("Announced version", format!("'v{}'", settings.api.compatible_version)),
        ("Node name", format!("'{}'", settings.node.name)),
        ("Datacenter", format!("'{}'", settings.node.datacenter)),
        (
            "Server",
            format!("{} (bootstrap: {})", settings.server.enabled, settings.server.bootstrap),
        ),
        (
            "Client Addr",
            format!(
                "{} (HTTP: {}, HTTPS: {}, DNS: {}, RPC: -1)",
                client_addr(settings),
                port(ports.http),
                port(ports.https),
                port(ports.dns),
            ),
        ),
        (
            "Cluster Addr",
            format!(
                "{} (LAN: {}, WAN: {})",
                settings.network.advertise_addr,
                ports.serf_lan,
                port(
                    (node.network.wan.is_some() || !settings.server.enabled)
                        .then_some(ports.serf_wan)
                )
            ),
        ),
        (
            "Gossip encrypt",
            format!(
                "{}, RPC-TLS: {}, TLS-Incoming: {}",
                node.network.lan.stats().encrypted,
                tls.connector().is_some(),
                tls.config().verify_incoming
            ),
        ),
        ("Atlas", "<disabled>".to_owned()),
    ];
    let console = ports.http.filter(|_| settings.node.dev && settings.api.ui).map(|port| {
        let address = client_addr(settings).split(' ').next().and_then(|text| text.parse().ok());
        let address = address.filter(|address: &IpAddr| !address.is_unspecified());
        let address = SocketAddr::new(address.unwrap_or(Ipv4Addr::LOCALHOST.into()), port);
        ("Console", format!("http://{address}/ui/"))
    });
    for (label, value) in lines.into_iter().chain(console) {
        print_notice(&format!("{label:>18}: {value}"));
    }
    print_notice("\n==> Log data will now stream in as it occurs:\n");
}

/// Warns about a server that has no way to find a cluster, and about unused keys.
pub(crate) fn log_warnings(settings: &Settings, node: &Node) {
    let has_no_join_targets = settings.gossip.lan.retry_join.is_empty()
        && settings.gossip.lan.providers.is_empty()
        && settings.gossip.discovery.is_none()
        && !settings.identity.is_enrolled;
    let never_bootstraps = !settings.server.bootstrap
        && !settings.node.dev
        && settings.server.bootstrap_expect.is_none();
    if let Some(server) = node.role.server()
        && has_no_join_targets
        && never_bootstraps
        && server.status().log.voters.is_empty()
    {
        tracing::warn!(
            "no cluster yet: waiting for another agent to join this server; set -bootstrap-expect to create a cluster, \
             or -retry-join to join one"
        );
    }
    log_unused_keys(&settings.diagnostics.no_effect, &settings.diagnostics.ignored);
}

/// Logs the keys that are set but unused, in one line for each reason.
pub(crate) fn log_unused_keys(no_effect: &[String], ignored: &[String]) {
    if !no_effect.is_empty() {
        tracing::warn!("these settings have no effect in this version: {}", no_effect.join(", "));
    }
    if !ignored.is_empty() {
        tracing::warn!(
            "these settings belong to other programs or releases and are ignored: {}",
            ignored.join(", ")
        );
    }
}
