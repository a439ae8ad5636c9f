//! Read requests: the list that assigns each request its response type and token check.

use std::sync::Arc;

use serde::{Deserialize, Serialize};

use crate::history::{
    Changes, Export, HistoryChanges, HistoryExport, HistoryKeyCount, HistoryKv, HistoryStatus,
    KeyCount, Refusal, Status,
};
use crate::kv::page::{KvListPage, KvListed};
use crate::kv::usage::{KvSizes, KvUsage};
use crate::pages::{ListPage, Page};
use crate::subscription::{ListChanges, ListOutcome};
use crate::{
    Access, AclInfo, AclList, AclObject, AclObjects, AclPolicy, AclRole, AclToken, AddressLookup,
    CONSUL, CatalogNode, CatalogNodes, CatalogService, CatalogServices, CatalogTxnOutcome,
    CatalogTxnRead, CatalogUsage, Check, CheckSummary, CoordinateLookup, CoordinateNodes, Endpoint,
    Error, ExplainedQuery, FailingChecks, Filter, HealthChecks, HealthNode, HealthService,
    HealthState, Instance, KeySummaries, KeySummary, KvChanges, KvEntry, KvGet, KvKeys, KvList,
    KvPage, MatchedServices, MatchingChecks, MatchingServices, Node, NodeCoordinate, NodeLookup,
    NodeServices, NodeSummaries, NodeSummary, OwnToken, Permissions, PolicyGet, PolicyList,
    PreparedQuery, QueryExecute, QueryExecuteRemote, QueryExplain, QueryGet, QueryList,
    QueryResult, Resource, RoleGet, RoleList, Row, Service, ServiceEndpoints, ServiceLookup,
    ServiceSummaries, ServiceSummary, ServiceTags, Session, SessionInfo, SessionList, SessionNode,
    SessionStatus, Summary, Text, Token, TokenCheck, TokenGet, TokenList, TokenSelf, TxnOutcome,
    TxnRead, TxnResult, Usage,
};
use crate::{
    AddressOwner, AuthMethod, AuthMethodGet, AuthMethodList, BindingRule, BindingRuleGet,
    BindingRuleList, LinkedObjects, ReverseLookup, TokenLinks,
};
use crate::{HealthRow, HealthRows, HealthServices, ServiceHealth};

/// A read request whose response type is known at compile time.
pub trait TypedRead: Into<ReadRequest> + Send {
    /// The type of the response.
    type Response: Filter + Send;
    /// Returns how the caller's token is checked before the read.
    fn token_check(&self) -> TokenCheck;
    /// Extracts the typed response; `None` if `response` belongs to another request.
    fn from_response(response: ReadResponse) -> Option<Self::Response>;
    /// Wraps the typed response into [`ReadResponse`].
    fn into_response(response: Self::Response) -> ReadResponse;
}

