//! The methods that HashiCorp's agents call on our servers. Each becomes a call of the [`Cluster`].
//!
//! `docs/internals/netrpc.md` lists them. A new one is a function in the file of its subject, and a line in
//! `Methods::start`.

mod acl;
mod acl_authorize;
mod acl_legacy;
mod acl_login;
mod call;
mod catalog;
mod coordinate;
mod event;
mod health;
mod kv;
mod operator;
mod query;
mod selection;
mod session;
#[cfg(test)]
mod tests;
mod trust;
mod txn;

use std::fmt;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::future::BoxFuture;
use model::{BehaviorVersion, Error, Text};
use rpc::Cluster;
use tokio::sync::Semaphore;

use self::call::{Call, Reply};
use crate::codec::{Empty, encode, error_text};
use crate::{Caller, IsHeld};

/// The only method for callers without a certificate.
const SIGN: &str = "AutoEncrypt.Sign";

/// The settings of [`Methods`].
#[derive(Clone)]
pub struct Config {
    /// This server's datacenter.
    pub datacenter: Text,
    /// The datacenter that manages the ACLs; empty if they are disabled.
    pub acl_datacenter: Text,
    /// How long a blocking query waits unless it says so.
    pub wait_default: Duration,
    /// The longest wait of a blocking query, without the jitter.
    pub wait_max: Duration,
    /// This server's TLS settings, if it has `auto_encrypt.allow_tls`.
    pub auto_encrypt: Option<tls::Tls>,
    /// Whether this cluster must not answer yet, because it lacks the state of the one that it replaces.
    pub is_held: IsHeld,
    /// Returns the behaviour that the agent at an address expects. Most requests don't tell the release of their sender.
    pub behavior_of: Arc<dyn Fn(IpAddr) -> BehaviorVersion + Send + Sync>,
}

impl fmt::Debug for Config {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Config").field("datacenter", &self.datacenter).finish_non_exhaustive()
    }
}

/// The methods of a server.
#[derive(Debug)]
pub struct Methods {
    cluster: Cluster,
    config: Config,
    /// Lets one filter at a time use a background thread, so that other long work doesn't queue behind them.
    filter_permits: Arc<Semaphore>,
}

impl Methods {
    /// Creates the methods of this cluster.
    pub fn new(cluster: Cluster, config: Config) -> Self {
        Self { cluster, config, filter_permits: Arc::new(Semaphore::new(1)) }
    }

    /// Answers a call with the encoded body of its response. Dropping the future cancels it.
    ///
    /// # Errors
    /// The text for the caller.
    pub async fn call(
        &self,
        method: &str,
        body: Bytes,
        caller: &Caller,
    ) -> Result<Vec<u8>, String> {
        let unknown = || format!("rpc: can't find method {method}");
        if caller.is_insecure && method != SIGN {
            return Err(unknown());
        }
        if method == "Status.Ping" {
            return Ok(encode(&Empty {}));
        }
        // An agent asks for its first certificate before it joins the pool.
        if !caller.is_insecure && (self.config.is_held)() {
            return Err(error_text(&Error::NoLeader));
        }
        let call = Call { methods: self, behavior: (self.config.behavior_of)(caller.address) };
        Self::start(call, method, body).ok_or_else(unknown)?.await.map_err(|it| error_text(&it))
    }

