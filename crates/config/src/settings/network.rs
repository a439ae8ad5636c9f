//! Bind addresses, advertised addresses and ports.

use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};

use serde_json::Value;

use super::client_addresses::{self, ClientAddr, Listener};
use super::tls;
use super::values::Values;
use crate::location::{InKey as _, Problem};
use crate::reload::Changes;
use crate::{Document, Host, host, keys};

/// The addresses that the agent listens on and advertises.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NetworkConfig {
    /// The bind address for server RPC, and the default one for gossip. Default: 0.0.0.0.
    pub bind_addr: IpAddr,
    /// The address advertised to other agents. Default: `bind_addr`, or the host's only private address.
    pub advertise_addr: IpAddr,
    /// The address advertised to other datacenters. Default: `advertise_addr`.
    pub advertise_addr_wan: IpAddr,
    /// The node's tagged addresses other than `lan` and `wan`.
    pub tagged_addresses: BTreeMap<String, String>,
    /// The advertised address for server RPC. Default: `advertise_addr` and `ports.server`.
    pub rpc_advertise: SocketAddr,
    /// The default bind addresses for HTTP, HTTPS and DNS. Default: 127.0.0.1.
    pub client_addr: Vec<ClientAddr>,
    /// The HTTP listeners; empty if HTTP is disabled.
    pub http: Vec<Listener>,
    /// The HTTPS listeners; empty if HTTPS is disabled, which is the default.
    pub https: Vec<Listener>,
    /// The bind addresses for DNS over UDP and TCP; empty if DNS is disabled.
    pub dns: Vec<SocketAddr>,
    /// The port numbers.
    pub ports: Ports,
    /// Owner and mode of unix sockets.
    pub unix_sockets: UnixSockets,
}

/// The port numbers.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Ports {
    /// Server RPC. Default: 8300.
    pub server: u16,
    /// LAN gossip. Default: 8301.
    pub serf_lan: u16,
    /// WAN gossip; 0 if disabled. Default: 8302.
    pub serf_wan: u16,
    /// HTTP; `None` if disabled. Default: 8500.
    pub http: Option<u16>,
    /// HTTPS; `None` if disabled, which is the default.
    pub https: Option<u16>,
    /// DNS; `None` if disabled. Default: 8600.
    pub dns: Option<u16>,
}

/// Owner and mode of unix sockets; `None` keeps the system's default.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct UnixSockets {
    /// The owner's id.
    pub user: Option<u32>,
    /// The group's id.
    pub group: Option<u32>,
    /// The permission bits.
    pub mode: Option<u32>,
}

pub(super) fn read(
    values: Values<'_>,
    dev: bool,
    host: &Host,
    warnings: &mut Vec<String>,
) -> Result<NetworkConfig, Problem> {
    let mut ports = ports(values)?;
    let (bind_addr, advertise_addr, advertise_addr_wan) = addresses(values, dev, host)?;
    let client_addr = client_addresses::parse_list(
        values.text("client_addr").unwrap_or("127.0.0.1"),
    )
    .map_err(|error| Problem::of("client_addr", format!("Invalid client address: {error}")))?;
    let listeners = |path, port| client_addresses::listeners(values, path, &client_addr, port);
    let http = listeners("addresses.http", ports.http)?;
    let mut https = listeners("addresses.https", ports.https)?;
    endpoints_unique(values, ports)?;
    // Different strings can denote the same address.
    if http.iter().any(|listener| https.contains(listener)) {
        return Err(Problem::of(
            "ports.https",
            "All listening endpoints must be unique: HTTPS address already configured for HTTP",
        ));
    }
    // Without a certificate the original listens but fails every handshake. With `verify_incoming` it exits, as we do.
    if !https.is_empty() && !tls::is_set_for_https(values)? {
        warnings.push(
            "HTTPS is disabled: ports.https is set without a certificate; set cert_file and key_file"
                .to_owned(),
        );
        https.clear();
        ports.https = None;
    }
    Ok(NetworkConfig {
        tagged_addresses: tagged_addresses(values)?,
        dns: client_addresses::dns_listeners(values, &client_addr, ports.dns)?,
        bind_addr,
        advertise_addr,
        advertise_addr_wan,
        rpc_advertise: match values.text("advertise_addrs.rpc") {
            Some(text) => host_port("advertise_addrs.rpc", text)?,
            None => SocketAddr::new(advertise_addr, ports.server),
        },
        client_addr,
        http,
        https,
        ports,
        unix_sockets: unix_sockets(values)?,
    })
}

