//! Converts [`Settings`] into the identity and configuration that the agent presents over gossip and HTTP.

use std::collections::BTreeMap;
use std::path::Path;

use agent::{BootstrapMode, Identity, Role};
use config::{ClientAddr, Settings};
use identity::tokens::TokenStore;
use model::{Text, TextMap};

use crate::release;

/// Builds the identity that the node advertises.
pub(crate) fn identity(settings: &Settings) -> Identity {
    let mode = match settings.server.bootstrap_expect {
        _ if settings.server.bootstrap => BootstrapMode::Bootstrap,
        Some(expected) => BootstrapMode::Expect(expected),
        None => BootstrapMode::Join,
    };
    Identity {
        node: settings.node.name.clone(),
        datacenter: settings.node.datacenter.clone(),
        id: settings.node.id.clone().unwrap_or_default(),
        address: settings.gossip.lan.advertise.ip(),
        address_wan: settings.network.advertise_addr_wan,
        role: if settings.server.enabled { Role::Server(mode) } else { Role::Client },
        version: settings.api.compatible_version.clone(),
        prerelease: String::new(),
        revision: String::new(),
        build: release::BUILD.to_owned(),
    }
}

/// Builds the settings that `/v1/agent/self` reports.
pub(crate) fn agent_settings(settings: &Settings) -> agent::Settings {
    agent::Settings {
        node_meta: strings(&shown_node_meta(settings)),
        tagged_addresses: strings(&tagged_addresses(settings)),
        domain: settings.dns.domain.clone(),
        dev: settings.node.dev,
        data_dir: display_path(settings.node.data_dir.as_deref()),
        bind_addr: settings.network.bind_addr.to_string(),
        client_addr: client_addr(settings),
        dns_addrs: settings.network.dns.clone(),
        ports: agent::Ports {
            dns: settings.network.ports.dns.unwrap_or(0),
            http: settings.network.ports.http.unwrap_or(0),
            https: settings.network.ports.https.unwrap_or(0),
            serf_lan: settings.network.ports.serf_lan,
            serf_wan: settings.network.ports.serf_wan,
            server: settings.network.rpc_advertise.port(),
        },
        protocol: settings.node.protocol,
        log_level: format!("{:?}", settings.process.log_level).to_uppercase(),
        pid_file: display_path(settings.process.pid_file.as_deref()),
        metrics_prefix: settings.telemetry.prefix.clone(),
        leave_on_terminate: settings.process.leave_on_terminate,
        skip_leave_on_interrupt: settings.process.skip_leave_on_interrupt,
        acl_datacenter: settings.acl.server.datacenter.clone(),
        acl_default_policy: settings.acl.server.default_policy.as_str().to_owned(),
        acl_down_policy: settings.acl.server.down_policy.as_str().to_owned(),
        acl_ttl: settings.acl.server.ttl,
        acl_enforce_version_8: settings.acl.server.enforce_version_8,
        session_ttl_min: settings.server.session_ttl_min,
        check_update_interval: settings.local.check_update_interval,
        disable_coordinates: settings.gossip.disable_coordinates,
        raft_multiplier: settings.server.raft_multiplier,
        http_api_response_headers: settings.api.response_headers.clone().into_iter().collect(),
        configuration: settings.diagnostics.redacted.clone(),
    }
}

/// Builds the configuration of the HTTP API.
pub(crate) fn api_config(settings: &Settings, tokens: &TokenStore) -> api::Config {
    let embedded = settings.api.ui.then_some(crate::console::FILES);
    let shares = runtime::memory::shares(settings.server.enabled);
    api::Config {
        bodies_bytes_max: u32::try_from(shares.bytes(model::Buffer::HttpBodies))
            .unwrap_or(u32::MAX),
        acl_datacenter: settings.acl.server.datacenter.as_str().into(),
        acl_token: tokens.shared(agent::TokenKind::Default),
        response_headers: response_headers(settings),
        disable_coordinates: settings.gossip.disable_coordinates,
        translate_wan_addrs: settings.dns.translate_wan_addrs,
        seed: rand::random(),
        ui: settings.api.ui_dir.clone().map(api::UiFiles::Directory).or(embedded),
        ..api_limits(settings)
    }
}

