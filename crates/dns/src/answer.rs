//! Builds answers from catalog entries: which records they have, under which names, and how many fit.

use std::collections::BTreeMap;
use std::net::IpAddr;

use model::{Endpoint, Node, ServiceEndpoints, Text, parse_address};

use crate::message::{Message, Record, RecordData, RecordType, ResponseCode};
use crate::name::Name;
use crate::zone::Zone;

/// A question, and the limits of its answer.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Query<'a> {
    /// The name in the client's spelling, which answers repeat.
    pub(crate) name: &'a Name,
    pub(crate) record_type: RecordType,
    /// The limit for answers over UDP; `None` over TCP.
    pub(crate) udp_limit: Option<UdpLimit>,
    /// The time in seconds since 1970, for the serial number of the SOA record.
    pub(crate) now: u64,
}

/// The size limit of an answer over UDP. Names count uncompressed, as in the original.
#[derive(Debug, Clone, Copy)]
pub(crate) struct UdpLimit {
    /// The largest size of the whole message, in bytes.
    pub(crate) size: usize,
    /// How many bytes of the message aren't records.
    pub(crate) overhead: usize,
}

/// The resolved records of host names that are registered as addresses, by the host name in lower case.
pub(crate) type CnameChains = BTreeMap<Name, Vec<Record>>;

/// The datacenter from which a node or service was read.
#[derive(Debug, Clone, Copy)]
pub(crate) struct AnswerSource<'a> {
    pub(crate) datacenter: &'a Text,
    /// Whether nodes are returned with their WAN address.
    pub(crate) prefer_wan: bool,
}

/// Returns the filter for service instances that have records of this type.
pub(crate) fn service_record_type(record_type: RecordType) -> model::RecordType {
    match record_type {
        RecordType::Srv => model::RecordType::Srv,
        RecordType::A => model::RecordType::A,
        RecordType::Aaaa => model::RecordType::Aaaa,
        RecordType::Any => model::RecordType::Any,
        RecordType::Cname => model::RecordType::Cname,
        RecordType::Ns | RecordType::Soa | RecordType::Ptr | RecordType::Other(_) => {
            model::RecordType::Other
        }
    }
}

/// Whether nodes have records of this type. For other types the answer is empty without a read from the catalog.
pub(crate) fn nodes_have(record_type: RecordType) -> bool {
    match record_type {
        RecordType::A | RecordType::Aaaa | RecordType::Any => true,
        RecordType::Cname
        | RecordType::Ns
        | RecordType::Soa
        | RecordType::Ptr
        | RecordType::Srv
        | RecordType::Other(_) => false,
    }
}

/// Whether a host name is an answer to a question for this type, as a CNAME record.
fn is_answered_by_cname(record_type: RecordType) -> bool {
    match record_type {
        RecordType::A | RecordType::Aaaa | RecordType::Any | RecordType::Cname => true,
        RecordType::Ns
        | RecordType::Soa
        | RecordType::Ptr
        | RecordType::Srv
        | RecordType::Other(_) => false,
    }
}

/// Returns the registered address as a name if it is a host name and not an IP address.
pub(crate) fn host_name(address: &[u8]) -> Option<Name> {
    match parse_address(address) {
        Some(_) => None,
        None => Name::parse(address).filter(|name| name.wire().len() > 1),
    }
}

/// Returns the host names among the addresses of service instances.
pub(crate) fn host_names<'a>(
    instances: &'a ServiceEndpoints,
    source: AnswerSource<'a>,
) -> impl Iterator<Item = Name> + 'a {
    let host_name = move |endpoint: &Endpoint| {
        host_name(endpoint.service.address_on(&endpoint.node, source.prefer_wan))
    };
    instances.endpoints.iter().filter_map(host_name)
}

impl Zone {
    /// Returns the answer for a name that doesn't exist.
    pub(crate) fn nx_domain(&self, query: Query<'_>) -> Message {
        let mut message = self.empty(query, ResponseCode::NxDomain);
        message.authority.push(self.soa_record(query.now));
        message
    }

    /// Returns an answer without records. If the question is for SOA, the authority section contains that record.
    pub(crate) fn empty(&self, query: Query<'_>, response_code: ResponseCode) -> Message {
        let mut message = Message::new(response_code);
        if query.record_type == RecordType::Soa {
            message.authority.push(self.soa_record(query.now));
        }
        message
    }

    /// Returns the answer for a name that exists but has no records of the requested type: NODATA (RFC 2308, section 2.2).
    pub(crate) fn no_data(&self, query: Query<'_>) -> Message {
        let mut message = Message::new(ResponseCode::NoError);
        message.authority.push(self.soa_record(query.now));
        message
    }

