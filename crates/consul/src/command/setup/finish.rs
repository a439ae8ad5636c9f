//! What follows once a child has given the data directory its cluster: the files, the service, and whether it can use the stores.

use std::path::Path;
use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use config::Settings;
use server_backup::StoreUse;
use wire::shell::quote;
use wording::labeled;

use super::changes::Changes;
use super::handover::{self, ADMIN_FILE, SERVER_TOKEN};
use super::machine::Machine;
use super::readiness::{self, Backup};
use super::role::Role;
use super::{addresses, service, stores};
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

/// Does all that follows once the data directory has its cluster. Each step may be repeated.
pub(super) fn run(
    machine: &Machine,
    role: &mut Role,
    origin: Origin<'_>,
    changes: &mut Changes,
    console: &mut Console<'_>,
) -> Result<()> {
    let identity =
        machine.identity()?.ok_or_else(|| labeled!("the data directory has no identity"))?;
    let settings = machine.settings(role)?;
    let member = identity
        .membership
        .as_ref()
        .ok_or_else(|| labeled!("the agent has not joined a cluster"))?;
    // A lasting token has the addresses, and the other machines have such a token too.
    let is_unattended = role.unattended.is_some();
    if role.is_server {
        role.stores = server_backup::cluster_stores(&settings, &member.cluster)?;
        if role.addresses.is_empty() && !is_unattended {
            role.addresses = addresses::recorded(&identity);
        }
    }
    if machine.is_dry_run {
        machine.show(role, console);
        return Ok(());
    }
    machine.write_file(role, changes, console)?;
    for error in role.addresses.iter().filter_map(|host| addresses::resolve(host).err()) {
        console.eprintln(format_args!("Warning: {error}"));
    }
    stores::warn_of_missing(&role.stores, console);

    let (token, is_due) = (handover::admin_token(machine, &identity), handover::is_due(machine)?);
    // It would be the one of `setup secrets`.
    let keeps_admin_file = is_unattended && Path::new(ADMIN_FILE).exists();
    if let Some(token) = &token
        && is_due
        && !keeps_admin_file
    {
        handover::leave(ADMIN_FILE, &handover::admin_text(token, &settings), changes, console)?;
    }
    let admitted = if is_unattended {
        0
    } else {
        handover::invite_servers(machine, &role.addresses, &settings, changes, console)?
    };
    if is_due {
        handover::end(machine)?;
    }

    start(machine, (role, &settings), (origin, token), changes, console)?;
    if role.is_server && identity.is_founder && !is_unattended {
        if admitted > 0 {
            advise_servers(role, &settings, console);
        }
        if member.cluster.datacenter == member.cluster.primary_datacenter && !identity.is_restored {
            console.println("Add a client agent:");
            console.println(
                "  . ./admin.env; consul join-token create -uses=1 | ssh HOST sudo consul setup join -",
            );
        }
    }
    Ok(())
}

fn advise_servers(role: &Role, settings: &Settings, console: &mut Console<'_>) {
    let own = [settings.node.name.clone(), settings.network.rpc_advertise.ip().to_string()];
    let other = role.addresses.iter().find(|host| !own.contains(host));
    let other = other.map_or("HOST".into(), |host| quote(host));
    console.println("\nAdd each other server within an hour:");
    console.println(format_args!("  ssh {other} sudo consul setup join - < {SERVER_TOKEN}"));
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
    machine.agent(role, Step::Check(wanted), &stores::agent_flags(&stores)).failure()
}

/// Starts the service, and waits until it is ready. `token` is the administrator's.
fn start(
    machine: &Machine,
    (role, settings): (&Role, &Settings),
    (origin, token): (Origin<'_>, Option<String>),
    changes: &mut Changes,
    console: &mut Console<'_>,
) -> Result<()> {
    let address = if machine.has_service {
        service::start(machine, changes)?;
        readiness::http_address(settings)
    } else {
        machine.print_command_line(console);
        None
    };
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
