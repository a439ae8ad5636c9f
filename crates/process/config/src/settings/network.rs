//! Bind addresses, advertised addresses and ports.

use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};

use platform::sockets::Families;

use super::client_addresses::{self, ClientAddr, Listener};
use super::tls;
use crate::field::{Int, Text};
use crate::keys::Values;
use crate::location::Problem;
use crate::{Host, host, keys};

/// The addresses that the agent listens on and advertises.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NetworkConfig {
    /// The bind address for server RPC, and the default one for gossip. Default: 0.0.0.0.
    pub bind_addr: IpAddr,
    /// Whether a wildcard listens on IPv4 and IPv6. By default `::` does, and `0.0.0.0` with `advertises_ipv6`.
    pub dual_stack: Option<bool>,
    /// Whether one of the advertised addresses is one of IPv6.
    pub advertises_ipv6: bool,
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

impl NetworkConfig {
    /// Returns the families of a listener at this address. A wildcard leaves the other family to listeners that name it.
    pub fn families(&self, address: SocketAddr) -> Families {
        let mut all = self.client_listeners();
        if all.any(|it| it.port() == address.port() && it.is_ipv4() != address.is_ipv4()) {
            Families::Own
        } else if self.dual_stack.unwrap_or(address.is_ipv6() || self.advertises_ipv6) {
            Families::Both
        } else {
            Families::System
        }
    }

    /// Returns `[::1]` with the port of a listener of HTTP, HTTPS or DNS at `0.0.0.0`, unless another socket covers it.
    ///
    /// Many programs try that address first for `localhost`.
    pub fn ipv6_loopback(&self, address: SocketAddr) -> Option<SocketAddr> {
        let loopback = SocketAddr::new(Ipv6Addr::LOCALHOST.into(), address.port());
        let wildcard = SocketAddr::new(Ipv6Addr::UNSPECIFIED.into(), address.port());
        let is_covered = self.families(address) == Families::Both
            || self.client_listeners().any(|it| it == loopback || it == wildcard);
        (address.ip() == Ipv4Addr::UNSPECIFIED && !is_covered).then_some(loopback)
    }

    /// Returns the addresses of HTTP, HTTPS and DNS.
    fn client_listeners(&self) -> impl Iterator<Item = SocketAddr> {
        let http = self.http.iter().chain(&self.https).filter_map(|listener| match listener {
            Listener::Tcp(address) => Some(address),
            Listener::Unix(_) => None,
        });
        http.chain(&self.dns).copied()
    }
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
    values: &Values<'_>,
    dev: bool,
    host: &Host,
    warnings: &mut Vec<String>,
) -> Result<NetworkConfig, Problem> {
    let mut ports = ports(values)?;
    let (bind_addr, advertise_addr, advertise_addr_wan) = addresses(values, dev, host)?;
    let dual_stack = values.dual_stack.given();
    if dual_stack == Some(false) && bind_addr == Ipv4Addr::UNSPECIFIED && advertise_addr.is_ipv6() {
        warnings.push(format!(
            "bind_addr 0.0.0.0 listens only on IPv4, but other agents will use {advertise_addr}; set dual_stack = true"
        ));
    }
    let client_addr = client_addresses::parse_list(values.client_addr.get())
        .map_err(|error| values.client_addr.problem(format!("Invalid client address: {error}")))?;
    let listeners = |field, port| client_addresses::listeners(field, &client_addr, port);
    let http = listeners(values.addresses_http, ports.http)?;
    let mut https = listeners(values.addresses_https, ports.https)?;
    endpoints_unique(values, ports)?;
    // Different strings can denote the same address.
    if http.iter().any(|listener| https.contains(listener)) {
        return Err(values.ports_https.problem(
            "All listening endpoints must be unique: HTTPS address already configured for HTTP",
        ));
    }
    // Without a certificate Consul 0.7.1 listens but fails every handshake. With `verify_incoming` it exits, as we do.
    if !https.is_empty() && !values.auto_encrypt_tls.get() && !tls::is_set_for_https(values)? {
        warnings.push(
            "HTTPS is disabled: ports.https is set without a certificate; set cert_file and key_file"
                .to_owned(),
        );
        https.clear();
        ports.https = None;
    }
    let has_socket = http.iter().chain(&https).any(|it| matches!(it, Listener::Unix(_)));
    let unix_sockets = match unix_sockets(values) {
        Err(problem) if !has_socket => {
            warnings.push(format!("ignoring unix_sockets, since there is no socket: {problem}"));
            UnixSockets::default()
        }
        read => read?,
    };
    Ok(NetworkConfig {
        tagged_addresses: tagged_addresses(values)?,
        dns: client_addresses::dns_listeners(values, &client_addr, ports.dns)?,
        bind_addr,
        dual_stack,
        advertises_ipv6: advertises_ipv6(values, [advertise_addr, advertise_addr_wan]),
        advertise_addr,
        advertise_addr_wan,
        rpc_advertise: host_port(values.advertise_addrs_rpc)?
            .unwrap_or(SocketAddr::new(advertise_addr, ports.server)),
        client_addr,
        http,
        https,
        ports,
        unix_sockets,
    })
}