pub(super) fn compare(old: &NetworkConfig, new: &NetworkConfig, changes: &mut Changes) {
    changes.restart_if("bind_addr", old.bind_addr != new.bind_addr);
    changes.restart_if("client_addr", old.client_addr != new.client_addr);
    changes.restart_if("tagged_addresses", old.tagged_addresses != new.tagged_addresses);
    changes.restart_if("unix_sockets", old.unix_sockets != new.unix_sockets);
    changes.restart_if("ports.dns", old.ports.dns != new.ports.dns);
    changes.restart_if("ports.http", old.ports.http != new.ports.http);
    changes.restart_if("ports.https", old.ports.https != new.ports.https);
    changes.restart_if("ports.serf_lan", old.ports.serf_lan != new.ports.serf_lan);
    changes.restart_if("ports.serf_wan", old.ports.serf_wan != new.ports.serf_wan);
    changes.restart_if("ports.server", old.ports.server != new.ports.server);
    changes.restart_if_derived(
        "advertise_addr",
        old.advertise_addr != new.advertise_addr,
        &["bind_addr"],
    );
    changes.restart_if_derived("addresses.dns", old.dns != new.dns, &["client_addr", "ports.dns"]);
    changes.restart_if_derived(
        "addresses.http",
        old.http != new.http,
        &["client_addr", "ports.http"],
    );
    changes.restart_if_derived(
        "addresses.https",
        old.https != new.https,
        &["client_addr", "ports.https"],
    );
    changes.restart_if_derived(
        "advertise_addrs.rpc",
        old.rpc_advertise != new.rpc_advertise,
        &["bind_addr", "advertise_addr", "ports.server"],
    );
    changes.restart_if_derived(
        "advertise_addr_wan",
        old.advertise_addr_wan != new.advertise_addr_wan,
        &["bind_addr", "advertise_addr"],
    );
}

/// Returns a copy of the document with address templates, such as `{{ GetPrivateIP }}`, resolved for this host.
pub(super) fn resolve_templates(document: &Document, host: &Host) -> Result<Document, Problem> {
    const SINGLE: [&str; 5] =
        ["advertise_addr", "advertise_addr_wan", "bind_addr", "serf_lan_bind", "serf_wan_bind"];
    const SEVERAL: [&str; 4] =
        ["addresses.dns", "addresses.http", "addresses.https", "client_addr"];
    const LISTS: [&str; 5] =
        ["recursors", "retry_join", "retry_join_wan", "start_join", "start_join_wan"];
    let (values, mut resolved) = (Values(document), document.clone());
    for path in SINGLE.into_iter().chain(SEVERAL).chain(TAGGED.map(|(path, ..)| path)) {
        if let Some(text) = values.text(path) {
            let resolve = if SEVERAL.contains(&path) { Host::resolve_all } else { Host::resolve };
            resolved.insert(path, Value::from(resolve(host, text).in_key(path)?));
        }
    }
    for path in LISTS {
        let mut list = Vec::new();
        for element in values.list(path) {
            // An error would quote the secrets of a provider string.
            match element.as_str().filter(|text| text.contains("{{") && !text.contains("provider="))
            {
                Some(text) => list.extend(
                    host.resolve_all(text).in_key(path)?.split_whitespace().map(Value::from),
                ),
                None => list.push(element.clone()),
            }
        }
        resolved.insert(path, Value::Array(list));
    }
    Ok(resolved)
}

fn ports(values: Values<'_>) -> Result<Ports, Problem> {
    let port = |path: &'static str, default: i64| {
        let number = values.int(path).unwrap_or(default);
        if number > i64::from(u16::MAX) {
            let reason = format!("{}: {number} is not a valid port number", keys::shown(path));
            return Err(Problem::of(path, reason));
        }
        // A negative number disables the listener.
        Ok(u16::try_from(number).ok().filter(|port| *port != 0))
    };
    let required = |path: &'static str, default: i64| {
        port(path, default)?
            .ok_or_else(|| Problem::of(path, format!("{} cannot be disabled", keys::shown(path))))
    };
    Ok(Ports {
        server: required("ports.server", 8300)?,
        serf_lan: required("ports.serf_lan", 8301)?,
        serf_wan: port("ports.serf_wan", 8302)?.unwrap_or(0),
        http: port("ports.http", 8500)?,
        https: port("ports.https", -1)?,
        dns: port("ports.dns", 8600)?,
    })
}

/// Returns the bind address and the advertised LAN and WAN addresses.
fn addresses(
    values: Values<'_>,
    dev: bool,
    host: &Host,
) -> Result<(IpAddr, IpAddr, IpAddr), Problem> {
    let bind = match values.text("bind_addr") {
        Some(text) => parse_ip(text)
            .ok_or_else(|| format!("Failed to parse bind address: {text}"))
            .in_key("bind_addr")?,
        None if dev => IpAddr::V4(Ipv4Addr::LOCALHOST),
        None => IpAddr::V4(Ipv4Addr::UNSPECIFIED),
    };
    let advertise = match values.text("advertise_addr") {
        Some(text) => parse_ip(text)
            .ok_or_else(|| format!("Failed to parse advertise address: {text}"))
            .in_key("advertise_addr")?,
        None if !bind.is_unspecified() => bind,
        None if bind.is_ipv4() => host
            .private_ipv4()
            .map_err(|error| format!("Failed to get advertise address: {error}"))?,
        None => host
            .public_ipv6()
            .map_err(|error| format!("Failed to get advertise address: {error}"))?,
    };
    if advertise.is_unspecified() {
        return Err(Problem::of(
            "advertise_addr",
            format!("Failed to parse advertise address: {advertise} is the unspecified address"),
        ));
    }
    let wan = match values.text("advertise_addr_wan") {
        Some(text) => parse_ip(text)
            .ok_or_else(|| format!("Failed to parse advertise address for wan: {text}"))
            .in_key("advertise_addr_wan")?,
        None => advertise,
    };
    Ok((bind, advertise, wan))
}

