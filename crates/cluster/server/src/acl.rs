//! The management of tokens, policies and roles. `access/` evaluates them.

mod bootstrap;
pub(crate) mod built_in;
pub(crate) mod denial;
pub(crate) mod login;
pub(crate) mod outcome;
mod prepare;
pub(crate) mod replication;
mod route;

use std::sync::Arc;

use model::AclReplicationStatus;

use self::replication::{PassResults, Replicator};
use crate::access::Resolver;
use crate::datacenters::Datacenters;
use crate::leadership::LeaderTracker;
use crate::local::LocalServer;
use crate::proposer::Proposer;

pub(crate) use self::prepare::prepare;
pub(crate) use self::route::{forward_read, forward_write, is_global_read, is_global_write};
pub(crate) use model::BOOTSTRAP_TOKEN_NAME;

/// What the management of ACLs works with.
pub(crate) struct Acls {
    local: Arc<LocalServer>,
    leadership: Arc<LeaderTracker>,
    datacenters: Arc<Datacenters>,
    resolver: Arc<Resolver>,
    proposer: Arc<Proposer>,
    replication: PassResults,
    refusal_log: ::acl::RefusalLog,
}

impl Acls {
    pub(crate) fn new(
        local: Arc<LocalServer>,
        leadership: Arc<LeaderTracker>,
        datacenters: Arc<Datacenters>,
        resolver: Arc<Resolver>,
        proposer: Arc<Proposer>,
    ) -> Self {
        Self {
            local,
            leadership,
            datacenters,
            resolver,
            proposer,
            replication: PassResults::default(),
            refusal_log: ::acl::RefusalLog::default(),
        }
    }

    /// Returns the replicator, for the duty and for an operator's request.
    pub(crate) fn replicator(&self) -> Replicator<'_> {
        let Self { local, datacenters, resolver, proposer, replication, .. } = self;
        Replicator { local, datacenters, resolver, proposer, progress: replication }
    }

    /// Returns the status of replication on this server.
    pub(crate) fn replication_status(&self) -> AclReplicationStatus {
        replication::status(&self.local, &self.replication)
    }
}
