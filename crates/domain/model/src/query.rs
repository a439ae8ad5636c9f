//! Prepared queries: stored queries for the healthy instances of a service.

pub(crate) mod details;

use std::net::IpAddr;
use std::sync::Arc;

use serde::{Deserialize, Serialize};
use uuid::Uuid;

use crate::{
    Access, Error, Filter, Index, Instance, Permissions, QueryDetails, RecordType, Resource,
    ServiceEndpoints, Text, TextMap,
};

/// Stands for the node of the agent that received the request, where a node's name is expected.
pub const THIS_AGENT: &str = "_agent";

/// Stands for the node that has the address of the client, where a node's name is expected.
pub const THIS_CLIENT: &str = "_ip";

/// Replaces a query's token if the caller may not read it.
pub const REDACTED_TOKEN: &str = "<hidden>";

/// The definition of a prepared query.
#[derive(Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct PreparedQuery {
    /// The id; nil in a command that creates the query, since the leader generates it.
    pub id: Uuid,
    /// The name, unique ignoring case; may be empty.
    pub name: Text,
    /// The session with which the query is deleted.
    pub session: Option<Uuid>,
    /// The token with which it is executed.
    pub token: Text,
    /// The template settings.
    pub template: QueryTemplate,
    /// The service to look up.
    pub service: QueryService,
    /// The TTL of DNS responses, as the user entered it.
    pub dns_ttl: Text,
    /// The index at which it was created.
    pub create_index: Index,
    /// The index at which it was last modified.
    pub modify_index: Index,
}

impl std::fmt::Debug for PreparedQuery {
    /// Omits the token.
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("PreparedQuery")
            .field("id", &self.id)
            .field("name", &self.name)
            .field("modify_index", &self.modify_index)
            .finish_non_exhaustive()
    }
}

/// The settings that make a query a template.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct QueryTemplate {
    /// `name_prefix_match`; empty if the query is not a template.
    pub kind: Text,
    /// A regular expression in RE2 syntax that is matched against the name.
    pub regexp: Text,
}

/// The service that a query looks up, and its selection criteria.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct QueryService {
    /// The service's name.
    pub service: Text,
    /// The number of nearest other datacenters to fail over to.
    pub nearest_n: i64,
    /// The datacenters to fail over to after those; `None` is `null` in JSON.
    pub datacenters: Option<Vec<Text>>,
    /// Returns only instances whose checks are all passing.
    pub only_passing: bool,
    /// The node from which to sort by distance; empty for no sorting.
    pub near: Text,
    /// Required tags, and excluded ones with a leading `!`; `None` is `null` in JSON.
    pub tags: Option<Vec<Text>>,
    /// Required node metadata (since 0.7.3).
    pub node_meta: TextMap,
    /// The settings of later releases; `None` unless one is set.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub details: Option<Box<QueryDetails>>,
}

/// A request to create or update a prepared query.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct QuerySet {
    /// The definition.
    pub query: PreparedQuery,
    /// Whether to create the query: its id must be nil, and the leader generates one. To update a query, it must exist.
    pub create: bool,
}

/// Reads the definition of one query.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct QueryGet {
    /// The query's id.
    pub id: Uuid,
}

/// Lists all queries, sorted by id.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct QueryList;

/// Executes a prepared query.
///
/// If the query has a token, that token's permissions apply instead of the caller's.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct QueryExecute {
    /// The query's id or name, or a name that a template matches; ignores case.
    pub query: Text,
    /// The options of the execution.
    pub options: ExecuteOptions,
}

/// Executes a query that another datacenter has already resolved: the failover of a [`QueryExecute`] that found nothing.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct QueryExecuteRemote {
    /// The service to look up, with template expressions evaluated.
    pub service: QueryService,
    /// The TTL of DNS responses, as in the query's definition.
    pub dns_ttl: Text,
    /// The options of the execution. Results are not sorted by distance, which is unknown across datacenters.
    pub options: ExecuteOptions,
}

/// Resolves a name to a query's definition, with template expressions evaluated.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct QueryExplain {
    /// The query's id or name, or a name that a template matches; ignores case.
    pub query: Text,
}

/// The options of a query's execution.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ExecuteOptions {
    /// The datacenter in which to look up instances.
    pub datacenter: Text,
    /// The origin of the request.
    pub source: QuerySource,
    /// The maximum number of instances to return; 0 for all.
    pub limit: usize,
    /// The level of detail of the returned instances.
    pub detail: ResultDetail,
    /// The seed of the random selection and order of instances that are not sorted by distance.
    pub seed: u64,
}

/// The origin of a query's execution.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct QuerySource {
    /// The datacenter of the agent that received the request.
    pub datacenter: Text,
    /// The node of that agent.
    pub node: Text,
    /// The node from which to sort by distance, which overrides the query's own setting unless empty; [`THIS_AGENT`] for
    /// the agent's node.
    pub near: Text,
    /// The IP address of the client, for [`THIS_CLIENT`]. Servers below level 5 don't get it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub client: Option<IpAddr>,
}

