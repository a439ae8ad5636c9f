//! Builds answers from catalog entries: which records they have, under which names, and how many fit.

mod metadata;
mod service;

use std::collections::BTreeMap;
use std::net::IpAddr;

use model::{AddressOwner, DualStack, Endpoint, Node, ServiceEndpoints, Text};

pub(crate) use self::service::host_names;
use crate::message::{Message, Record, RecordData, RecordType, ResponseCode};
use crate::name::Name;
use crate::zone::{UdpLimit, Zone};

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
    /// The address of the client, or that in its client subnet option.
    pub(crate) client: IpAddr,
}

/// The resolved records of host names that are registered as addresses, by the host name in lower case.
pub(crate) type CnameChains = BTreeMap<Name, Vec<Record>>;

/// The datacenter from which a node or service was read.
#[derive(Debug, Clone, Copy)]
pub(crate) struct AnswerSource<'a> {
    pub(crate) datacenter: &'a Text,
    /// Whether nodes are returned with their WAN address.
    pub(crate) prefer_wan: bool,
    /// The name of the port that SRV records have; `None` for the default one.
    pub(crate) port: Option<&'a Text>,
}

/// Returns the filter for service instances that have records of this type.
pub(crate) fn service_record_type(record_type: RecordType) -> model::RecordType {
    match record_type {
        RecordType::Srv => model::RecordType::Srv,
        RecordType::A => model::RecordType::A,
        RecordType::Aaaa => model::RecordType::Aaaa,
        RecordType::Any => model::RecordType::Any,
        RecordType::Cname => model::RecordType::Cname,
        RecordType::Ns
        | RecordType::Soa
        | RecordType::Ptr
        | RecordType::Txt
        | RecordType::Other(_) => model::RecordType::Other,
    }
}

/// Whether nodes have records of this type. For other types the answer is empty without a read from the catalog.
pub(crate) fn nodes_have(record_type: RecordType) -> bool {
    match record_type {
        RecordType::A | RecordType::Aaaa | RecordType::Txt | RecordType::Any => true,
        RecordType::Cname
        | RecordType::Ns
        | RecordType::Soa
        | RecordType::Ptr
        | RecordType::Srv
        | RecordType::Other(_) => false,
    }
}

/// Returns the target of the CNAME record that answers a question for this type, if there is one.
pub(crate) fn alias(addresses: DualStack<'_>, record_type: RecordType) -> Option<Name> {
    let host = addresses.host_for(service_record_type(record_type))?;
    Name::parse(host).filter(|name| name.wire().len() > 1)
}

impl Zone {
    /// Returns the answer for a name that doesn't exist.
    pub(crate) fn nx_domain(&self, query: Query<'_>) -> Message {
        Message { response_code: ResponseCode::NxDomain, ..self.no_data(query) }
    }

    /// Returns an answer without records. Only if the question is for SOA, the authority section contains that record.
    pub(crate) fn empty(&self, query: Query<'_>) -> Message {
        if query.record_type == RecordType::Soa {
            self.no_data(query)
        } else {
            Message::new(ResponseCode::NoError)
        }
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
        let zone = Owner { name: query.name, ttl: self.node_ttl };
        for Endpoint { node, .. } in &servers.endpoints {
            let Some(target) = self.name(&node.name, "node", &self.datacenter) else {
                continue;
            };
            let glue = Owner { name: &target, ttl: self.node_ttl };
            let addresses = DualStack::of_node(node, false);
            message.additional.extend(glue.addresses(addresses, RecordType::Any));
            let record = zone.record(RecordData::Ns(target));
            if record.data.matches(query.record_type) {
                message.answers.push(record);
            } else {
                message.authority.push(record);
            }
        }
        if message.answers.is_empty() {
            return self.no_data(query);
        }
        message
    }

    /// Returns the answer for a node: its addresses or its alias, and its metadata.
    pub(crate) fn node(
        &self,
        query: Query<'_>,
        node: &Node,
        source: AnswerSource<'_>,
        chains: &CnameChains,
    ) -> Message {
        let mut message = Message::new(ResponseCode::NoError);
        let owner = Owner { name: query.name, ttl: self.node_ttl };
        let addresses = DualStack::of_node(node, source.prefer_wan);
        match alias(addresses, query.record_type) {
            Some(target) => message.answers = owner.cname_chain(target, chains),
            None => message.answers.extend(owner.addresses(addresses, query.record_type)),
        }
        let metadata = || self.metadata(node).into_iter().map(|data| owner.record(data));
        if matches!(query.record_type, RecordType::Txt | RecordType::Any) {
            message.answers.extend(metadata());
        } else if self.additional_node_meta {
            message.additional.extend(metadata());
        }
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

    /// Returns the answer for the reverse name of the address of a node or a service.
    pub(crate) fn ptr(&self, query: Query<'_>, owner: &AddressOwner) -> Message {
        let mut message = Message::new(ResponseCode::NoError);
        let target = if owner.service.is_empty() {
            self.name(&owner.node, "node", &self.datacenter)
        } else {
            self.name(&owner.service, "service", &self.datacenter)
        };
        let reverse = Owner { name: query.name, ttl: 0 };
        message.answers.extend(target.map(|target| reverse.record(RecordData::Ptr(target))));
        message
    }
}

/// The owner name and the TTL of records.
#[derive(Clone, Copy)]
struct Owner<'a> {
    name: &'a Name,
    ttl: u32,
}

impl Owner<'_> {
    fn record(self, data: RecordData) -> Record {
        Record { name: self.name.clone(), ttl: self.ttl, data }
    }

    /// Returns the A and AAAA records that answer a question for this type.
    fn addresses(
        self,
        addresses: DualStack<'_>,
        record_type: RecordType,
    ) -> impl Iterator<Item = Record> {
        let ips = addresses.ips(service_record_type(record_type));
        ips.map(move |ip| self.record(RecordData::address(ip)))
    }

    /// Returns a CNAME record and the resolved records of its target. A loop ends where it returns to this name.
    fn cname_chain(self, target: Name, chains: &CnameChains) -> Vec<Record> {
        let chain = chains.get(&target.to_lowercase()).into_iter().flatten();
        let chain = chain.take_while(|record| !record.name.eq_ignore_case(self.name));
        [self.record(RecordData::Cname(target))].into_iter().chain(chain.cloned()).collect()
    }
}
