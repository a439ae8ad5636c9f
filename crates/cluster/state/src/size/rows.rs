//! The memory of each kind of row, with its entries in all indexes.
//!
//! The types of the entries are those of the tables. `tests/it/size.rs` compares the results with the allocator.

use std::net::IpAddr;
use std::sync::Arc;

use gocompat::re2;
use model::history::Image;
use model::trust::TrustRow;
use model::{
    AclToken, Check, CheckDetails, DualStack, HealthCounts, Index, Instance, KvParts, Node,
    NodeCoordinate, PreparedQuery, RecordType, Service, ServiceDetails, Session, Text, TokenKind,
    Uuid,
};

use super::memory::{Heap, allocation, index_entry, lowercase_copy, shared, text_of};
use crate::tables::acl_policy::Definition;
use crate::tables::catalog::{HealthyInstance, InstanceRow, Key, UNINDEXED_MAX};
use crate::template::Template;

/// The hash by which tokens are indexed.
type Digest = [u8; 32];

/// The reference of an instance to one of its checks, which include those of its node.
pub(crate) const CHECK_LINK: u64 = size_of::<Arc<Check>>() as u64;

/// The record of a removed token, by fingerprint and by age.
pub(crate) const REMOVED_TOKEN: u64 = index_entry::<[u8; 32]>() + index_entry::<[u8; 24]>();

/// Returns the share of a key in the separators of leaves, which are as long as what neighbors have in common.
const fn separator_share(key_len: usize) -> u64 {
    if key_len > 46 { key_len as u64 / 16 } else { 0 }
}

pub(crate) fn key_bytes(entry: &KvParts<'_>) -> u64 {
    /// The reference count, the length and the header of an entry.
    const HEADER: usize = 40;
    /// The flags, the lock index and the session, which an entry has only if one of them is set.
    const EXTRA: usize = 32;
    /// The share in a leaf and its separator.
    const SLOT: u64 = 24;

    let has_extra = entry.flags != 0 || entry.lock_index != 0 || entry.session.is_some();
    let header = if has_extra { HEADER + EXTRA } else { HEADER };
    let key_len = entry.key.len();
    let bytes = allocation(header + key_len + entry.value.len()) + SLOT + separator_share(key_len);
    if entry.session.is_none() {
        return bytes;
    }
    bytes + index_entry::<(Uuid, Text)>() + index_entry::<Text>() + text_of(key_len)
}

/// Returns the size of the index of a name's last change.
pub(crate) fn change_bytes(name_len: usize) -> u64 {
    index_entry::<(Text, Index)>() + text_of(1 + name_len)
}

/// Returns the size of the record of a key that was copied from another datacenter.
pub(crate) fn copy_bytes(suffix: &Text) -> u64 {
    index_entry::<(Text, Index)>() + suffix.heap()
}

fn address_bytes(addresses: DualStack<'_>) -> u64 {
    addresses.ips(RecordType::Any).count() as u64 * index_entry::<(IpAddr, Key)>()
}

pub(crate) fn node_bytes(node: &Node) -> u64 {
    let row = shared::<Node>() + node.heap();
    let by_name = index_entry::<(Text, Arc<Node>)>() + lowercase_copy(&node.name);
    let by_id = if node.id.is_empty() { 0 } else { index_entry::<Key>() };
    let by_meta = node.meta.len() as u64 * index_entry::<[Text; 3]>();
    row + by_name + by_id + by_meta + address_bytes(DualStack::of_node(node, false))
}

pub(crate) fn coordinate_bytes(row: &NodeCoordinate) -> u64 {
    let vector = allocation(size_of_val(row.coord.vec.as_slice()));
    index_entry::<(Text, NodeCoordinate)>() + row.node.heap() + lowercase_copy(&row.node) + vector
}