    /// Returns the answer for the domain itself: its SOA record, and the nodes of some servers as name servers.
    pub(crate) fn apex(&self, query: Query<'_>, servers: &ServiceEndpoints) -> Message {
        let mut message = Message::new(ResponseCode::NoError);
        let record = self.soa_record(query.now);
        if record.data.matches(query.record_type) {
            message.answers.push(Record { name: query.name.clone(), ..record });
        }
        for Endpoint { node, .. } in &servers.endpoints {
            let Some(target) = self.name(&node.name, "node", &self.datacenter) else {
                continue;
            };
            message.answers.push(Record {
                name: query.name.clone(),
                ttl: 0,
                data: RecordData::Ns(target.clone()),
            });
            if let Some(address) = parse_address(&node.address) {
                message.additional.push(Record {
                    name: target,
                    ttl: self.node_ttl,
                    data: RecordData::address(address),
                });
            }
        }
        if message.answers.is_empty() {
            return self.no_data(query);
        }
        message
    }

    /// Returns the answer for a node; NXDOMAIN if there is none.
    pub(crate) fn node(
        &self,
        query: Query<'_>,
        node: Option<&Node>,
        source: AnswerSource<'_>,
        chains: &CnameChains,
    ) -> Message {
        let Some(node) = node else {
            return self.nx_domain(query);
        };
        let mut message = self.empty(query, ResponseCode::NoError);
        let owner = Owner { name: query.name, ttl: self.node_ttl };
        let address = node.address(source.prefer_wan);
        owner.push_address(address, query.record_type, chains, &mut message.answers);
        message
    }

    /// Returns the answer for a name of the form `<hex>.addr`.
    pub(crate) fn address(&self, query: Query<'_>, address: IpAddr) -> Message {
        let data = RecordData::address(address);
        if !data.matches(query.record_type) {
            return self.no_data(query);
        }
        let mut message = Message::new(ResponseCode::NoError);
        message.answers.push(Record { name: query.name.clone(), ttl: self.node_ttl, data });
        message
    }

    /// Returns the answer for the reverse name of a node's address.
    pub(crate) fn ptr(&self, query: Query<'_>, node: &Node) -> Message {
        let mut message = Message::new(ResponseCode::NoError);
        let target = self.name(&node.name, "node", &self.datacenter);
        message.answers.extend(target.map(|target| Record {
            name: query.name.clone(),
            ttl: 0,
            data: RecordData::Ptr(target),
        }));
        message
    }

    /// Returns the answer for a service, with at most as many instances as fit.
    pub(crate) fn service(
        &self,
        query: Query<'_>,
        ttl: u32,
        instances: &ServiceEndpoints,
        source: AnswerSource<'_>,
        chains: &CnameChains,
    ) -> Message {
        if !instances.has_healthy {
            return self.nx_domain(query);
        }
        let mut entries: Vec<Entry> = Vec::with_capacity(instances.endpoints.len());
        for endpoint in &instances.endpoints {
            if query.record_type == RecordType::Srv {
                entries.extend(self.srv_entry(query.name, ttl, endpoint, source, chains));
                continue;
            }
            let owner = Owner { name: query.name, ttl };
            let address = endpoint.service.address_on(&endpoint.node, source.prefer_wan);
            let mut records = Vec::with_capacity(1);
            owner.push_address(address, query.record_type, chains, &mut records);
            entries.extend(records.into_iter().map(Entry::without_extra));
        }
        let mut message = self.empty(query, ResponseCode::NoError);
        // The bytes available for entries with uncompressed names. Over TCP only the size of the encoded message is limited.
        let mut available = None;
        if let Some(limit) = query.udp_limit {
            let authority: usize = message.authority.iter().map(Record::size).sum();
            let size = limit.size.saturating_sub(limit.overhead + authority);
            available = Some(size);
            let is_trimmed = trim(&mut entries, self.udp_answer_limit, size);
            message.is_truncated = is_trimmed && self.enable_truncate;
        }
        message.answers.reserve_exact(entries.len());
        message.additional.reserve_exact(entries.len());
        let size: usize = entries.iter().map(Entry::size).sum();
        for Entry { record, extra } in entries {
            message.answers.push(record);
            message.additional.extend(extra);
        }
        // The address of a node is repeated for each of its instances, if there is room: some clients, such as HAProxy, assign each additional record to only one answer.
        if available.is_some_and(|available| size > available) {
            message.dedup_additional();
        }
        if message.answers.is_empty() && !message.is_truncated {
            message.authority.push(self.soa_record(query.now));
        }
        message
    }

