//! `-init -restore`: makes this server the first of a cluster that has the state of a backup.

use anyhow::{Result, bail};
use server_backup::BackupPlan;
use telemetry::logging::print_notice;

use crate::applicant::Applicant;
use crate::founder;
use crate::refusals::refuse_running_peers;
use crate::restore::{self, Purpose, Snapshot};

/// Why a state can't take the place of a lost cluster.
pub(crate) const NO_AUTHORITY: &str = "the snapshot has no authority: it is redacted, or from a cluster that was set up by hand; add -clone for a new authority, \
    or empty the data directory, start a new cluster, and use 'consul snapshot restore'";

/// Restores the snapshot, and gives this server the lost cluster's authority, or a new one for a clone.
pub(crate) async fn run(
    applicant: &Applicant<'_>,
    snapshot: Snapshot,
    backup: Option<BackupPlan>,
) -> Result<()> {
    refuse_running_peers(applicant.settings).await?;
    let is_clone = snapshot.purpose == Purpose::Clone;
    let rebuilt = restore::restore(applicant.settings, applicant.dir, snapshot).await?;
    let mut warnings = restore::warnings(&rebuilt);
    if is_clone {
        applicant.record_backup(backup)?;
        founder::of_clone(applicant, rebuilt.trust.cluster())?;
        print_notice(
            "    This is a clone: it has its own authority and gossip key, and new secrets for all tokens",
        );
    } else {
        let Some((authority, cluster)) = rebuilt.trust.authority().zip(rebuilt.trust.cluster())
        else {
            bail!(NO_AUTHORITY);
        };
        applicant.record_backup(backup)?;
        warnings.extend(founder::of_rebuilt_cluster(applicant, authority, cluster, &rebuilt)?);
    }
    for warning in warnings {
        print_notice(&format!("==> WARNING: {warning}"));
    }
    Ok(())
}
