//! The events of a subscription, as gRPC messages.

use std::sync::Arc;

use model::{Check, DefinitionValue, Index, Instance, Locality, Node, Service, Text, TextMap};

use super::grpc;
use super::protobuf::Writer;

/// The field numbers of a check's definition.
const DEFINITION_FIELDS: [(&str, u64); 26] = [
    ("HTTP", 1),
    ("TLSSkipVerify", 2),
    ("Header", 3),
    ("Method", 4),
    ("TCP", 5),
    ("Interval", 6),
    ("Timeout", 7),
    ("DeregisterCriticalServiceAfter", 8),
    ("OutputMaxSize", 9),
    ("ScriptArgs", 10),
    ("DockerContainerID", 11),
    ("Shell", 12),
    ("GRPC", 13),
    ("GRPCUseTLS", 14),
    ("AliasNode", 15),
    ("AliasService", 16),
    ("TTL", 17),
    ("Body", 18),
    ("TLSServerName", 19),
    ("H2PING", 20),
    ("H2PingUseTLS", 21),
    ("DisableRedirects", 22),
    ("UDP", 23),
    ("OSService", 24),
    ("TCPUseTLS", 25),
    ("SessionName", 26),
];

const NANOS_PER_SECOND: i64 = 1_000_000_000;

/// A change of the list of instances.
#[derive(Debug)]
pub(super) enum Change {
    /// The instance is new, or has changed.
    Register(Arc<Instance>),
    Deregister(Arc<Instance>),
}

/// Writes the events of one index.
pub(super) struct Events {
    pub(super) index: Index,
    /// The datacenter of the nodes.
    pub(super) datacenter: Text,
}

impl Events {
    fn event(&self, out: &mut Vec<u8>, payload: impl FnOnce(&mut Writer<'_>)) {
        grpc::append(out, |out| payload(Writer(out).number(1, self.index)));
    }

    pub(super) fn end_of_snapshot(&self, out: &mut Vec<u8>) {
        self.event(out, |event| _ = event.number(2, true));
    }

    pub(super) fn new_snapshot_follows(&self, out: &mut Vec<u8>) {
        self.event(out, |event| _ = event.number(3, true));
    }

    pub(super) fn register(&self, instance: &Instance, out: &mut Vec<u8>) {
        self.event(out, |event| self.health(event, instance, true));
    }

    /// Returns the changes as one event; `None` if it would have more than `size_max` bytes.
    pub(super) fn batch(&self, changes: &[Change], size_max: usize) -> Option<Vec<u8>> {
        let mut out = Vec::new();
        self.event(&mut out, |event| {
            event.message(4, |batch| {
                for change in changes {
                    if batch.0.len() > size_max {
                        break;
                    }
                    let (Change::Register(instance) | Change::Deregister(instance)) = change;
                    let exists = matches!(change, Change::Register(_));
                    batch.message(1, |it| self.health(it.number(1, self.index), instance, exists));
                }
            });
        });
        (out.len() <= size_max).then_some(out)
    }

    fn health(&self, event: &mut Writer<'_>, instance: &Instance, exists: bool) {
        event.message(10, |update| {
            update.number(1, !exists).message(2, |out| {
                if exists {
                    self.instance(out, instance);
                } else {
                    // Only the identity, since the token may have lost the right to see the rest.
                    out.message(1, |node| _ = node.text(2, &instance.node.name));
                    out.message(2, |service| _ = service.text(2, &instance.service.id));
                }
            });
        });
    }

    fn instance(&self, out: &mut Writer<'_>, instance: &Instance) {
        out.message(1, |out| node(out, &instance.node, &self.datacenter));
        out.message(2, |out| service(out, &instance.service));
        for it in &instance.checks {
            out.message(3, |out| check(out, it, instance.tags_of(it)));
        }
    }
}

fn node(out: &mut Writer<'_>, node: &Node, datacenter: &[u8]) {
    out.text(1, &node.id).text(2, &node.name).text(3, &node.address).text(4, datacenter);
    if let Some(addresses) = &node.tagged_addresses {
        map(out, 5, addresses);
    }
    map(out, 6, &node.shown_meta());
    indexes(out, 7, node.create_index, node.modify_index);
    locality(out, 10, Some(&node.locality()));
}

fn service(out: &mut Writer<'_>, service: &Service) {
    out.text(2, &service.id).text(3, &service.name).texts(4, service.tags.iter().flatten());
    out.text(5, &service.address);
    map(out, 6, &service.meta);
    let weights = service.weights();
    out.signed(7, service.port);
    out.message(8, |out| _ = out.number(1, weights.passing).number(2, weights.warning));
    out.number(9, service.enable_tag_override);
    indexes(out, 14, service.create_index, service.modify_index);
    for (name, it) in service.tagged_addresses() {
        out.message(15, |entry| {
            entry.text(1, name).message(2, |out| _ = out.text(1, &it.address).signed(2, it.port));
        });
    }
    out.text(17, service.socket_path());
    locality(out, 19, service.locality());
}

fn check(out: &mut Writer<'_>, check: &Check, tags: &[Text]) {
    out.text(1, &check.node).text(2, &check.check_id).text(3, &check.name).text(4, &check.status);
    out.text(5, &check.notes).text(6, &check.output);
    out.text(7, &check.service_id).text(8, &check.service_name).texts(9, tags);
    out.message(10, |out| {
        for (name, value) in check.definition() {
            if let Some((_, field)) = DEFINITION_FIELDS.iter().find(|(known, _)| name == known) {
                definition_value(out, *field, value);
            }
        }
    });
    indexes(out, 11, check.create_index, check.modify_index);
    out.text(12, check.kind().name());
}

fn definition_value(out: &mut Writer<'_>, field: u64, value: &DefinitionValue) {
    match value {
        DefinitionValue::Text(text) => out.text(field, text),
        DefinitionValue::Flag(flag) => out.number(field, *flag),
        DefinitionValue::Size(size) => out.number(field, *size),
        DefinitionValue::Duration(nanos) => out.message(field, |out| {
            out.signed(1, nanos / NANOS_PER_SECOND).signed(2, nanos % NANOS_PER_SECOND);
        }),
        DefinitionValue::List(list) => out.texts(field, list),
        DefinitionValue::Header(header) => header.iter().fold(out, |out, (name, values)| {
            out.message(field, |entry| {
                entry.text(1, name).message(2, |out| _ = out.texts(1, values));
            })
        }),
    };
}

fn map(out: &mut Writer<'_>, field: u64, map: &TextMap) {
    for (key, value) in map {
        out.message(field, |entry| _ = entry.text(1, key).text(2, value));
    }
}

fn indexes(out: &mut Writer<'_>, field: u64, create: Index, modify: Index) {
    out.message(field, |out| _ = out.number(1, create).number(2, modify));
}

fn locality(out: &mut Writer<'_>, field: u64, locality: Option<&Locality>) {
    if let Some(it) = locality.filter(|it| !it.is_empty()) {
        out.message(field, |out| _ = out.text(1, &it.region).text(2, &it.zone));
    }
}
