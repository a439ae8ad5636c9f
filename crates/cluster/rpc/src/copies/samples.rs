//! The instances behind a DNS name.
//!
//! A lookup gets only as many instances as fit into its answer, and only those with records of its type. Following the whole
//! list would cost each agent every change of a large service. So the copy has the rows of the last lookups, newest first, and
//! of one *completion*: a lookup in the background that asks for every kind of address, and for some rows to spare.

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use model::{
    DualStack, Endpoint, Index, QueryInstances, QueryResult, QueryService, ReadRequest,
    ReadResponse, RecordType, ResultDetail, ServiceEndpoints, Shuffle, Text,
};
use serde::{Deserialize, Serialize};

use super::table::{RECENT, Stamp};
use super::{age, size};

/// The most samples of one name.
const SAMPLES_MAX: usize = 8;

/// The instances that a completion asks for.
const COMPLETION_ROWS: usize = 32;

/// The least time between two completions of a name.
const COMPLETION_INTERVAL: Duration = Duration::from_secs(60);

/// What a lookup asks the servers to select. The tags here and below are those of the file.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Selection {
    #[serde(rename = "1")]
    record_type: RecordType,
    #[serde(rename = "2")]
    limit: usize,
}

impl Selection {
    /// Returns that of a lookup of a service or of a prepared query.
    pub(super) fn of(request: &ReadRequest) -> Option<Self> {
        match request {
            ReadRequest::ServiceLookup(lookup) => {
                Some(Self { record_type: lookup.record_type, limit: lookup.limit })
            }
            ReadRequest::QueryExecute(execute) => match execute.options.detail {
                ResultDetail::Endpoints { record_type, .. } => {
                    Some(Self { record_type, limit: execute.options.limit })
                }
                ResultDetail::Full => None,
            },
            _ => None,
        }
    }

    /// Returns the same lookup with this selection.
    pub(super) fn applied_to(self, request: &ReadRequest) -> ReadRequest {
        let mut request = request.clone();
        if let ReadRequest::ServiceLookup(lookup) = &mut request {
            (lookup.record_type, lookup.limit) = (self.record_type, self.limit);
        }
        if let ReadRequest::QueryExecute(execute) = &mut request
            && let ResultDetail::Endpoints { record_type, .. } = &mut execute.options.detail
        {
            (*record_type, execute.options.limit) = (self.record_type, self.limit);
        }
        request
    }

    /// That of a completion. Each instance has an SRV record.
    pub(super) const COMPLETION: Self =
        Self { record_type: RecordType::Srv, limit: COMPLETION_ROWS };

    /// That of all instances.
    pub(super) const ALL: Self = Self { record_type: RecordType::Srv, limit: usize::MAX };

    /// Returns one with rows to spare.
    pub(super) fn wider(self) -> Self {
        Self { limit: self.limit.saturating_add(COMPLETION_ROWS), ..self }
    }
}

/// The rows of one lookup.
#[derive(Serialize, Deserialize)]
struct Sample {
    #[serde(rename = "1")]
    selection: Selection,
    #[serde(rename = "2")]
    endpoints: Vec<Endpoint>,
    #[serde(rename = "3")]
    index: Index,
    #[serde(rename = "4")]
    time: u64,
    /// Their memory; 0 in a sample from the file, which is measured when it is asked for.
    #[serde(skip)]
    bytes: usize,
}

impl Sample {
    /// Whether it has all instances with records of its type.
    fn is_complete(&self) -> bool {
        self.endpoints.len() < self.selection.limit
    }

    /// Whether it has all that the servers would have selected.
    fn covers(&self, other: Selection) -> bool {
        let Selection { record_type, limit } = self.selection;
        if record_type == other.record_type {
            limit >= other.limit || self.is_complete()
        } else {
            record_type == RecordType::Srv && self.is_complete()
        }
    }
}

/// What a prepared query has said beside its instances.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
struct QueryHead {
    #[serde(rename = "1")]
    service: Text,
    #[serde(rename = "2")]
    dns_ttl: Text,
    #[serde(rename = "3")]
    datacenter: Text,
}