/// Whether one of the `main` advertised addresses, or one that another key advertises, is one of IPv6.
fn advertises_ipv6(values: &Values<'_>, main: [IpAddr; 2]) -> bool {
    let with_port = [
        values.advertise_addrs_serf_lan,
        values.advertise_addrs_serf_wan,
        values.advertise_addrs_rpc,
    ];
    main.iter().any(IpAddr::is_ipv6)
        || values.advertise_addr_ipv6.or(values.advertise_addr_wan_ipv6).is_set()
        || with_port
            .iter()
            .any(|field| field.get().parse().is_ok_and(|it: SocketAddr| it.is_ipv6()))
}

fn ports(values: &Values<'_>) -> Result<Ports, Problem> {
    let port = |field: Int<'_>| {
        let number = field.get();
        if number > i64::from(u16::MAX) {
            let reason =
                format!("{}: {number} is not a valid port number", keys::shown(field.path));
            return Err(field.problem(reason));
        }
        // A negative number disables the listener.
        Ok(u16::try_from(number).ok().filter(|port| *port != 0))
    };
    let required = |field: Int<'_>| {
        port(field)?
            .ok_or_else(|| field.problem(format!("{} cannot be disabled", keys::shown(field.path))))
    };
    Ok(Ports {
        server: required(values.ports_server)?,
        serf_lan: required(values.ports_serf_lan)?,
        serf_wan: port(values.ports_serf_wan)?.unwrap_or(0),
        http: port(values.ports_http)?,
        https: port(values.ports_https)?,
        dns: port(values.ports_dns)?,
    })
}

/// Returns the bind address and the advertised LAN and WAN addresses.
fn addresses(
    values: &Values<'_>,
    dev: bool,
    host: &Host,
) -> Result<(IpAddr, IpAddr, IpAddr), Problem> {
    let bind = match ip(values.bind_addr, "bind address")? {
        Some(bind) => bind,
        None if dev => IpAddr::V4(Ipv4Addr::LOCALHOST),
        None => parse_ip(values.bind_addr.get()).expect("the default is an address"),
    };
    let advertise = match ip(values.advertise_addr, "advertise address")? {
        Some(advertise) => advertise,
        None if !bind.is_unspecified() => bind,
        None => {
            let found = if bind.is_ipv4() { host.private_ipv4() } else { host.public_ipv6() };
            found.map_err(|error| {
                Problem::from(format!("Failed to get advertise address: {error}")).transient()
            })?
        }
    };
    if advertise.is_unspecified() {
        return Err(values.advertise_addr.problem(format!(
            "Failed to parse advertise address: {advertise} is the unspecified address"
        )));
    }
    let wan = ip(values.advertise_addr_wan, "advertise address for wan")?.unwrap_or(advertise);
    Ok((bind, advertise, wan))
}