/// Returns the size of a service and its instance, without what it shares with others of its name.
pub(crate) fn service_bytes(node_lower: &Text, service: &Service) -> u64 {
    let Service { id, name, tags, address, meta, details, .. } = service;
    let row = shared::<Service>() + id.heap() + name.heap() + address.heap();
    let details = details.as_ref().map_or(0, |details| shared::<ServiceDetails>() + details.heap());
    let by_id = index_entry::<(Key, Arc<Service>)>() + node_lower.heap() + lowercase_copy(id);
    let by_name = index_entry::<([Text; 3], InstanceRow)>() + lowercase_copy(name);
    let instance = shared::<Instance>() + size_of::<HealthyInstance>() as u64;
    let by_address = address_bytes(DualStack::of_service(service, false));
    // Only a large service has this index, but few have ports.
    let by_port: u64 = service.ports().iter().map(|port| label_bytes(&port.name)).sum();
    row + tags.heap() + meta.heap() + details + by_id + by_name + instance + by_address + by_port
}

/// The entry of a service's name, or of one of its distinct tags, in the list of names.
pub(crate) const NAME_ENTRY: u64 = index_entry::<(Key, usize)>();

/// Returns the size of what this many instances of a service share, apart from [`NAME_ENTRY`] and the labels.
pub(crate) fn service_name_bytes(instances: usize) -> u64 {
    /// The list of healthy instances, with room for three.
    const LIST: u64 = 224;
    /// A part of a longer list, with room for 64.
    const CHUNK: u64 = shared::<([HealthyInstance; 64], [usize; 2])>();

    let chunks = match instances {
        0 => return 0,
        1..=3 => 0,
        4..=64 => 1,
        _ => 5,
    };
    index_entry::<(Text, HealthCounts)>() + index_entry::<(Text, usize)>() + LIST + chunks * CHUNK
}

/// Returns whether a service with this many instances has an index of labels.
pub(crate) fn has_labels(instances: usize) -> bool {
    instances > UNINDEXED_MAX
}

/// Returns the size of a tag of one instance in the index of labels.
pub(crate) fn label_bytes(tag: &Text) -> u64 {
    index_entry::<(usize, Text, Arc<Key>)>() + tag.heap()
}

/// Returns the size of all tags of an instance in the index of labels.
pub(crate) fn labels_bytes(service: &Service) -> u64 {
    service.tags.iter().flatten().map(label_bytes).sum()
}

pub(crate) fn check_bytes(check: &Check) -> u64 {
    let Check { node, check_id, name, status, notes, output, service_id, service_name, .. } = check;
    let texts = [node, check_id, name, status, notes, output, service_id, service_name];
    let keys = [node, check_id, service_id, service_name];
    let mut bytes = shared::<Check>() + index_entry::<(Key, Arc<Check>)>();
    bytes += texts.into_iter().map(Text::heap).sum::<u64>();
    bytes += keys.into_iter().map(lowercase_copy).sum::<u64>();

    // All checks are indexed by status and by service id.
    let indexes =
        2 + u64::from(!service_name.is_empty()) + u64::from(!check.definition().is_empty());
    bytes += indexes * index_entry::<[Text; 3]>();

    // Checks that have only a known type share their details.
    let has_own_type = matches!(check.kind(), model::CheckType::Other(_));
    if has_own_type || !check.definition().is_empty() {
        bytes += shared::<CheckDetails>() + text_of(check.kind().name().len());
        bytes += check.definition().heap();
    }
    bytes
}

pub(crate) fn session_bytes(session: &Session) -> u64 {
    let row = shared::<Session>() + session.heap() + index_entry::<(Uuid, Arc<Session>)>();
    let by_node = index_entry::<(Text, Uuid)>() + lowercase_copy(&session.node);
    let by_check = |id| index_entry::<(Key, Uuid)>() + lowercase_copy(id);
    row + by_node + session.checks.iter().map(by_check).sum::<u64>()
}

pub(crate) fn token_bytes(token: &AclToken) -> u64 {
    let mut bytes = shared::<AclToken>() + token.heap();
    bytes += index_entry::<(Text, Arc<AclToken>)>() + index_entry::<(Digest, Arc<AclToken>)>();
    if token.expires_ms().is_some() {
        bytes += index_entry::<(bool, u64, Digest, Arc<AclToken>)>();
    }
    // The accessor has an entry like that of a link.
    let mut links = 1 + usize::from(token.kind == TokenKind::Management);
    if let Some(details) = &token.details {
        let privileges = &details.privileges;
        links += privileges.policies.len() + privileges.roles.len();
        links += privileges.service_identities.len() + usize::from(!details.auth_method.is_empty());
    }
    bytes + links as u64 * index_entry::<(Uuid, Digest)>()
}

