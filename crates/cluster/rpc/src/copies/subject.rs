//! The names of copies.

use std::sync::Arc;

use model::{CatalogService, Criteria, HealthService, ReadRequest, ServiceLookup, Text};
use protocol::Format;
use serde::{Deserialize, Serialize};

use crate::TokenHash;

/// The name of a copy. The tags are those of the file.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub(super) struct Key {
    /// The token to which the servers have given it; `None` for a folder from which no rule has hidden anything.
    #[serde(rename = "1")]
    pub(super) reader: Option<TokenHash>,
    /// Empty for the agent's own.
    #[serde(rename = "2")]
    pub(super) datacenter: Text,
    #[serde(rename = "3")]
    pub(super) subject: Subject,
}

/// What a copy has, in one form for all of its spellings.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub(super) enum Subject {
    /// The node of a DNS name.
    Node(Text),
    /// The healthy instances behind the DNS name of a service.
    Service { name: Text, tag: Option<Text>, port: Option<Text>, only_passing: bool },
    /// Those of a prepared query.
    Query(Text),
    /// The response to any other read of the catalog: the encoded request, and the criteria that the server has applied.
    Read(Text),
    /// All keys with a prefix.
    Folder(Text),
}

/// Whether it is a read of the catalog or of its health that HTTP may answer from a copy.
pub(super) fn is_of_catalog(request: &ReadRequest) -> bool {
    matches!(
        request,
        ReadRequest::CatalogNodes(_)
            | ReadRequest::CatalogServices(_)
            | ReadRequest::CatalogService(_)
            | ReadRequest::CatalogNode(_)
            | ReadRequest::HealthNode(_)
            | ReadRequest::HealthChecks(_)
            | ReadRequest::HealthState(_)
            | ReadRequest::HealthService(_)
            | ReadRequest::MatchingServices(_)
            | ReadRequest::MatchingChecks(_)
    )
}

impl Subject {
    /// Returns the subject of the servers' response to a request; `None` if that is never copied.
    pub(super) fn of(
        request: &ReadRequest,
        criteria: Option<&Arc<Criteria>>,
        folders: &[Text],
    ) -> Option<Self> {
        match request {
            ReadRequest::NodeLookup(lookup) => Some(Self::Node(lookup.node.to_lowercase())),
            ReadRequest::ServiceLookup(ServiceLookup {
                service, tag, port, only_passing, ..
            }) => Some(Self::Service {
                name: service.clone(),
                tag: tag.clone(),
                port: port.clone(),
                only_passing: *only_passing,
            }),
            ReadRequest::QueryExecute(execute) => Some(Self::Query(execute.query.clone())),
            ReadRequest::KvList(list) => {
                folders.contains(&list.prefix).then(|| Self::Folder(list.prefix.clone()))
            }
            ReadRequest::HealthService(read) => {
                Some(Self::health(&read.service, read.tag.as_ref(), read.passing_only, criteria))
            }
            ReadRequest::CatalogService(read) => {
                Some(Self::catalog(&read.service, read.tag.as_ref(), criteria))
            }
            _ => is_of_catalog(request).then(|| Self::read(request, criteria)),
        }
    }

    /// Returns all subjects of the catalog whose rows can answer a request: its own, and those of longer lists.
    pub(super) fn all_for(request: &ReadRequest, criteria: Option<&Arc<Criteria>>) -> Vec<Self> {
        let mut subjects = Vec::new();
        for criteria in [criteria, None] {
            subjects.extend(Self::of(request, criteria, &[]));
            let (service, tag, passing_only) = match request {
                ReadRequest::HealthService(read) => (&read.service, &read.tag, read.passing_only),
                ReadRequest::CatalogService(read) => (&read.service, &read.tag, false),
                ReadRequest::ServiceLookup(read) => (&read.service, &read.tag, read.only_passing),
                _ => continue,
            };
            // The two kinds of lists have different selectors in their filters.
            let is_catalog = matches!(request, ReadRequest::CatalogService(_));
            let of_health = criteria.filter(|_| !is_catalog);
            for tag in [tag.as_ref(), None] {
                subjects.push(Self::health(service, tag, passing_only, of_health));
                subjects.push(Self::health(service, tag, false, of_health));
                subjects.extend(is_catalog.then(|| Self::catalog(service, tag, criteria)));
            }
        }
        subjects.sort_unstable();
        subjects.dedup();
        subjects
    }

    fn health(
        service: &Text,
        tag: Option<&Text>,
        passing_only: bool,
        criteria: Option<&Arc<Criteria>>,
    ) -> Self {
        let (service, tag) = (service.to_lowercase(), tag.map(Text::to_lowercase));
        Self::read(&HealthService { service, tag, passing_only }.into(), criteria)
    }

    fn catalog(service: &Text, tag: Option<&Text>, criteria: Option<&Arc<Criteria>>) -> Self {
        let (service, tag) = (service.to_lowercase(), tag.map(Text::to_lowercase));
        Self::read(&CatalogService { service, tag }.into(), criteria)
    }

    fn read(request: &ReadRequest, criteria: Option<&Arc<Criteria>>) -> Self {
        let mut bytes = Vec::with_capacity(64);
        let encoded = Format::Two.append(&mut bytes, &(request, criteria));
        encoded.expect("messages can encode every request");
        Self::Read(bytes.into())
    }

    pub(super) fn is_folder(&self) -> bool {
        matches!(self, Self::Folder(_))
    }
}
