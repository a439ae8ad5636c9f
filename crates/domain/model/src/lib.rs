//! The data model: nodes, services, checks, keys, sessions and tokens, the commands that change them and the requests that read them.
//!
//! This crate does no I/O, reads no clock and knows neither HTTP nor a file format.
//! Its types derive `serde` only for the replicated log, the checkpoint and calls between members; the crates that read and write JSON or archives have types of their own for that.
//!
//! Start with [`Command`] (all changes of the state) and [`ReadRequest`] (all reads); both are closed lists.
//! Each subject has a file and a folder, such as `acl` or `catalog`. A new resource is one file here, its variants in those lists, and a file of the same name in the crates above.
//!
//! ```
//! use model::{KvGet, ReadRequest, Text};
//! let request: ReadRequest = KvGet { key: Text::from("config/db") }.into();
//! assert!(matches!(request, ReadRequest::KvGet(_)));
//! ```

mod acl;
pub mod backup;
mod cached_json;
pub mod capacity;
mod catalog;
mod command;
mod coordinate;
mod criteria;
mod error;
mod event;
pub mod history;
mod kv;
pub mod member_tags;
mod memory_shares;
mod open_enum;
pub mod operation;
mod operator;
pub mod pages;
mod query;
mod read;
mod restore;
mod session;
mod shuffle;
pub mod subscription;
pub mod takeover;
mod text;
pub mod trust;
pub mod upgrade;

pub use acl::authorize::{StateLookup, authorize_session};
pub use acl::login::{
    AuthMethod, AuthMethodGet, AuthMethodList, BindingRule, BindingRuleGet, BindingRuleList,
    ConfigValue, Login,
};
pub use acl::node_access::{NodeAccess, NodeRows, Presence};
pub use acl::partly_enforced::{AclAction, PartlyEnforced, Restriction};
pub use acl::permissions::{Access, DenialObserver, Filter, Permissions, Resource, Row};
pub use acl::policy::{
    AclLink, AclPolicy, AclRole, GLOBAL_MANAGEMENT_ID, GLOBAL_READ_ONLY_ID, NodeIdentity,
    PolicyGet, PolicyList, Privileges, RoleGet, RoleList, ServiceIdentity, TemplatedPolicy,
};
pub use acl::replication::{
    AclChange, AclKey, AclObject, AclObjects, AclReplicate, AclReplicationStatus, AclVersion,
    Retention,
};
pub use acl::rules::{Policy, Rule};
pub use acl::selection::{TokenSelection, has_link};
pub use acl::token::{
    ANONYMOUS_ACCESSOR, AclOp, AclWritten, BOOTSTRAP_TOKEN_NAME, LinkedObjects, NOT_BOOTSTRAPPED,
    OwnToken, RULES_ELSEWHERE, TimeDetail, Token, TokenDetails, TokenGet, TokenLinks, TokenList,
    TokenSelf,
};
pub use acl::{
    ANONYMOUS, AclInfo, AclList, AclToken, DefaultPolicy, DownPolicy, Grant, LastPurges,
    ResolvedToken, ResolvingServer, TokenCheck, TokenId, TokenKind,
};
pub use cached_json::CachedJson;
pub use capacity::StateSize;
pub use catalog::check_details::{CheckDetails, CheckType};
pub use catalog::credentials::url_without_credentials;
pub use catalog::dual_stack::DualStack;
pub use catalog::external;
pub use catalog::family_tags::family_tags;
pub use catalog::filter::{CheckList, MatchedServices, MatchingChecks, MatchingServices};
pub use catalog::health::{
    CRITICAL, Check, CheckRole, DERIVED_CHECK, HealthChecks, HealthNode, HealthService,
    HealthState, NODE_MAINTENANCE, PASSING, SERF_HEALTH, SERVICE_MAINTENANCE,
};
pub use catalog::health_report::{
    HealthRow, HealthRowKind, HealthRows, HealthServices, ServiceHealth,
};
pub use catalog::locality::Locality;
pub use catalog::lookup::{
    AddressLookup, AddressOwner, Endpoint, NodeLookup, RecordType, ReverseLookup, ServiceEndpoints,
    ServiceLookup, WAN, is_name_below, parse_address,
};
pub use catalog::node_meta;
pub use catalog::service_details::{
    DetailGroup, ServiceAddress, ServiceAddresses, ServiceDetails, Weights,
};
pub use catalog::service_ports::ServicePort;
pub use catalog::service_tags::ServiceTags;
pub use catalog::stored_definition::{
    DEFINITION_FIELDS, DefinitionType, DefinitionValue, EXPECTED_STATUSES, EXPECTED_TEXT,
    SESSION_NAME, StoredDefinition,
};
pub use catalog::summary::{
    ChangeTime, CheckSummary, FailingChecks, Health, HealthCounts, KeyMetadata, KeySummaries,
    KeySummary, LastChange, NodeSummaries, NodeSummary, ServiceSummaries, ServiceSummary, Summary,
};
pub use catalog::txn::{CatalogRow, CatalogTxnOutcome, CatalogTxnRead, CatalogVerb, TxnOp, TxnRow};
pub use catalog::usage::{CatalogUsage, Usage};
pub use catalog::validate;
pub use catalog::{
    CONSUL, CatalogNode, CatalogNodes, CatalogService, CatalogServices, DeregisterTarget,
    Deregistration, Instance, Node, NodeServices, Registration, RegistrationMode, Service, TextMap,
};
pub use command::{ApplyResult, Command, CommandResponse, LogEntry};
pub use coordinate::{
    Coordinate, CoordinateLookup, CoordinateNodes, DatacenterCoordinates, NodeCoordinate,
};
pub use criteria::Criteria;
pub use error::{Error, Lacks, OlderServer};
pub use event::{EVENT_VERSION, EventFilters, NewEvent, UserEvent};
pub use kv::listing::{parent_folder, truncate_at_separator};
pub use kv::page::{KvListPage, KvListed, KvRowForm, KvRows};
pub use kv::path::clean_path;
pub use kv::replication::{
    KvBatch, KvChanges, KvCursor, KvHistory, KvPage, KvPass, KvReplicationOp, KvReplicationState,
    KvReplicationStatus, KvSource,
};
pub use kv::txn::{TXN_OPS_MAX, TxnError, TxnOutcome, TxnRead, TxnResult};
pub use kv::usage::{KeysSize, KvSizes, KvUsage};
pub use kv::{KvEntry, KvGet, KvKeys, KvList, KvOp, KvParts, KvVerb, VALUE_MAX};
pub use memory_shares::{Buffer, MemoryShares};
pub use operation::{Operation, OperationResponse, TypedOperation};
pub use operator::autopilot::{AutopilotConfig, AutopilotSet, ClusterHealth, ServerHealth};
pub use operator::comparison::{
    ComparedServer, DigestReport, DigestRequest, NotCompared, RepairOrder, RepairPhase,
    StateComparison, StateStatus,
};
pub use operator::lanes::{Lane, LaneUsage, SourceUsage};
pub use operator::version::server_meta;
pub use operator::{KeyringPool, KeyringVerb, Peers, RaftConfiguration, RaftServer, ServerRole};
pub use query::details::QueryDetails;
pub use query::{
    ExecuteOptions, ExplainedQuery, PreparedQuery, QueryExecute, QueryExecuteRemote, QueryExplain,
    QueryGet, QueryInstances, QueryList, QueryResult, QueryService, QuerySet, QuerySource,
    QueryTemplate, REDACTED_TOKEN, ResultDetail, THIS_AGENT, THIS_CLIENT,
};
pub use read::{ReadRequest, ReadResponse, TypedRead};
pub use restore::needed_option::NeededOption;
pub use restore::part::{
    PART_PREFIX_LEN_MAX, PART_PREFIXES_MAX, PartError, PartParams, RestoreMode, RestorePart,
    Section,
};
pub use restore::preview::{ChangedNames, DeletedToken, RestoreChanges};
pub use restore::{
    RESTORE_CHUNK_MAX, RESTORE_OPEN_MAX_MS, RESTORE_RECORD_MAX, RestoreBegin, RestoreChunk,
    RestoreCommit,
};
pub use session::{
    Behavior, CheckLists, LOCK_DELAY_MAX, Session, SessionInfo, SessionList, SessionNode,
    SessionStatus,
};
pub use shuffle::Shuffle;
pub use text::{Text, first_beyond, to_lowercase};
pub use trust::Secret;
pub use uuid::Uuid;

