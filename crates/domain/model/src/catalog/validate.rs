//! The rules that a registration in the catalog must meet. Stored rows may break them.
//!
//! The texts begin like those of Consul.

use crate::{Registration, Service, parse_address};

/// Refuses the address of a listener on all interfaces, to which no client can connect.
///
/// # Errors
/// The text of the refusal.
pub fn service_address(service: &Service) -> Result<(), String> {
    let address = &service.address;
    if ["0.0.0.0", "::", "[::]"].into_iter().any(|any| *address == any) {
        return Err(format!(
            "Invalid service address: clients cannot connect to {address}; omit it to use the node's address"
        ));
    }
    Ok(())
}

/// Refuses a tagged address of an agent's service that is not of its tag's family. Consul doesn't test `wan_ipv6`.
///
/// # Errors
/// The text of the refusal.
pub fn address_families(service: &Service) -> Result<(), String> {
    for (tag, version) in [("lan_ipv4", 4), ("wan_ipv4", 4), ("lan_ipv6", 6)] {
        if let Some(tagged) = service.tagged_addresses().get(tag.as_bytes())
            && parse_address(&tagged.address).is_none_or(|it| it.is_ipv4() != (version == 4))
        {
            return Err(format!(
                "Service tagged address {tag:?} must be a valid ipv{version} address"
            ));
        }
    }
    Ok(())
}

/// Validates a registration in the catalog.
///
/// # Errors
/// The text of the refusal.
pub fn registration(registration: &Registration) -> Result<(), String> {
    registration.service.iter().try_for_each(service_address)?;
    let node = &registration.node.name;
    match registration.checks.iter().find(|it| it.node.to_lowercase() != node.to_lowercase()) {
        Some(check) => Err(format!("check node {:?} does not match node {node:?}", check.node)),
        None => Ok(()),
    }
}