macro_rules! read_requests {
    ($($(#[$tag:meta])* $name:ident => $response:ty, token $check:ident;)*) => {
        /// Any read request.
        #[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
        #[allow(missing_docs, reason = "the types of the variants carry the documentation")]
        pub enum ReadRequest { $($(#[$tag])* $name($name),)* }

        /// The response to the [`ReadRequest`] of the same name.
        #[derive(Debug, Serialize, Deserialize)]
        #[allow(missing_docs, reason = "the requests carry the documentation")]
        pub enum ReadResponse { $($(#[$tag])* $name($response),)* }

        impl ReadRequest {
            /// Returns the request's name for log lines.
            pub fn name(&self) -> &'static str {
                match self { $(Self::$name(_) => stringify!($name),)* }
            }

            /// Returns how the caller's token is checked before the read.
            pub fn token_check(&self) -> TokenCheck {
                match self { $(Self::$name(request) => request.token_check(),)* }
            }
        }

        impl Filter for ReadResponse {
            fn row_count(&self) -> usize {
                match self { $(Self::$name(response) => Filter::row_count(response),)* }
            }

            fn filter(&mut self, permissions: &Permissions) {
                match self { $(Self::$name(response) => response.filter(permissions),)* }
            }
        }

        $(
            impl From<$name> for ReadRequest {
                fn from(request: $name) -> Self { Self::$name(request) }
            }

            impl TypedRead for $name {
                type Response = $response;
                fn token_check(&self) -> TokenCheck { TokenCheck::$check }
                fn from_response(response: ReadResponse) -> Option<$response> {
                    // Every other variant is the response to another request.
                    if let ReadResponse::$name(response) = response { Some(response) } else { None }
                }
                fn into_response(response: $response) -> ReadResponse {
                    ReadResponse::$name(response)
                }
            }
        )*
    };
}

read_requests! {
    KvGet => Option<KvEntry>, token Exists;
    KvList => Vec<KvEntry>, token Exists;
    KvKeys => Vec<Text>, token Exists;
    KvListPage => KvListed, token Exists;
    KvUsage => KvSizes, token Exists;
    TxnRead => TxnOutcome, token Exists;
    CatalogTxnRead => CatalogTxnOutcome, token Exists;
    CatalogNodes => Vec<Arc<Node>>, token ExistsIfVersion8;
    CatalogServices => ServiceTags, token Exists;
    CatalogService => Vec<Arc<Instance>>, token Exists;
    CatalogNode => Option<NodeServices>, token Exists;
    HealthNode => Vec<Arc<Check>>, token Exists;
    HealthChecks => Vec<Arc<Check>>, token Exists;
    HealthState => Vec<Arc<Check>>, token Exists;
    HealthService => Vec<Arc<Instance>>, token Exists;
    MatchingServices => MatchedServices, token Exists;
    MatchingChecks => Vec<Arc<Check>>, token Exists;
    SessionInfo => Option<SessionStatus>, token ExistsIfVersion8;
    SessionList => Vec<Arc<Session>>, token ExistsIfVersion8;
    SessionNode => Vec<Arc<Session>>, token ExistsIfVersion8;
    AclInfo => Option<Arc<AclToken>>, token Skip; // as in Consul 0.7.1: the id is the secret
    AclList => Vec<Arc<AclToken>>, token Management;
    AclObjects => Vec<AclObject>, token Management;
    TokenGet => Option<Arc<Token>>, token Exists;
    TokenSelf => Option<OwnToken>, token Exists;
    TokenLinks => Option<LinkedObjects>, token Exists;
    TokenList => Vec<Arc<Token>>, token Exists;
    PolicyGet => Option<Arc<AclPolicy>>, token Exists;
    PolicyList => Vec<Arc<AclPolicy>>, token Exists;
    RoleGet => Option<Arc<AclRole>>, token Exists;
    RoleList => Vec<Arc<AclRole>>, token Exists;
    AuthMethodGet => Option<Arc<AuthMethod>>, token Exists;
    AuthMethodList => Vec<Arc<AuthMethod>>, token Exists;
    BindingRuleGet => Option<Arc<BindingRule>>, token Exists;
    BindingRuleList => Vec<Arc<BindingRule>>, token Exists;
    QueryGet => Result<Arc<PreparedQuery>, Error>, token Exists;
    QueryList => Vec<Arc<PreparedQuery>>, token Exists;
    QueryExecute => Result<QueryResult, Error>, token Exists;
    #[serde(rename = "QueryElsewhere")]
    QueryExecuteRemote => Result<QueryResult, Error>, token Exists;
    QueryExplain => Result<ExplainedQuery, Error>, token Exists;
    CoordinateNodes => Vec<NodeCoordinate>, token ExistsIfVersion8;
    CoordinateLookup => Vec<NodeCoordinate>, token ExistsIfVersion8;
    NodeLookup => Option<Arc<Node>>, token Exists;
    AddressLookup => Option<Arc<Node>>, token ExistsIfVersion8;
    ReverseLookup => Option<AddressOwner>, token Exists;
    ServiceLookup => ServiceEndpoints, token Exists;
    CatalogUsage => Usage, token Exists;
    KvChanges => KvPage, token Exists;
    ServiceSummaries => Summary<ServiceSummary>, token Exists;
    HealthServices => Summary<ServiceHealth>, token Exists;
    HealthRows => Summary<HealthRow>, token Exists;
    NodeSummaries => Summary<NodeSummary>, token Exists;
    FailingChecks => Summary<CheckSummary>, token Exists;
    KeySummaries => Summary<KeySummary>, token Exists;
    HistoryChanges => Result<Changes, Refusal>, token Exists;
    HistoryKv => Result<Vec<KvEntry>, Refusal>, token Exists;
    HistoryKeyCount => Result<KeyCount, Refusal>, token Exists;
    HistoryStatus => Status, token Exists;
    HistoryExport => Result<Export, Refusal>, token Management;
    ListChanges => ListOutcome, token Exists; // servers apply the check of its query
    ListPage => Page, token Skip; // the id of the list is a secret
}

/// Implements [`Row`] for rows whose visibility depends on a service and on the node that it runs on.
macro_rules! rows_of_services {
    ($($row:ty: $name:ident => $service:expr, on $node:expr $(, $redact:path)?;)*) => {
        $(impl Row for $row {
            fn is_visible(&self, permissions: &Permissions) -> bool {
                let $name = self;
                let node: Option<&Text> = $node;
                sees_service(permissions, $service)
                    && node.is_none_or(|node| permissions.allows(Resource::Node, node, Access::Read))
            }

            $(fn redact(&mut self, permissions: &Permissions) {
                $redact(self, permissions);
            })?
        })*
    };
}

rows_of_services! {
    Arc<Instance>: it => &it.service.name, on Some(&it.node.name), Instance::redact;
    Arc<Check>: it => &it.service_name, on Some(&it.node), Check::redact;
    Endpoint: it => &it.service.name, on Some(&it.node.name);
    AddressOwner: it => &it.service, on Some(&it.node);
    Arc<Service>: it => &it.name, on None; // the requested node is checked separately
    (Text, Vec<Text>): it => &it.0, on None;
}

/// Returns whether rows of this service are visible. Rows without a service are visible to everyone, as is the servers'
/// own service before version 8.
fn sees_service(permissions: &Permissions, service: &Text) -> bool {
    service.is_empty()
        || (*service == CONSUL && !permissions.enforces_version_8())
        || permissions.allows(Resource::Service, service, Access::Read)
}

impl Row for KvEntry {
    fn is_visible(&self, permissions: &Permissions) -> bool {
        permissions.allows(Resource::Key, self.key(), Access::Read)
    }

    fn filter_all(rows: &mut Vec<Self>, permissions: &Permissions) {
        let mut allows = permissions.allows_in_order(Resource::Key, Access::Read);
        rows.retain(|row| allows(row.key()));
    }
}

/// Keys, and common prefixes of keys.
impl Filter for Vec<Text> {
    /// Removes nothing: a prefix doesn't tell which keys it stands for, so the store filters them before it groups them.
    fn filter(&mut self, _: &Permissions) {}
}

impl Row for Arc<Node> {
    fn is_visible(&self, permissions: &Permissions) -> bool {
        permissions.allows(Resource::Node, &self.name, Access::Read)
    }
}

impl Row for NodeCoordinate {
    fn is_visible(&self, permissions: &Permissions) -> bool {
        permissions.allows(Resource::Node, &self.node, Access::Read)
    }
}

impl Row for NodeServices {
    fn is_visible(&self, permissions: &Permissions) -> bool {
        self.node.is_visible(permissions)
    }

    fn redact(&mut self, permissions: &Permissions) {
        self.services.filter(permissions);
    }
}

impl Row for Arc<Session> {
    fn is_visible(&self, permissions: &Permissions) -> bool {
        permissions.allows(Resource::Session, &self.node, Access::Read)
    }
}

impl Row for SessionStatus {
    fn is_visible(&self, permissions: &Permissions) -> bool {
        self.session.is_visible(permissions)
    }
}

impl Row for Arc<AclToken> {
    /// Always true, as in Consul 0.7.1: a caller that knows the id, which is the secret, may read the token. Listing
    /// tokens needs a management token.
    fn is_visible(&self, _: &Permissions) -> bool {
        true
    }
}

impl Row for Arc<PreparedQuery> {
    /// Queries without a name are listed for management tokens only, since their id is all that is needed to execute them.
    fn is_visible(&self, permissions: &Permissions) -> bool {
        let allows = |it: &Permissions| {
            it.is_management()
                || (self.is_acl_protected() && it.allows(Resource::Query, &self.name, Access::Read))
        };
        // Either permission suffices, so losing only one is not reported.
        permissions.if_enforced().is_some_and(|it| allows(&it)) || allows(permissions)
    }

    fn redact(&mut self, permissions: &Permissions) {
        PreparedQuery::redact(self, permissions);
    }
}

impl Filter for TxnOutcome {
    fn filter(&mut self, permissions: &Permissions) {
        let may_see = |result: &TxnResult| result.entry.is_visible(permissions);
        self.results.retain(may_see);
    }
}

impl Filter for ServiceEndpoints {
    fn filter(&mut self, permissions: &Permissions) {
        self.endpoints.filter(permissions);
    }
}
