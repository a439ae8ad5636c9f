//! The types of each method, for the fuzz target and the tests.

use model::{AutopilotConfig, Text, UserEvent};

use super::{
    DatacenterRequest, DecodeError, Empty, QueryOptions, Value, WriteRequest, acl, acl_authorize,
    acl_legacy, acl_login, catalog, coordinate, decode, encode, event, health, kv, operator, query,
    session, trust, txn,
};

/// Decodes a body, and encodes it again.
pub type Recode = fn(&[u8]) -> Result<Vec<u8>, DecodeError>;

fn recode<T: Value>(bytes: &[u8]) -> Result<Vec<u8>, DecodeError> {
    decode::<T>(bytes).map(|value| encode(&value))
}

macro_rules! methods {
    ($($($name:literal)|+: $request:ty => $response:ty,)*) => {
        /// The names of methods, with the codecs of their request and response.
        pub const METHODS: &[(&[&str], Recode, Recode)] =
            &[$((&[$($name),+], recode::<$request>, recode::<$response>)),*];
    };
}

methods! {
    "KVS.Apply": kv::KvRequest => bool,
    "KVS.Get" | "KVS.List": kv::KeyRequest => kv::Entries,
    "KVS.ListKeys": kv::KeyListRequest => kv::Keys,
    "Txn.Apply" | "Txn.Read": txn::TxnRequest => txn::TxnResponse,
    "Session.Apply": session::SessionRequest => Text,
    "Session.Get" | "Session.Renew" | "Session.List": session::SessionIdRequest => session::Sessions,
    "Session.NodeSessions": catalog::NodeRequest => session::Sessions,
    "Catalog.Register": catalog::RegisterRequest => Empty,
    "Catalog.Deregister": catalog::DeregisterRequest => Empty,
    "Catalog.ListDatacenters" | "Status.Peers": QueryOptions => Vec<Text>,
    "Catalog.ListNodes": DatacenterRequest => catalog::Nodes,
    "Catalog.ListServices": DatacenterRequest => catalog::Services,
    "Catalog.ServiceNodes": catalog::ServiceRequest => catalog::ServiceNodes,
    "Catalog.NodeServices": catalog::NodeRequest => catalog::NodeServices,
    "Catalog.NodeServiceList": catalog::NodeRequest => catalog::NodeServiceList,
    "Internal.NodeDump" | "Internal.NodeInfo": catalog::NodeRequest => catalog::NodeDump,
    "Internal.ServiceDump": catalog::ServiceDumpRequest => health::Instances,
    "Health.ServiceNodes": catalog::ServiceRequest => health::Instances,
    "Health.ServiceChecks": catalog::ServiceRequest => health::HealthChecks,
    "Health.NodeChecks": catalog::NodeRequest => health::HealthChecks,
    "Health.ChecksInState": health::StateRequest => health::HealthChecks,
    "Coordinate.Update": coordinate::CoordinateUpdate => Empty,
    "Coordinate.ListDatacenters": Empty => Vec<coordinate::DatacenterMap>,
    "Coordinate.ListNodes" | "Coordinate.Node": catalog::NodeRequest => coordinate::Coordinates,
    "PreparedQuery.Apply": query::QueryRequest => Text,
    "PreparedQuery.Get" | "PreparedQuery.List": query::QueryIdRequest => query::Queries,
    "PreparedQuery.Explain": query::ExecuteRequest => query::ExplainResponse,
    "PreparedQuery.Execute": query::ExecuteRequest => query::ExecuteResponse,
    "PreparedQuery.ExecuteRemote": query::ExecuteRemoteRequest => query::ExecuteResponse,
    "Internal.EventFire": event::EventFireRequest => rpc::Meta,
    "Internal.KeyringOperation": operator::KeyringRequest => operator::KeyringResponses,
    "Status.Leader": QueryOptions => Text,
    "Operator.RaftGetConfiguration": QueryOptions => operator::RaftConfiguration,
    "Operator.RaftRemovePeerByAddress" | "Operator.RaftRemovePeerByID": operator::RemovePeerRequest => Empty,
    "Operator.AutopilotGetConfiguration": QueryOptions => AutopilotConfig,
    "Operator.AutopilotSetConfiguration": operator::AutopilotSetRequest => bool,
    "Operator.ServerHealth": QueryOptions => operator::ClusterHealth,
    "Operator.AutopilotState": QueryOptions => operator::AutopilotState,
    "Operator.Usage": operator::UsageRequest => operator::UsageReport,
    "ACL.Authorize": acl_authorize::AuthorizeRequest => Vec<acl_authorize::Action>,
    "AutoEncrypt.Sign": trust::SignRequest => trust::SignedResponse,
    "ACL.BootstrapTokens": acl::BootstrapRequest => acl::Token,
    "ACL.TokenSet" | "ACL.TokenClone": acl::TokenSetRequest => acl::Token,
    "ACL.TokenRead": acl::TokenRequest => acl::TokenResponse,
    "ACL.TokenList": acl::TokenListRequest => acl::Tokens,
    "ACL.TokenBatchRead": acl::TokenBatchRequest => acl::Tokens,
    "ACL.PolicySet": acl::PolicySetRequest => acl::Policy,
    "ACL.PolicyRead": acl::PolicyRequest => acl::PolicyResponse,
    "ACL.PolicyList" | "ACL.PolicyBatchRead" | "ACL.PolicyResolve": acl::PolicyBatchRequest => acl::Policies,
    "ACL.RoleSet": acl::RoleSetRequest => acl::Role,
    "ACL.RoleRead": acl::RoleRequest => acl::RoleResponse,
    "ACL.RoleList": acl::RoleListRequest => acl::Roles,
    "ACL.RoleBatchRead" | "ACL.RoleResolve": acl::RoleBatchRequest => acl::Roles,
    "ACL.ReplicationStatus": WriteRequest => acl::ReplicationStatus,
    "ACL.AuthMethodSet": acl_login::MethodSetRequest => acl_login::Method,
    "ACL.AuthMethodRead": acl_login::MethodRequest => acl_login::MethodResponse,
    "ACL.AuthMethodList": QueryOptions => acl_login::Methods,
    "ACL.BindingRuleSet": acl_login::RuleSetRequest => acl_login::Rule,
    "ACL.BindingRuleRead": acl_login::RuleRequest => acl_login::RuleResponse,
    "ACL.BindingRuleList": acl_login::RuleListRequest => acl_login::Rules,
    "ACL.Login": acl_login::LoginRequest => acl::Token,
    "ACL.Logout": WriteRequest => bool,
    "ACL.Apply": acl_legacy::AclRequest => Text,
    "ACL.Get" | "ACL.List": acl_legacy::AclIdRequest => acl_legacy::Acls,
    "ACL.GetPolicy": acl_legacy::AclIdRequest => acl_legacy::ResolvedPolicy,
}

/// Decodes the bytes as each type, and converts the requests that have conversions of their own.
///
/// # Panics
/// If what was decoded and encoded doesn't decode to the same again.
pub fn fuzz(bytes: &[u8]) {
    let all = METHODS.iter().flat_map(|(_, request, response)| [*request, *response]);
    for recode in all.chain([recode::<UserEvent> as Recode]) {
        let Ok(once) = recode(bytes) else { continue };
        assert_eq!(recode(&once).as_ref(), Ok(&once));
    }
    let _ = decode::<catalog::RegisterRequest>(bytes).map(model::Registration::try_from);
    let _ = decode::<txn::Op>(bytes).map(model::TxnOp::try_from);
    let _ = decode::<session::Session>(bytes).map(model::Session::try_from);
    let _ = decode::<health::CheckServiceNode>(bytes).map(model::Instance::from);
}
