//! Parses query names: those in the Consul domain, and reverse names under `arpa`.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use data_encoding::HEXLOWER_PERMISSIVE;
use model::Text;

use crate::name::Name;
use crate::node_cache::Network;

/// What a name refers to. `<dc>` is the name of a datacenter, alone or followed by the label `dc`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Lookup {
    /// The domain itself.
    Apex,
    /// `<node>.node[.<dc>]`.
    Node { name: Text, datacenter: Option<Text> },
    /// `[<tag>.]<service>.service` or `_<service>._<tag>[.service]`, followed by `[.<port>.port][.<dc>]`.
    Service { name: Text, tag: Option<Text>, port: Option<Text>, datacenter: Option<Text> },
    /// `<id or name>.query[.<dc>]` or `_<id or name>._<protocol>.query[.<dc>]`.
    PreparedQuery { name: Text, datacenter: Option<Text> },
    /// `<hex>.addr[.<dc>]`, an SRV target that encodes an IP address.
    Address(IpAddr),
    /// A reverse name, such as `1.0.0.10.in-addr.arpa`; `None` if it contains no address.
    Reverse(Option<IpAddr>),
    /// The reverse name of a network prefix, such as `10.in-addr.arpa`. It has no records, but the names of addresses in this network are below it.
    ReverseNetwork(Network),
    /// `service`, `node`, `query` or `addr` without a name before it, or a location alone: it has no records, but there are names below it.
    EmptyNonTerminal { datacenter: Option<Text> },
    /// A name in the domain that can't exist.
    NoSuchName,
    /// A name outside the domain.
    External,
}

/// Parses a name.
pub(crate) fn parse(name: &Name, domain: &Name) -> Lookup {
    let labels: Vec<Vec<u8>> = name.labels().map(<[u8]>::to_ascii_lowercase).collect();
    let labels: Vec<&[u8]> = labels.iter().map(Vec::as_slice).collect();
    let is_reverse = labels.last().is_some_and(|label| *label == b"arpa");
    let depth = domain.labels().count();
    // A domain within `arpa` takes precedence; if the domain is the root, `arpa` does.
    if name.is_in(domain) && !(is_reverse && depth == 0) {
        return parse_in_domain(&labels[..labels.len() - depth]);
    }
    if is_reverse {
        return parse_reverse(&labels[..labels.len() - 1]);
    }
    Lookup::External
}

/// Parses the labels before the domain. The rightmost keyword separates a name from its location.
fn parse_in_domain(labels: &[&[u8]]) -> Lookup {
    let is_keyword = |at: &usize| {
        let is_port = matches!(labels.split_at(*at), ([.., b"service"], [_, b"port", ..]));
        matches!(labels[*at], b"service" | b"node" | b"query" | b"addr") && !is_port
    };
    let (name, keyword, location) = if let Some(at) = (0..labels.len()).rfind(is_keyword) {
        (&labels[..at], labels[at], &labels[at + 1..])
    } else if let Some(at) = labels.iter().rposition(|label| label.starts_with(b"_")) {
        // Names of RFC 2782 may omit the keyword.
        (&labels[..=at], &b"service"[..], &labels[at + 1..])
    } else if labels.is_empty() {
        return Lookup::Apex;
    } else {
        return parse_end_of_location(labels);
    };
    // A port may have the name of a keyword.
    if name.is_empty() && matches!(location, [b"port", ..]) {
        return parse_end_of_location(location);
    }
    let Some(Location { port, datacenter }) = parse_location(location) else {
        return Lookup::NoSuchName;
    };
    match (keyword, name) {
        (b"service", [_, ..]) => parse_service(name, port, datacenter),
        (b"node" | b"query" | b"addr", _) if port.is_some() => Lookup::NoSuchName,
        (_, []) => Lookup::EmptyNonTerminal { datacenter },
        (b"node", _) => Lookup::Node { name: join_labels(name), datacenter },
        (b"query", [[b'_', first @ ..], middle @ .., [b'_', ..]]) => {
            let name = join_labels(&[&[first], middle].concat());
            Lookup::PreparedQuery { name, datacenter }
        }
        (b"query", _) => Lookup::PreparedQuery { name: join_labels(name), datacenter },
        (_, [digits]) => parse_address(digits),
        _ => Lookup::NoSuchName,
    }
}

/// The labels behind a keyword.
struct Location {
    port: Option<Text>,
    datacenter: Option<Text>,
}

