//! `consul setup init`: makes a cluster on its first server.

use std::path::Path;

use anyhow::{Result, anyhow, ensure};
use authority::directory::Identity;
use config::Settings;
use server_backup::StoreUse;
use snapshots::seal::{ExposeSecret as _, Identities};
use wording::labeled;

use super::addresses::{self, AddressFlag};
use super::changes::{self, Changes};
use super::finish::{self, Origin};
use super::handover::{self, RECOVERY_KEY};
use super::machine::{Machine, MachineFlags};
use super::role::Role;
use super::stores::{self, BackupFlags};
use crate::console::Console;
use crate::flags::{Parsed, Syntax};
use crate::outcome::{Failure, Status};
use crate::startup::step::{Step, Stores};
use crate::{http, output};

pub(crate) const SYNTAX: Syntax = Syntax {
    name: "setup init",
    arguments: &[],
    summary: "Make a cluster, with this machine as its first server",
    about: "Check this machine, make a secure cluster with a backup, write setup.hcl, start the service, and wait until it \
            is ready.\n\n\
            The working directory gets admin.env with the administrator's token, recovery.key without which the backup \
            can't be read, and server.token, which admits one server for each further -address for an hour. With \
            backup.encrypt_to in another file, no key is made.",
    example: "consul setup init -backup=/mnt/backups -address=s1 -address=s2 -address=s3",
    flags: &[BackupFlags::TABLE, AddressFlag::TABLE, MachineFlags::TABLE, output::FORMAT],
};

pub(crate) fn run(parsed: &Parsed, console: &mut Console<'_>) -> Result<Status, Failure> {
    changes::report(parsed, console, init)
}

fn init(parsed: &Parsed, changes: &mut Changes, console: &mut Console<'_>) -> Result<(), Failure> {
    http::refuse_arguments(parsed)?;
    let Some(stores) = BackupFlags::read(parsed).stores()? else {
        return Err(Failure::usage_error(stores::no_choice()));
    };
    let addresses = addresses::from_flags(parsed)?;
    let machine = Machine::new(parsed, console)?;
    let mut role = Role { addresses, stores, ..machine.role(true) };
    let identity = machine.identity()?;
    if identity.is_some() {
        role.unattended.clone_from(&machine.earlier.unattended);
    }
    let settings = machine.settings(&role)?;
    let needs_key = settings.backup.recipients.is_empty();
    if let Some(identity) = identity {
        check_repetition(&machine, &role, &identity, &settings)?;
    } else {
        check_founding(&machine, &role, console)?;
        if machine.is_dry_run {
            machine.show(&role, console);
            return Ok(());
        }
        found(&machine, &role, needs_key, changes, console)?;
    }
    finish::run(&machine, &mut role, Origin::Founded, changes, console)?;
    if needs_key && !role.stores.is_empty() {
        console.println(if Path::new(RECOVERY_KEY).exists() {
            "Move recovery.key to a safe place away from the servers: the backup can't be read without it."
        } else {
            "An earlier run has written recovery.key, and no server has a copy. The backup can't be read without it."
        });
    }
    Ok(())
}

/// Fails unless the data directory has the cluster that this command would make.
fn check_repetition(
    machine: &Machine,
    role: &Role,
    identity: &Identity,
    settings: &Settings,
) -> Result<()> {
    let dir = machine.data_dir.display();
    let Some(member) = identity.membership.as_ref().filter(|_| identity.is_founder) else {
        return Err(labeled!("{dir} has joined a cluster; to make one, empty it"));
    };
    let used = server_backup::cluster_stores(settings, &member.cluster)?;
    match role.stores.iter().find(|store| !used.contains(store)) {
        Some(store) => Err(labeled!(
            "{dir} has a cluster that was made without the store {store}; add that with 'consul snapshot configure'"
        )),
        None => Ok(()),
    }
}

/// Fails if no cluster may be made here. The child decides that, and says what to do instead.
fn check_founding(machine: &Machine, role: &Role, console: &mut Console<'_>) -> Result<()> {
    role.addresses.iter().try_for_each(|host| addresses::resolve(host))?;
    machine.check(role, console)?;
    ensure!(
        !formation::is_rebuilding(&machine.data_dir),
        labeled!(
            "{} has an unfinished rebuild; repeat 'consul setup restore', or empty the directory to give it up",
            machine.data_dir.display()
        )
    );
    let check = machine.agent(role, Step::Check(StoreUse::Found), &agent_flags(role));
    check.run().map_err(|_| {
        if role.stores.is_empty() {
            anyhow!("Nothing was changed")
        } else {
            anyhow!("Nothing was changed. {}", machine.about_stores())
        }
    })
}

/// Gives the data directory a new cluster.
fn found(
    machine: &Machine,
    role: &Role,
    needs_key: bool,
    changes: &mut Changes,
    console: &mut Console<'_>,
) -> Result<()> {
    stores::open(machine, role, &role.stores, changes, console)?;
    let mut flags = agent_flags(role);
    if needs_key && !role.stores.is_empty() {
        let key = Identities::generate();
        let text = key.to_file(jiff::Timestamp::now());
        handover::leave(RECOVERY_KEY, text.expose_secret(), changes, console)?;
        for recipient in key.recipients() {
            flags.push(format!("-backup-encrypt-to={recipient}"));
        }
    }
    handover::begin(machine, changes)?;
    let choice = if role.stores.is_empty() { Stores::Declined } else { Stores::Usual };
    machine.agent(role, Step::Prepare(choice), &flags).run()
}

fn agent_flags(role: &Role) -> Vec<String> {
    let mut flags = stores::agent_flags(&role.stores);
    flags.push("-init".to_owned());
    flags
}
