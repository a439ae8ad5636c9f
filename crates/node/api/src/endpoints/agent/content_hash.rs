//! The `ContentHash` of a service.
//!
//! It has the value that Consul 1.21 computes, which the tests of its Go client assert. That is the hash of a Go struct by
//! `mitchellh/hashstructure`, version 1: FNV-1 of each value, chained for lists, and combined by XOR for fields and maps.

use model::{Service, Text};

/// Returns the hash of a service as responses show it.
pub(super) fn content_hash(service: &Service) -> String {
    let weights = service.weights();
    let weights = [
        ("Passing", integer(weights.passing.into())),
        ("Warning", integer(weights.warning.into())),
    ];
    let addresses = service.tagged_addresses().iter().map(|(tag, it)| {
        let fields = [("Address", fnv(&it.address)), ("Port", integer(it.port))];
        (tag, structure("ServiceAddress", &fields))
    });
    let mut fields = vec![
        ("ID", fnv(&service.id)),
        ("Service", fnv(&service.name)),
        ("Tags", list(service.tags.iter().flatten().map(|tag| fnv(tag)))),
        ("Meta", map(service.meta.iter().map(|(key, value)| (key, fnv(value))))),
        ("Port", integer(service.port)),
        ("Address", fnv(&service.address)),
        ("SocketPath", fnv(service.socket_path())),
        ("TaggedAddresses", map(addresses)),
        ("Weights", structure("AgentWeights", &weights)),
        ("EnableTagOverride", flag(service.enable_tag_override)),
    ];
    fields.extend(["Kind", "ContentHash", "PeerName"].map(|name| (name, fnv(b""))));
    fields
        .extend(["CreateIndex", "ModifyIndex", "Proxy", "Connect"].map(|name| (name, integer(0))));
    // The hash of Consul 1.21 lacks these two, but their changes must end a blocking query.
    if !service.ports().is_empty() {
        let ports = service.ports().iter();
        let values = ports.flat_map(|it| [fnv(&it.name), integer(it.port), flag(it.is_default)]);
        fields.push(("Ports", list(values)));
    }
    if let Some(locality) = service.locality() {
        fields.push(("Locality", pair(fnv(&locality.region), fnv(&locality.zone))));
    }
    format!("{:x}", structure("AgentService", &fields))
}

fn fnv(bytes: &[u8]) -> u64 {
    const OFFSET_BASIS: u64 = 0xcbf2_9ce4_8422_2325;
    const PRIME: u64 = 0x0100_0000_01b3;
    bytes.iter().fold(OFFSET_BASIS, |hash, byte| hash.wrapping_mul(PRIME) ^ u64::from(*byte))
}

fn integer(number: i64) -> u64 {
    fnv(&number.to_le_bytes())
}

fn flag(flag: bool) -> u64 {
    fnv(&[flag.into()])
}

fn pair(first: u64, second: u64) -> u64 {
    fnv([first.to_le_bytes(), second.to_le_bytes()].as_flattened())
}

fn list(items: impl Iterator<Item = u64>) -> u64 {
    items.fold(0, pair)
}

fn map<'a>(entries: impl Iterator<Item = (&'a Text, u64)>) -> u64 {
    entries.fold(0, |hash, (key, value)| hash ^ pair(fnv(key), value))
}

fn structure(name: &str, fields: &[(&str, u64)]) -> u64 {
    let hashes = fields.iter().map(|(name, value)| pair(fnv(name.as_bytes()), *value));
    hashes.fold(fnv(name.as_bytes()), |hash, field| hash ^ field)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The value is that of `TestAPI_AgentService` of the Go client.
    #[test]
    fn the_hash_is_that_of_consul() {
        let (id, name) = ("foo".into(), "foo".into());
        let tags = Some(vec!["bar".into(), "baz".into()]);
        let service = Service { id, name, tags, port: 8000, ..Service::default() };
        assert_eq!(content_hash(&service), "3e352f348d44f7eb");
    }
}
