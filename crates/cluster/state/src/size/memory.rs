//! The memory of allocations, of collections, and of the values that rows contain.

use std::collections::BTreeMap;

use model::trust::{JoinRole, Root, TrustRow};
use model::{
    AclLink, AclPolicy, AclRole, AclToken, AuthMethod, BindingRule, ConfigValue, DefinitionValue,
    Locality, Node, NodeIdentity, PreparedQuery, Privileges, QueryDetails, QueryService,
    QueryTemplate, Secret, ServiceAddress, ServiceDetails, ServiceIdentity, ServicePort, Session,
    TemplatedPolicy, Text, TokenDetails, TokenKind,
};

/// The longest [`Text`] without an allocation.
const INLINE_TEXT_MAX: usize = 22;

/// The reference counts of an `Arc`.
const COUNTS: usize = 16;

/// Returns the size of the block in which mimalloc allocates these bytes (`mi_good_size` in its `page-queue.c`).
pub(crate) const fn allocation(bytes: usize) -> u64 {
    let step = match bytes {
        0..=8 => 8,
        9..=64 => 16,
        // Each power of two has four classes.
        65..=81_920 => 1 << ((bytes - 1).ilog2() - 2),
        // The rest of a larger block is never touched, and so never resident.
        _ => 4096,
    };
    ((bytes + step - 1) & !(step - 1)) as u64
}

/// Returns the size of the allocation of an `Arc<T>`.
pub(crate) const fn shared<T>() -> u64 {
    allocation(COUNTS + size_of::<T>())
}

/// Returns the share of an entry in the nodes of a persistent map or set.
///
/// A node has room for 16 entries. It has 8 if they come in order, and 11 at random. A tenth of the nodes are branches.
pub(crate) const fn index_entry<T>() -> u64 {
    allocation(2 * COUNTS + 16 * size_of::<T>()) * 3 / 26
}

/// Returns the size of the allocation of a [`Text`] with this length.
pub(crate) const fn text_of(len: usize) -> u64 {
    if len <= INLINE_TEXT_MAX { 0 } else { allocation(COUNTS + len) }
}

/// Returns what the lower-case form of a text takes beside the text.
pub(crate) fn lowercase_copy(text: &Text) -> u64 {
    if text.len() <= INLINE_TEXT_MAX {
        return 0;
    }
    let is_shared = text.is_ascii() && !text.iter().any(u8::is_ascii_uppercase);
    if is_shared { 0 } else { text.heap() }
}

/// A value that may own allocations.
pub(crate) trait Heap {
    /// Returns the bytes of its allocations, without the value itself.
    fn heap(&self) -> u64;
}

impl Heap for Text {
    fn heap(&self) -> u64 {
        text_of(self.len())
    }
}

impl Heap for String {
    fn heap(&self) -> u64 {
        allocation(self.len())
    }
}

impl<T: Heap> Heap for Option<T> {
    fn heap(&self) -> u64 {
        self.as_ref().map_or(0, T::heap)
    }
}

impl<T: Heap> Heap for Box<T> {
    fn heap(&self) -> u64 {
        allocation(size_of::<T>()) + T::heap(self)
    }
}

impl<T: Heap> Heap for Vec<T> {
    fn heap(&self) -> u64 {
        allocation(size_of_val(self.as_slice())) + self.iter().map(T::heap).sum::<u64>()
    }
}

impl<K: Heap, V: Heap> Heap for BTreeMap<K, V> {
    fn heap(&self) -> u64 {
        // A node has room for 11 pairs, and keeps 6 when it is split.
        let nodes = match self.len() as u64 {
            0 => return 0,
            1..=11 => 1,
            len => len / 6 + 1,
        };
        let node = allocation(16 + 11 * (size_of::<K>() + size_of::<V>()));
        nodes * node + self.iter().map(|(key, value)| key.heap() + value.heap()).sum::<u64>()
    }
}

/// Implements [`Heap`] for structs, each with its fields that own allocations.
macro_rules! heap_of_fields {
    ($($type:ty { $($field:tt),+ })*) => {$(
        impl Heap for $type {
            fn heap(&self) -> u64 {
                0 $(+ self.$field.heap())+
            }
        }
    )*};
}

heap_of_fields! {
    Node { name, address, tagged_addresses, id, meta }
    ServiceDetails { tagged_addresses, socket_path, ports, locality }
    ServiceAddress { address }
    ServicePort { name }
    Locality { region, zone }
    Session { name, node, checks, ttl }
    AclToken { id, name, kind, rules, details }
    TokenDetails { privileges, auth_method, subject }
    Privileges { policies, roles, service_identities, node_identities, templates }
    AclLink { name }
    ServiceIdentity { name, datacenters }
    NodeIdentity { name, datacenter }
    TemplatedPolicy { id, template, name, datacenters }
    AclPolicy { name, description, rules, datacenters }
    AclRole { name, description, privileges }
    AuthMethod { name, kind, display_name, description, token_locality, config }
    BindingRule { description, auth_method, selector, bind_type, bind_name, bind_variable }
    PreparedQuery { name, token, template, service, dns_ttl }
    QueryTemplate { kind, regexp }
    QueryService { service, datacenters, near, tags, node_meta, details }
    QueryDetails { service_meta, ignore_check_ids, targets }
    Root { certificate, cross_certificate }
    Secret { 0 }
}

impl Heap for TokenKind {
    fn heap(&self) -> u64 {
        text_of(self.name().len())
    }
}

impl Heap for DefinitionValue {
    fn heap(&self) -> u64 {
        match self {
            Self::Text(text) => text.heap(),
            Self::List(list) => list.heap(),
            Self::Header(header) => header.heap(),
            Self::Flag(_) | Self::Size(_) | Self::Duration(_) => 0,
        }
    }
}

impl Heap for ConfigValue {
    fn heap(&self) -> u64 {
        match self {
            Self::Text(text) => text.heap(),
            Self::List(list) => list.heap(),
            Self::Map(map) => map.heap(),
            Self::Number(_) | Self::Bool(_) => 0,
        }
    }
}

impl Heap for TrustRow {
    fn heap(&self) -> u64 {
        match self {
            Self::Authority(row) => row.roots.all.heap() + row.key.heap() + row.origin.heap(),
            Self::Cluster(row) => {
                row.gossip_keys.heap() + row.servers.heap() + row.datacenters.heap()
            }
            Self::JoinToken(row) => match &row.role {
                JoinRole::Datacenter(name) => row.node.heap() + name.heap(),
                JoinRole::Client | JoinRole::Server => row.node.heap(),
            },
            Self::Node(row) | Self::Revoked(row) => {
                row.node.heap() + row.key_hash.heap() + row.token.0.heap()
            }
            Self::BarredGossipKey(row) => row.hash.heap(),
        }
    }
}
