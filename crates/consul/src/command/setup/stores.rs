//! The stores that `-backup` names, and the directories among them.

use std::path::Path;

use anyhow::{Result, anyhow, ensure};
use backup::location::normalize_store;
use server_backup::StoreUse;
use wording::labeled;

use super::changes::Changes;
use super::machine::Machine;
use super::role::Role;
use crate::console::Console;
use crate::flags::flags;
use crate::outcome::Failure;
use crate::startup::step::Step;

flags! {
    /// Flags that name the stores of a new cluster.
    pub(super) struct BackupFlags {
        /// Store for the backup: a URL, or a directory that all servers have mounted.
        backup: Vec<String> as "store",
        /// Make the cluster without a backup, so that nothing survives the loss of its servers.
        no_backup: bool,
    }
}

impl BackupFlags {
    /// Returns the stores, unless neither flag is given.
    pub(super) fn stores(&self) -> Result<Option<Vec<String>>, Failure> {
        if self.no_backup && !self.backup.is_empty() {
            return Err(Failure::usage_error(labeled!(
                "-backup and -no-backup exclude each other"
            )));
        }
        if !self.no_backup && self.backup.is_empty() {
            return Ok(None);
        }
        Ok(Some(self.backup.iter().map(|store| normalize_store(store)).collect()))
    }
}

/// Returns the refusal to make a cluster without either flag.
pub(super) fn no_choice() -> anyhow::Error {
    labeled!(
        "without a backup, nothing survives the loss of the servers. Name a store with -backup, or add -no-backup"
    )
}

/// Returns the agent's flags for these stores.
pub(super) fn agent_flags(stores: &[String]) -> Vec<String> {
    stores.iter().map(|store| format!("-backup={store}")).collect()
}

pub(super) fn directories(stores: &[String]) -> impl Iterator<Item = &Path> {
    stores.iter().map(Path::new).filter(|store| store.is_absolute())
}

/// Fails if a directory among the stores is in the wrong place, or can't be created.
pub(super) fn check_places(machine: &Machine, stores: &[String]) -> Result<()> {
    for store in directories(stores) {
        let shown = store.display();
        ensure!(
            !store.starts_with(&machine.data_dir),
            labeled!("{shown} is inside the data directory, and would be lost with it")
        );
        ensure!(
            store.exists() || store.parent().is_some_and(Path::is_dir),
            labeled!("the directory above {shown} is missing; is it mounted?")
        );
    }
    Ok(())
}

/// Makes the directories of new stores.
pub(super) fn create(
    machine: &Machine,
    stores: &[String],
    changes: &mut Changes,
    console: &mut Console<'_>,
) -> Result<()> {
    check_places(machine, stores)?;
    for store in directories(stores) {
        if !store.exists() {
            console.eprintln(format_args!(
                "Warning: creating {}; all servers must share it, and it must outlive them",
                store.display()
            ));
        }
        // A share may refuse root. The service's first write tells whether that matters.
        let _ = machine.hand_over(store, changes);
    }
    Ok(())
}

/// Like [`create`], and fails unless the service can write to each store.
pub(super) fn open(
    machine: &Machine,
    role: &Role,
    stores: &[String],
    changes: &mut Changes,
    console: &mut Console<'_>,
) -> Result<()> {
    create(machine, stores, changes, console)?;
    let check = machine.agent(role, Step::Check(StoreUse::Write), &agent_flags(stores));
    check.run().map_err(|error| anyhow!("{}. {error:#}", machine.about_stores()))
}

pub(super) fn warn_of_missing(stores: &[String], console: &mut Console<'_>) {
    for store in directories(stores).filter(|store| !store.is_dir()) {
        let shown = store.display();
        console
            .eprintln(format_args!("Warning: {shown} is missing; mount it, or the backup fails"));
    }
}
