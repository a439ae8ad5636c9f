//! The fields of a service that few instances set: weights, tagged addresses, socket, named ports and locality.

use std::collections::BTreeMap;
use std::sync::{Arc, LazyLock};

use serde::{Deserialize, Serialize};

use crate::{Locality, Service, ServicePort, Text, WAN};

/// The weights of an instance in SRV records (RFC 2782), by its health.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Weights {
    /// The weight while all checks pass.
    pub passing: u16,
    /// The weight while a check warns.
    pub warning: u16,
}

impl Default for Weights {
    fn default() -> Self {
        Self { passing: 1, warning: 1 }
    }
}

impl Weights {
    /// Validates weights. Two zeros give the default, because Go clients send them for unset weights.
    ///
    /// # Errors
    /// The weight that is out of range.
    pub fn new(passing: i64, warning: i64) -> Result<Self, String> {
        match (u16::try_from(passing), u16::try_from(warning)) {
            (Ok(0), Ok(0)) => Ok(Self::default()),
            (Ok(0) | Err(_), _) => Err(format!("Passing must be from 1 to 65535, not {passing}")),
            (_, Err(_)) => Err(format!("Warning must be from 0 to 65535, not {warning}")),
            (Ok(passing), Ok(warning)) => Ok(Self { passing, warning }),
        }
    }
}

/// A further address of a service.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct ServiceAddress {
    /// An IP address or a host name.
    pub address: Text,
    /// The port; 0 for the service's own.
    pub port: i64,
}

/// The further addresses of a service by tag, such as `lan` or `wan`.
pub type ServiceAddresses = BTreeMap<Text, ServiceAddress>;

/// The fields behind [`Service::details`], of which at least one differs from its default.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct ServiceDetails {
    /// The weights in SRV records.
    pub weights: Weights,
    /// Further addresses, such as `wan`.
    pub tagged_addresses: ServiceAddresses,
    /// The path of the Unix socket on which it listens; empty for none.
    #[serde(default, skip_serializing_if = "crate::is_default")]
    pub socket_path: Text,
    /// The named ports.
    #[serde(default, skip_serializing_if = "crate::is_default")]
    pub ports: Vec<ServicePort>,
    /// The region and the zone; empty for none.
    #[serde(default, skip_serializing_if = "crate::is_default")]
    pub locality: Locality,
}

/// The details that came with one release, in the order of the releases. An older member lacks a whole group.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum DetailGroup {
    /// Weights and tagged addresses.
    Routing,
    /// Socket path, named ports and locality.
    Placement,
}

impl DetailGroup {
    /// Returns the names of its fields in the API, for messages.
    pub fn keys(self) -> &'static str {
        match self {
            Self::Routing => "Weights and TaggedAddresses",
            Self::Placement => "SocketPath, Ports and Locality",
        }
    }
}

impl Service {
    /// Returns the rare fields, with their defaults if none is set.
    ///
    /// Code that must not lose a field takes the result apart without `..`, so that a new field stops the compiler there.
    pub fn details(&self) -> &ServiceDetails {
        static DEFAULTS: LazyLock<ServiceDetails> = LazyLock::new(ServiceDetails::default);
        self.details.as_deref().unwrap_or_else(|| &DEFAULTS)
    }

    /// Returns the weights.
    pub fn weights(&self) -> Weights {
        self.details().weights
    }

    /// Sets the weights.
    pub fn set_weights(&mut self, weights: Weights) {
        self.edit_details(|details| details.weights = weights);
    }

    /// Returns the tagged addresses.
    pub fn tagged_addresses(&self) -> &ServiceAddresses {
        &self.details().tagged_addresses
    }

    /// Sets the tagged addresses.
    pub fn set_tagged_addresses(&mut self, addresses: ServiceAddresses) {
        self.edit_details(|details| details.tagged_addresses = addresses);
    }

    /// Returns the service's own address, which may be empty, and its port; with `prefer_wan`, those tagged `wan`.
    pub fn address_and_port(&self, prefer_wan: bool) -> (&Text, i64) {
        let Some(wan) = prefer_wan.then(|| self.tagged_addresses().get(WAN.as_bytes())).flatten()
        else {
            return (&self.address, self.port);
        };
        let address = if wan.address.is_empty() { &self.address } else { &wan.address };
        (address, if wan.port == 0 { self.port } else { wan.port })
    }

