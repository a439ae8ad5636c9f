//! The methods that HashiCorp's agents call on our servers. Each becomes a call of the [`Cluster`].
//!
//! `docs/internals/netrpc.md` describes them. A new one is a function in the file of its subject, and a line in
//! `inbound/methods.rs`.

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
mod methods;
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
use model::{Error, Text};
use rpc::{Cluster, Selector};

use self::methods::SIGN;
pub(crate) use self::methods::{Kind, kind};
use crate::codec::{Empty, encode, error_text};
use crate::{Caller, HashicorpRelease, IsHeld};

/// The encoded body of a response, or the text of its error.
pub type CallResult = Result<Vec<u8>, String>;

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
    /// Takes the address of each agent whose call has succeeded, except for those by which servers examine each other.
    pub on_answer: Arc<dyn Fn(IpAddr) + Send + Sync>,
    /// Returns the release of the agent at an address, which most requests don't tell.
    pub release_of: Arc<dyn Fn(IpAddr) -> HashicorpRelease + Send + Sync>,
    /// Returns the datacenter of the agent at an address, unless that is in doubt.
    pub datacenter_of: Arc<dyn Fn(IpAddr) -> Option<Text> + Send + Sync>,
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
    selector: Arc<Selector<Error>>,
}

impl Methods {
    /// Creates the methods of this cluster.
    pub fn new(cluster: Cluster, config: Config) -> Self {
        let needs_quotes = false;
        let selector = Selector::new(needs_quotes, |error| Error::Invalid(error.to_string()));
        Self { cluster, config, selector }
    }

    /// Returns the future of a call. Dropping it cancels the call.
    pub fn call(
        self: &Arc<Self>,
        method: &str,
        body: Bytes,
        caller: Caller,
    ) -> BoxFuture<'static, CallResult> {
        let unknown = || refusal(format!("rpc: can't find method {method}"));
        if caller.is_insecure && method != SIGN {
            return unknown();
        }
        if method == "Status.Ping" {
            return Box::pin(std::future::ready(Ok(encode(&Empty {}))));
        }
        // An agent asks for its first certificate before it joins the pool.
        if !caller.is_insecure && (self.config.is_held)() {
            return refusal(error_text(&Error::NoLeader));
        }
        if method.starts_with("ACL.") && self.config.acl_datacenter.is_empty() {
            return refusal(error_text(&Error::AclsDisabled));
        }
        let release = (self.config.release_of)(caller.address);
        methods::start(Arc::clone(self), caller, release, method, body).unwrap_or_else(unknown)
    }
}

/// Returns the future of a call that fails with this text.
pub(crate) fn refusal(text: String) -> BoxFuture<'static, CallResult> {
    Box::pin(std::future::ready(Err(text)))
}
