//! `DebugConfig` of `/v1/agent/self`: the main settings, with the names and formats of a current Consul.
//!
//! Consul promises none of its fields. `/v1/agent/configuration` has all keys that are set.

use std::net::SocketAddr;
use std::time::Duration;

use agent::{Agent, BootstrapMode, Identity, Role, Settings};
use gocompat::GoDuration;

use super::identity::port_or_disabled;
use crate::json::Object;

pub(super) fn write(agent: &Agent, o: &mut Object<'_>) {
    let (identity, settings) = (agent.identity(), agent.settings());
    let expect = match identity.role {
        Role::Server(BootstrapMode::Expect(count)) => u64::from(count),
        Role::Server(BootstrapMode::Bootstrap | BootstrapMode::Join) | Role::Client => 0,
    };
    let has_acls = !settings.acl_datacenter.is_empty();
    o.field("ACLsEnabled", &has_acls)
        .object("ACLResolverSettings", |o| {
            o.field("ACLDefaultPolicy", &settings.acl_default_policy)
                .field("ACLDownPolicy", &settings.acl_down_policy)
                .field("ACLTokenTTL", &duration(settings.acl_ttl))
                .field("ACLsEnabled", &has_acls);
        })
        .field("Bootstrap", &(identity.role == Role::Server(BootstrapMode::Bootstrap)))
        .field("BootstrapExpect", &expect)
        .field("CheckUpdateInterval", &duration(settings.check_update_interval))
        .field("ConnectEnabled", &false)
        .field("DNSDomain", &settings.domain)
        .field("DataDir", &settings.data_dir)
        .field("Datacenter", &identity.datacenter)
        .field("DevMode", &settings.dev)
        .field("DisableCoordinates", &settings.disable_coordinates)
        .field("LeaveOnTerm", &settings.leave_on_terminate)
        .object("Logging", |o| {
            o.field("LogLevel", &settings.log_level);
        })
        .field("NodeID", &identity.id)
        .field("NodeName", &identity.node)
        .field("PeeringEnabled", &false)
        .field("PidFile", &settings.pid_file)
        .field("PrimaryDatacenter", primary_datacenter(identity, &settings))
        .field("RPCProtocol", &settings.protocol)
        .field("Revision", &identity.revision)
        .field("SegmentName", "")
        .field("ServerMode", &(identity.role != Role::Client))
        .field("SessionTTLMin", &duration(settings.session_ttl_min))
        .field("SkipLeaveOnInt", &settings.skip_leave_on_interrupt)
        // Netdata builds the names of metrics from the prefix, and takes "0s" to mean that there are none.
        .object("Telemetry", |o| {
            o.field("DisableHostname", &true).field("MetricsPrefix", &settings.metrics_prefix);
            o.object("PrometheusOpts", |o| {
                o.field("Expiration", &duration(Duration::MAX)).field("Name", &settings.metrics_prefix);
            });
        })
        .field("Version", &identity.version)
        .field("VersionPrerelease", &identity.prerelease);
    write_addresses(agent, o);
}

fn write_addresses(agent: &Agent, o: &mut Object<'_>) {
    let (identity, settings, member) = (agent.identity(), agent.settings(), agent.member());
    let ports = settings.ports;
    let tcp = |address, port| format!("tcp://{}", SocketAddr::new(address, port));
    let dns =
        |scheme| settings.dns_addrs.iter().map(move |address| format!("{scheme}://{address}"));
    o.field("AdvertiseAddrLAN", &identity.address.to_string())
        .field("AdvertiseAddrWAN", &identity.address_wan.to_string())
        .field("BindAddr", &settings.bind_addr)
        .field("ClientAddrs", &Vec::from_iter(settings.client_addr.split(' ')))
        .field("DNSAddrs", &Vec::from_iter(dns("tcp").chain(dns("udp"))))
        .field("DNSPort", &port_or_disabled(ports.dns))
        .field("GRPCPort", &-1_i64)
        .field("GRPCTLSPort", &-1_i64)
        .field("HTTPPort", &port_or_disabled(ports.http))
        .field("HTTPSPort", &port_or_disabled(ports.https))
        .field("RPCAdvertiseAddr", &tcp(identity.address, ports.server))
        .field("SerfAdvertiseAddrLAN", &tcp(member.address, member.port))
        .field("SerfAdvertiseAddrWAN", &tcp(identity.address_wan, ports.serf_wan))
        .field("SerfPortLAN", &ports.serf_lan)
        .field("SerfPortWAN", &ports.serf_wan)
        .field("ServerPort", &ports.server)
        .field("TaggedAddresses", &settings.tagged_addresses);
}

/// The datacenter that is authoritative for ACLs. Without ACLs, no datacenter depends on another.
pub(super) fn primary_datacenter<'a>(identity: &'a Identity, settings: &'a Settings) -> &'a str {
    if settings.acl_datacenter.is_empty() { &identity.datacenter } else { &settings.acl_datacenter }
}

fn duration(span: Duration) -> String {
    GoDuration(span.as_nanos().try_into().unwrap_or(i64::MAX)).to_string()
}