/// The copy of a name.
#[derive(Clone, Serialize, Deserialize)]
pub(super) struct Samples {
    /// The oldest first. A name that only has names below it has none.
    #[serde(rename = "1")]
    all: Vec<Arc<Sample>>,
    /// Whether the instances were selected by their WAN addresses.
    #[serde(rename = "2")]
    prefer_wan: bool,
    #[serde(rename = "3")]
    query: Option<QueryHead>,
    /// What the prepared query asks of an instance, if the token may read that.
    #[serde(rename = "4")]
    pub(super) conditions: Option<Arc<QueryService>>,
    /// When its last completion was sent.
    #[serde(skip)]
    completed: u64,
}

/// The instances in a response to a lookup, with the rest of a prepared query's result.
pub(super) fn instances(
    response: &ReadResponse,
) -> Option<(&ServiceEndpoints, Option<&QueryResult>)> {
    match response {
        ReadResponse::ServiceLookup(found) => Some((found, None)),
        ReadResponse::QueryExecute(Ok(result)) => match &result.instances {
            QueryInstances::Endpoints(found) => Some((found, Some(result))),
            QueryInstances::Full(_) => None,
        },
        _ => None,
    }
}

impl Samples {
    /// Returns the copy after a lookup; `None` if the name doesn't exist. It keeps those `earlier` rows that may still be true.
    pub(super) fn after(
        earlier: Option<&Self>,
        request: &ReadRequest,
        response: &ReadResponse,
        stamp: Stamp,
    ) -> Option<Self> {
        let (selection, (found, result)) = (Selection::of(request)?, instances(response)?);
        let query = result.map(|result| QueryHead {
            service: result.service.clone(),
            dns_ttl: result.dns_ttl.clone(),
            datacenter: result.datacenter.clone(),
        });
        let prefer_wan = prefers_wan(request, result);
        let mut samples =
            Self { all: Vec::new(), prefer_wan, query, conditions: None, completed: 0 };
        if !found.has_healthy {
            return (found.has_names_below == Some(true)).then_some(samples);
        }
        let earlier = earlier.filter(|it| it.prefer_wan == prefer_wan && it.query == samples.query);
        let earlier_samples = earlier.map_or(&[][..], |earlier| &earlier.all);
        // A busy name is measured once a second, since that reads what no response needs.
        let alike = earlier_samples.iter().find(|old| {
            (old.selection, old.time / 1000, old.endpoints.len())
                == (selection, stamp.time / 1000, found.endpoints.len())
        });
        let measure = || found.endpoints.iter().map(size::endpoint).sum();
        let bytes = alike.map_or_else(measure, |old| old.bytes);
        let (endpoints, Stamp { index, time, .. }) = (found.endpoints.clone(), stamp);
        let new = Sample { selection, endpoints, index, time, bytes };
        let kept = earlier_samples.iter().filter(|old| {
            !new.covers(old.selection) && (old.index == index || age(old.time, time) <= RECENT)
        });
        samples.all.extend(kept.cloned());
        if samples.all.len() >= SAMPLES_MAX {
            samples.all.remove(0);
        }
        samples.all.push(Arc::new(new));
        if let Some(earlier) = earlier {
            (samples.conditions, samples.completed) =
                (earlier.conditions.clone(), earlier.completed);
        }
        Some(samples)
    }

    /// Returns whether a completion is due, and then notes that it is sent.
    pub(super) fn begin_completion(&mut self, now: u64) -> bool {
        let Some(newest) = self.all.last() else { return false };
        let is_complete =
            |it: &Arc<Sample>| it.index == newest.index && it.covers(Selection::COMPLETION);
        let lacks_conditions = self.query.is_some() && self.completed == 0;
        let is_due = age(self.completed, now) >= COMPLETION_INTERVAL
            && (lacks_conditions || !self.all.iter().any(is_complete));
        if is_due {
            self.completed = now;
        }
        is_due
    }

    pub(super) fn size(&self) -> usize {
        let bytes = |sample: &Sample| match sample.bytes {
            0 => sample.endpoints.iter().map(size::endpoint).sum(),
            bytes => bytes,
        };
        self.all.iter().map(|sample| size_of::<Sample>() + bytes(sample)).sum()
    }