/// Returns the default configuration of the API with the configured limits.
pub(crate) fn api_limits(settings: &Settings) -> api::Config {
    let limits = &settings.api.limits;
    let default = api::Config::default();
    // Values grow by a third in base64.
    let txn_bytes = limits.txn_bytes_max.unwrap_or(2 * limits.value_bytes_max);
    api::Config {
        restrictions: api::Restrictions {
            block_endpoints: limits.block_endpoints.clone(),
            allow_write_from: limits.allow_write_from.clone(),
            allowed_hosts: limits.allowed_hosts.clone(),
            is_loopback_only: settings.network.http.iter().all(|listener| match listener {
                config::Listener::Tcp(address) => address.ip().to_canonical().is_loopback(),
                config::Listener::Unix(_) => true,
            }),
        },
        value_bytes_max: limits.value_bytes_max,
        txn_bytes_max: limits.txn_bytes_max,
        json_bytes_max: default.json_bytes_max.max(txn_bytes),
        wait_default: limits.wait_default.min(limits.wait_max),
        wait_max: limits.wait_max,
        discovery_max_stale: limits.discovery_max_stale,
        use_cache: limits.use_cache,
        ..default
    }
}

/// Returns the headers added to every `/v1` response.
pub(crate) fn response_headers(settings: &Settings) -> Vec<(String, String)> {
    let mut headers: Vec<_> = settings.api.response_headers.clone().into_iter().collect();
    if settings.dns.translate_wan_addrs {
        let translates = "X-Consul-Translate-Addresses";
        headers.retain(|(name, _)| !name.eq_ignore_ascii_case(translates));
        headers.push((translates.to_owned(), "true".to_owned()));
    }
    headers
}

/// Converts the node metadata to the catalog's type.
pub(crate) fn node_meta(settings: &Settings) -> TextMap {
    let mut meta = shown_node_meta(settings);
    let region = settings.node.region.as_str().into();
    let zone = settings.node.zone.as_str().into();
    model::Locality { region, zone }.add_to(&mut meta);
    meta
}

/// Returns the configured metadata of the node, and the pairs that every agent adds.
fn shown_node_meta(settings: &Settings) -> TextMap {
    let mut meta = model::node_meta::of_agent(&settings.api.compatible_version);
    meta.extend(settings.node.meta.iter().map(text_pair));
    meta
}

/// Returns the tagged addresses of the node. Configured ones replace those that follow from its addresses.
pub(crate) fn tagged_addresses(settings: &Settings) -> TextMap {
    let lan = settings.gossip.lan.advertise.ip();
    let wan = settings.network.advertise_addr_wan;
    let mut all = TextMap::from(
        [("lan", lan), ("wan", wan)].map(|(tag, address)| (tag.into(), address.to_string().into())),
    );
    all.extend(model::family_tags(lan, wan));
    all.extend(settings.network.tagged_addresses.iter().map(text_pair));
    all
}

fn text_pair((name, value): (&String, &String)) -> (Text, Text) {
    (name.as_str().into(), value.as_str().into())
}

fn strings(pairs: &TextMap) -> BTreeMap<String, String> {
    pairs.iter().map(|(name, value)| (name.to_string(), value.to_string())).collect()
}

fn display_path(path: Option<&Path>) -> String {
    path.map(|path| path.display().to_string()).unwrap_or_default()
}

pub(crate) fn client_addr(settings: &Settings) -> String {
    let show = |address: &ClientAddr| match address {
        ClientAddr::Ip(ip) => ip.to_string(),
        ClientAddr::Unix(path) => format!("unix://{}", path.display()),
    };
    settings.network.client_addr.iter().map(show).collect::<Vec<_>>().join(" ")
}

#[cfg(test)]
mod tests {
    use super::*;
    use config::{Host, decode, settings::validate};

    #[test]
    fn address_translation_adds_its_header() {
        let headers = |text: &str| {
            let host = Host { name: "host".to_owned(), ..Host::default() };
            let settings = validate(&decode(text.as_bytes()).unwrap(), true, &host).unwrap();
            response_headers(&settings)
        };
        let pair = |name: &str, value: &str| (name.to_owned(), value.to_owned());
        let own =
            r#"{"http_api_response_headers": {"A": "b", "x-consul-translate-addresses": "no"}}"#;
        let given = pair("x-consul-translate-addresses", "no");
        assert_eq!(headers(own), [pair("A", "b"), given]);
        let both = own.replacen('{', r#"{"translate_wan_addrs": true, "#, 1);
        let translates = pair("X-Consul-Translate-Addresses", "true");
        assert_eq!(headers(&both), [pair("A", "b"), translates]);
    }
}
