//! Makes this server the first of a cluster that has the state of a backup.

use std::path::Path;

use anyhow::{Result, bail};
use bootstrap::{Command, Promise};
use config::Settings;
use server::Rebuilt;
use server_backup::{BackupPlan, Rebuild, draft_backup};
use snapshots::seal::Identities;
use telemetry::logging::print_notice;

use crate::applicant::Applicant;
use crate::restore::{self, Fetched, Purpose, Snapshot};
use crate::{commanded, founder, staging};

/// Why a state can't take the place of a lost cluster.
pub(crate) const NO_AUTHORITY: &str = "the snapshot has no authority: it is redacted, or from a cluster that was set up by hand; add -clone for a new authority, \
    or empty the data directory, start a new cluster, and use 'consul snapshot restore'";

/// What a recovery needs of a backup.
#[derive(Debug)]
pub struct LatestRequest<'a> {
    /// The store with the latest point.
    pub store: &'a str,
    /// The keys that open it.
    pub keys: Option<Identities>,
    /// The settings of this server.
    pub settings: &'a Settings,
    /// The plan for the recovered cluster's backup, which the reader completes.
    pub plan: Option<&'a mut BackupPlan>,
}

/// Builds the latest state of a backup, as `-restore` does. It must not be called on a runtime.
pub type FetchLatest<'a> = &'a mut dyn FnMut(LatestRequest<'_>) -> Result<Fetched>;

/// The latest state of a backup, with which a server is about to recover the cluster.
pub(crate) struct Latest {
    pub(crate) fetched: Fetched,
    plan: Option<BackupPlan>,
}

impl Latest {
    /// Builds it from a store. The recovered cluster gets the stores and the keys of the lost one, whatever the files name.
    pub(crate) fn fetch(
        settings: &Settings,
        store: &str,
        keys: Option<Identities>,
        fetch: FetchLatest<'_>,
    ) -> Result<Self> {
        let mut settings = settings.clone();
        let backup = &mut settings.backup;
        backup.allowed.append(&mut backup.stores);
        backup.recipients.clear();
        let rebuild = Rebuild { source: store, is_clone: false, names_all_stores: false };
        let mut plan = draft_backup(&settings, Some(rebuild), false)?;
        let fetched =
            fetch(LatestRequest { store, keys, settings: &settings, plan: plan.as_mut() })?;
        Ok(Self { fetched, plan })
    }

    /// Writes the recovered cluster into the staging folder of `dir`, which the caller commits.
    pub(crate) async fn stage(self, settings: &Settings, dir: &Path) -> Result<()> {
        staging::begin(dir)?;
        let folder = staging::folder(dir);
        let applicant = Applicant::new(settings, &folder)?;
        let snapshot = Snapshot {
            fetched: self.fetched,
            purpose: Purpose::Rebuild,
            skipped_prefixes: Vec::new(),
        };
        let rebuilt = restore::restore(settings, &folder, snapshot).await?;
        succeed(&applicant, &rebuilt, self.plan)
    }
}

/// Carries out `-init -restore`: restores the snapshot, and gives this server the lost cluster's authority, or a new one
/// for a clone. Returns the promise with which the server starts.
pub(crate) async fn run(
    applicant: &Applicant<'_>,
    mut snapshot: Snapshot,
    backup: Option<BackupPlan>,
) -> Result<Option<Promise>> {
    let settings = applicant.settings;
    commanded::check_join_addresses(settings, Command::Restore).await?;
    let is_clone = snapshot.purpose == Purpose::Clone;
    let heartbeats = snapshot.fetched.heartbeats.take();
    let rebuilt = restore::restore(settings, applicant.dir, snapshot).await?;
    if !is_clone {
        let claiming = commanded::claim_restore(settings, &rebuilt.trust, heartbeats);
        let promise = Box::pin(claiming).await?;
        return succeed(applicant, &rebuilt, backup).map(|()| promise);
    }
    applicant.record_backup(backup)?;
    founder::of_clone(applicant, rebuilt.trust.cluster())?;
    print_notice(
        "    This is a clone: it has its own authority and gossip key, and new secrets for all tokens",
    );
    warn(restore::warnings(&rebuilt));
    Ok(None)
}

/// Gives this server the lost cluster's authority.
fn succeed(applicant: &Applicant<'_>, rebuilt: &Rebuilt, backup: Option<BackupPlan>) -> Result<()> {
    let Some((authority, cluster)) = rebuilt.trust.authority().zip(rebuilt.trust.cluster()) else {
        bail!(NO_AUTHORITY);
    };
    applicant.record_backup(backup)?;
    let mut warnings = restore::warnings(rebuilt);
    warnings.extend(founder::of_rebuilt_cluster(applicant, authority, cluster, rebuilt)?);
    warn(warnings);
    Ok(())
}

fn warn(warnings: Vec<String>) {
    for warning in warnings {
        print_notice(&format!("==> WARNING: {warning}"));
    }
}

/// Reads the keys of `recovery.identity_file`.
pub(crate) fn configured_keys(settings: &Settings) -> Result<Option<Identities>, String> {
    let file = settings.recovery.as_ref().and_then(|recovery| recovery.identity_file.as_ref());
    let Some(path) = file else { return Ok(None) };
    Identities::from_file(path).map(Some).map_err(|error| {
        format!("recovery.identity_file {} can't be read: {error}", wire::secrets::shown_path(path))
    })
}
