//! Resolves requests: names in the domain from the catalog, other names through the recursors.

mod batches;
mod find;
mod reads;

use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};
use std::time::{Instant, SystemTime, UNIX_EPOCH};

use futures::FutureExt;
use futures::future::{BoxFuture, join, join_all};
use gocompat::GoDuration;
use metrics::Counter;
use model::{DualStack, Error, QuerySource, ServiceEndpoints, ServiceLookup, Text};
use rpc::Cluster;
use rpc::copies::{Accepted, Interface};

use self::batches::Batches;
use self::reads::{REMOTE_TIMEOUT, Scope};
use crate::Config;
use crate::answer::{self, AnswerSource, CnameChains, Query};
use crate::found::Found;
use crate::lookup::{self, Lookup};
use crate::message::{
    self, Decoded, EncodeOptions, MESSAGE_MAX, Message, Question, Record, RecordType, Request,
    ResponseCode,
};
use crate::name::Name;
use crate::node_cache::NodeCache;
use crate::recurse::{self, Recursors};
use crate::server::{TokenSource, Transport};
use crate::timings::Timings;
use crate::zone::{UdpLimit, Zone};

/// The largest number of instances that are read for an answer over TCP. No message has room for more addresses.
const INSTANCES_MAX: usize = 4096;

/// The largest number of name servers of the domain.
const NAME_SERVERS_MAX: usize = 3;

/// The largest number of host names that are resolved for one request, including nested ones, so that CNAME loops end.
///
/// Further host names are returned without their addresses.
const HOSTS_MAX: usize = 16;

/// The largest number of addresses that are returned for one host name, as in Consul 0.7.1.
const HOST_ADDRESSES_MAX: usize = 5;

/// The largest number of aliases on the way from a host name to its addresses.
const HOST_ALIASES_MAX: usize = 16;

/// The types of questions that ask for a zone transfer: IXFR and AXFR.
const ZONE_TRANSFERS: [RecordType; 2] = [RecordType::Other(251), RecordType::Other(252)];

/// The service under which the servers are registered.
const SERVER_SERVICE: &str = "consul";

/// Answers DNS requests.
pub(crate) struct Resolver {
    zone: Zone,
    /// The zone of `alt_domain`.
    alt_zone: Option<Zone>,
    a_record_limit: usize,
    /// It enforces `max_stale`, and with `allow_stale` it accepts the agent's copies.
    cluster: Cluster,
    token: TokenSource,
    /// The empty text, which stands for the agent's datacenter in reads.
    local_datacenter: Text,
    /// The origin from which prepared queries sort by distance if they are near this agent.
    source: QuerySource,
    /// This agent as `node.datacenter`, for the sources of its local clients.
    agent_name: Text,
    only_passing: bool,
    allow_stale: bool,
    /// What it accepts from the agent's subscriptions, if it uses them.
    cache: Option<rpc::CacheControl>,
    recursors: Recursors,
    node_cache: NodeCache,
    batches: Batches,
    encode_options: EncodeOptions,
    /// The seed for the next shuffle.
    seed: AtomicU64,
    timings: Timings,
    stale_queries: Counter,
    /// When the log last said that the token hides a service.
    token_warned: locks::Mutex<Option<tokio::time::Instant>>,
    /// When it last said that no server could answer.
    outage_warned: locks::Mutex<Option<tokio::time::Instant>>,
}

/// Leaves out the token.
impl std::fmt::Debug for Resolver {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Resolver").field("zone", &self.zone).finish_non_exhaustive()
    }
}

/// The limits that all lookups of a request share.
struct RecursionLimits {
    /// The number of host names that may still be resolved.
    hosts: AtomicUsize,
    /// The deadline of reads that may involve other datacenters.
    deadline: tokio::time::Instant,
    /// Whether one of the lookups has used old data.
    is_stale: AtomicBool,
}

