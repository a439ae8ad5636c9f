//! Records of nodes, services and checks (type 0). Consul 0.7.1 writes one record for each, which also contains the node.

use std::sync::LazyLock;

use hashicorp::{Encode, Form, Reader, Writer, non_empty};
use memchr::memmem::Finder;
use model::{CRITICAL, Check, Locality, Node, Registration, SESSION_NAME, Service};

use super::invalid_record::{InvalidRecord, RowError};
use super::mark;

/// The fields, in the order of Consul 0.7.1's declaration, then those of newer releases.
const FIELDS: [&str; 11] = [
    "Datacenter",
    "Node",
    "Address",
    "TaggedAddresses",
    "Service",
    "Check",
    "Checks",
    "Token",
    "ID",
    "NodeMeta",
    "Locality",
];

/// The fields of a check's definition that count only with the [`mark`].
const MARKED_DEFINITION_FIELDS: [&str; 3] =
    [SESSION_NAME, model::EXPECTED_STATUSES, model::EXPECTED_TEXT];

/// Encodes a node, alone or with a service or a check.
///
/// Fields of newer releases are only written if they are set, so that Consul 0.7.1 gets its own data back unchanged.
pub(super) fn encode(
    out: &mut Vec<u8>,
    node: &Node,
    service: Option<&Service>,
    check: Option<&Check>,
) {
    encode_in(out, b"", node, service, check.map(std::slice::from_ref).unwrap_or_default());
}

/// Returns a snapshot's record as the leader writes it to a chunk. One with a locality, a socket path, named ports, a
/// session's name or the expectations of a check is encoded into `room`, with the [`mark`].
pub(super) fn to_chunk<'r>(
    object: &'r [u8],
    room: &'r mut Vec<u8>,
) -> Result<&'r [u8], InvalidRecord> {
    if !names_marked_field(object) {
        return Ok(object);
    }
    let full = decode(object)?;
    if full == decode_with(object, false)? {
        return Ok(object);
    }
    room.clear();
    encode_in(room, b"", &full.node, full.service.as_ref(), &full.checks);
    mark::add(room);
    Ok(room)
}

/// Returns a chunk's record without those fields; `None` if it has none, has the [`mark`], or is invalid.
pub(super) fn strip_unmarked(object: &[u8]) -> Option<Vec<u8>> {
    if mark::is_set(object) || !names_marked_field(object) {
        return None;
    }
    let Registration { node, service, checks, .. } = decode_with(object, false).ok()?;
    let mut stripped = Vec::new();
    encode_in(&mut stripped, b"", &node, service.as_ref(), &checks);
    Some(stripped)
}

/// Spares most records a second decoding.
fn names_marked_field(object: &[u8]) -> bool {
    static NAMES: LazyLock<Vec<Finder<'static>>> = LazyLock::new(|| {
        // A node's `Locality` has the same key as a service's.
        let names = <Service as hashicorp::table::Row>::table()
            .marked_keys()
            .chain(MARKED_DEFINITION_FIELDS);
        names.map(|name| Finder::new(name).into_owned()).collect()
    });
    NAMES.iter().any(|name| name.find(object).is_some())
}

/// Like [`encode`], with the name of the node's datacenter.
pub(super) fn encode_in(
    out: &mut Vec<u8>,
    datacenter: &[u8],
    node: &Node,
    service: Option<&Service>,
    checks: &[Check],
) {
    let fields: [(&str, &dyn Encode); _] = [
        ("Address", &node.address),
        ("Check", &checks.first()),
        ("Checks", &checks.get(1..).filter(|further| !further.is_empty())),
        ("Datacenter", &datacenter),
        ("ID", &node.id),
        // It stays in the metadata too, so that servers of all releases restore the same node.
        ("Locality", &non_empty(node.locality())),
        ("Node", &node.name),
        ("NodeMeta", &node.meta),
        ("Service", &service),
        ("TaggedAddresses", &node.tagged_addresses),
        ("Token", &"".as_bytes()),
    ];
    Writer::new(out, Form::Snapshot).object(&fields, &["ID", "Locality", "NodeMeta"]);
}

/// Decodes a node with its service and checks. The caller validates references to earlier records.
pub(super) fn decode(bytes: &[u8]) -> Result<Registration, InvalidRecord> {
    decode_with(bytes, true)
}

