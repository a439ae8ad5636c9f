//! A mock cluster with an in-memory catalog.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use locks::Mutex;
use model::{
    AddressOwner, Command, CommandResponse, DualStack, Endpoint, Error, ExecuteOptions, NodeLookup,
    Operation, OperationResponse, PreparedQuery, QueryExecute, QueryInstances, QueryResult,
    ReadRequest, ReadResponse, RecordType, ResultDetail, Service, ServiceEndpoints, ServiceLookup,
    Text, TextMap, parse_address,
};
use rpc::{
    Backend, ByteStream, Cluster, Meta, OperateOptions, ReadOptions, RestoreOptions,
    RestoreSummary, SaveOptions, SnapshotStream, WithMeta, WriteOptions,
};

#[derive(Debug, Clone, Default)]
pub(crate) struct Catalog(Arc<Mutex<State>>);

#[derive(Debug, Default)]
pub(crate) struct State {
    pub(crate) nodes: Vec<Arc<model::Node>>,
    pub(crate) instances: Vec<(Endpoint, &'static str)>,
    queries: Vec<Query>,
    /// How far the index of all responses is above 1.
    pub(crate) index: u64,
    /// The staleness that followers report.
    pub(crate) last_contact: Duration,
    /// What each miss says about the names below it; `None` as with HashiCorp's servers.
    pub(crate) has_names_below: Option<bool>,
    /// Whether all reads fail.
    pub(crate) is_down: bool,
    /// The error with which the servers refuse all reads.
    pub(crate) refusal: Option<Error>,
    /// Whether reads are pending when first polled.
    pub(crate) is_slow: bool,
    /// How long reads take. Only tests with `start_paused` may set it.
    pub(crate) latency: Duration,
    pub(crate) requests: Vec<(ReadRequest, ReadOptions)>,
}

/// A prepared query: its name, service and TTL, and the datacenter that it fails over to, if any.
#[derive(Debug, Clone, Copy)]
struct Query {
    name: &'static str,
    service: &'static str,
    ttl: &'static str,
    failover_datacenter: &'static str,
}

impl Catalog {
    pub(crate) fn query(
        &self,
        name: &'static str,
        service: &'static str,
        ttl: &'static str,
        failover_datacenter: &'static str,
    ) -> &Self {
        self.state().queries.push(Query { name, service, ttl, failover_datacenter });
        self
    }

    pub(crate) fn cluster(&self) -> Cluster {
        Cluster::new(self.clone())
    }

    pub(crate) fn state(&self) -> locks::MutexGuard<'_, State> {
        self.0.lock()
    }

    pub(crate) fn node(&self, name: &str, address: &str) -> &Self {
        self.node_with(name, address, None)
    }

    pub(crate) fn node_with(&self, name: &str, address: &str, wan: Option<&str>) -> &Self {
        self.state().nodes.push(Arc::new(model::Node {
            name: Text::from(name),
            address: Text::from(address),
            tagged_addresses: wan.map(|wan| TextMap::from([("wan".into(), wan.into())])),
            ..model::Node::default()
        }));
        self
    }

    /// Changes the node that was added last.
    pub(crate) fn edit_node(&self, edit: impl FnOnce(&mut model::Node)) -> &Self {
        edit(Arc::make_mut(self.state().nodes.last_mut().unwrap()));
        self
    }

    /// Adds an instance to a node. Tags follow the name after commas, and the address may be empty.
    pub(crate) fn service(&self, node: &str, name: &str, address: &str, port: i64) -> &Self {
        self.service_with_status("passing", node, name, address, port)
    }

    pub(crate) fn service_with_status(
        &self,
        status: &'static str,
        node: &str,
        name: &str,
        address: &str,
        port: i64,
    ) -> &Self {
        let mut state = self.state();
        let on = state.nodes.iter().find(|it| it.name == node).cloned();
        let mut words = name.split(',');
        let name = Text::from(words.next().unwrap());
        let service = Service {
            id: name.clone(),
            name,
            tags: Some(words.map(Text::from).collect()),
            address: Text::from(address),
            port,
            ..Service::default()
        };
        let placement = Endpoint::new(on.unwrap(), Arc::new(service), true);
        state.instances.push((placement, status));
        drop(state);
        self
    }
}

impl State {
    fn answer(&self, question: &ReadRequest, options: &ReadOptions) -> Result<ReadResponse, Error> {
        if self.is_down {
            return Err(Error::NoLeader);
        }
        if let Some(refusal) = &self.refusal {
            return Err(refusal.clone());
        }
        if !options.datacenter.is_empty()
            && !["dc1", "dc2"].iter().any(|dc| options.datacenter == *dc)
        {
            return Err(Error::NoPath);
        }
        Ok(match question {
            ReadRequest::ReverseLookup(range) => {
                let nodes = self.nodes.iter().map(|it| (&it.address, &it.name, Text::default()));
                let services = self.instances.iter();
                let services = services
                    .map(|(it, _)| (&it.service.address, &it.node.name, it.service.name.clone()));
                let owner = nodes.chain(services).find(|(address, ..)| {
                    parse_address(address)
                        .is_some_and(|it| (range.first..=range.last).contains(&it))
                });
                let owner =
                    owner.map(|(_, node, service)| AddressOwner { node: node.clone(), service });
                ReadResponse::ReverseLookup(owner)
            }
            ReadRequest::NodeLookup(NodeLookup { node }) => {
                let mut nodes = self.nodes.iter();
                ReadResponse::NodeLookup(nodes.find(|it| it.name.to_lowercase() == *node).cloned())
            }
            ReadRequest::AddressLookup(question) => {
                let mut nodes = self.nodes.iter();
                let has_address =
                    |it: &&Arc<model::Node>| parse_address(&it.address) == Some(question.address);
                ReadResponse::AddressLookup(nodes.find(has_address).cloned())
            }
            ReadRequest::ServiceLookup(question) => {
                ReadResponse::ServiceLookup(self.pick(question))
            }
            ReadRequest::CatalogNodes(_) => ReadResponse::CatalogNodes(self.nodes.clone()),
            ReadRequest::QueryList(_) => {
                let query = |it: &Query| {
                    Arc::new(PreparedQuery {
                        name: Text::from(it.name),
                        ..PreparedQuery::default()
                    })
                };
                ReadResponse::QueryList(self.queries.iter().map(query).collect())
            }
            ReadRequest::QueryExecute(question) => {
                ReadResponse::QueryExecute(self.execute(question))
            }
            // None of the queries has conditions.
            ReadRequest::QueryExplain(_) => {
                ReadResponse::QueryExplain(Ok(model::ExplainedQuery(Arc::default())))
            }
            other => panic!("unexpected request: {other:?}"),
        })
    }

