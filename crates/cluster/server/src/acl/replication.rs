//! Replicates the ACLs of the ACL datacenter into this one.
//!
//! Each pass waits for a new version of the source, fetches its objects, and writes the difference. Objects are compared
//! by content, since a restore at the source brings back old indexes.
//!
//! A new kind of object is a variant of [`AclObject`], with a line in the read [`AclObjects`] and in `View::acl_objects`.
//! Both leave out local tokens.

mod plan;
mod status;

use std::time::Duration;

use model::{
    AclChange, AclObject, AclObjects, AclReplicate, AclVersion, Command, Error, Index, Operation,
    OperationResponse, ReadRequest, Text, TypedRead,
};
use rpc::{Hop, ReadOptions};
use scheduler::Priority;
use tokio::time::Instant;

use self::plan::History;
use self::status::Reporter;
pub(crate) use self::status::{PassResults, status};
use crate::access::{Resolver, ask_source, within};
use crate::datacenters::Datacenters;
use crate::local::LocalServer;
use crate::metrics;
use crate::proposer::Proposer;

/// The pause between passes, in which changes accumulate.
const PAUSE: Duration = Duration::from_millis(250);

/// The pause after a failed pass.
const RETRY: Duration = Duration::from_secs(2);

/// The timeout for fetching all objects.
const FETCH_TIMEOUT: Duration = Duration::from_secs(120);

/// The parts that replication uses.
pub(crate) struct Replicator<'a> {
    pub(super) local: &'a LocalServer,
    pub(super) datacenters: &'a Datacenters,
    pub(super) resolver: &'a Resolver,
    pub(super) proposer: &'a Proposer,
    pub(super) progress: &'a PassResults,
}

impl Replicator<'_> {
    /// Replicates while this server leads. Never returns.
    pub(crate) async fn run(&self) {
        if !self.local.config.is_acl_secondary() {
            return std::future::pending().await;
        }
        let mut reporter = Reporter::new(self.local, self.progress);
        let mut known = None;
        loop {
            while !self.local.replicates_acls() {
                tokio::time::sleep(RETRY).await;
            }
            let result = Box::pin(self.pass(known.take())).await;
            reporter.report(&result);
            known = result.ok();
            tokio::time::sleep(if known.is_some() { PAUSE } else { RETRY }).await;
        }
    }

    /// Deletes the objects that the replica has retained, if there are any.
    pub(crate) async fn accept_loss(&self) -> Result<(), Error> {
        if !self.local.replicates_acls() {
            return Err(Error::invalid(format!(
                "datacenter {:?} does not replicate ACLs; send the request to one that does",
                self.local.config.datacenter
            )));
        }
        let view = self.local.state.view();
        let count = view.acl_replica().retained_count();
        if count > 0 {
            self.write(view.index(), vec![AclChange::DeleteRetained]).await?;
            self.progress.clear_error();
            tracing::info!("deleted {count} retained ACL tokens on operator request");
        }
        Ok(())
    }

    /// Brings the replica up to date, and returns its version. `known` is the result of the previous pass.
    async fn pass(&self, known: Option<AclVersion>) -> Result<AclVersion, Error> {
        let version = self.next_version(known.clone()).await?;
        if known.as_ref() == Some(&version)
            && self.local.state.view().acl_replica().version == known
        {
            return Ok(version);
        }
        let started = Instant::now();
        let objects = match self.fetch().await {
            Ok(objects) => objects,
            Err(error) => return Err(self.handle_fetch_error(&version, error).await),
        };
        // The objects may be newer than the version, but an unnoticed restore or rebuild would look like deletions.
        if History::between(Some(&version), &self.next_version(None).await?) != History::Continued {
            return Err(Error::Unavailable("the source was replaced while it was read".to_owned()));
        }
        let view = self.local.state.view();
        let compared_at = view.index();
        let (target, token) = (version.clone(), self.local.replication_token.get().to_string());
        let compare = move || plan::batches(plan::changes(&view, target, objects, &token));
        let mut refusal = None;
        for changes in scheduler::offload(Priority::Normal, compare).await {
            if refusal.is_none() {
                match self.write(compared_at, changes.clone()).await {
                    Ok(()) => continue,
                    Err(full @ Error::Full(_)) => refusal = Some(full),
                    Err(error) => return Err(error),
                }
            }
            // A full cluster must still learn of revocations.
            let changes = plan::without_new_tokens(&self.local.state.view(), changes);
            if !changes.is_empty() {
                self.write(compared_at, changes).await?;
            }
        }
        if let Some(full) = refusal {
            return Err(full);
        }
        metrics::record(&metrics::REPLICATE_ACLS, started);
        Ok(version)
    }

    async fn next_version(&self, known: Option<AclVersion>) -> Result<AclVersion, Error> {
        let operation = Operation::AclVersion(known.map(Box::new));
        match ask_source(self.resolver, operation, Text::default()).await? {
            OperationResponse::AclVersion(version) => Ok(*version),
            _ => Err(unexpected_response()),
        }
    }

    /// Reads all objects from the source's leader.
    async fn fetch(&self) -> Result<Vec<AclObject>, Error> {
        let options = ReadOptions {
            token: self.local.replication_token.get(),
            datacenter: Text::from(self.local.config.acl.datacenter.as_str()),
            ..ReadOptions::default()
        };
        let request = ReadRequest::from(AclObjects);
        let listed =
            within(FETCH_TIMEOUT, Box::pin(self.datacenters.read(Hop::First, &request, &options)))
                .await?;
        AclObjects::from_response(listed.response).ok_or_else(unexpected_response)
    }

    /// Suspends the replica if the source refuses to show changes, which may be revocations. Returns the error to report.
    async fn handle_fetch_error(&self, version: &AclVersion, error: Error) -> Error {
        let refusal = error.kind();
        if !matches!(
            refusal,
            Error::AclNotFound | Error::PermissionDeniedBecause(_) | Error::Invalid(_)
        ) {
            return error;
        }
        let view = self.local.state.view();
        let replica = view.acl_replica();
        let is_outdated = match History::between(replica.version.as_ref(), version) {
            History::Continued | History::Restored => replica.version.as_ref() != Some(version),
            History::Rebuilt | History::Unknown => false,
        };
        if is_outdated && !replica.is_suspended {
            if let Err(error) = self.write(view.index(), vec![AclChange::Suspend]).await {
                return error;
            }
            tracing::warn!(
                "the ACL replica is outdated and won't be used until replication resumes"
            );
        }
        Error::Unavailable(format!(
            "failed to retrieve remote ACLs: {error}; acl_replication_token must be a management token of {}",
            version.datacenter
        ))
    }

    async fn write(&self, compared_at: Index, changes: Vec<AclChange>) -> Result<(), Error> {
        self.proposer
            .propose(Command::AclReplicate(AclReplicate { compared_at, changes }))
            .await
            .map(drop)
    }
}

fn unexpected_response() -> Error {
    Error::Internal("unexpected response type from the ACL datacenter".to_owned())
}
