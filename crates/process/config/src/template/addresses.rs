//! The attributes of an address in templates, and arithmetic on it.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use nix::net::if_::InterfaceFlags;

use super::{TemplateError, unsupported};
use crate::host::Interface;

/// The flags of an interface, with the names and in the order of Go's package `net`.
const FLAGS: [(InterfaceFlags, &str); 6] = [
    (InterfaceFlags::IFF_UP, "up"),
    (InterfaceFlags::IFF_BROADCAST, "broadcast"),
    (InterfaceFlags::IFF_LOOPBACK, "loopback"),
    (InterfaceFlags::IFF_POINTOPOINT, "pointtopoint"),
    (InterfaceFlags::IFF_MULTICAST, "multicast"),
    (InterfaceFlags::IFF_RUNNING, "running"),
];

/// An address as a number, and the number of its bits.
fn to_bits(address: IpAddr) -> (u128, u8) {
    match address {
        IpAddr::V4(address) => (address.to_bits().into(), 32),
        IpAddr::V6(address) => (address.to_bits(), 128),
    }
}

/// The address of the family of `like` that has the low bits of a number.
fn from_bits(bits: u128, like: IpAddr) -> IpAddr {
    let [.., a, b, c, d] = bits.to_be_bytes();
    match like {
        IpAddr::V4(_) => Ipv4Addr::new(a, b, c, d).into(),
        IpAddr::V6(_) => Ipv6Addr::from_bits(bits).into(),
    }
}

/// The bits after a prefix.
fn host_mask(width: u8, prefix_length: u8) -> u128 {
    u128::MAX.checked_shr(u32::from(128 - width.saturating_sub(prefix_length))).unwrap_or(0)
}

/// Returns an attribute for `attr` and `join`.
pub(super) fn attribute(interface: &Interface, name: &str) -> Result<String, TemplateError> {
    let Interface { address, prefix_length, flags, .. } = *interface;
    let (bits, width) = to_bits(address);
    let hosts = host_mask(width, prefix_length);
    let shown = |bits| from_bits(bits, address).to_string();
    // RFC 3021: networks of one or two IPv4 addresses reserve none.
    let reserved = u128::from(address.is_ipv4() && hosts > 1);
    Ok(match (name.to_ascii_lowercase().as_str(), address) {
        ("name", _) => interface.device().to_owned(),
        ("flags", _) => {
            let set = FLAGS.iter().filter(|(flag, _)| flags.contains(*flag));
            let names = Vec::from_iter(set.map(|(_, name)| *name));
            if names.is_empty() { "0".to_owned() } else { names.join("|") }
        }
        ("string", _) if hosts > 0 => format!("{address}/{prefix_length}"),
        ("address" | "host" | "string", _) => address.to_string(),
        ("type", IpAddr::V4(_)) => "IPv4".to_owned(),
        ("type", IpAddr::V6(_)) => "IPv6".to_owned(),
        ("port", _) => "0".to_owned(),
        ("netmask", _) => shown(!hosts),
        ("mask_bits", _) => prefix_length.to_string(),
        ("network", _) => shown(bits & !hosts),
        ("first_usable", _) => shown((bits & !hosts) + reserved),
        ("last_usable", _) => shown((bits | hosts) - reserved),
        ("broadcast", IpAddr::V4(_)) => shown(bits | hosts),
        ("size", _) => match hosts.checked_add(1) {
            Some(size) => size.to_string(),
            None => format!("{:.0}", 2_f64.powi(128)),
        },
        ("binary", _) => format!("{bits:00$b}", usize::from(width)),
        ("hex", _) => format!("{bits:00$x}", usize::from(width / 4)),
        ("octets", _) => {
            let octets = bits.to_be_bytes().map(|octet| octet.to_string());
            octets[usize::from(16 - width / 8)..].join(" ")
        }
        ("uint32", IpAddr::V4(_)) | ("uint128", IpAddr::V6(_)) => bits.to_string(),
        _ => return Err(unsupported("attribute", name)),
    })
}

/// Applies an operation of `math`. Results wrap around: within the network for `network`, else within the family.
pub(super) fn calculate(
    interface: &mut Interface,
    operation: &str,
    value: &str,
) -> Result<(), TemplateError> {
    let (bits, width) = to_bits(interface.address);
    let hosts = host_mask(width, interface.prefix_length);
    let invalid = |expected| TemplateError::Invalid(value.to_owned(), expected);
    let offset = || {
        let offset = value.parse::<i64>().ok().filter(|_| value.starts_with(['+', '-']));
        offset.map(i128::from).ok_or_else(|| invalid("a number with a sign"))
    };
    let result = match operation.to_ascii_lowercase().as_str() {
        "address" => bits.wrapping_add_signed(offset()?),
        "network" => (bits & !hosts) | (offset()?.cast_unsigned() & hosts),
        "mask" => {
            let length = value.parse().ok().filter(|length| *length <= width);
            let length =
                length.ok_or_else(|| invalid("a prefix length of the address's family"))?;
            interface.prefix_length = interface.prefix_length.min(length);
            bits & !host_mask(width, length)
        }
        _ => return Err(unsupported("math", operation)),
    };
    interface.address = from_bits(result, interface.address);
    Ok(())
}
