//! The criteria of `include`, `exclude` and `sort` in address templates.

use std::cmp::Ordering;
use std::net::{IpAddr, SocketAddr};

use ipnet::IpNet;
use nix::net::if_::InterfaceFlags;

use super::functions::number;
use super::{SIZE_MAX, TemplateError, addresses, networks, unsupported};
use crate::host::{DefaultRoute, Interface};

/// The longest list that is sorted, which takes quadratic time.
const SORTED_MAX: usize = 16 << 10;

type Predicate = Box<dyn Fn(&Interface) -> bool>;

/// Returns the interfaces that match, or those that do not.
///
/// go-sockaddr applies each alternative of `network`, `rfc` and `type` by itself, and concatenates the results. So the
/// order of networks is one of preference, and `exclude` with two of them returns the addresses of both.
pub(super) fn select(
    list: &[Interface],
    selector: &str,
    value: &str,
    is_included: bool,
) -> Result<Vec<Interface>, TemplateError> {
    let selector = selector.to_ascii_lowercase();
    let alternatives = match selector.as_str() {
        "network" | "rfc" | "rfcs" | "type" => value.split('|').collect(),
        _ => vec![value],
    };
    if alternatives.len() * list.len() > SIZE_MAX {
        return Err(TemplateError::TooLarge);
    }
    let predicates = alternatives.into_iter().map(|value| predicate(&selector, value));
    let predicates: Vec<Predicate> = predicates.collect::<Result<_, _>>()?;
    let mut selected = Vec::new();
    if selector == "type" {
        for it in list {
            selected.extend(predicates.iter().filter(|holds| holds(it) == is_included).map(|_| it));
        }
    } else {
        for holds in &predicates {
            selected.extend(list.iter().filter(|it| holds(it) == is_included));
        }
    }
    Ok(selected.into_iter().cloned().collect())
}

fn predicate(selector: &str, value: &str) -> Result<Predicate, TemplateError> {
    let search = |text: fn(&Interface) -> String| -> Result<Predicate, TemplateError> {
        let pattern = gocompat::re2::compile(value.as_bytes());
        let pattern = pattern.map_err(|error| TemplateError::Pattern(error.to_string()))?;
        Ok(Box::new(move |it| pattern.is_match(text(it).as_bytes())))
    };
    match selector {
        // Go doesn't see the labels of addresses, such as `eth0:1`, so no template of HashiCorp's Consul has one.
        "name" if value.contains(':') && !value.contains("?:") && !value.contains("[:") => {
            search(|it| it.name.clone())
        }
        "name" => search(|it| it.device().to_owned()),
        "address" => search(|it| addresses::attribute(it, "string").unwrap_or_default()),
        "port" => search(|_| "0".to_owned()),
        "flag" | "flags" => flags(&value.to_ascii_lowercase()),
        "network" => {
            let network = [parse_network(value)?];
            Ok(Box::new(move |it| is_in(it, &network)))
        }
        "rfc" | "rfcs" => {
            let networks = networks::of_rfc(value).ok_or_else(|| unsupported("rfc", value))?;
            Ok(Box::new(move |it| is_in(it, networks)))
        }
        "size" => {
            let length = number(value)?;
            Ok(Box::new(move |it| usize::from(it.prefix_length) == length))
        }
        "type" => match value.to_ascii_lowercase().as_str() {
            "ip" => Ok(Box::new(|_| true)),
            "ipv4" => Ok(Box::new(|it| it.address.is_ipv4())),
            "ipv6" => Ok(Box::new(|it| it.address.is_ipv6())),
            "unix" => Ok(Box::new(|_| false)),
            _ => Err(unsupported("type", value)),
        },
        _ => Err(unsupported("selector", selector)),
    }
}

fn parse_network(text: &str) -> Result<IpNet, TemplateError> {
    let address = text.trim_matches(['[', ']']).parse().ok();
    let address: Option<IpAddr> = address.or(text.parse().ok().map(|it: SocketAddr| it.ip()));
    let network = address.map(IpNet::from).or(text.parse().ok());
    network.ok_or_else(|| TemplateError::Invalid(text.to_owned(), "a network"))
}

/// Whether one of the networks contains the whole network of the interface.
fn is_in(interface: &Interface, networks: &[IpNet]) -> bool {
    networks.iter().any(|network| {
        network.contains(&interface.address) && network.prefix_len() <= interface.prefix_length
    })
}

fn is_in_rfc(interface: &Interface, rfc: &str) -> bool {
    is_in(interface, networks::of_rfc(rfc).unwrap_or_default())
}