/// Parses an IP address. An IPv6 address may be in brackets, as in `[::]`.
pub(super) fn parse_ip(text: &str) -> Option<IpAddr> {
    let bare = text.strip_prefix('[').and_then(|rest| rest.strip_suffix(']')).unwrap_or(text);
    bare.parse().ok()
}

/// Reads an IP address. The error calls it `what`.
pub(super) fn ip(field: Text<'_>, what: &str) -> Result<Option<IpAddr>, Problem> {
    field.parse(|text| parse_ip(text).ok_or_else(|| format!("Failed to parse {what}: {text}")))
}

pub(super) fn host_port(field: Text<'_>) -> Result<Option<SocketAddr>, Problem> {
    field.parse(|text| {
        let parsed = text.parse::<SocketAddr>().ok();
        parsed
            .filter(|address| address.port() != 0 && !address.ip().is_unspecified())
            .ok_or_else(|| format!("{}: {text} is not a valid host:port", field.path))
    })
}

/// Rejects two listeners on the same address. Like Consul 0.7.1, it compares the configured strings.
fn endpoints_unique(values: &Values<'_>, ports: Ports) -> Result<(), Problem> {
    let address = |field| Text::given(field).unwrap_or("0.0.0.0");
    let endpoints = [
        ("DNS", values.ports_dns, address(values.addresses_dns), ports.dns),
        ("HTTP", values.ports_http, address(values.addresses_http), ports.http),
        ("HTTPS", values.ports_https, address(values.addresses_https), ports.https),
        ("RPC Server", values.ports_server, address(values.advertise_addr), Some(ports.server)),
        ("Serf LAN", values.ports_serf_lan, address(values.advertise_addr), Some(ports.serf_lan)),
        (
            "Serf WAN",
            values.ports_serf_wan,
            address(values.advertise_addr_wan),
            Some(ports.serf_wan),
        ),
    ];
    for (position, (name, field, address, port)) in endpoints.iter().enumerate() {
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
            return Err(field.problem(reason));
        }
    }
    Ok(())
}

/// Returns the keys that set a tagged address, each with its tag and IP version.
pub(super) fn tagged<'a>(values: &Values<'a>) -> [(Text<'a>, &'static str, u8); 4] {
    [
        (values.advertise_addr_ipv4, "lan_ipv4", 4),
        (values.advertise_addr_ipv6, "lan_ipv6", 6),
        (values.advertise_addr_wan_ipv4, "wan_ipv4", 4),
        (values.advertise_addr_wan_ipv6, "wan_ipv6", 6),
    ]
}

fn tagged_addresses(values: &Values<'_>) -> Result<BTreeMap<String, String>, Problem> {
    let given = values.tagged_addresses.pairs().filter(|(tag, _)| !matches!(*tag, "lan" | "wan"));
    let mut all: BTreeMap<_, _> =
        given.map(|(tag, text)| (tag.to_owned(), text.to_owned())).collect();
    for (field, tag, version) in tagged(values) {
        let ip = field.parse(|text| {
            let ip = parse_ip(text).filter(|ip| ip.is_ipv4() == (version == 4));
            ip.ok_or_else(|| format!("{} must be an IPv{version} address, not {text}", field.path))
        })?;
        all.extend(ip.map(|ip| (tag.to_owned(), ip.to_string())));
    }
    Ok(all)
}

fn unix_sockets(values: &Values<'_>) -> Result<UnixSockets, Problem> {
    let read = |field: Text<'_>, what: &str, parse: fn(&str) -> Option<u32>| {
        field.parse(|text| parse(text).ok_or_else(|| format!("invalid {what} specified: {text}")))
    };
    let mode = |text: &str| u32::from_str_radix(text, 8).ok().filter(|bits| *bits <= 0o7777);
    Ok(UnixSockets {
        user: read(values.unix_sockets_user, "user", host::user_id).map_err(Problem::transient)?,
        group: read(values.unix_sockets_group, "group", |text| text.parse().ok())?,
        mode: read(values.unix_sockets_mode, "mode", mode)?,
    })
}