    /// Returns the SRV record of an instance, and the address records of its target.
    fn srv_entry(
        &self,
        name: &Name,
        ttl: u32,
        endpoint: &Endpoint,
        source: AnswerSource<'_>,
        chains: &CnameChains,
    ) -> Option<Entry> {
        let Endpoint { node, service, weight } = endpoint;
        let (_, port) = service.address_and_port(source.prefer_wan);
        let address = service.address_on(node, source.prefer_wan);
        let is_node_address = *address == node.address;
        let target = match parse_address(address) {
            Some(address) if !is_node_address => self.address_name(address, source.datacenter)?,
            // The original returns the node's name here, but the service isn't at that address.
            None if !is_node_address => host_name(address)?,
            _ => self.name(&node.name, "node", source.datacenter)?,
        };
        let mut extra = Vec::with_capacity(1);
        let owner = Owner { name: &target, ttl };
        match host_name(address) {
            // The target is the host name itself, so no CNAME record is needed.
            Some(host_name) if !is_node_address => {
                extra.extend(chains.get(&host_name.to_lowercase()).into_iter().flatten().cloned())
            }
            _ => owner.push_address(address, RecordType::Any, chains, &mut extra),
        }
        Some(Entry {
            record: Record {
                name: name.clone(),
                ttl,
                data: RecordData::Srv {
                    // Larger numbers can be registered; like the original, send the lower 16 bits.
                    port: u16::try_from(port & 0xffff).unwrap_or(0),
                    weight: weight.unwrap_or(1),
                    target,
                },
            },
            extra,
        })
    }

    /// Returns the name `<hex>.addr.<datacenter>.<domain>` of an address.
    fn address_name(&self, address: IpAddr, datacenter: &Text) -> Option<Name> {
        let mut digits = [0; 32];
        let mut write = |bytes: &[u8]| {
            const DIGITS: &[u8; 16] = b"0123456789abcdef";
            for (pair, byte) in digits.chunks_exact_mut(2).zip(bytes) {
                pair[0] = DIGITS[usize::from(byte >> 4)];
                pair[1] = DIGITS[usize::from(byte & 0xf)];
            }
            bytes.len() * 2
        };
        let length = match address {
            IpAddr::V4(address) => write(&address.octets()),
            IpAddr::V6(address) => write(&address.octets()),
        };
        self.name(&digits[..length], "addr", datacenter)
    }
}

/// The owner name and the TTL of records.
struct Owner<'a> {
    name: &'a Name,
    ttl: u32,
}

impl Owner<'_> {
    /// Appends the records of a registered address that have this type.
    fn push_address(
        &self,
        address: &[u8],
        record_type: RecordType,
        chains: &CnameChains,
        out: &mut Vec<Record>,
    ) {
        let Some(address) = parse_address(address) else {
            if is_answered_by_cname(record_type) {
                self.push_cname(address, chains, out);
            }
            return;
        };
        let data = RecordData::address(address);
        if data.matches(record_type) {
            out.push(self.record(data));
        }
    }

    /// Appends a CNAME record to a host name, and the host's resolved records.
    fn push_cname(&self, address: &[u8], chains: &CnameChains, out: &mut Vec<Record>) {
        let Some(target) = host_name(address) else {
            return;
        };
        let chain = chains.get(&target.to_lowercase());
        out.push(self.record(RecordData::Cname(target)));
        out.extend(chain.into_iter().flatten().cloned());
    }

    fn record(&self, data: RecordData) -> Record {
        Record { name: self.name.clone(), ttl: self.ttl, data }
    }
}

/// A record of the answer section, and the additional records that belong to it.
struct Entry {
    record: Record,
    extra: Vec<Record>,
}

impl Entry {
    fn without_extra(record: Record) -> Self {
        Self { record, extra: Vec::new() }
    }

    /// The encoded size without name compression, in bytes.
    fn size(&self) -> usize {
        self.record.size() + self.extra_size()
    }

    fn extra_size(&self) -> usize {
        self.extra.iter().map(Record::size).sum()
    }

    /// Whether both entries have the same additional records.
    fn shares_extra(&self, other: &Self) -> bool {
        let (one, other) = (self.extra.first(), other.extra.first());
        matches!((one, other), (Some(one), Some(other)) if one.name == other.name)
    }
}

/// Removes entries from the end until the rest fits, and returns whether any were removed.
///
/// Additional records that several entries share count once.
fn trim(entries: &mut Vec<Entry>, count_max: usize, available: usize) -> bool {
    let count = entries.len();
    entries.truncate(count_max);
    let mut size = 0;
    let mut fitting = 0;
    for (index, entry) in entries.iter().enumerate() {
        size += entry.record.size();
        if !entries[..index].iter().any(|before| before.shares_extra(entry)) {
            size += entry.extra_size();
        }
        if size > available {
            break;
        }
        fitting = index + 1;
    }
    entries.truncate(fitting);
    fitting < count
}