/// As in go-sockaddr, the interface must have all flags of interfaces, or its address one flag of addresses.
fn flags(names: &str) -> Result<Predicate, TemplateError> {
    let mut required: Option<InterfaceFlags> = None;
    let mut of_address: Vec<fn(IpAddr) -> bool> = Vec::new();
    for name in names.split('|') {
        let mut require = |flag| required.get_or_insert(InterfaceFlags::empty()).insert(flag);
        match name {
            "broadcast" => require(InterfaceFlags::IFF_BROADCAST),
            "point-to-point" => require(InterfaceFlags::IFF_POINTOPOINT),
            "up" => require(InterfaceFlags::IFF_UP),
            "loopback" => {
                require(InterfaceFlags::IFF_LOOPBACK);
                of_address.push(|ip| ip.is_loopback());
            }
            "multicast" => {
                require(InterfaceFlags::IFF_MULTICAST);
                of_address.push(|ip| ip.is_multicast());
            }
            // It only cancels `up`, so by itself it matches every interface.
            "down" => {
                required.get_or_insert(InterfaceFlags::empty()).remove(InterfaceFlags::IFF_UP)
            }
            "forwardable" => {}
            "global unicast" => of_address.push(is_global_unicast),
            "link-local unicast" => of_address.push(is_link_local),
            "interface-local multicast" => of_address.push(|ip| multicast_scope(ip) == Some(1)),
            "link-local multicast" => of_address.push(|ip| multicast_scope(ip) == Some(2)),
            "unspecified" => of_address.push(|ip| ip.is_unspecified()),
            _ => return Err(unsupported("flag", name)),
        }
    }
    let takes_forwardable = names.split('|').any(|name| name == "forwardable");
    Ok(Box::new(move |it| {
        required.is_some_and(|flags| it.flags.contains(flags))
            || of_address.iter().any(|holds| holds(it.address))
            || (takes_forwardable && !is_in_rfc(it, networks::NOT_FORWARDED))
    }))
}

fn is_link_local(ip: IpAddr) -> bool {
    match ip {
        IpAddr::V4(ip) => ip.is_link_local(),
        IpAddr::V6(ip) => ip.is_unicast_link_local(),
    }
}

fn is_global_unicast(ip: IpAddr) -> bool {
    let is_broadcast = matches!(ip, IpAddr::V4(ip) if ip.is_broadcast());
    !(is_broadcast
        || ip.is_unspecified()
        || ip.is_loopback()
        || ip.is_multicast()
        || is_link_local(ip))
}

/// The scope of a multicast address, by RFC 4291, section 2.7. `224.0.0.0/24` counts as link-local.
fn multicast_scope(ip: IpAddr) -> Option<u8> {
    match ip {
        IpAddr::V4(ip) => ip.octets().starts_with(&[224, 0, 0]).then_some(2),
        IpAddr::V6(ip) => ip.is_multicast().then(|| ip.octets()[1] & 0xf),
    }
}

type Comparison = fn(&Interface, &Interface) -> Ordering;

/// Sorts by criteria between commas. A `-` before one reverses it.
///
/// Some criteria don't compare addresses of different families, so they are no total order, which `sort_by` needs. This
/// is the insertion sort that Go uses for up to 12 elements. Unlike Go, it keeps the order of equal ones in longer lists.
pub(super) fn sort(mut list: Vec<Interface>, order: &str) -> Result<Vec<Interface>, TemplateError> {
    let order = order.to_ascii_lowercase();
    let criteria = order.split(',').map(str::trim).map(|criterion| {
        Ok((comparison(criterion.trim_start_matches(['+', '-']))?, criterion.starts_with('-')))
    });
    let criteria: Vec<(Comparison, bool)> = criteria.collect::<Result<_, TemplateError>>()?;
    if list.len() > SORTED_MAX {
        return Err(TemplateError::TooLarge);
    }
    let is_before = |one: &Interface, other: &Interface| {
        let mut orderings = criteria.iter().map(|(compare, is_reversed)| {
            if *is_reversed { compare(one, other).reverse() } else { compare(one, other) }
        });
        orderings.find(|ordering| ordering.is_ne()) == Some(Ordering::Less)
    };
    for end in 1..list.len() {
        let passed = list[..end].iter().rev().take_while(|it| is_before(&list[end], it)).count();
        list[end - passed..=end].rotate_right(1);
    }
    Ok(list)
}

fn comparison(criterion: &str) -> Result<Comparison, TemplateError> {
    fn within_family(a: &Interface, b: &Interface, ordering: Ordering) -> Ordering {
        if a.address.is_ipv4() == b.address.is_ipv4() { ordering } else { Ordering::Equal }
    }
    fn is_default(interface: &Interface) -> bool {
        interface.default_route == Some(DefaultRoute::Gateway)
    }
    fn is_private(interface: &Interface) -> bool {
        is_in_rfc(interface, networks::SPECIAL)
    }
    Ok(match criterion {
        "address" => |a, b| within_family(a, b, a.address.cmp(&b.address)),
        "default" => |a, b| is_default(b).cmp(&is_default(a)),
        "name" => |a, b| a.device().cmp(b.device()),
        "port" => |_, _| Ordering::Equal,
        // A private address precedes every address of the other family.
        "private" => |a, b| {
            let is_same_family = a.address.is_ipv4() == b.address.is_ipv4();
            (is_same_family && is_private(b)).cmp(&is_private(a))
        },
        "size" => |a, b| within_family(a, b, a.prefix_length.cmp(&b.prefix_length)),
        "type" => |a, b| a.address.is_ipv6().cmp(&b.address.is_ipv6()),
        _ => return Err(unsupported("sort", criterion)),
    })
}
