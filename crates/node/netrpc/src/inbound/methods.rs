//! The table of methods.
//!
//! Those of the service mesh are left out on purpose: after an empty `ConfigEntry.ListAll` or `Intention.List`, a
//! secondary datacenter would delete its own copies.

use std::sync::Arc;

use bytes::Bytes;
use futures::future::BoxFuture;

use super::call::{Call, decode_request};
use super::{
    CallResult, Methods, acl, acl_authorize, acl_legacy, acl_login, catalog, coordinate, event,
    health, kv, operator, query, session, trust, txn,
};
use crate::codec::error_text;
use crate::{Caller, HashicorpRelease};

/// The only method for callers without a certificate.
pub(super) const SIGN: &str = "AutoEncrypt.Sign";

/// How a connection schedules the calls of a method.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Kind {
    /// It changes nothing, so it may wait while the caller takes no responses.
    Read,
    /// It may change something, and is never suspended: it holds locks that other writes wait for.
    Write,
    /// A write that keeps or releases locks, and may use the listener's reserve.
    Session,
}

macro_rules! methods {
    ($($name:pat => $kind:ident $function:path,)*) => {
        /// Returns the kind of a method; `None` if it is not in the table.
        pub(crate) fn kind(method: &str) -> Option<Kind> {
            match method {
                $($name => Some(Kind::$kind),)*
                _ => None,
            }
        }

        /// Returns the future of a call, which has the size of its method alone; `None` if that is not in the table.
        pub(super) fn start(
            methods: Arc<Methods>,
            caller: Caller,
            release: HashicorpRelease,
            method: &str,
            body: Bytes,
        ) -> Option<BoxFuture<'static, CallResult>> {
            let is_reported = !caller.is_insecure && !method.starts_with("Status.");
            match method {
                $($name => Some(Box::pin(async move {
                    let request = decode_request(body).await.map_err(|it| error_text(&it))?;
                    let reply = $function(Call { methods: &methods, caller: &caller, release }, request).await;
                    if is_reported && reply.is_ok() {
                        (methods.config.on_answer)(caller.address);
                    }
                    reply.map_err(|it| error_text(&it))
                })),)*
                _ => None,
            }
        }
    };
}

methods! {
    "KVS.Apply" => Write kv::apply,
    "KVS.Get" => Read kv::get,
    "KVS.List" => Read kv::list,
    "KVS.ListKeys" => Read kv::keys,
    "Txn.Apply" => Write txn::apply,
    "Txn.Read" => Read txn::read,
    "Session.Apply" => Session session::apply,
    "Session.Get" => Read session::get,
    "Session.Renew" => Session session::renew,
    "Session.List" => Read session::list,
    "Session.NodeSessions" => Read session::of_node,
    "Catalog.Register" => Write catalog::register,
    "Catalog.Deregister" => Write catalog::deregister,
    "Catalog.ListDatacenters" => Read catalog::datacenters,
    "Catalog.ListNodes" => Read catalog::nodes,
    "Catalog.ListServices" => Read catalog::services,
    "Catalog.ServiceNodes" => Read catalog::service,
    "Catalog.NodeServices" => Read catalog::node_services,
    "Catalog.NodeServiceList" => Read catalog::node_service_list,
    "Internal.NodeDump" => Read catalog::node_dump,
    "Internal.NodeInfo" => Read catalog::node_info,
    "Internal.ServiceDump" => Read health::service_dump,
    "Health.ServiceNodes" => Read health::service,
    "Health.ServiceChecks" => Read health::service_checks,
    "Health.NodeChecks" => Read health::node_checks,
    "Health.ChecksInState" => Read health::checks_in_state,
    "Coordinate.Update" => Write coordinate::update,
    "Coordinate.ListDatacenters" => Read coordinate::datacenters,
    "Coordinate.ListNodes" => Read coordinate::nodes,
    "Coordinate.Node" => Read coordinate::node,
    "PreparedQuery.Apply" => Write query::apply,
    "PreparedQuery.Get" => Read query::get,
    "PreparedQuery.List" => Read query::list,
    "PreparedQuery.Explain" => Read query::explain,
    "PreparedQuery.Execute" => Read query::execute,
    "PreparedQuery.ExecuteRemote" => Read query::execute_remote,
    "Internal.EventFire" => Write event::fire,
    "Internal.KeyringOperation" => Write operator::keyring,
    "Status.Leader" => Read operator::leader,
    "Status.Peers" => Read operator::peers,
    "Operator.RaftGetConfiguration" => Read operator::raft_configuration,
    "Operator.RaftRemovePeerByAddress" | "Operator.RaftRemovePeerByID" => Write operator::remove_peer,
    "Operator.AutopilotGetConfiguration" => Read operator::autopilot,
    "Operator.AutopilotSetConfiguration" => Write operator::set_autopilot,
    "Operator.ServerHealth" => Read operator::server_health,
    "Operator.AutopilotState" => Read operator::autopilot_state,
    "Operator.Usage" => Read operator::usage,
    SIGN => Write trust::sign_first,
    "ConnectCA.Sign" => Write trust::sign,
    "ConnectCA.Roots" => Read trust::roots,
    "ACL.BootstrapTokens" => Write acl::bootstrap,
    "ACL.TokenSet" => Write acl::set_token,
    "ACL.TokenClone" => Write acl::clone_token,
    "ACL.TokenDelete" => Write acl::delete_token,
    "ACL.TokenRead" => Read acl::token,
    "ACL.TokenList" => Read acl::tokens,
    "ACL.TokenBatchRead" => Read acl::token_batch,
    "ACL.PolicySet" => Write acl::set_policy,
    "ACL.PolicyDelete" => Write acl::delete_policy,
    "ACL.PolicyRead" => Read acl::policy,
    "ACL.PolicyList" => Read acl::policies,
    "ACL.PolicyBatchRead" => Read acl::policy_batch,
    "ACL.PolicyResolve" => Read acl::resolve_policies,
    "ACL.RoleSet" => Write acl::set_role,
    "ACL.RoleDelete" => Write acl::delete_role,
    "ACL.RoleRead" => Read acl::role,
    "ACL.RoleList" => Read acl::roles,
    "ACL.RoleBatchRead" => Read acl::role_batch,
    "ACL.RoleResolve" => Read acl::resolve_roles,
    "ACL.ReplicationStatus" => Read acl::replication_status,
    "ACL.Authorize" => Read acl_authorize::authorize,
    "ACL.AuthMethodSet" => Write acl_login::set_method,
    "ACL.AuthMethodDelete" => Write acl_login::delete_method,
    "ACL.AuthMethodRead" => Read acl_login::method,
    "ACL.AuthMethodList" => Read acl_login::methods,
    "ACL.BindingRuleSet" => Write acl_login::set_rule,
    "ACL.BindingRuleDelete" => Write acl_login::delete_rule,
    "ACL.BindingRuleRead" => Read acl_login::rule,
    "ACL.BindingRuleList" => Read acl_login::rules,
    "ACL.Login" => Write acl_login::login,
    "ACL.Logout" => Write acl_login::logout,
    "ACL.Apply" => Write acl_legacy::apply,
    "ACL.Get" => Read acl_legacy::get,
    "ACL.List" => Read acl_legacy::list,
    "ACL.GetPolicy" => Read acl_legacy::resolve,
}
