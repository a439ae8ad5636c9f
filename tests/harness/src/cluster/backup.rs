//! The backup of a cluster, and the rebuild from it.

use std::path::PathBuf;

use anyhow::{Context, Result};
use serde_json::json;

use super::Cluster;
use crate::agent::Agent;
use crate::wait::retry;

const RECOVERY_KEY: &str = "recovery.key";

impl Cluster {
    pub(super) fn add_store(&mut self) {
        let store = self.store();
        std::fs::create_dir_all(&store).expect("creating the store");
        for server in &mut self.agents[..self.servers] {
            server.spec.settings.insert("backup".to_owned(), json!({"stores": [store]}));
        }
    }

    /// The directory of the backup. Its parent has nothing else, so that a drill can mount over it.
    pub fn store(&self) -> PathBuf {
        self.directory.join("share/store")
    }

    /// Where [`Self::take_recovery_key`] puts the key.
    pub fn recovery_key(&self) -> PathBuf {
        self.directory.join(RECOVERY_KEY)
    }

    /// Moves the recovery key off the first server, as the manual says.
    ///
    /// # Errors
    /// If the server doesn't have it.
    pub fn take_recovery_key(&self) -> Result<()> {
        let written = self.agents[0].data_dir().join(RECOVERY_KEY);
        std::fs::rename(written, self.recovery_key()).context("moving the recovery key")
    }

    /// Waits until the backup has all writes.
    ///
    /// # Errors
    /// After the timeout.
    pub fn sync_backup(&self) -> Result<()> {
        let sync = || self.agents[0].run_ok(&["snapshot", "sync"]);
        retry(self.timeout, "the backup has all writes", sync).map(drop)
    }

    /// The flags with which an empty server rebuilds the cluster from its backup.
    pub fn restore_flags(&self) -> Vec<String> {
        vec![
            format!("-restore={}", self.store().display()),
            format!("-identity={}", self.recovery_key().display()),
            // No time passes for preparing machines, so the last heartbeat in the store is still recent.
            "-assume-lost".to_owned(),
        ]
    }

    /// Kills all servers and wipes their disks. Then rebuilds the first from the backup, and waits until it takes writes.
    ///
    /// # Errors
    /// If it doesn't.
    pub fn rebuild(&mut self) -> Result<()> {
        if !self.recovery_key().exists() {
            self.take_recovery_key()?;
        }
        self.agents[..self.servers].iter_mut().for_each(Agent::kill);
        self.agents[..self.servers].iter().for_each(Agent::wipe);
        self.agents[0].spec.flags = self.restore_flags();
        self.agents[0].spec.flags.push("-init".to_owned());
        self.agents[0].try_start()?;
        self.agents[0].wait_until_answers("PUT", "/v1/kv/ready").map(drop)
    }
}