/// Parses an IP address. An IPv6 address may be in brackets, as in `[::]`.
pub(super) fn parse_ip(text: &str) -> Option<IpAddr> {
    let bare = text.strip_prefix('[').and_then(|rest| rest.strip_suffix(']')).unwrap_or(text);
    bare.parse().ok()
}

pub(super) fn host_port(path: &'static str, text: &str) -> Result<SocketAddr, Problem> {
    let parsed = text.parse::<SocketAddr>().ok();
    parsed
        .filter(|address| address.port() != 0 && !address.ip().is_unspecified())
        .ok_or_else(|| Problem::of(path, format!("{path}: {text} is not a valid host:port")))
}

/// Rejects two listeners on the same address. Like the original, it compares the configured strings.
fn endpoints_unique(values: Values<'_>, ports: Ports) -> Result<(), Problem> {
    let address = |path| values.text(path).unwrap_or("0.0.0.0");
    let endpoints = [
        ("DNS", "ports.dns", address("addresses.dns"), ports.dns),
        ("HTTP", "ports.http", address("addresses.http"), ports.http),
        ("HTTPS", "ports.https", address("addresses.https"), ports.https),
        ("RPC Server", "ports.server", address("advertise_addr"), Some(ports.server)),
        ("Serf LAN", "ports.serf_lan", address("advertise_addr"), Some(ports.serf_lan)),
        ("Serf WAN", "ports.serf_wan", address("advertise_addr_wan"), Some(ports.serf_wan)),
    ];
    for (position, (name, key, address, port)) in endpoints.iter().enumerate() {
        // The port is irrelevant for a unix socket.
        let is_socket = address.starts_with("unix://");
        let clash = endpoints[..position].iter().find(|(_, _, other, other_port)| {
            port.is_some()
                && other_port.is_some()
                && other == address
                && (is_socket || other_port == port)
        });
        if let Some((other, ..)) = clash {
            let reason = format!(
                "All listening endpoints must be unique: {name} address already configured for {other}"
            );
            return Err(Problem::of(key, reason));
        }
    }
    Ok(())
}

/// The keys that set a tagged address, with its tag and IP version.
const TAGGED: [(&str, &str, u8); 4] = [
    ("advertise_addr_ipv4", "lan_ipv4", 4),
    ("advertise_addr_ipv6", "lan_ipv6", 6),
    ("advertise_addr_wan_ipv4", "wan_ipv4", 4),
    ("advertise_addr_wan_ipv6", "wan_ipv6", 6),
];

fn tagged_addresses(values: Values<'_>) -> Result<BTreeMap<String, String>, Problem> {
    let given = values.map("tagged_addresses").filter(|(tag, _)| !matches!(*tag, "lan" | "wan"));
    let mut tagged: BTreeMap<_, _> =
        given.map(|(tag, text)| (tag.to_owned(), text.to_owned())).collect();
    for (path, tag, version) in TAGGED {
        let Some(text) = values.text(path) else { continue };
        let ip = parse_ip(text).filter(|ip| ip.is_ipv4() == (version == 4));
        let ip = ip.ok_or_else(|| format!("{path} must be an IPv{version} address, not {text}"));
        tagged.insert(tag.to_owned(), ip.in_key(path)?.to_string());
    }
    Ok(tagged)
}

fn unix_sockets(values: Values<'_>) -> Result<UnixSockets, Problem> {
    let user = match values.text("unix_sockets.user") {
        Some(user) => Some(
            host::user_id(user)
                .ok_or_else(|| format!("invalid user specified: {user}"))
                .in_key("unix_sockets.user")?,
        ),
        None => None,
    };
    let group = match values.text("unix_sockets.group") {
        Some(group) => Some(
            group
                .parse()
                .map_err(|_| format!("invalid group specified: {group}"))
                .in_key("unix_sockets.group")?,
        ),
        None => None,
    };
    let mode = match values.text("unix_sockets.mode") {
        Some(mode) => Some(
            u32::from_str_radix(mode, 8)
                .ok()
                .filter(|bits| *bits <= 0o7777)
                .ok_or_else(|| format!("invalid mode specified: {mode}"))
                .in_key("unix_sockets.mode")?,
        ),
        None => None,
    };
    Ok(UnixSockets { user, group, mode })
}
