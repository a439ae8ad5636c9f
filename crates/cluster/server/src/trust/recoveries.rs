//! Records the recoveries of the datacenter, and reports them until an operator acknowledges them.

use std::fmt;
use std::sync::{Arc, OnceLock};

use locks::watch;
use model::trust::{ClusterSettings, RecoveryRecord, RecoveryStatus, TrustChange, TrustRow};
use model::{Command, CommandResponse, Error, Text};
use protocol::Feature;
use rpc::Consistency;
use state::View;

use super::{Trust, duty};
use crate::local::LocalServer;
use crate::proposer::stamp::Author;

/// The most proposals for one change. Another change of the row may come first.
const PROPOSALS_MAX: usize = 4;

/// Why this server waits, or why its `recovery` would fail. The process finds that out, since it has the stores and keys.
pub(super) type Problems = OnceLock<watch::Receiver<Vec<String>>>;

/// The handle to what a server knows of recoveries.
#[derive(Clone)]
pub struct Recoveries(pub(crate) Arc<Trust>);

impl fmt::Debug for Recoveries {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Recoveries").finish_non_exhaustive()
    }
}

impl Recoveries {
    /// Sets the source of the problems in the status. Only the first call has an effect.
    pub fn follow(&self, problems: watch::Receiver<Vec<String>>) {
        self.0.recovery_problems.get_or_init(|| problems);
    }

    /// Returns the status. It needs no leader.
    pub fn status(&self) -> RecoveryStatus {
        status(&self.0)
    }
}

pub(crate) fn status(trust: &Trust) -> RecoveryStatus {
    let problems = match trust.recovery_problems.get() {
        Some(problems) => problems.borrow().clone(),
        None => Vec::new(),
    };
    let view = trust.local.state.view();
    let unacknowledged = unacknowledged(&trust.local, &view);
    RecoveryStatus { applied_index: view.log_index(), unacknowledged, problems }
}

/// Returns the recoveries that nobody has acknowledged, oldest first.
fn unacknowledged(local: &LocalServer, view: &View) -> Vec<RecoveryRecord> {
    // A cluster that was set up by hand has the row only from the snapshot of another cluster.
    let Ok(cluster) = super::cluster(local, view.trust()) else { return Vec::new() };
    cluster.recoveries.iter().filter(|record| !record.is_acknowledged).cloned().collect()
}

/// Records a recovery. It needs the leader.
pub(crate) async fn record(trust: &Trust, record: RecoveryRecord) -> Result<(), Error> {
    trust.leadership.ensure_consistency(Consistency::Default).await?;
    // The first change of a rebuilt cluster expects the row as the lost cluster has left it.
    duty::found(&trust.local, &trust.proposer).await?;
    if !trust.local.has(Feature::RecordedRecoveries) {
        return Ok(());
    }
    update(trust, &Author::Leader, |cluster| cluster.add_recovery(record.clone())).await
}

/// Acknowledges all recoveries, and returns those that were not acknowledged before. It needs the leader.
pub(crate) async fn acknowledge(trust: &Trust, token: &Text) -> Result<Vec<RecoveryRecord>, Error> {
    trust.leadership.ensure_consistency(Consistency::Default).await?;
    if !trust.local.config.trust.is_enrolled {
        return Ok(Vec::new());
    }
    let author = Author::current(trust.resolver.accessor(&trust.local.state.view(), token));
    update(trust, &author, ClusterSettings::acknowledge_recoveries).await
}

/// Changes the row `cluster`, and returns the result of `edit`; the default without that row.
async fn update<T: Default>(
    trust: &Trust,
    author: &Author,
    edit: impl Fn(&mut ClusterSettings) -> T,
) -> Result<T, Error> {
    for _ in 0..PROPOSALS_MAX {
        let stored = trust.local.state.view().trust().cluster().cloned();
        let Some(before) = stored else { return Ok(T::default()) };
        let mut after = before.clone();
        let result = edit(&mut after);
        if after == before {
            return Ok(result);
        }
        let mut change = TrustChange::default();
        change.put(Some(TrustRow::Cluster(before)), TrustRow::Cluster(after));
        let response = trust.proposer.propose_for(author, Command::Trust(Box::new(change))).await?;
        if matches!(response, CommandResponse::Applied(true)) {
            return Ok(result);
        }
    }
    Err(Error::Unavailable("other changes of the cluster's settings came first; try again".into()))
}