/// The level of detail of the instances that a query returns.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum ResultDetail {
    /// All instances with their nodes and checks.
    #[serde(rename = "Whole")]
    Full,
    /// Only the instances' endpoints, without duplicates, for DNS responses.
    #[serde(rename = "Places")]
    Endpoints {
        /// The type of the DNS records that are built from the endpoints.
        record_type: RecordType,
        /// Whether nodes outside of the caller's datacenter are returned with their WAN address if they have one.
        translate_wan: bool,
        /// Whether an unknown query may give a result with [`ServiceEndpoints::has_names_below`] in place of an error.
        ///
        /// It needs no feature level, since a server that skips it responds with the error.
        #[serde(default, skip_serializing_if = "crate::is_default")]
        reports_miss: bool,
    },
}

/// The response to [`QueryExecute`].
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct QueryResult {
    /// The name of the service, with template expressions evaluated.
    pub service: Text,
    /// The TTL of DNS responses, as in the query's definition.
    pub dns_ttl: Text,
    /// The datacenter that responded last.
    pub datacenter: Text,
    /// The number of other datacenters that were queried.
    pub failovers: u64,
    /// The instances in that datacenter.
    pub instances: QueryInstances,
}

/// The instances that a query found, with the requested [`ResultDetail`].
#[derive(Debug, Clone, Serialize, Deserialize)]
pub enum QueryInstances {
    /// For [`ResultDetail::Full`].
    #[serde(rename = "Whole")]
    Full(Vec<Arc<Instance>>),
    /// For [`ResultDetail::Endpoints`].
    #[serde(rename = "Places")]
    Endpoints(ServiceEndpoints),
}

/// The response to [`QueryExplain`]: a definition with template expressions evaluated.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ExplainedQuery(pub Arc<PreparedQuery>);

impl PreparedQuery {
    /// Returns whether ACL rules control access to it. Any caller that knows the id may use the other queries.
    pub fn is_acl_protected(&self) -> bool {
        !self.name.is_empty() || !self.template.kind.is_empty()
    }

    /// Requires read access to its name. The denial omits the name: the request may have an id, or a name that a template matches.
    fn authorize_read(&self, permissions: &Permissions) -> Result<(), Error> {
        // The list shows every query to a token that manages ACLs.
        if permissions.is_management()
            || permissions.allows(Resource::Query, &self.name, Access::Read)
        {
            return Ok(());
        }
        Err(Error::PermissionDeniedBecause("requires read on this query".to_owned()))
    }

    /// Hides the token unless the caller has a management token.
    pub(crate) fn redact(query: &mut Arc<Self>, permissions: &Permissions) {
        if !query.token.is_empty() && !permissions.is_management() {
            Arc::make_mut(query).token = Text::from(REDACTED_TOKEN);
        }
    }
}

impl ExecuteOptions {
    /// Returns whether the instances are looked up in the caller's own datacenter.
    pub fn is_local(&self) -> bool {
        self.datacenter == self.source.datacenter
    }
}

impl QueryInstances {
    /// Returns whether no healthy instance was found, not even one without a suitable address.
    pub fn is_empty(&self) -> bool {
        match self {
            Self::Full(instances) => instances.is_empty(),
            Self::Endpoints(placements) => !placements.has_healthy,
        }
    }
}

impl Filter for Result<Arc<PreparedQuery>, Error> {
    /// Returns an error instead of the query if the caller may not read it. Queries without a name are readable by anyone
    /// that knows the id.
    fn filter(&mut self, permissions: &Permissions) {
        let Ok(query) = self else {
            return;
        };
        if query.is_acl_protected()
            && let Err(denied) = query.authorize_read(permissions)
        {
            *self = Err(denied);
            return;
        }
        PreparedQuery::redact(query, permissions);
    }
}

impl Filter for Result<ExplainedQuery, Error> {
    /// Returns an error instead of the query if the caller may not read it. As in the list, queries without a name need a
    /// management token.
    fn filter(&mut self, permissions: &Permissions) {
        let Ok(ExplainedQuery(query)) = self else {
            return;
        };
        let allowed = if query.is_acl_protected() {
            query.authorize_read(permissions)
        } else {
            permissions.require_management()
        };
        match allowed {
            Ok(()) => PreparedQuery::redact(query, permissions),
            Err(denied) => *self = Err(denied),
        }
    }
}

impl Filter for Result<QueryResult, Error> {
    /// Removes instances that the caller may not read. The store has already left them out; this is a second safeguard.
    fn filter(&mut self, permissions: &Permissions) {
        match self {
            Ok(QueryResult { instances: QueryInstances::Full(instances), .. }) => {
                instances.filter(permissions)
            }
            Ok(QueryResult { instances: QueryInstances::Endpoints(placements), .. }) => {
                placements.filter(permissions)
            }
            Err(_) => {}
        }
    }
}