/// Without `has_level_5`, it reads only the fields that releases before 0.4.0 read, as the chunks in their logs need.
fn decode_with(bytes: &[u8], has_level_5: bool) -> Result<Registration, InvalidRecord> {
    let mut registration = Registration::default();
    let Registration { node, service, checks, .. } = &mut registration;
    // Like Consul 0.7.1, put the single check first, independent of the order of the fields.
    let mut single = None;
    let mut locality = Locality::default();
    let mut input = Reader::record(bytes).marked(has_level_5);
    let mut fields = input.fields(&FIELDS)?;
    while let Some(key) = fields.next_key(&mut input)? {
        match key {
            "Node" => node.name = input.value()?,
            "Address" => node.address = input.value()?,
            "TaggedAddresses" => node.tagged_addresses = input.value()?,
            "Service" => *service = input.value()?,
            "Check" => single = input.value::<Option<Check>>()?.map(valid_check).transpose()?,
            "Checks" => *checks = input.list(|input| valid_check(input.value()?))?,
            "ID" => node.id = input.value()?,
            "NodeMeta" => node.meta = input.value()?,
            "Locality" if has_level_5 => locality = input.value()?,
            // The datacenter and the token of the request are not needed.
            _ => input.skip()?,
        }
    }
    input.finish()?;
    locality.add_to(&mut node.meta);
    if let Some(single) = single {
        checks.insert(0, single);
    }
    for check in checks.iter_mut().filter(|_| !has_level_5) {
        let mut definition = check.definition().clone();
        definition.retain(|key, _| !MARKED_DEFINITION_FIELDS.iter().any(|name| key == name));
        check.set_definition(definition);
    }
    let no_key = |step| InvalidRecord::Row { step, fault: RowError::NoKey };
    if node.name.is_empty() {
        return Err(no_key("failed inserting node"));
    }
    if service.as_ref().is_some_and(|service| service.id.is_empty()) {
        return Err(no_key("failed inserting service"));
    }
    Ok(registration)
}

fn valid_check(mut check: Check) -> Result<Check, InvalidRecord> {
    if check.check_id.is_empty() {
        return Err(InvalidRecord::Row { step: "failed inserting check", fault: RowError::NoKey });
    }
    if check.status.is_empty() {
        check.status = CRITICAL.into();
    }
    Ok(check)
}

#[cfg(test)]
mod tests {
    use testkit::catalog::{placed_service, weighted_service};
    use wire::msgpack::Encoder;

    use super::*;

    #[test]
    fn later_fields_survive_a_snapshot() {
        let mut node = Node { name: "n".into(), ..Node::default() };
        Locality { region: "eu".into(), zone: "eu-b".into() }.add_to(&mut node.meta);
        let service = Service { id: "web".into(), ..Service::default() };
        let service = placed_service(weighted_service(service));
        let mut record = Vec::new();
        encode(&mut record, &node, Some(&service), None);
        let read = decode(&record).unwrap();
        assert_eq!((read.node, read.service), (node, Some(service)));
    }

    #[test]
    fn later_fields_count_only_if_the_leader_knew_them() {
        let node = Node { name: "n".into(), ..Node::default() };
        let plain = weighted_service(Service { id: "web".into(), port: 1, ..Service::default() });
        let check =
            |id: &str| Check { check_id: id.into(), status: "passing".into(), ..Check::default() };
        let mut follower = check("b");
        let name = model::DefinitionValue::Text("esm".into());
        follower.set_definition([(SESSION_NAME.into(), name)].into());
        let mut placed = plain.clone();
        placed.set_socket_path("/run/web".into());
        let (mut record, mut room) = (Vec::new(), Vec::new());
        encode_in(&mut record, b"", &node, Some(&placed), &[check("a"), follower]);

        let marked = to_chunk(&record, &mut room).unwrap();
        assert_eq!(strip_unmarked(marked), None);
        assert_eq!(decode(marked).unwrap(), decode(&record).unwrap());
        let copied = decode(&strip_unmarked(&record).unwrap()).unwrap();
        assert_eq!((copied.service, copied.checks), (Some(plain), vec![check("a"), check("b")]));
    }

    #[test]
    fn expectations_need_a_leader_that_knows_them() {
        let node = Node { name: "n".into(), ..Node::default() };
        let plain = Check { check_id: "a".into(), status: "passing".into(), ..Check::default() };
        let mut check = plain.clone();
        let text = model::DefinitionValue::Text("up".into());
        check.set_definition([(model::EXPECTED_TEXT.into(), text)].into());
        let (mut record, mut room) = (Vec::new(), Vec::new());
        encode(&mut record, &node, None, Some(&check));

        let restored = decode(to_chunk(&record, &mut room).unwrap()).unwrap();
        assert_eq!(restored.checks, [check]);
        assert_eq!(decode(&strip_unmarked(&record).unwrap()).unwrap().checks, [plain]);
    }

    #[test]
    fn a_record_of_consul_1_22_keeps_its_locality_and_gets_the_default_port() {
        let mut record = Vec::new();
        let mut out = Encoder::new(&mut record);
        out.map_len(3).raw(b"Node").raw(b"n");
        out.raw(b"Locality").map_len(1).raw(b"Region").raw(b"eu");
        out.raw(b"Service").map_len(4).raw(b"ID").raw(b"web").raw(b"Locality").nil();
        out.raw(b"Ports").array_len(1).map_len(3).raw(b"Name").raw(b"http");
        out.raw(b"Port").int(80).raw(b"Default").bool(true);
        out.raw(b"Port").int(0);
        let read = decode(&record).unwrap();
        assert_eq!((read.node.locality().region, read.service.unwrap().port), ("eu".into(), 80));
    }
}