    /// Executes a prepared query. Instances are in catalog order, not sorted by distance.
    fn execute(&self, question: &QueryExecute) -> Result<QueryResult, Error> {
        let mut queries = self.queries.iter();
        let unknown = Query { name: "", service: "-", ttl: "", failover_datacenter: "" };
        let query = queries.find(|it| question.query == *it.name);
        let query = query.or(self.has_names_below.map(|_| &unknown));
        let query = query.ok_or_else(|| Error::NotFound("Query not found".to_owned()))?;
        if query.service.is_empty() {
            return Err(Error::invalid("a template that can't be filled in"));
        }
        let ExecuteOptions { datacenter, source, limit, detail: portion, seed } = &question.options;
        let ResultDetail::Endpoints { record_type: shown, translate_wan: translates_wan, .. } =
            *portion
        else {
            panic!("names show places");
        };
        let datacenter = match query.failover_datacenter {
            "" => datacenter.clone(),
            failover_datacenter => Text::from(failover_datacenter),
        };
        let lookup = ServiceLookup {
            service: Text::from(query.service).to_lowercase(),
            tag: None,
            only_passing: false,
            record_type: shown,
            prefer_wan: translates_wan && datacenter != source.datacenter,
            limit: *limit,
            seed: *seed,
            port: None,
        };
        Ok(QueryResult {
            service: Text::from(query.service),
            dns_ttl: Text::from(query.ttl),
            failovers: u64::from(!query.failover_datacenter.is_empty()),
            instances: QueryInstances::Endpoints(self.pick(&lookup)),
            datacenter,
        })
    }

    fn pick(&self, question: &ServiceLookup) -> ServiceEndpoints {
        let mut seen = BTreeSet::new();
        let mut answer = ServiceEndpoints::default();
        for (placement, status) in &self.instances {
            let service = &placement.service;
            let has_tag =
                |tag: &Text| service.tags.iter().flatten().any(|it| it.to_lowercase() == *tag);
            if service.name.to_lowercase() != question.service
                || *status == "critical"
                || (question.only_passing && *status != "passing")
                || !question.tag.as_ref().is_none_or(has_tag)
                || service.port_number(question.port.as_ref(), false).is_none()
            {
                continue;
            }
            answer.has_healthy = true;
            // Like servers below level 5, it selects host names beside addresses.
            let addresses = DualStack::of_instance(&placement.node, service, question.prefer_wan);
            let fits = addresses.ips(question.record_type).count() > 0
                || addresses.host_for(question.record_type).is_some();
            let look = match question.record_type {
                RecordType::Srv => {
                    format!("{} {addresses:?} {}", placement.node.name, service.port)
                }
                _ => format!("{addresses:?}"),
            };
            if fits && answer.endpoints.len() < question.limit && seen.insert(look) {
                answer.endpoints.push(placement.clone());
            }
        }
        answer.has_names_below = self.has_names_below.filter(|_| !answer.has_healthy);
        answer
    }
}

impl Backend for Catalog {
    fn read(
        &self,
        question: ReadRequest,
        options: ReadOptions,
    ) -> BoxFuture<'static, Result<WithMeta<ReadResponse>, Error>> {
        let catalog = self.clone();
        Box::pin(async move {
            if catalog.state().is_slow {
                tokio::task::yield_now().await;
            }
            let latency = catalog.state().latency;
            if !latency.is_zero() {
                tokio::time::sleep(latency).await;
            }
            let mut state = catalog.state();
            let is_stale = options.consistency == rpc::Consistency::Stale;
            let answer = state.answer(&question, &options);
            let meta = Meta {
                index: 1 + state.index,
                last_contact: if is_stale { state.last_contact } else { Duration::ZERO },
                known_leader: true,
                ..Meta::default()
            };
            state.requests.push((question, options));
            answer.map(|answer| WithMeta { response: answer, meta })
        })
    }

    fn write(
        &self,
        _: Command,
        _: WriteOptions,
    ) -> BoxFuture<'static, Result<CommandResponse, Error>> {
        unreachable!("names are only read")
    }

    fn save(&self, _: SaveOptions) -> BoxFuture<'static, Result<SnapshotStream, Error>> {
        unreachable!("names are only read")
    }

    fn restore(
        &self,
        _: RestoreOptions,
        _: ByteStream,
    ) -> BoxFuture<'static, Result<RestoreSummary, Error>> {
        unreachable!("names are only read")
    }

    fn operate(
        &self,
        operation: Operation,
        _: OperateOptions,
    ) -> BoxFuture<'static, Result<OperationResponse, Error>> {
        assert_eq!(operation, Operation::Datacenters);
        Box::pin(async { Ok(OperationResponse::Datacenters(vec!["dc1".into(), "dc2".into()])) })
    }
}