/// The index of a change as the API shows it: the log index plus the offset that restores have added.
///
/// 0 means "never".
pub type Index = u64;

/// Returns whether a field has its default value, for serde's `skip_serializing_if`.
pub fn is_default<T: Default + PartialEq>(value: &T) -> bool {
    *value == T::default()
}

/// Parses a UUID in the hyphenated form of 36 characters.
///
/// Like Consul 0.7.1 for the ids of sessions and queries, it rejects braces, missing hyphens and other spellings.
pub fn parse_uuid(text: &[u8]) -> Option<Uuid> {
    if text.len() != 36 {
        return None;
    }
    Uuid::try_parse_ascii(text).ok()
}

/// Parses a UUID from a request as leniently as Consul 0.7.1's tables do: 36 characters, which are hexadecimal digits
/// and up to four hyphens in any position.
///
/// With fewer than four hyphens there are too many digits for an id. Such a text is valid but matches no object, so the
/// result is [`Uuid::max`], an id that is never assigned.
pub fn parse_typed_uuid(text: &[u8]) -> Option<Uuid> {
    if text.len() != 36 {
        return None;
    }
    let digits: Vec<u8> = text.iter().copied().filter(|byte| *byte != b'-').collect();
    if !digits.iter().all(u8::is_ascii_hexdigit) {
        return None;
    }
    match digits.len() {
        32 => Uuid::try_parse_ascii(&digits).ok(),
        34 | 36 => Some(Uuid::max()),
        _ => None,
    }
}