impl Resolver {
    pub(crate) fn new(config: Config, cluster: &Cluster, token: TokenSource) -> Self {
        let mut cluster = cluster.with_max_stale(config.max_stale);
        if config.allow_stale {
            let accepted = Accepted { interface: Interface::Dns, age_max: config.max_stale };
            cluster = cluster.accepting_copies(accepted);
        }
        let zone = Zone::new(&config);
        let node = config.node.to_str_lossy();
        Self {
            zone,
            alt_zone: config
                .alt_domain
                .clone()
                .map(|domain| Zone::new(&Config { domain, ..config.clone() })),
            a_record_limit: config.a_record_limit.unwrap_or(usize::MAX),
            cluster,
            local_datacenter: Text::default(),
            source: QuerySource {
                datacenter: config.datacenter.clone(),
                node: config.node.clone(),
                ..QuerySource::default()
            },
            agent_name: format!("{node}.{}", config.datacenter).into(),
            only_passing: config.only_passing,
            allow_stale: config.allow_stale,
            cache: config
                .use_cache
                .then(|| rpc::CacheControl { max_age: config.cache_max_age, ..Default::default() }),
            encode_options: EncodeOptions {
                recursion_available: !config.recursors.is_empty(),
                compression: !config.disable_compression,
            },
            seed: AtomicU64::new(config.seed),
            timings: Timings::new(&node),
            token_warned: locks::Mutex::default(),
            outage_warned: locks::Mutex::default(),
            stale_queries: metrics::counter!("consul.dns.stale_queries"),
            recursors: Recursors::new(
                config.recursors,
                config.shuffle_recursors,
                config.recursor_timeout,
            ),
            node_cache: NodeCache::default(),
            batches: Batches::default(),
            token,
        }
    }

    /// Answers a message from a client.
    pub(crate) fn respond(
        self: &Arc<Self>,
        bytes: &[u8],
        transport: Transport,
        peer: SocketAddr,
    ) -> Response {
        match message::decode(bytes) {
            Decoded::Dropped => Response::None,
            Decoded::Invalid { id, opcode, recursion_desired, response_code } => {
                let answer = message::encode_invalid(id, opcode, recursion_desired, response_code);
                Response::Ready(answer)
            }
            Decoded::Request(request) => {
                let resolver = Arc::clone(self);
                let source = rpc::Source::of_client(&self.agent_name, Some(peer.ip()));
                let answer = async move { resolver.answer(request, transport, peer).await };
                Response::Pending(Box::pin(rpc::with_source(source, answer)))
            }
        }
    }

    async fn answer(&self, request: Request, transport: Transport, peer: SocketAddr) -> Vec<u8> {
        let start = Instant::now();
        let udp_limit = (transport == Transport::Udp).then(|| self.zone.udp_limit(&request));
        let limit = udp_limit.map_or(MESSAGE_MAX, |limit| limit.size);
        let encode = |message| message::encode(&request, message, self.encode_options, limit);
        let Some(question) = &request.question else {
            return encode(not_authoritative(ResponseCode::ServFail));
        };
        if request.edns.is_some_and(|edns| edns.version > 0) {
            return encode(not_authoritative(ResponseCode::BadVers));
        }
        let zone = self.zone_of(&question.name);
        let lookup = lookup::parse(&question.name, &zone.domain);
        let subnet = request.edns.and_then(|edns| edns.subnet);
        let query = Query {
            name: &question.name,
            record_type: question.record_type,
            udp_limit,
            now: now(),
            client: subnet.map_or(peer.ip(), |subnet| subnet.address).to_canonical(),
        };
        let bytes = match lookup {
            Lookup::External => self.forward(&request, question, transport).await,
            lookup @ (Lookup::Reverse(_) | Lookup::ReverseNetwork(_)) => {
                let bytes = match self.reverse(query, &lookup).await {
                    Some(message) => encode(message),
                    None => self.forward(&request, question, transport).await,
                };
                self.timings.record_reverse(question.record_type.code(), milliseconds(start));
                bytes
            }
            _ if ZONE_TRANSFERS.contains(&query.record_type) => {
                encode(Message::new(ResponseCode::NotImp))
            }
            lookup => {
                let deadline = tokio::time::Instant::now() + REMOTE_TIMEOUT;
                let (hosts, is_stale) = (AtomicUsize::new(HOSTS_MAX), AtomicBool::new(false));
                let limits = RecursionLimits { hosts, deadline, is_stale };
                let mut message = self.resolve(query, lookup, &limits).await;
                if limits.is_stale.load(Ordering::Relaxed) {
                    message.is_stale = true;
                    self.stale_queries.increment(1);
                }
                let bytes = encode(message);
                self.timings.record_domain(question.record_type.code(), milliseconds(start));
                bytes
            }
        };
        tracing::debug!(
            "request for {{{} {} {}}} ({}) from client {peer} ({transport})",
            question.name,
            question.record_type.code(),
            question.class,
            GoDuration(i64::try_from(start.elapsed().as_nanos()).unwrap_or(i64::MAX)),
        );
        bytes
    }

