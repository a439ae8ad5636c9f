//! `consul setup restore`: rebuilds a lost cluster on its first server.

use std::fs;

use anyhow::{Result, ensure};
use backup::stores::as_owner;
use model::trust::JoinRole;
use platform::file::{Readers, replace};
use server_backup::StoreUse;
use wording::labeled;

use super::addresses::{self, AddressFlag};
use super::changes::{self, Changes};
use super::finish::{self, Origin};
use super::handover::{self, ADMIN_FILE};
use super::machine::{Machine, MachineFlags, write_error};
use super::role::Role;
use super::stores::{self, BackupFlags};
use super::{service, texts};
use crate::backups::rebuild::flags::RebuildFlags;
use crate::console::Console;
use crate::flags::{Argument, Parsed, Syntax};
use crate::outcome::{Failure, Status};
use crate::output;
use crate::startup::step::{Step, Stores};

pub(crate) const SYNTAX: Syntax = Syntax {
    name: "setup restore",
    arguments: &[Argument::word("STORE")],
    summary: "Rebuild a lost cluster, with this machine as its first server",
    about: "Check this machine, rebuild the cluster from its backup, write setup.hcl, start the service, and wait until it \
            is ready. It only reads STORE. The new cluster has the addresses of the lost one, and saves to STORE and its \
            other stores, unless -backup names all stores. -clone makes a copy for staging.\n\n\
            The working directory gets admin.env, and server.token for the other servers. On a machine with a lasting \
            token, the settings of 'consul setup join' stay, and the other servers join by themselves.",
    example: "consul setup restore -identity=recovery.key /mnt/backups\n\
              consul setup restore -identity=recovery.key -backup=/mnt/new /media/copy\n\
              consul setup restore -clone -skip-prefix=secrets/ -identity=recovery.key /mnt/backups",
    flags: &[
        RebuildFlags::TABLE,
        BackupFlags::TABLE,
        AddressFlag::TABLE,
        MachineFlags::TABLE,
        output::FORMAT,
    ],
};

/// The file in the data directory that records the store and the point of the rebuild.
const WISH_FILE: &str = "setup-restore";

/// What the command line asks for.
struct Wish {
    source: String,
    rebuild: RebuildFlags,
    /// All stores of the new cluster, unless it inherits them.
    stores: Option<Vec<String>>,
}

impl Wish {
    /// Returns the text of [`WISH_FILE`].
    fn text(&self) -> String {
        let Self { source, rebuild, stores } = self;
        let mut choices = Vec::from_iter(rebuild.clone.then(|| "-clone".to_owned()));
        choices.extend(rebuild.skip_prefix.iter().map(|prefix| format!("-skip-prefix={prefix}")));
        choices.extend(stores.as_ref().map(|stores| format!("-backup={stores:?}")));
        format!("{:?}\n{}", (source, &rebuild.at, &rebuild.timeline), choices.join(" "))
    }

    fn named_stores(&self) -> &[String] {
        self.stores.as_deref().unwrap_or_default()
    }

    fn choice(&self) -> Stores {
        match self.stores.as_deref() {
            Some([]) => Stores::Declined,
            Some(_) => Stores::Named,
            None => Stores::Usual,
        }
    }

    /// Returns the agent's flags. The keys come on standard input.
    fn agent_flags(&self, parsed: &Parsed) -> Vec<String> {
        let mut flags = Vec::new();
        if !self.rebuild.identity.is_empty() {
            flags.push("-identity=-".to_owned());
        }
        for (name, text) in parsed.given_flags() {
            if name != "identity" && RebuildFlags::TABLE.iter().any(|flag| flag.name() == name) {
                flags.push(format!("-{name}={text}"));
            }
        }
        flags.push(format!("-restore={}", self.source));
        flags.extend(stores::agent_flags(self.named_stores()));
        flags
    }
}

pub(crate) fn run(parsed: &Parsed, console: &mut Console<'_>) -> Result<Status, Failure> {
    changes::report(parsed, console, restore)
}

