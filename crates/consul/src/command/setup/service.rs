//! Starts the service, and says whether it is ready and can use the stores.

use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use server_backup::StoreUse;
use wording::labeled;

use super::machine::{Machine, Role};
use super::readiness::{self, Backup};
use super::{backup_flags, secrets};
use crate::console::Console;
use crate::startup::step::Step;

/// How long a joined server waits for a store, which may be about to get its first snapshot.
const STORE_TIMEOUT: Duration = Duration::from_secs(10);

/// How a machine has come by its cluster.
#[derive(Clone, Copy)]
pub(super) enum Origin<'a> {
    Founded,
    Joined,
    /// From this store.
    Rebuilt(&'a str),
}

/// Returns why the service can't go on with the backup in the stores that this command has not tested for writing.
fn test_stores(machine: &Machine, role: &Role, origin: Origin<'_>) -> Result<Option<String>> {
    let (wanted, stores) = match origin {
        Origin::Founded => return Ok(None),
        Origin::Joined => (StoreUse::Continue, role.stores.clone()),
        // The rebuild has named the others that it couldn't read.
        Origin::Rebuilt(source) => {
            (StoreUse::Inherit, role.stores.iter().filter(|it| *it == source).cloned().collect())
        }
    };
    if stores.is_empty() {
        return Ok(None);
    }
    machine.agent(role, Step::Check(wanted), &backup_flags(&stores)).failure()
}

/// Starts the service, and waits until it is ready. `token` is the administrator's.
pub(super) fn start(
    machine: &Machine,
    (role, settings): (&Role, &config::Settings),
    (origin, token): (Origin<'_>, Option<String>),
    console: &mut Console<'_>,
) -> Result<()> {
    let address = machine.start(console)?.then(|| secrets::http_address(settings)).flatten();
    let Some(address) = address else {
        if let Some(why) = test_stores(machine, role, origin)? {
            console.eprintln(format_args!("Warning: the backup will fail, because {why}"));
        }
        return Ok(());
    };
    let backup = match (token.filter(|_| !role.stores.is_empty()), origin) {
        (None, _) => Backup::Nothing,
        (Some(token), Origin::Rebuilt(_)) => Backup::HasBegun(token),
        (Some(token), Origin::Founded | Origin::Joined) => Backup::Works(token),
    };
    let (mut problems, name) = (readiness::wait(&address, &backup)?, &settings.node.name);
    let deadline = Instant::now() + STORE_TIMEOUT;
    // Without a token, the verdict can't be read.
    while matches!(backup, Backup::Nothing)
        && let Some(why) = test_stores(machine, role, origin)?
    {
        if matches!(origin, Origin::Rebuilt(_)) {
            problems.push(why);
            break;
        }
        ensure!(
            Instant::now() < deadline,
            labeled!(
                "{name} has joined and runs, but could not take over the backup: {why}\n{}. \
             Mend that, and repeat this command. If the store is gone for good, remove it with 'consul snapshot configure' instead",
                machine.about_stores()
            )
        );
        std::thread::sleep(Duration::from_secs(1));
    }
    problems.iter().for_each(|it| console.eprintln(format_args!("Warning: {it}")));
    console.println(match backup {
        _ if !problems.is_empty() => {
            format!("{name} is ready, but its backup fails. See 'consul snapshot status'.")
        }
        Backup::Nothing => format!("{name} is ready."),
        Backup::Works(_) | Backup::HasBegun(_) => {
            format!("{name} is ready, and the cluster is backed up.")
        }
    });
    Ok(())
}