    /// Returns the datacenter in which a prepared query has found the instances.
    pub(super) fn datacenter(&self) -> Option<&Text> {
        self.query.as_ref().map(|query| &query.datacenter)
    }

    /// Whether the name only has names below it.
    pub(super) fn is_empty(&self) -> bool {
        self.all.is_empty()
    }

    /// Whether a lookup has had all rows for this one, even if there were none.
    pub(super) fn covers(&self, wanted: Selection) -> bool {
        wanted.record_type == RecordType::Other || self.all.iter().any(|it| it.covers(wanted))
    }

    /// Selects for a lookup among the rows that pass a test, as a server would.
    pub(super) fn select(
        &self,
        request: &ReadRequest,
        wanted: Selection,
        passes: &dyn Fn(&Endpoint) -> bool,
    ) -> ServiceEndpoints {
        let seed =
            if let ReadRequest::ServiceLookup(lookup) = request { Some(lookup.seed) } else { None };
        let newest_first = (0..self.all.len()).rev().flat_map(|at| self.rows(at, seed));
        let candidates = newest_first.filter(|row| passes(row)).map(Endpoint::as_candidate);
        match request {
            ReadRequest::ServiceLookup(lookup) => lookup.select(candidates),
            _ => ServiceEndpoints::select(
                candidates,
                wanted.record_type,
                self.prefer_wan,
                wanted.limit,
            ),
        }
    }

    /// Returns the rows of a sample that no later one has replaced or lacked. Without a seed they keep their order, since a
    /// prepared query may have sorted them by distance.
    fn rows(&self, at: usize, seed: Option<u64>) -> impl Iterator<Item = &Endpoint> {
        let (rows, later) = (&self.all[at].endpoints, &self.all[at + 1..]);
        let later_rows = later.iter().flat_map(|sample| &sample.endpoints);
        let replaced = BTreeSet::from_iter(later_rows.map(|row| (&row.node.name, &row.service.id)));
        let complete = Vec::from_iter(later.iter().filter(|it| it.is_complete()).map(|sample| {
            let record_type = sample.selection.record_type;
            let ips = sample.endpoints.iter().flat_map(|row| self.addresses(row).ips(record_type));
            (record_type, BTreeSet::<IpAddr>::from_iter(ips))
        }));
        let order = Shuffle::new(rows.len(), seed.unwrap_or(0)).enumerate();
        let ordered =
            order.map(move |(next, random)| &rows[if seed.is_some() { random } else { next }]);
        ordered.filter(move |row| {
            let is_gone = complete.iter().any(|(record_type, ips)| {
                self.addresses(row).ips(*record_type).any(|ip| !ips.contains(&ip))
            });
            !is_gone && !replaced.contains(&(&row.node.name, &row.service.id))
        })
    }

    fn addresses<'a>(&self, endpoint: &'a Endpoint) -> DualStack<'a> {
        DualStack::of_instance(&endpoint.node, &endpoint.service, self.prefer_wan)
    }

    /// Returns the response of this name with these instances.
    pub(super) fn response(&self, instances: ServiceEndpoints) -> ReadResponse {
        let Some(QueryHead { service, dns_ttl, datacenter }) = self.query.clone() else {
            return ReadResponse::ServiceLookup(instances);
        };
        let instances = QueryInstances::Endpoints(instances);
        let result = QueryResult { service, dns_ttl, datacenter, failovers: 0, instances };
        ReadResponse::QueryExecute(Ok(result))
    }
}

fn prefers_wan(request: &ReadRequest, result: Option<&QueryResult>) -> bool {
    match (request, result) {
        (ReadRequest::ServiceLookup(lookup), _) => lookup.prefer_wan,
        (ReadRequest::QueryExecute(execute), Some(result)) => {
            matches!(execute.options.detail, ResultDetail::Endpoints { translate_wan: true, .. })
                && result.datacenter != execute.options.source.datacenter
        }
        _ => false,
    }
}
