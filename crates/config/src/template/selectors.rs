//! The criteria of `include`, `exclude` and `sort` in address templates.

use std::cmp::Ordering;
use std::net::IpAddr;

use ipnet::IpNet;
use nix::net::if_::InterfaceFlags;

use super::{TemplateError, number, unsupported};
use crate::host::Interface;

const RFC_1918: &str = "10.0.0.0/8|172.16.0.0/12|192.168.0.0/16";
const RFC_4193: &str = "fc00::/7";
const RFC_6598: &str = "100.64.0.0/10";
const LINK_LOCAL: &str = "169.254.0.0/16|fe80::/10";

/// The special-purpose networks of RFC 6890, section 2.2, that routers do not forward.
const NOT_FORWARDED: &str = "0.0.0.0/8|127.0.0.0/8|169.254.0.0/16|192.0.0.0/24|192.0.2.0/24|\
    198.51.100.0/24|203.0.113.0/24|240.0.0.0/4|::/127|::ffff:0:0/96|2001::/23|2001:db8::/32|fe80::/10";

/// The remaining networks of RFC 6890.
const OTHER_SPECIAL: &str = "192.88.99.0/24|198.18.0.0/15|64:ff9b::/96|100::/64|2002::/16";

/// Keeps the interfaces that match, or those that do not.
pub(super) fn retain(
    list: &mut Vec<&Interface>,
    selector: &str,
    value: &str,
    matching: bool,
) -> Result<(), TemplateError> {
    let (selector, mut kept) = (selector.to_ascii_lowercase(), Vec::new());
    for interface in list.iter() {
        if is_match(interface, &selector, value)? == matching {
            kept.push(*interface);
        }
    }
    *list = kept;
    Ok(())
}

fn is_match(interface: &Interface, selector: &str, value: &str) -> Result<bool, TemplateError> {
    let ip = interface.address;
    let search = |text: &str| match gocompat::re2::compile(value.as_bytes()) {
        Ok(pattern) => Ok(pattern.is_match(text.as_bytes())),
        Err(error) => Err(TemplateError::Pattern(error.to_string())),
    };
    match selector {
        "name" => search(&interface.name),
        "address" => search(&format!("{ip}/{}", interface.prefix_length)),
        "network" => is_in(ip, value),
        "size" => Ok(usize::from(interface.prefix_length) == number(value)?),
        "flag" | "flags" => has_flags(interface, value),
        "rfc" | "rfcs" => any(value, |rfc| is_in_rfc(ip, rfc)),
        "type" => any(&value.to_ascii_lowercase(), |family| match family {
            "ip" => Ok(true),
            "ipv4" => Ok(ip.is_ipv4()),
            "ipv6" => Ok(ip.is_ipv6()),
            _ => Err(unsupported(&["type", family])),
        }),
        _ => Err(unsupported(&["selector", selector])),
    }
}

/// Whether one of the alternatives between `|` holds. All of them must be valid.
fn any(
    alternatives: &str,
    mut holds: impl FnMut(&str) -> Result<bool, TemplateError>,
) -> Result<bool, TemplateError> {
    alternatives.split('|').try_fold(false, |found, alternative| Ok(holds(alternative)? || found))
}

fn is_in(ip: IpAddr, networks: &str) -> Result<bool, TemplateError> {
    any(networks, |text| {
        let network = text.parse::<IpNet>().or_else(|_| text.parse::<IpAddr>().map(IpNet::from));
        Ok(network.map_err(|_| TemplateError::Network(text.to_owned()))?.contains(&ip))
    })
}

fn is_in_rfc(ip: IpAddr, rfc: &str) -> Result<bool, TemplateError> {
    match rfc {
        "1918" => is_in(ip, RFC_1918),
        "4193" => is_in(ip, RFC_4193),
        "6598" => is_in(ip, RFC_6598),
        "6890" => {
            is_in(ip, &[RFC_1918, RFC_4193, RFC_6598, NOT_FORWARDED, OTHER_SPECIAL].join("|"))
        }
        _ => Err(unsupported(&["rfc", rfc])),
    }
}

/// As in go-sockaddr, the interface must have all flags of interfaces, or its address one flag of addresses.
fn has_flags(interface: &Interface, names: &str) -> Result<bool, TemplateError> {
    let ip = interface.address;
    let mut required = InterfaceFlags::empty();
    let by_address = any(&names.to_ascii_lowercase(), |name| {
        required |= match name {
            "forwardable" => return Ok(!is_in(ip, NOT_FORWARDED)?),
            "global unicast" => return Ok(!ip.is_loopback() && !is_in(ip, LINK_LOCAL)?),
            "link-local unicast" => return is_in(ip, LINK_LOCAL),
            "broadcast" => InterfaceFlags::IFF_BROADCAST,
            "loopback" => InterfaceFlags::IFF_LOOPBACK,
            "multicast" => InterfaceFlags::IFF_MULTICAST,
            "point-to-point" => InterfaceFlags::IFF_POINTOPOINT,
            "up" => InterfaceFlags::IFF_UP,
            _ => return Err(unsupported(&["flag", name])),
        };
        Ok(name == "loopback" && ip.is_loopback())
    })?;
    Ok(by_address || (!required.is_empty() && interface.flags.contains(required)))
}

/// Sorts by criteria between commas. A `-` before one reverses it.
pub(super) fn sort(list: &mut [&Interface], order: &str) -> Result<(), TemplateError> {
    // The sort is stable, so the criterion that is applied last takes precedence.
    for criterion in order.to_ascii_lowercase().rsplit(',').map(str::trim) {
        let compare: fn(&Interface, &Interface) -> Ordering =
            match criterion.trim_start_matches(['+', '-']) {
                "address" => |a, b| a.address.cmp(&b.address),
                "default" => |a, b| b.has_default_route.cmp(&a.has_default_route),
                "name" => |a, b| a.name.cmp(&b.name),
                "private" => |a, b| is_in_rfc(b.address, "6890").cmp(&is_in_rfc(a.address, "6890")),
                "size" => |a, b| a.prefix_length.cmp(&b.prefix_length),
                "type" => |a, b| a.address.is_ipv6().cmp(&b.address.is_ipv6()),
                _ => return Err(unsupported(&["sort", criterion])),
            };
        list.sort_by(|a, b| if criterion.starts_with('-') { compare(b, a) } else { compare(a, b) });
    }
    Ok(())
}