    /// Returns the path of the Unix socket on which it listens; empty for none.
    pub fn socket_path(&self) -> &[u8] {
        self.details().socket_path.as_bytes()
    }

    /// Sets the path of the socket.
    pub fn set_socket_path(&mut self, path: Text) {
        self.edit_details(|details| details.socket_path = path);
    }

    /// Returns the named ports.
    pub fn ports(&self) -> &[ServicePort] {
        &self.details().ports
    }

    /// Returns the number of the port with a name, ignoring case, or else the service's port; `None` if no port has the name.
    ///
    /// The port of the `wan` address stands for the default port only.
    pub fn port_number(&self, name: Option<&Text>, prefer_wan: bool) -> Option<i64> {
        if let Some(name) = name.map(Text::to_lowercase) {
            let named = self.ports().iter().find(|it| it.name.to_lowercase() == name)?;
            if !named.is_default {
                return Some(named.port);
            }
        }
        Some(self.address_and_port(prefer_wan).1)
    }

    /// Sets the named ports. Without another [`port`](Self::port) the default becomes that, for all who know only one.
    pub fn set_ports(&mut self, ports: Vec<ServicePort>) {
        if let Some(default) = ports.iter().find(|it| it.is_default && self.port == 0) {
            self.port = default.port;
        }
        self.edit_details(|details| details.ports = ports);
    }

    /// Returns the locality, if it is set.
    pub fn locality(&self) -> Option<&Locality> {
        Some(&self.details().locality).filter(|it| !it.is_empty())
    }

    /// Sets the locality.
    pub fn set_locality(&mut self, locality: Locality) {
        self.edit_details(|details| details.locality = locality);
    }

    /// Returns the newest group of which a field is set; `None` without details.
    pub fn newest_details(&self) -> Option<DetailGroup> {
        // A new field needs a new group, unless the newest group is not released yet.
        let ServiceDetails { weights: _, tagged_addresses: _, socket_path, ports, locality } =
            self.details.as_deref()?;
        let is_placed = !socket_path.is_empty() || !ports.is_empty() || !locality.is_empty();
        Some(if is_placed { DetailGroup::Placement } else { DetailGroup::Routing })
    }

    /// Removes the newest group of which a field is set, and returns it.
    pub fn remove_newest_details(&mut self) -> Option<DetailGroup> {
        let group = self.newest_details()?;
        self.edit_details(|details| {
            let ServiceDetails { weights, tagged_addresses, socket_path, ports, locality } =
                details;
            match group {
                DetailGroup::Routing => (*weights, *tagged_addresses) = Default::default(),
                DetailGroup::Placement => (*socket_path, *ports, *locality) = Default::default(),
            }
        });
        Some(group)
    }

    fn edit_details(&mut self, edit: impl FnOnce(&mut ServiceDetails)) {
        let mut details = self.details.take().map(Arc::unwrap_or_clone).unwrap_or_default();
        edit(&mut details);
        self.details = (details != ServiceDetails::default()).then(|| Arc::new(details));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn weights_fit_srv_records() {
        assert_eq!(Weights::new(0, 0), Ok(Weights::default()));
        assert_eq!(Weights::new(65535, 0), Ok(Weights { passing: 65535, warning: 0 }));
        for (passing, warning) in [(0, 1), (-1, 1), (65536, 1), (1, -1), (1, 65536)] {
            assert!(Weights::new(passing, warning).is_err(), "{passing} {warning}");
        }
    }

    #[test]
    fn details_are_removed_from_the_newest_group_to_the_oldest() {
        let mut service = Service::default();
        service.set_weights(Weights { passing: 2, warning: 1 });
        service.set_socket_path("/run/web".into());
        assert_eq!(service.remove_newest_details(), Some(DetailGroup::Placement));
        assert_eq!((service.socket_path(), service.weights().passing), (&b""[..], 2));
        assert_eq!(service.remove_newest_details(), Some(DetailGroup::Routing));
        assert_eq!((service.remove_newest_details(), service), (None, Service::default()));
    }

    #[test]
    fn defaults_take_one_pointer() {
        let mut service = Service::default();
        service.set_weights(Weights { passing: 2, warning: 1 });
        assert!(service.details.is_some());
        service.set_weights(Weights::default());
        service.set_tagged_addresses(ServiceAddresses::new());
        assert_eq!(service.details, None);
        assert_eq!(size_of_val(&service.details), size_of::<usize>());
    }
}