    /// Forwards a request to the recursors; the answer is SERVFAIL if none of them answers.
    async fn forward(
        &self,
        request: &Request,
        question: &Question,
        transport: Transport,
    ) -> Vec<u8> {
        let failed = |code, recursion_available| {
            let options = EncodeOptions { recursion_available, ..self.encode_options };
            message::encode(request, not_authoritative(code), options, MESSAGE_MAX)
        };
        if self.recursors.is_empty() {
            // As in Consul 0.7.1, the RA bit is set for reverse names even without recursors.
            let is_reverse = question.name.labels().last() == Some(b"arpa");
            let code = if is_reverse { ResponseCode::ServFail } else { ResponseCode::Refused };
            return failed(code, is_reverse);
        }
        let Some(mut answer) = self.recursors.forward(request, question, transport).await else {
            return failed(ResponseCode::ServFail, true);
        };
        // Set the RA bit.
        answer[3] |= 0x80;
        if transport == Transport::Udp
            && answer.len() > request.udp_payload_max().min(recurse::UDP_ANSWER_MAX)
        {
            return self.truncated(request, &answer);
        }
        answer
    }

    /// Returns an empty answer with the TC bit in place of a recursor's answer that is too long for UDP.
    fn truncated(&self, request: &Request, answer: &[u8]) -> Vec<u8> {
        let mut message = not_authoritative(ResponseCode::NoError);
        message.is_truncated = true;
        // Without the DO bit the answer has an OPT record: the recursor supports EDNS, and may send signatures over TCP.
        let mut request = request.clone();
        if let Some(edns) = &mut request.edns {
            edns.dnssec_ok = false;
        }
        let mut bytes = message::encode(&request, message, self.encode_options, MESSAGE_MAX);
        bytes[3] = answer[3];
        bytes
    }

    /// Answers a question for a reverse name; `None` if no node or service has such an address, or the catalog can't be read.
    async fn reverse(&self, query: Query<'_>, lookup: &Lookup) -> Option<Message> {
        // Most reverse names aren't those of nodes, so errors are ignored: the recursors are asked even if no server answers.
        match lookup {
            Lookup::Reverse(Some(address)) => {
                Some(self.zone.ptr(query, &self.owner_of(*address).await?))
            }
            Lookup::ReverseNetwork(network) => {
                let has_owner = self.has_owner_in(*network).await;
                // The SOA record of the domain doesn't apply to reverse names.
                has_owner.then(|| Message::new(ResponseCode::NoError))
            }
            _ => None,
        }
    }

