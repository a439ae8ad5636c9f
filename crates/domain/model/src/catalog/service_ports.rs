//! The named ports of a service, as in "Multiport services" of Consul 1.22's documentation.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

use crate::Text;

/// One of several ports of a service.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct ServicePort {
    /// The name, unique in its service.
    pub name: Text,
    /// The number.
    pub port: i64,
    /// Whether it is the port for clients that ask for no name.
    pub is_default: bool,
}

impl ServicePort {
    /// Validates the ports of a service whose single port is `port`.
    ///
    /// That may repeat the default port, since responses have both, and clients send them back.
    ///
    /// # Errors
    /// The first rule that they violate.
    pub fn validate_all(ports: &[Self], port: i64) -> Result<(), String> {
        let mut names = BTreeSet::new();
        for Self { name, port: number, .. } in ports {
            if name.trim_ascii().is_empty() {
                return Err("each of the Ports needs a Name".to_owned());
            }
            if !names.insert(name) {
                return Err(format!("two Ports have the Name {name:?}"));
            }
            if !(1..=65535).contains(number) {
                return Err(format!("the Port of {name:?} must be from 1 to 65535, not {number}"));
            }
        }
        let mut defaults = ports.iter().filter(|it| it.is_default);
        match (defaults.next(), defaults.next()) {
            _ if ports.is_empty() => Ok(()),
            (Some(default), None) if port == 0 || port == default.port => Ok(()),
            (Some(_), None) => Err("a service cannot have both Port and Ports".to_owned()),
            _ => Err("exactly one of the Ports must be the Default".to_owned()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ports_have_unique_names_and_one_default() {
        for (ports, port, expected) in [
            (vec![], 80, ""),
            (vec![("http", 80, true), ("grpc", 90, false)], 0, ""),
            (vec![("http", 80, true)], 80, ""),
            (vec![("http", 80, true)], 81, "both Port and Ports"),
            (vec![("http", 80, false)], 0, "exactly one"),
            (vec![("http", 80, true), ("grpc", 90, true)], 0, "exactly one"),
            (vec![("http", 80, true), ("http", 90, false)], 0, "two Ports"),
            (vec![(" ", 80, true)], 0, "needs a Name"),
            (vec![("http", 0, true)], 0, "from 1 to 65535"),
        ] {
            let ports = ports.into_iter().map(|(name, port, is_default)| ServicePort {
                name: name.into(),
                port,
                is_default,
            });
            let error = ServicePort::validate_all(&Vec::from_iter(ports), port).err();
            let error = error.unwrap_or_default();
            assert!(error.contains(expected) && error.is_empty() == expected.is_empty(), "{error}");
        }
    }
}
