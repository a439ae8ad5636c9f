//! `-init`: makes this server the first of a new cluster.

use anyhow::Result;
use server_backup::BackupPlan;

use crate::applicant::Applicant;
use crate::founder;
use crate::refusals::{refuse_running_peers, refuse_stored_cluster};

/// Founds a cluster, unless this server's peers or stores show that one exists.
pub(crate) async fn run(applicant: &Applicant<'_>, backup: Option<BackupPlan>) -> Result<()> {
    refuse_running_peers(applicant.settings).await?;
    refuse_stored_cluster(applicant).await?;
    applicant.record_backup(backup)?;
    founder::of_new_cluster(applicant)
}
