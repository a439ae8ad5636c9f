//! An agent that has a key, and no certificate yet.

use std::path::Path;

use agent::join::JoinHost;
use anyhow::Result;
use authority::PrivateKey;
use authority::directory::Directory;
use config::Settings;
use futures::future::LocalBoxFuture;
use runtime::notify::Notifier;
use server_backup::BackupPlan;

/// What each way to a cluster works with.
pub(crate) struct Applicant<'a> {
    pub(crate) settings: &'a Settings,
    /// The data directory, or the folder that becomes it.
    pub(crate) dir: &'a Path,
    /// The folder of the identity in `dir`.
    pub(crate) directory: Directory,
    pub(crate) key: PrivateKey,
}

impl<'a> Applicant<'a> {
    /// Reads the key in `dir`, or makes one.
    pub(crate) fn new(settings: &'a Settings, dir: &'a Path) -> Result<Self> {
        let directory = Directory::of(dir);
        let key = directory.applicant_key(&settings.node.name)?;
        Ok(Self { settings, dir, directory, key })
    }

    /// Records the backup of the cluster that this server makes. Call it when nothing can refuse that any more.
    pub(crate) fn record_backup(&self, plan: Option<BackupPlan>) -> Result<()> {
        match plan {
            Some(plan) => plan.record(self.dir, self.settings),
            None => Ok(()),
        }
    }

    /// Returns the hosts in `retry_join`.
    pub(crate) fn join_hosts(&self) -> Vec<String> {
        let hosts = self.settings.gossip.lan.retry_join.iter().map(|address| match &address.host {
            JoinHost::Ip(ip) => ip.to_string(),
            JoinHost::Name(name) => name.clone(),
        });
        hosts.collect()
    }
}

/// Runs a step of the start on a runtime of its own, and keeps extending the service manager's time limit.
pub(crate) fn block_on<T>(step: LocalBoxFuture<'_, Result<T>>) -> Result<T> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    let result = runtime.block_on(async { Notifier::from_environment().starting(step).await });
    runtime.shutdown_background();
    result
}