    /// Answers a question for a name in the domain; SERVFAIL if the catalog can't be read.
    fn resolve<'a>(
        &'a self,
        query: Query<'a>,
        lookup: Lookup,
        limits: &'a RecursionLimits,
    ) -> BoxFuture<'a, Message> {
        self.try_resolve(query, lookup, limits)
            .map(|message| message.unwrap_or_else(|_| Message::new(ResponseCode::ServFail)))
            .boxed()
    }

    async fn try_resolve(
        &self,
        query: Query<'_>,
        lookup: Lookup,
        limits: &RecursionLimits,
    ) -> Result<Message, Error> {
        let zone = self.zone_of(query.name);
        Ok(match &lookup {
            Lookup::Apex => match query.record_type {
                RecordType::Ns => zone.apex(query, &self.servers(limits).await?),
                RecordType::Any | RecordType::Soa => {
                    zone.apex(query, &self.servers(limits).await.unwrap_or_default())
                }
                RecordType::A
                | RecordType::Aaaa
                | RecordType::Cname
                | RecordType::Ptr
                | RecordType::Txt
                | RecordType::Srv
                | RecordType::Other(_) => zone.apex(query, &ServiceEndpoints::default()),
            },
            Lookup::EmptyNonTerminal { datacenter } => {
                let exists = self.has_datacenter(self.scope(datacenter.as_ref(), limits)).await?;
                if exists { zone.no_data(query) } else { zone.nx_domain(query) }
            }
            // Like Consul 0.7.1, return an empty answer for these types even if the node doesn't exist.
            Lookup::Node { .. } if !answer::nodes_have(query.record_type) => zone.empty(query),
            Lookup::Node { name, datacenter }
            | Lookup::Service { name, datacenter, .. }
            | Lookup::PreparedQuery { name, datacenter } => {
                let mut scope = self.scope(datacenter.as_ref(), limits);
                if self.allow_stale && matches!(lookup, Lookup::PreparedQuery { .. }) {
                    // The server limits one failover, but a result that is too stale causes a second one.
                    scope.deadline = Some(limits.deadline);
                }
                let found = self.find(query, &lookup, scope).await?;
                let mut query = query;
                if limits.is_stale.load(Ordering::Relaxed) {
                    query.udp_limit = query.udp_limit.map(UdpLimit::with_extended_error);
                }
                let port =
                    if let Lookup::Service { port, .. } = &lookup { port.as_ref() } else { None };
                let source = AnswerSource { port, ..self.source(datacenter.as_ref()) };
                match found {
                    Some(found) => self.answer_with(query, name, &found, source, limits).await,
                    None => zone.nx_domain(query),
                }
            }
            Lookup::Address(address) => zone.address(query, *address),
            Lookup::NoSuchName => zone.nx_domain(query),
            Lookup::Reverse(_) | Lookup::ReverseNetwork(_) | Lookup::External => {
                Message::new(ResponseCode::ServFail)
            }
        })
    }

    /// Builds the answer for the name of a node, a service or a prepared query that exists.
    async fn answer_with(
        &self,
        query: Query<'_>,
        name: &Text,
        found: &Found,
        source: AnswerSource<'_>,
        limits: &RecursionLimits,
    ) -> Message {
        let zone = self.zone_of(query.name);
        let (source, ttl) = match found {
            Found::EmptyNonTerminal => return zone.no_data(query),
            Found::Node(node) => {
                let addresses = DualStack::of_node(node, source.prefer_wan);
                let host_name = answer::alias(addresses, query.record_type);
                let chains = self.resolve_hosts(host_name, query, limits).await;
                return zone.node(query, node, source, &chains);
            }
            Found::Service(_) => (source, zone.service_ttl(name)),
            Found::Query(result) => (self.source(Some(&result.datacenter)), zone.query_ttl(result)),
        };
        let Some(instances) = found.instances() else {
            return Message::new(ResponseCode::ServFail);
        };
        let host_names = answer::host_names(query, instances, source);
        let chains = self.resolve_hosts(host_names, query, limits).await;
        let message = zone.service(query, ttl, instances, source, &chains);
        // The result doesn't tell whether the query sorts by the distance from the client.
        Message { depends_on_client: matches!(found, Found::Query(_)), ..message }
    }

    /// The largest number of instances to read from the catalog.
    fn limit(&self, query: Query<'_>) -> usize {
        let fitting = match query.udp_limit {
            // One more shows whether the answer is incomplete.
            Some(limit) => limit.answers + usize::from(self.zone.enable_truncate),
            None => INSTANCES_MAX,
        };
        if query.record_type == RecordType::Srv {
            fitting
        } else {
            fitting.min(self.a_record_limit)
        }
    }

    /// Returns the zone with the longest domain that contains the name, or else the main one.
    fn zone_of(&self, name: &Name) -> &Zone {
        let main = &self.zone;
        let is_closer = |alt: &&Zone| {
            name.is_in(&alt.domain) && (alt.domain.is_in(&main.domain) || !name.is_in(&main.domain))
        };
        self.alt_zone.as_ref().filter(is_closer).unwrap_or(main)
    }

    /// Returns some of the servers, which are the name servers of the domain.
    async fn servers(&self, limits: &RecursionLimits) -> Result<ServiceEndpoints, Error> {
        let request = ServiceLookup {
            service: Text::from(SERVER_SERVICE),
            tag: None,
            only_passing: false,
            record_type: model::RecordType::Srv,
            prefer_wan: false,
            limit: NAME_SERVERS_MAX,
            seed: self.next_seed(),
            port: None,
        };
        self.read_service(request, self.scope(None, limits)).await
    }

    /// Returns the scope of reads in a datacenter. Local reads have no deadline, so that they outlast an election.
    fn scope<'a>(&self, datacenter: Option<&'a Text>, limits: &'a RecursionLimits) -> Scope<'a> {
        let is_remote = datacenter.is_some_and(|name| *name != self.zone.datacenter);
        let deadline = is_remote.then_some(limits.deadline);
        Scope { datacenter, deadline, is_stale: Some(&limits.is_stale) }
    }

    /// Returns the datacenter from which an answer comes, and whether it needs WAN addresses.
    fn source<'a>(&'a self, datacenter: Option<&'a Text>) -> AnswerSource<'a> {
        let datacenter = datacenter.unwrap_or(&self.zone.datacenter);
        AnswerSource {
            datacenter,
            prefer_wan: self.zone.translate_wan_addrs && *datacenter != self.zone.datacenter,
            port: None,
        }
    }

    /// Resolves host names within the limits. The result is empty if answers of this type don't include their records.
    async fn resolve_hosts(
        &self,
        host_names: impl IntoIterator<Item = Name>,
        query: Query<'_>,
        limits: &RecursionLimits,
    ) -> CnameChains {
        let record_type = match query.record_type {
            RecordType::A | RecordType::Aaaa => query.record_type,
            RecordType::Any | RecordType::Srv => RecordType::Any,
            RecordType::Cname
            | RecordType::Ns
            | RecordType::Soa
            | RecordType::Ptr
            | RecordType::Txt
            | RecordType::Other(_) => return CnameChains::new(),
        };
        let mut names: Vec<Name> = Vec::new();
        for host_name in host_names {
            if !names.iter().any(|known| known.eq_ignore_case(&host_name)) && limits.try_take() {
                names.push(host_name);
            }
        }
        if names.is_empty() {
            return CnameChains::new();
        }
        let hosts =
            names.iter().map(|name| self.resolve_host(name, record_type, query.client, limits));
        let chains = join_all(hosts).await;
        names.iter().map(Name::to_lowercase).zip(chains).collect()
    }

    /// Resolves a host name to its address records of this type, or of both types for [`RecordType::Any`], and the CNAME records on the way.
    async fn resolve_host(
        &self,
        host_name: &Name,
        record_type: RecordType,
        client: IpAddr,
        limits: &RecursionLimits,
    ) -> Vec<Record> {
        let domain = &self.zone_of(host_name).domain;
        if host_name.is_in(domain) {
            let query = Query {
                name: host_name,
                record_type,
                udp_limit: Some(UdpLimit {
                    size: message::UDP_PAYLOAD_DEFAULT,
                    overhead: message::HEADER_SIZE + host_name.wire().len() + 4,
                    answers: HOST_ADDRESSES_MAX,
                    counts_compression: false,
                }),
                now: now(),
                client,
            };
            let lookup = lookup::parse(host_name, domain);
            let mut answers = self.resolve(query, lookup, limits).await.answers;
            // The domain itself also has SOA and NS records, and nodes have TXT records.
            answers.retain(|record| record.data.is_address_or_cname());
            return limit_chain(answers);
        }
        if self.recursors.is_empty() {
            return Vec::new();
        }
        if record_type != RecordType::Any {
            return self.external_addresses(host_name, record_type).await;
        }
        let (mut records, others) = join(
            self.external_addresses(host_name, RecordType::A),
            self.external_addresses(host_name, RecordType::Aaaa),
        )
        .await;
        for record in others {
            if !records.contains(&record) {
                records.push(record);
            }
        }
        records
    }

    /// Resolves a host name outside the domain through the recursors.
    async fn external_addresses(&self, host_name: &Name, record_type: RecordType) -> Vec<Record> {
        let question = Question { name: host_name.clone(), record_type, class: 1 };
        let request = Request {
            id: 0,
            recursion_desired: true,
            checking_disabled: false,
            authentic_data: false,
            question: None,
            edns: None,
        };
        match self.recursors.forward(&request, &question, Transport::Udp).await {
            Some(answer) => limit_chain(message::decode_answers(&answer)),
            None => Vec::new(),
        }
    }

    fn next_seed(&self) -> u64 {
        // Any odd number would do, since the generator mixes its seed.
        const STEP: u64 = 0xd134_2543_de82_ef95;
        self.seed.fetch_add(STEP, Ordering::Relaxed)
    }
}

