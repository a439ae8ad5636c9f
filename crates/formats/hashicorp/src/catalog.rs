//! Services and their parts.

use std::sync::LazyLock;

use model::{Locality, Service, ServiceAddress, ServiceDetails, ServicePort};

use crate::Form::Rpc;
use crate::table::{Layout, Row as _, Table, table};
use crate::{Encode, Writer};

// A new field of a service doesn't compile until it is named here. It needs a line in the table below.
const _: fn(&Service) = |service| {
    let Service {
        id: _,
        name: _,
        tags: _,
        address: _,
        port: _,
        enable_tag_override: _,
        meta: _,
        create_index: _,
        modify_index: _,
        details: _,
    } = service;
    let ServiceDetails { weights: _, tagged_addresses: _, socket_path: _, ports: _, locality: _ } =
        service.details();
};

// Anti-entropy tells nil from empty. Agents have nil for no `Meta`, and an empty map for no `TaggedAddresses`.
table! {
    |service: Service, input| Layout::Sorted(&[
        "ID", "Service", "Tags", "Address", "Port", "EnableTagOverride", "CreateIndex", "ModifyIndex",
        "Meta", "TaggedAddresses", "Weights", "SocketPath", "Ports", "Locality",
    ]), then use_default_port;
    // It is empty unless the service belongs to the service mesh.
    "Kind" = { &b""[..], input.string()? }, only_in(Rpc);
    "ID" = id;
    "Service" = name;
    "Tags" = tags;
    "Address" = address;
    "TaggedAddresses" = { service.tagged_addresses(), service.set_tagged_addresses(input.value()?) }, omit_unset;
    "Meta" = meta, omit_unset, nil_if_empty(Rpc);
    "Port" = port;
    "Ports" = { service.ports(), set_only_ports(service, input.value()?) }, omit_unset, nil_if_empty(Rpc), needs_mark;
    "SocketPath" = { service.socket_path(), service.set_socket_path(input.value()?) }, omit_unset, needs_mark;
    "Weights" = { service.weights(), service.set_weights(input.value::<Weights>()?.into()) }, omit_unset;
    "EnableTagOverride" = enable_tag_override;
    "Locality" = { service.locality(), service.set_locality(input.value()?) }, omit_unset, needs_mark;
    "CreateIndex" = create_index;
    "ModifyIndex" = modify_index;
}

/// The fields of a service in one flat struct with its node, where keys have a prefix: `ServiceID`, `ServiceTags`.
pub static FLAT_SERVICE: LazyLock<Table<Service>> = LazyLock::new(|| {
    Service::table().renamed(|key| match key {
        "Service" => "ServiceName",
        "CreateIndex" | "ModifyIndex" => key,
        _ => format!("Service{key}").leak(),
    })
});

/// Sets the named ports and keeps the single one, whose key may come before or after theirs.
fn set_only_ports(service: &mut Service, ports: Vec<ServicePort>) {
    let port = service.port;
    service.set_ports(ports);
    service.port = port;
}

/// Completes a service whose fields were read: without a port of its own, it gets the default of its named ports.
pub fn use_default_port(service: &mut Service) {
    if !service.ports().is_empty() {
        service.set_ports(service.ports().to_vec());
    }
}

table! {
    |locality: Locality, input| Layout::Sorted(&[]);
    "Region" = region;
    "Zone" = zone;
}

table! {
    |address: ServiceAddress, input| Layout::Sorted(&[]);
    "Address" = address;
    "Port" = port;
}

table! {
    |port: ServicePort, input| Layout::Sorted(&[]);
    "Name" = name;
    "Port" = port;
    "Default" = is_default;
}

/// The weights of a service, which may be invalid.
#[derive(Debug, Clone, Copy, Default, PartialEq)]
pub struct Weights {
    /// The weight while all checks pass.
    pub passing: i64,
    /// The weight while a check warns.
    pub warning: i64,
}

table! {
    |weights: Weights, input| Layout::Sorted(&[]);
    "Passing" = passing;
    "Warning" = warning;
}

impl From<model::Weights> for Weights {
    fn from(model::Weights { passing, warning }: model::Weights) -> Self {
        Self { passing: passing.into(), warning: warning.into() }
    }
}

/// Invalid weights give the default, so that they don't prevent a restore.
impl From<Weights> for model::Weights {
    fn from(Weights { passing, warning }: Weights) -> Self {
        Self::new(passing, warning).unwrap_or_default()
    }
}

impl Encode for model::Weights {
    fn encode(&self, out: &mut Writer<'_>) {
        Weights::from(*self).encode(out);
    }

    fn is_unset(&self) -> bool {
        *self == Self::default()
    }
}