/// Parses `[<port>.port][.<dc>]`, as in <https://developer.hashicorp.com/consul/docs/reference/dns>.
fn parse_location(labels: &[&[u8]]) -> Option<Location> {
    let (port, rest) = match labels {
        [port, b"port", rest @ ..] => (Some(Text::from(*port)), rest),
        _ => (None, labels),
    };
    let datacenter = match rest {
        [] => None,
        [name] | [name, b"dc"] => Some(Text::from(*name)),
        // Namespaces, partitions, peers and sameness groups don't exist here.
        _ => return None,
    };
    Some(Location { port, datacenter })
}

/// Parses a location or its last labels, with nothing before them.
fn parse_end_of_location(labels: &[&[u8]]) -> Lookup {
    let location = match labels {
        [b"dc"] | [b"port", b"dc"] => parse_location(&[]),
        [b"port", rest @ ..] => parse_location(rest),
        _ => parse_location(labels),
    };
    location.map_or(Lookup::NoSuchName, |it| Lookup::EmptyNonTerminal { datacenter: it.datacenter })
}

fn parse_service(labels: &[&[u8]], port: Option<Text>, datacenter: Option<Text>) -> Lookup {
    let (name, tag) = match labels {
        [] => return Lookup::NoSuchName,
        [[b'_', name @ ..], [b'_', protocol @ ..]] => {
            // `_tcp` is the default and stands for no tag.
            let tag = (protocol != b"tcp" && !protocol.is_empty()).then(|| Text::from(protocol));
            (name, tag)
        }
        [name] => (*name, None),
        [tag @ .., name] => (*name, Some(join_labels(tag))),
    };
    if name.is_empty() {
        return Lookup::NoSuchName;
    }
    Lookup::Service { name: Text::from(name), tag, port, datacenter }
}

/// Joins labels with dots, since names of nodes and tags may contain dots.
fn join_labels(labels: &[&[u8]]) -> Text {
    match labels {
        [one] => Text::from(*one),
        labels => Text::from(labels.join(&b'.')),
    }
}

fn parse_address(digits: &[u8]) -> Lookup {
    let address = match digits.len() {
        8 => parse_hex::<4>(digits).map(|bytes| IpAddr::V4(Ipv4Addr::from(bytes))),
        32 => parse_hex::<16>(digits).map(|bytes| IpAddr::V6(Ipv6Addr::from(bytes))),
        _ => None,
    };
    address.map_or(Lookup::NoSuchName, Lookup::Address)
}

/// Decodes exactly `2 * N` digits.
fn parse_hex<const N: usize>(digits: &[u8]) -> Option<[u8; N]> {
    let mut bytes = [0; N];
    HEXLOWER_PERMISSIVE.decode_mut(digits, &mut bytes).ok()?;
    Some(bytes)
}

fn parse_digit(digit: u8) -> Option<u8> {
    let value = char::from(digit).to_digit(16)?;
    u8::try_from(value).ok()
}

/// Parses the labels before `arpa`.
fn parse_reverse(labels: &[&[u8]]) -> Lookup {
    let address = labels.split_last().and_then(|(suffix, labels)| {
        let digits = labels.iter().rev();
        match *suffix {
            b"in-addr" if labels.len() <= 4 => {
                let mut octets = [0; 4];
                for (index, label) in digits.enumerate() {
                    octets[index] = parse_octet(label)?;
                }
                let address = IpAddr::V4(Ipv4Addr::from(octets));
                Some((address, labels.len() * 8, 32))
            }
            b"ip6" if labels.len() <= 32 => {
                let mut bytes = [0_u8; 16];
                for (index, label) in digits.enumerate() {
                    let [digit] = label else {
                        return None;
                    };
                    bytes[index / 2] |= parse_digit(*digit)? << if index % 2 == 0 { 4 } else { 0 };
                }
                let address = IpAddr::V6(Ipv6Addr::from(bytes));
                Some((address, labels.len() * 4, 128))
            }
            _ => None,
        }
    });
    match address {
        Some((address, length, address_length)) if length == address_length => {
            Lookup::Reverse(Some(address))
        }
        Some((address, length @ 1.., _)) => {
            Lookup::ReverseNetwork(Network { address, length: u32::try_from(length).unwrap_or(0) })
        }
        _ => Lookup::Reverse(None),
    }
}

/// Parses a decimal byte without leading zeros or a sign.
fn parse_octet(digits: &[u8]) -> Option<u8> {
    let is_canonical =
        digits.iter().all(u8::is_ascii_digit) && (digits.len() == 1 || digits[0] != b'0');
    let text = std::str::from_utf8(digits).ok().filter(|_| is_canonical)?;
    text.parse().ok()
}

#[cfg(test)]
mod tests;
