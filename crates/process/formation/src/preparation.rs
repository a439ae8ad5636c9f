//! Gives an agent its first certificate, before it starts: it decides on one way, and takes it.

use std::fs::File;
use std::path::Path;

use anyhow::{Context as _, Result, ensure};
use authority::admission;
use authority::directory::Directory;
use authority::start::Start;
use config::Settings;
use data_dir::layout::{GENERATION_FILE, HISTORY_DIR, LAN_KEYRING_FILE, LOG_DIR, WAN_KEYRING_FILE};
use model::Text;
use server_backup::BackupPlan;
use telemetry::logging::print_notice;

use crate::applicant::{Applicant, block_on};
use crate::promise_file::PromiseFile;
use crate::rebuild::FetchLatest;
use crate::restore::{Fetched, Purpose, Snapshot};
use crate::{commanded, founder, join, rebuild, staging, waiting, way};

/// The steps that make or join a cluster, if the settings ask for that and the data directory has no identity.
///
/// A rebuild reads its backup between [`Self::begin`] and [`Self::finish`].
#[derive(Debug)]
pub struct Preparation<'a> {
    settings: &'a Settings,
    start: Start,
    is_clone: bool,
    /// Whether an interrupted rebuild was completed.
    is_committed: bool,
    _lock: Option<File>,
}

impl<'a> Preparation<'a> {
    /// Locks the data directory, and decides how the agent starts. With `-restore`, `clone` says whether `-clone` is set too.
    ///
    /// # Errors
    /// If the data directory belongs to another cluster.
    pub fn begin(settings: &'a Settings, clone: Option<bool>) -> Result<Self> {
        let is_clone = clone == Some(true);
        let idle = Self { settings, start: Start::Run, is_clone, is_committed: false, _lock: None };
        let Some(dir) = settings.node.data_dir.as_deref() else {
            ensure!(clone.is_none(), "-restore needs -server -init, and a data directory");
            return Ok(idle);
        };
        let is_committed = staging::is_committed(dir);
        let writes = settings.identity.enrolls() || settings.identity.auto_encrypt || is_committed;
        let lock = if writes { data_dir::open(settings)? } else { None };
        if is_committed {
            staging::complete(dir)?;
        }

        let identity = Directory::of(dir).load().context("reading the agent's identity")?;
        let start = way::decide(settings, dir, identity.as_ref(), clone)?;
        match start {
            Start::Run => {
                if writes && let Some(identity) = identity {
                    way::warn_of_ignored(settings, dir, &identity, clone.is_some())?;
                    staging::forget(dir)?;
                }
                return Ok(Self { is_committed, ..idle });
            }
            Start::AutoEncrypt => {}
            Start::Join | Start::Found => clear(settings, dir)?,
            Start::Rebuild => {
                clear(settings, dir)?;
                begin_rebuild(dir)?;
            }
        }
        Ok(Self { start, _lock: lock, ..idle })
    }

    /// Returns whether [`Self::finish`] needs the state of a backup.
    pub fn is_rebuild(&self) -> bool {
        self.start == Start::Rebuild
    }

    /// Gives the agent its identity. A clone leaves out the keys with `skipped_prefixes`. It waits for servers without a limit.
    ///
    /// Returns whether the identity is new, so that the configuration must be read again.
    ///
    /// # Errors
    /// If the cluster refuses, or the state can't be restored.
    pub fn finish(
        self,
        fetched: Option<Fetched>,
        skipped_prefixes: Vec<Text>,
        backup: Option<BackupPlan>,
        fetch_latest: FetchLatest<'_>,
    ) -> Result<bool> {
        let Some(dir) = self.settings.node.data_dir.as_deref() else { return Ok(false) };
        let applicant = || Applicant::new(self.settings, dir);
        match self.start {
            Start::Run => return Ok(self.is_committed),
            Start::AutoEncrypt => block_on(Box::pin(join::with_auto_encrypt(&applicant()?)))?,
            Start::Join => {
                let token = block_on(Box::pin(join::read_token(self.settings)))?;
                if token.lasting.is_some() && self.settings.server.enabled {
                    waiting::run(&applicant()?, token, fetch_latest)?;
                } else {
                    block_on(Box::pin(join::with_token(&applicant()?, token, backup)))?;
                }
            }
            Start::Found => found(&applicant()?, backup)?,
            Start::Rebuild => {
                let fetched = fetched.context("a rebuild has no state to begin with")?;
                let purpose = if self.is_clone { Purpose::Clone } else { Purpose::Rebuild };
                let snapshot = Snapshot { fetched, purpose, skipped_prefixes };
                finish_rebuild(self.settings, dir, snapshot, backup)?;
            }
        }
        staging::forget(dir)?;
        Ok(true)
    }
}

/// Removes what a server without a cluster has written, and the keys and the generation that would keep this agent out.
///
/// It first fails if no cluster would accept the node's name.
fn clear(settings: &Settings, dir: &Path) -> Result<()> {
    admission::check_name(&settings.node.name)?;
    for part in [LOG_DIR, HISTORY_DIR, LAN_KEYRING_FILE, WAN_KEYRING_FILE, GENERATION_FILE] {
        staging::remove(&dir.join(part))?;
    }
    Ok(())
}

/// Carries out `-init`.
fn found(applicant: &Applicant<'_>, backup: Option<BackupPlan>) -> Result<()> {
    let settings = applicant.settings;
    // With other servers in `retry_join`, a backup may be that of their cluster, which is only switched off.
    let own = [settings.node.name.clone(), settings.gossip.lan.advertise.ip().to_string()];
    let is_alone = applicant.join_hosts().iter().all(|host| own.contains(host));
    let stores = if is_alone { Vec::new() } else { commanded::configured_stores(settings) };
    block_on(Box::pin(commanded::check_init(settings, &stores)))?;
    applicant.record_backup(backup)?;
    founder::of_new_cluster(applicant)
}

fn begin_rebuild(dir: &Path) -> Result<()> {
    staging::begin(dir)?;
    print_notice("==> Restoring the snapshot...");
    staging::use_scratch(dir)
}

/// Rebuilds the cluster in the staging folder, and commits that.
fn finish_rebuild(
    settings: &Settings,
    dir: &Path,
    snapshot: Snapshot,
    backup: Option<BackupPlan>,
) -> Result<()> {
    print_notice("==> Writing the state...");
    let folder = staging::folder(dir);
    let applicant = Applicant::new(settings, &folder)?;
    let promise = match block_on(Box::pin(rebuild::run(&applicant, snapshot, backup))) {
        Ok(promise) => promise,
        Err(error) => {
            // The folder has the cluster's secrets.
            staging::begin(dir)?;
            return Err(error);
        }
    };
    PromiseFile::open(dir)?.save(promise.as_ref())?;
    staging::commit(dir)
}