pub(crate) fn definition_bytes<T: Definition>(row: &T) -> u64 {
    let by_name = index_entry::<(Text, Uuid)>() + lowercase_copy(row.name());
    shared::<T>() + row.heap() + index_entry::<(Uuid, Arc<T>)>() + by_name
}

pub(crate) fn trust_bytes(row: &TrustRow) -> u64 {
    shared::<TrustRow>() + row.heap() + index_entry::<(Text, Arc<TrustRow>)>() + row.name().heap()
}

pub(crate) fn query_bytes(query: &PreparedQuery) -> u64 {
    let by_name = index_entry::<(Text, Uuid)>();
    let mut bytes = shared::<PreparedQuery>() + query.heap();
    bytes += shared::<([usize; 2], Template)>() + index_entry::<(Uuid, usize)>();
    if query.is_acl_protected() {
        bytes += by_name + lowercase_copy(&query.name);
    }
    if query.name.contains(&b'.') {
        bytes += by_name + query.name.heap();
    }
    if query.session.is_some() {
        bytes += index_entry::<(Uuid, Uuid)>();
    }
    if !query.template.kind.is_empty() {
        bytes += by_name + crate::template::parsed_bytes(&query.service);
        bytes += regexp_bytes(&query.template.regexp);
    }
    bytes
}

/// Returns about the size of a compiled expression after a search. The `regex` crate doesn't tell it.
fn regexp_bytes(regexp: &Text) -> u64 {
    /// The engines and their caches.
    const BASE: usize = 11_000;
    /// The states for one position of the expression.
    const POSITION: usize = 220;
    /// The further states for a position that matches characters of several bytes, as a dot does.
    const WIDE_POSITION: usize = 2000;
    /// The states for each of the positions that a Unicode class counts as.
    const UNICODE_POSITION: usize = 4800;

    if regexp.is_empty() {
        return 0;
    }
    let Ok(expression) = re2::Expression::parse(regexp) else { return 0 };
    let positions = expression.steps_per_byte();
    let count = |parts: &[&str]| -> usize {
        parts.iter().map(|part| memchr::memmem::find_iter(regexp, part).count()).sum()
    };
    let has_unicode_class = count(&[r"\p", r"\P"]) > 0;
    let mut states = positions * if has_unicode_class { UNICODE_POSITION } else { POSITION };
    let wide = count(&[".", "[^", r"\D", r"\S", r"\W", r"\x"]) + usize::from(!regexp.is_ascii());
    if wide > 0 {
        // Any of the positions that counted repetitions add may be wide.
        states += (wide + positions.saturating_sub(regexp.len())) * WIDE_POSITION;
    }
    // There is a program for each direction.
    (BASE + states.min(2 * re2::PROGRAM_SIZE_MAX)) as u64 + regexp.heap()
}

/// Returns the size of a row of any table; 0 for a setting.
pub(crate) fn image_bytes(image: &Image) -> u64 {
    match image {
        Image::Kv(row) => key_bytes(&row.parts()),
        Image::Node(row) => node_bytes(row),
        Image::Service(node, row) => service_bytes(&node.to_lowercase(), row),
        Image::Check(row) => check_bytes(row),
        Image::Session(row) => session_bytes(row),
        Image::Policy(row) => definition_bytes(&**row),
        Image::Role(row) => definition_bytes(&**row),
        Image::AuthMethod(row) => definition_bytes(&**row),
        Image::BindingRule(row) => definition_bytes(&**row),
        Image::Token(row) => token_bytes(row),
        Image::Query(row) => query_bytes(row),
        Image::Trust(row) => trust_bytes(row),
        Image::Autopilot(_)
        | Image::Limits(_)
        | Image::Timeline(_)
        | Image::Purge(_)
        | Image::Backup(_)
        | Image::Export(_) => 0,
    }
}