fn restore(
    parsed: &Parsed,
    changes: &mut Changes,
    console: &mut Console<'_>,
) -> Result<(), Failure> {
    let [source] = &parsed.arguments[..] else {
        return Err(Failure::usage("Expected the store of the backup"));
    };
    let (rebuild, stores) = (RebuildFlags::read(parsed), BackupFlags::read(parsed).stores()?);
    rebuild.check().map_err(Failure::usage)?;
    let wish = Wish { source: backup::location::normalize_store(source), rebuild, stores };
    let addresses = addresses::from_flags(parsed)?;
    let machine = Machine::new(parsed, console)?;
    let mut role = with_lasting_token(&machine, Role { addresses, ..machine.role(true) }, &wish)?;
    if machine.identity()?.is_some() {
        check_repetition(&machine, &wish)?;
    } else {
        let (flags, keys) = (wish.agent_flags(parsed), read_keys(&wish.rebuild, console)?);
        machine.check(&role, console)?;
        let named = wish.named_stores();
        if wish.rebuild.clone && !named.is_empty() {
            machine
                .agent(&role, Step::Check(StoreUse::Found), &stores::agent_flags(named))
                .run()?;
        }
        if machine.is_dry_run {
            stores::check_places(&machine, named)?;
            machine.agent(&role, Step::DryRun(wish.choice()), &flags).with_input(keys).run()?;
            role.stores = named.to_vec();
            machine.show(&role, console);
            return Ok(());
        }
        if !named.is_empty() {
            stores::open(&machine, &role, named, changes, console)?;
        }
        service::while_stopped(&machine, changes, |changes| {
            fill_data_dir(&machine, &role, &wish, flags, keys, changes)
        })?;
    }
    Ok(finish::run(&machine, &mut role, Origin::Rebuilt(&wish.source), changes, console)?)
}

/// Returns the role with the settings that go with the lasting token of the configuration, if it has one.
fn with_lasting_token(machine: &Machine, role: Role, wish: &Wish) -> Result<Role> {
    let mut unattended = machine.earlier.unattended.clone().unwrap_or_default();
    if let Some(stores) = &wish.stores {
        unattended.stores.clone_from(stores);
    }
    let mut lasting = Role { unattended: Some(unattended), ..role.clone() };
    lasting.keep_names(&machine.earlier);
    let token = if machine.has_token() {
        texts::configured_token(&machine.settings(&lasting)?)?
    } else {
        None
    };
    let Some(token) = token.filter(|token| token.lasting.is_some()) else {
        return machine.settings(&role).map(|_| role);
    };
    let dir = machine.config_dir.display();
    ensure!(
        token.role != JoinRole::Client,
        labeled!(
            "{dir} has a client's token, which makes no server; run 'consul setup join' with a server's token first"
        )
    );
    ensure!(
        !wish.rebuild.clone,
        labeled!(
            "{dir} has the join token of another cluster than a clone would be; use a machine without it"
        )
    );
    Ok(lasting)
}

/// Fails unless the data directory has what this command has restored, and no more.
fn check_repetition(machine: &Machine, wish: &Wish) -> Result<()> {
    let recorded = fs::read(machine.data_dir.join(WISH_FILE));
    let is_same = recorded.is_ok_and(|recorded| recorded == wish.text().as_bytes());
    // The backup may have gone on elsewhere since this server has stopped.
    let has_stopped = machine.data_dir.join(ADMIN_FILE).exists() && !machine.is_running();
    let history = if is_same {
        "that has run since its restore"
    } else {
        "that this command has not restored"
    };
    ensure!(
        is_same && !has_stopped,
        labeled!(
            "{} has a cluster {history}. To restore the backup, stop the service, move the directory's contents away, and \
             repeat this command. To go on with that cluster, start the service",
            machine.data_dir.display()
        )
    );
    Ok(())
}

/// Reads the files of `-identity`. The service's user may not be able to read them, and must not keep them.
fn read_keys(rebuild: &RebuildFlags, console: &mut Console<'_>) -> Result<String> {
    let mut contents = Vec::new();
    for file in &rebuild.identity {
        let (_, text) = texts::read_keys(file, console)?;
        contents.push(text);
    }
    Ok(contents.join("\n"))
}

fn fill_data_dir(
    machine: &Machine,
    role: &Role,
    wish: &Wish,
    mut flags: Vec<String>,
    keys: String,
    changes: &mut Changes,
) -> Result<()> {
    handover::begin(machine, changes)?;
    let (path, text) = (machine.data_dir.join(WISH_FILE), wish.text());
    as_owner(&machine.data_dir, || replace(&path, text.as_bytes(), Readers::Owner))
        .map_err(|error| write_error(&path, &error))?;
    flags.push("-init".to_owned());
    machine.agent(role, Step::Prepare(wish.choice()), &flags).with_input(keys).run()
}