/// Bounds the records of a host name. Aliases count apart, so that they don't take the place of addresses.
fn limit_chain(mut records: Vec<Record>) -> Vec<Record> {
    let (mut aliases, mut addresses) = (0..HOST_ALIASES_MAX, 0..HOST_ADDRESSES_MAX);
    records
        .retain(|it| if it.data.is_cname() { aliases.next() } else { addresses.next() }.is_some());
    records
}

impl RecursionLimits {
    /// Takes one host name from the limit; returns `false` if it is used up.
    fn try_take(&self) -> bool {
        let decrement = |left: usize| left.checked_sub(1);
        let taken = self.hosts.try_update(Ordering::Relaxed, Ordering::Relaxed, decrement);
        taken.is_ok()
    }
}

/// The reaction to a message from a client.
pub(crate) enum Response {
    /// The message is dropped.
    None,
    /// The answer is complete.
    Ready(Vec<u8>),
    /// The answer needs reads from the catalog or recursors.
    Pending(BoxFuture<'static, Vec<u8>>),
}

/// Returns an answer without the AA bit and without records.
fn not_authoritative(response_code: ResponseCode) -> Message {
    Message { is_authoritative: false, ..Message::new(response_code) }
}

/// Returns the seconds since 1970, or 0 if the clock is before that.
fn now() -> u64 {
    let since = SystemTime::now().duration_since(UNIX_EPOCH);
    since.map_or(0, |since| since.as_secs())
}

fn milliseconds(since: Instant) -> f64 {
    since.elapsed().as_secs_f64() * 1000.0
}