    /// Returns the future of a method; `None` if there is no such method.
    ///
    /// Those of the service mesh are left out on purpose: after an empty `ConfigEntry.ListAll` or `Intention.List`, a
    /// secondary datacenter would delete its own copies.
    fn start<'a>(call: Call<'a>, method: &str, body: Bytes) -> Option<BoxFuture<'a, Reply>> {
        if let Some(method) = method.strip_prefix("ACL.") {
            if call.config().acl_datacenter.is_empty() {
                return Some(Box::pin(std::future::ready(Err(Error::AclsDisabled))));
            }
            return Self::start_acl(call, method, body);
        }
        Some(match method {
            "KVS.Apply" => call.run(body, kv::apply),
            "KVS.Get" => call.run(body, kv::get),
            "KVS.List" => call.run(body, kv::list),
            "KVS.ListKeys" => call.run(body, kv::keys),
            "Txn.Apply" => call.run(body, txn::apply),
            "Txn.Read" => call.run(body, txn::read),
            "Session.Apply" => call.run(body, session::apply),
            "Session.Get" => call.run(body, session::get),
            "Session.Renew" => call.run(body, session::renew),
            "Session.List" => call.run(body, session::list),
            "Session.NodeSessions" => call.run(body, session::of_node),
            "Catalog.Register" => call.run(body, catalog::register),
            "Catalog.Deregister" => call.run(body, catalog::deregister),
            "Catalog.ListDatacenters" => call.run(body, catalog::datacenters),
            "Catalog.ListNodes" => call.run(body, catalog::nodes),
            "Catalog.ListServices" => call.run(body, catalog::services),
            "Catalog.ServiceNodes" => call.run(body, catalog::service),
            "Catalog.NodeServices" => call.run(body, catalog::node_services),
            "Catalog.NodeServiceList" => call.run(body, catalog::node_service_list),
            "Internal.NodeDump" => call.run(body, catalog::node_dump),
            "Internal.NodeInfo" => call.run(body, catalog::node_info),
            "Internal.ServiceDump" => call.run(body, health::service_dump),
            "Health.ServiceNodes" => call.run(body, health::service),
            "Health.ServiceChecks" => call.run(body, health::service_checks),
            "Health.NodeChecks" => call.run(body, health::node_checks),
            "Health.ChecksInState" => call.run(body, health::checks_in_state),
            "Coordinate.Update" => call.run(body, coordinate::update),
            "Coordinate.ListDatacenters" => call.run(body, coordinate::datacenters),
            "Coordinate.ListNodes" => call.run(body, coordinate::nodes),
            "Coordinate.Node" => call.run(body, coordinate::node),
            "PreparedQuery.Apply" => call.run(body, query::apply),
            "PreparedQuery.Get" => call.run(body, query::get),
            "PreparedQuery.List" => call.run(body, query::list),
            "PreparedQuery.Explain" => call.run(body, query::explain),
            "PreparedQuery.Execute" => call.run(body, query::execute),
            "PreparedQuery.ExecuteRemote" => call.run(body, query::execute_remote),
            "Internal.EventFire" => call.run(body, event::fire),
            "Internal.KeyringOperation" => call.run(body, operator::keyring),
            "Status.Leader" => call.run(body, operator::leader),
            "Status.Peers" => call.run(body, operator::peers),
            "Operator.RaftGetConfiguration" => call.run(body, operator::raft_configuration),
            "Operator.RaftRemovePeerByAddress" | "Operator.RaftRemovePeerByID" => {
                call.run(body, operator::remove_peer)
            }
            "Operator.AutopilotGetConfiguration" => call.run(body, operator::autopilot),
            "Operator.AutopilotSetConfiguration" => call.run(body, operator::set_autopilot),
            "Operator.ServerHealth" => call.run(body, operator::server_health),
            "Operator.AutopilotState" => call.run(body, operator::autopilot_state),
            "Operator.Usage" => call.run(body, operator::usage),
            SIGN => call.run(body, trust::sign_first),
            "ConnectCA.Sign" => call.run(body, trust::sign),
            "ConnectCA.Roots" => call.run(body, trust::roots),
            _ => return None,
        })
    }

    fn start_acl<'a>(call: Call<'a>, method: &str, body: Bytes) -> Option<BoxFuture<'a, Reply>> {
        Some(match method {
            "BootstrapTokens" => call.run(body, acl::bootstrap),
            "TokenSet" => call.run(body, acl::set_token),
            "TokenClone" => call.run(body, acl::clone_token),
            "TokenDelete" => call.run(body, acl::delete_token),
            "TokenRead" => call.run(body, acl::token),
            "TokenList" => call.run(body, acl::tokens),
            "TokenBatchRead" => call.run(body, acl::token_batch),
            "PolicySet" => call.run(body, acl::set_policy),
            "PolicyDelete" => call.run(body, acl::delete_policy),
            "PolicyRead" => call.run(body, acl::policy),
            "PolicyList" => call.run(body, acl::policies),
            "PolicyBatchRead" => call.run(body, acl::policy_batch),
            "PolicyResolve" => call.run(body, acl::resolve_policies),
            "RoleSet" => call.run(body, acl::set_role),
            "RoleDelete" => call.run(body, acl::delete_role),
            "RoleRead" => call.run(body, acl::role),
            "RoleList" => call.run(body, acl::roles),
            "RoleBatchRead" => call.run(body, acl::role_batch),
            "RoleResolve" => call.run(body, acl::resolve_roles),
            "ReplicationStatus" => call.run(body, acl::replication_status),
            "Authorize" => call.run(body, acl_authorize::authorize),
            "AuthMethodSet" => call.run(body, acl_login::set_method),
            "AuthMethodDelete" => call.run(body, acl_login::delete_method),
            "AuthMethodRead" => call.run(body, acl_login::method),
            "AuthMethodList" => call.run(body, acl_login::methods),
            "BindingRuleSet" => call.run(body, acl_login::set_rule),
            "BindingRuleDelete" => call.run(body, acl_login::delete_rule),
            "BindingRuleRead" => call.run(body, acl_login::rule),
            "BindingRuleList" => call.run(body, acl_login::rules),
            "Login" => call.run(body, acl_login::login),
            "Logout" => call.run(body, acl_login::logout),
            "Apply" => call.run(body, acl_legacy::apply),
            "Get" => call.run(body, acl_legacy::get),
            "List" => call.run(body, acl_legacy::list),
            "GetPolicy" => call.run(body, acl_legacy::resolve),
            _ => return None,
        })
    }
}
