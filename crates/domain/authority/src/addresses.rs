//! The addresses that a cluster gives out, at which agents look for its servers.
//!
//! Each is a host, a host with the servers' port, or the provider string of a cloud's auto-join.

use std::net::{IpAddr, SocketAddr};

use data_encoding::HEXLOWER;

use crate::{Error, hash};

/// The most addresses that a cluster records, or that the creator of a join token names.
pub const COUNT_MAX: usize = 16;

/// The most bytes of a host with its port, and of a provider string.
const HOST_MAX: usize = 255;
const PROVIDER_MAX: usize = 512;

/// The option in which providers take a secret.
const SECRET_OPTION: &str = "secret_access_key";

/// The gossip tag in which a server announces the [`tag`] of its cluster's addresses. A client agent with others renews.
pub const TAG: &str = "_hosts";

/// The gossip tag that the leader has while none of the addresses leads to a server.
pub const UNREACHABLE_TAG: &str = "_hosts_dead";

/// Returns whether an address is a provider string.
pub fn is_provider(address: &str) -> bool {
    address.contains('=')
}

/// Checks the addresses that an operator has named. The options of a provider are left to the crate `discovery`.
///
/// # Errors
/// If one is invalid, or there are too many. The text quotes no provider string, since that may have a secret.
pub fn check(addresses: &[String]) -> Result<(), Error> {
    if addresses.len() > COUNT_MAX {
        return Err(Error(format!("expected at most {COUNT_MAX} addresses")));
    }
    for address in addresses {
        if is_provider(address) {
            check_provider(address)?;
        } else if address.len() > HOST_MAX {
            return Err(Error(format!("an address has at most {HOST_MAX} characters")));
        } else if !is_host(address) {
            return Err(Error(format!(
                "invalid address {address:?}: expected a server's host or host:port, without a scheme or a path"
            )));
        }
    }
    Ok(())
}

fn check_provider(text: &str) -> Result<(), Error> {
    if text.len() > PROVIDER_MAX || text.contains(char::is_control) {
        return Err(Error(format!(
            "a provider string has at most {PROVIDER_MAX} bytes, and no control characters"
        )));
    }
    if text.contains(SECRET_OPTION) {
        return Err(Error(format!(
            "every agent gets the addresses, so they can't have {SECRET_OPTION}; give the machines a role, or use retry_join"
        )));
    }
    Ok(())
}

/// Returns whether a text is a name or an IP address, with or without a port.
fn is_host(address: &str) -> bool {
    if address.parse::<IpAddr>().is_ok() {
        return true;
    }
    if let Ok(socket) = address.parse::<SocketAddr>() {
        return socket.port() != 0;
    }
    let name = match address.split_once(':') {
        None => address,
        Some((name, port)) if is_port(port) => name,
        Some(_) => return false,
    };
    let is_of_name = |byte: u8| byte.is_ascii_alphanumeric() || b"-._".contains(&byte);
    !name.is_empty() && name.bytes().all(is_of_name)
}

fn is_port(text: &str) -> bool {
    !text.starts_with('+') && text.parse::<std::num::NonZeroU16>().is_ok()
}

/// Adds the port to a host that has none.
pub fn with_port(address: &str, port: u16) -> String {
    if let Ok(ip) = address.parse::<IpAddr>() {
        SocketAddr::new(ip, port).to_string()
    } else if is_provider(address) || address.contains(':') {
        address.to_owned()
    } else {
        format!("{address}:{port}")
    }
}

/// Undoes [`with_port`]. Another port stays.
pub fn without_port(address: &str, port: u16) -> String {
    match address.strip_suffix(&format!(":{port}")) {
        Some(host) if !is_provider(address) => host.trim_matches(['[', ']']).to_owned(),
        Some(_) | None => address.to_owned(),
    }
}

/// Returns a short fingerprint of the addresses; `None` if there are none.
pub fn tag(addresses: &[String]) -> Option<String> {
    if addresses.is_empty() {
        return None;
    }
    Some(HEXLOWER.encode(&hash(addresses.join("\n").as_bytes())[..4]))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_address_is_a_host_or_a_provider_string_without_a_secret() {
        for (address, refusal) in [
            ("consul.example.internal", None),
            ("s1:9300", None),
            ("::1", None),
            ("[::1]:8300", None),
            (r#"provider=aws tag_key=role tag_value="consul server""#, None),
            ("", Some("invalid address")),
            ("a b", Some("invalid address")),
            ("s1:0", Some("invalid address")),
            ("10.0.0.1:0", Some("invalid address")),
            ("https://a:8501", Some("without a scheme")),
            ("provider=aws\ntag_key=a", Some("control characters")),
            ("provider=aws secret_access_key=hidden", Some("can't have secret_access_key;")),
        ] {
            match (check(&[address.to_owned()]), refusal) {
                (Ok(()), None) => {}
                (Err(Error(text)), Some(part)) if text.contains(part) => {
                    assert!(!text.contains("hidden"), "{text}");
                }
                outcome => panic!("{address:?}: {outcome:?}"),
            }
        }
        assert!(check(&vec!["a".to_owned(); COUNT_MAX + 1]).is_err());
    }

    #[test]
    fn only_a_host_without_a_port_gets_one_and_loses_it_again() {
        for (address, expected) in [
            ("s1", "s1:8300"),
            ("s1:9300", "s1:9300"),
            ("::1", "[::1]:8300"),
            ("provider=aws tag_key=a tag_value=b:8300", "provider=aws tag_key=a tag_value=b:8300"),
        ] {
            assert_eq!(with_port(address, 8300), expected);
            assert_eq!(without_port(expected, 8300), address);
        }
    }
}
