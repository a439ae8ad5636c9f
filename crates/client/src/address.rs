//! The address of an agent: `host:port`, `http://host:port`, `https://host:port` or `unix:///path`.
//!
//! After a scheme and host, a path may follow, below which a proxy serves the API.

use std::net::IpAddr;
use std::path::PathBuf;
use std::str::FromStr;

use reqwest::Url;

use crate::Error;

/// The address of an agent's HTTP API.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Address {
    /// A host with optional port and path, reached over plain HTTP.
    Http(String),
    /// A host with optional port and path, reached over HTTPS.
    Https(String),
    /// The path of a unix socket.
    Unix(PathBuf),
}

impl Address {
    /// Returns the same address with HTTPS instead of HTTP. Unix sockets stay as they are.
    #[must_use]
    pub fn with_tls(self) -> Self {
        match self {
            Self::Http(authority) | Self::Https(authority) => Self::Https(authority),
            Self::Unix(path) => Self::Unix(path),
        }
    }

    /// Returns the port of the scheme, if the address names none.
    pub(crate) fn implied_port(&self) -> Option<u16> {
        let (address, port) = match self {
            Self::Http(address) => (address, 80),
            Self::Https(address) => (address, 443),
            Self::Unix(_) => return None,
        };
        let after_ipv6 = address.split('/').next()?.rsplit(']').next()?;
        (!after_ipv6.contains(':')).then_some(port)
    }

    /// Returns whether it is a unix socket or a loopback address.
    pub(crate) fn is_local(&self) -> bool {
        if matches!(self, Self::Unix(_)) {
            return true;
        }
        let Ok(url) = Url::parse(&self.base()) else { return false };
        let host = url.host_str().unwrap_or_default().trim_matches(['[', ']']);
        host == "localhost" || host.parse::<IpAddr>().is_ok_and(|ip| ip.is_loopback())
    }

    /// The scheme and authority of a URL to this address.
    pub(crate) fn base(&self) -> String {
        match self {
            Self::Http(authority) => format!("http://{authority}"),
            Self::Https(authority) => format!("https://{authority}"),
            // The socket decides where the request goes; the host only appears in messages.
            Self::Unix(_) => "http://unix.sock".to_owned(),
        }
    }

    /// The address as error messages show it, for example `tcp 127.0.0.1:8500`.
    pub(crate) fn dialled(&self) -> String {
        match self {
            Self::Http(address) | Self::Https(address) => {
                format!("tcp {}", address.split('/').next().unwrap_or_default())
            }
            Self::Unix(path) => format!("unix {}", path.display()),
        }
    }
}

impl Default for Address {
    fn default() -> Self {
        Self::Http("127.0.0.1:8500".to_owned())
    }
}

impl FromStr for Address {
    type Err = Error;

    fn from_str(text: &str) -> Result<Self, Error> {
        let invalid = || Error::Address(text.to_owned());
        if let Some(path) = text.strip_prefix("unix://") {
            return if path.is_empty() {
                Err(invalid())
            } else {
                Ok(Self::Unix(PathBuf::from(path)))
            };
        }
        let (tls, authority) = match (text.strip_prefix("http://"), text.strip_prefix("https://")) {
            (Some(rest), _) => (false, rest),
            (_, Some(rest)) => (true, rest),
            (None, None) => (false, text),
        };
        let has_scheme = authority.len() < text.len();
        let authority = authority.strip_suffix('/').unwrap_or(authority);
        let is_valid = |c: char| !c.is_whitespace() && !c.is_control() && !"?#@\\".contains(c);
        let is_valid_part = |part: &str| !part.is_empty() && part.chars().all(is_valid);
        if !authority.split('/').all(is_valid_part) || (authority.contains('/') && !has_scheme) {
            return Err(invalid());
        }
        // As in Go, a port without a host is on this machine.
        let is_local = authority.starts_with(':') && !authority.starts_with("::");
        let authority = format!("{}{authority}", if is_local { "127.0.0.1" } else { "" });
        Ok(if tls { Self::Https(authority) } else { Self::Http(authority) })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_sockets_and_loopback_addresses_are_local() {
        for (text, expected) in [
            ("unix:///run/consul.sock", true),
            (":8500", true),
            ("127.0.0.2:8500", true),
            ("https://[::1]:8501", true),
            ("http://localhost/consul", true),
            ("10.0.0.1:8500", false),
            ("localhost.example:8500", false),
            ("127.0.0.1.example:8500", false),
            ("http://proxy.example/127.0.0.1", false),
        ] {
            assert_eq!(text.parse::<Address>().unwrap().is_local(), expected, "{text}");
        }
    }

    #[test]
    fn reads_every_form() {
        let http = |text: &str| Address::Http(text.to_owned());
        let cases = [
            ("127.0.0.1:8500", http("127.0.0.1:8500")),
            (":8500", http("127.0.0.1:8500")),
            ("localhost", http("localhost")),
            ("[::1]:80", http("[::1]:80")),
            ("http://a:1", http("a:1")),
            ("http://a:1/", http("a:1")),
            ("http://a:1/b/c/", http("a:1/b/c")),
            ("https://a:1", Address::Https("a:1".to_owned())),
            ("unix:///run/c.sock", Address::Unix(PathBuf::from("/run/c.sock"))),
        ];
        for (text, address) in cases {
            assert_eq!(text.parse::<Address>().unwrap(), address, "{text}");
        }
        for text in ["", "unix://", "http://", "a b", "a/b", "user@host", "a?b", "ftp://x"] {
            assert_eq!(
                text.parse::<Address>().unwrap_err().to_string(),
                format!("invalid address {text:?}")
            );
        }
    }
}
