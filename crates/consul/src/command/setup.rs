//! `consul setup`: one command for each machine.
//!
//! The agent's own code gives the data directory its cluster, in a child that runs as the service's user. The configuration file
//! comes after that, and has nothing that could make a second cluster. So a repetition goes on where an interruption has left off.

mod account;
mod machine;
mod readiness;
mod secrets;
mod service;

use std::io::Read as _;
use std::net::ToSocketAddrs as _;
use std::path::Path;
use std::time::Duration;

use anyhow::{Context as _, Result, anyhow, bail, ensure};
use authority::directory::Identity;
use authority::join_token::{self, Invitation};
use authority::start;
use backup::stores::as_owner;
use model::trust::JoinRole;
use platform::file::{Readers, replace};
use server_backup::StoreUse;
use snapshots::seal::{ExposeSecret as _, Identities};
use wire::shell::quote;
use wording::labeled;

use self::machine::{Machine, MachineFlags, Role};
use self::service::Origin;
use crate::backups::rebuild::flags::RebuildFlags;
use crate::console::Console;
use crate::flags::{Argument, Parsed, Syntax, flags};
use crate::http;
use crate::outcome::{Failure, OK, Status};
use crate::startup::step::{Step, Stores};

flags! {
    /// Flags that name the stores of a new cluster.
    struct BackupFlags {
        /// Store for the backup: a URL, or a directory that all servers have mounted.
        backup: Vec<String> as "store",
        /// Make the cluster without a backup, so that nothing survives the loss of its servers.
        no_backup: bool,
    }

    /// The flag that names the servers.
    struct AddressFlag {
        /// Name or IP address of a server, this one included. Agents find their servers by these, also after a rebuild.
        address: Vec<String> as "host",
    }
}

pub(super) const INIT: Syntax = Syntax {
    name: "setup init",
    arguments: &[],
    summary: "Make a cluster, with this machine as its first server",
    about: "Check this machine, make a secure cluster with a backup, write setup.hcl, start the service, and wait until it \
            is ready.\n\n\
            The working directory gets admin.env with the administrator's token, recovery.key without which the backup \
            can't be read, and server.token, which admits one server for each further -address for an hour.",
    example: "consul setup init -backup=/mnt/backups -address=s1 -address=s2 -address=s3",
    flags: &[BackupFlags::TABLE, AddressFlag::TABLE, MachineFlags::TABLE],
};

pub(super) const JOIN: Syntax = Syntax {
    name: "setup join",
    arguments: &[Argument::word("FILE | -")],
    summary: "Add this machine to a cluster",
    about: "Check this machine, join with the token in a file or on standard input, write setup.hcl, start the service, and \
            wait until it is ready. The token says whether the agent is a server, and where the servers are.",
    example: "consul setup join server.token",
    flags: &[MachineFlags::TABLE],
};

pub(super) const RESTORE: Syntax = Syntax {
    name: "setup restore",
    arguments: &[Argument::word("STORE")],
    summary: "Rebuild a lost cluster, with this machine as its first server",
    about: "Check this machine, rebuild the cluster from its backup, write setup.hcl, start the service, and wait until it \
            is ready. It only reads STORE. The new cluster has the addresses of the lost one, and saves to STORE and its \
            other stores, unless -backup names all stores. -clone makes a copy for staging.\n\n\
            The working directory gets admin.env, and server.token for the other servers.",
    example: "consul setup restore -identity=recovery.key /mnt/backups\n\
              consul setup restore -identity=recovery.key -backup=/mnt/new /media/copy\n\
              consul setup restore -clone -skip-prefix=secrets/ -identity=recovery.key /mnt/backups",
    flags: &[RebuildFlags::TABLE, BackupFlags::TABLE, AddressFlag::TABLE, MachineFlags::TABLE],
};

/// How long the servers have to admit a machine.
const JOIN_TIMEOUT: Duration = Duration::from_secs(60);

/// The file in the data directory that records the store and the point of `restore`.
const WISH_FILE: &str = "setup-restore";

/// The most bytes of a key's file.
const KEY_BYTES_MAX: u64 = 1 << 20;

impl BackupFlags {
    /// Returns the stores, unless neither flag is given.
    fn stores(&self) -> Result<Option<Vec<String>>, Failure> {
        if self.no_backup && !self.backup.is_empty() {
            return Err(Failure::usage_error(labeled!(
                "-backup and -no-backup exclude each other"
            )));
        }
        let stores =
            Vec::from_iter(self.backup.iter().map(|it| backup::location::normalize_store(it)));
        Ok(Some(stores).filter(|it| self.no_backup || !it.is_empty()))
    }
}

/// Returns the agent's flags for these stores.
fn backup_flags(stores: &[String]) -> Vec<String> {
    stores.iter().map(|it| format!("-backup={it}")).collect()
}

pub(super) fn init(parsed: &Parsed, console: &mut Console<'_>) -> Result<Status, Failure> {
    http::refuse_arguments(parsed)?;
    let stores = BackupFlags::read(parsed).stores()?.ok_or_else(|| {
        Failure::usage_error(labeled!("without a backup, nothing survives the loss of the servers. Name a store with -backup, or add -no-backup"))
    })?;
    let mut role = Role { is_server: true, addresses: addresses(parsed)?, stores: stores.clone() };
    let machine = Machine::new(parsed, &role, console)?;
    if let Some(identity) = machine.identity()? {
        let (dir, settings) = (machine.data_dir.display(), machine.settings(&role)?);
        let member = identity.membership.as_ref().filter(|_| identity.is_founder);
        let member =
            member.ok_or_else(|| labeled!("{dir} has joined a cluster; to make one, empty it"))?;
        let used = server_backup::cluster_stores(&settings, &member.cluster)?;
        if let Some(store) = stores.iter().find(|it| !used.contains(it)) {
            return Err(labeled!("{dir} has a cluster that was made without the store {store}; add that with 'consul snapshot configure'")
            .into());
        }
    } else {
        role.addresses.iter().try_for_each(|it| resolve(it))?;
        machine.check(&role, console)?;
        if formation::is_rebuilding(&machine.data_dir) {
            return Err(labeled!("{} has an unfinished rebuild; repeat 'consul setup restore', or empty the directory to give it up",
                machine.data_dir.display())
            .into());
        }
        let mut flags = backup_flags(&stores);
        flags.push("-init".to_owned());
        machine.agent(&role, Step::Check(StoreUse::Found), &flags).run().map_err(|_| {
            anyhow!(
                "Nothing was changed. To rebuild a lost cluster, use 'consul setup restore'; a new one needs an empty store. {}",
                machine.about_stores()
            )
        })?;
        if machine.is_dry_run {
            return Ok(machine.show(&role, console));
        }
        open_stores(&machine, &role, &stores, console)?;
        if !stores.is_empty() {
            let key = Identities::generate();
            let text = key.to_file(jiff::Timestamp::now());
            secrets::leave(secrets::RECOVERY_KEY, text.expose_secret(), console)?;
            flags.extend(key.recipients().iter().map(|it| format!("-backup-encrypt-to={it}")));
        }
        machine.create_data_dir()?;
        let step = Step::Prepare(if stores.is_empty() { Stores::Declined } else { Stores::Usual });
        machine.agent(&role, step, &flags).run()?;
    }
    finish(&machine, &mut role, Origin::Founded, console)?;
    if !role.stores.is_empty() {
        console.println(match Path::new(secrets::RECOVERY_KEY).exists() {
            true => "Move recovery.key to a safe place away from the servers: the backup can't be read without it.",
            false => "An earlier run has written recovery.key, and no server has a copy. The backup can't be read without it.",
        });
    }
    Ok(OK)
}

pub(super) fn join(parsed: &Parsed, console: &mut Console<'_>) -> Result<Status, Failure> {
    let [file] = &parsed.arguments[..] else {
        return Err(Failure::usage(
            "Expected the file with the join token, or - for standard input",
        ));
    };
    // The argument isn't shown, since it may be the token itself.
    let text = read(file, 4 * join_token::LENGTH_MAX as u64, console)
        .context("Error reading the join token's file")?;
    let token: Invitation = text.parse().map_err(|error| labeled!("{error}"))?;
    let addresses = if token.role == JoinRole::Server { hosts(&token.servers) } else { Vec::new() };
    let mut role =
        Role { is_server: token.role != JoinRole::Client, addresses, stores: Vec::new() };
    let machine = Machine::new(parsed, &role, console)?;
    if let Some(identity) = machine.identity()? {
        if identity.is_revoked {
            let dir = machine.data_dir.display();
            return Err(labeled!(
                "this node was revoked; stop the service, empty {dir}, and repeat this command"
            )
            .into());
        }
        let mismatch = start::check_token(&identity, &machine.data_dir, &token.root_hash);
        if let Some(text) = mismatch.unwrap_or_else(|error| Some(error.to_string())) {
            return Err(labeled!("{text}").into());
        }
    } else {
        machine.check(&role, console)?;
        reach(&token.servers)?;
        if machine.is_dry_run {
            return Ok(machine.show(&role, console));
        }
        machine.create_data_dir()?;
        machine
            .agent(&role, Step::Prepare(Stores::Usual), &[])
            .with_token(&token.encode(), JOIN_TIMEOUT)
            .run()?;
    }
    finish(&machine, &mut role, Origin::Joined, console)?;
    Ok(OK)
}

pub(super) fn restore(parsed: &Parsed, console: &mut Console<'_>) -> Result<Status, Failure> {
    let [store] = &parsed.arguments[..] else {
        return Err(Failure::usage("Expected the store of the backup"));
    };
    let (rebuild, stores) = (RebuildFlags::read(parsed), BackupFlags::read(parsed).stores()?);
    rebuild.check().map_err(Failure::usage)?;
    let store = backup::location::normalize_store(store);
    let mut role = Role { is_server: true, addresses: addresses(parsed)?, stores: Vec::new() };
    let machine = Machine::new(parsed, &role, console)?;
    let mut choices = Vec::from_iter(rebuild.clone.then(|| "-clone".to_owned()));
    choices.extend(rebuild.skip_prefix.iter().map(|it| format!("-skip-prefix={it}")));
    choices.extend(stores.as_ref().map(|it| format!("-backup={it:?}")));
    let (wish, wish_file) = (
        format!("{:?}\n{}", (&store, &rebuild.at, &rebuild.timeline), choices.join(" ")),
        machine.data_dir.join(WISH_FILE),
    );
    if machine.identity()?.is_some() {
        let is_same = std::fs::read(&wish_file).is_ok_and(|it| it == wish.as_bytes());
        // The backup may have gone on elsewhere since this server has stopped.
        let has_stopped =
            machine.data_dir.join(secrets::ADMIN_FILE).exists() && !machine.is_running();
        if !is_same || has_stopped {
            return Err(labeled!("{} has a cluster {}. To restore the backup, stop the service, move the directory's contents away, and \
                 repeat this command. To go on with that cluster, start the service",
                machine.data_dir.display(),
                if is_same { "that has run since its restore" } else { "that this command has not restored" })
            .into());
        }
    } else {
        // The service's user may not be able to read the files, and must not keep them.
        let keys = rebuild.identity.iter().map(|file| {
            read(file, KEY_BYTES_MAX, console).with_context(|| {
                format!(
                    "Error reading identity file {}",
                    wire::secrets::shown_path(Path::new(file))
                )
            })
        });
        let keys = keys.collect::<Result<Vec<_>>>()?.join("\n");
        let mut flags = Vec::from_iter((!keys.is_empty()).then(|| "-identity=-".to_owned()));
        let is_passed =
            |name| name != "identity" && RebuildFlags::TABLE.iter().any(|it| it.name() == name);
        let passed = parsed.given_flags().filter(|(name, _)| is_passed(*name));
        flags.extend(passed.map(|(name, text)| format!("-{name}={text}")));
        flags.push(format!("-restore={store}"));
        let named = stores.as_deref().unwrap_or_default();
        flags.extend(backup_flags(named));
        machine.check(&role, console)?;
        if rebuild.clone && !named.is_empty() {
            machine.agent(&role, Step::Check(StoreUse::Found), &backup_flags(named)).run()?;
        }
        let choice = match stores.as_deref() {
            Some([]) => Stores::Declined,
            Some(_) => Stores::Named,
            None => Stores::Usual,
        };
        if machine.is_dry_run {
            machine.check_places(named)?;
            machine.agent(&role, Step::DryRun(choice), &flags).with_input(keys).run()?;
            role.stores = named.to_vec();
            return Ok(machine.show(&role, console));
        }
        if !named.is_empty() {
            open_stores(&machine, &role, named, console)?;
        }
        flags.push("-init".to_owned());
        machine.create_data_dir()?;
        as_owner(&machine.data_dir, || replace(&wish_file, wish.as_bytes(), Readers::Owner))
            .with_context(|| format!("Error writing {}", wish_file.display()))?;
        machine.agent(&role, Step::Prepare(choice), &flags).with_input(keys).run()?;
    }
    finish(&machine, &mut role, Origin::Rebuilt(&store), console)?;
    Ok(OK)
}

/// Makes the directories of new stores, and fails unless the service can write to each.
fn open_stores(
    machine: &Machine,
    role: &Role,
    stores: &[String],
    console: &mut Console<'_>,
) -> Result<()> {
    machine.prepare_stores(stores, console)?;
    let check = machine.agent(role, Step::Check(StoreUse::Write), &backup_flags(stores));
    check.run().map_err(|error| anyhow!("{}. {error:#}", machine.about_stores()))
}

/// Does all that follows once the data directory has its cluster. Each step may be repeated.
fn finish(
    machine: &Machine,
    role: &mut Role,
    origin: Origin<'_>,
    console: &mut Console<'_>,
) -> Result<()> {
    let identity =
        machine.identity()?.ok_or_else(|| labeled!("the data directory has no identity"))?;
    let settings = machine.settings(role)?;
    let member = identity
        .membership
        .as_ref()
        .ok_or_else(|| labeled!("the agent has not joined a cluster"))?;
    if role.is_server {
        role.stores = server_backup::cluster_stores(&settings, &member.cluster)?;
        if role.addresses.is_empty() {
            role.addresses = recorded_addresses(&identity);
        }
    }
    if machine.is_dry_run {
        machine.show(role, console);
        return Ok(());
    }
    machine.write_file(role, console)?;
    for error in role.addresses.iter().filter_map(|it| resolve(it).err()) {
        console.eprintln(format_args!("Warning: {error}"));
    }
    for store in role.stores.iter().filter(|it| it.starts_with('/') && !Path::new(it).is_dir()) {
        console
            .eprintln(format_args!("Warning: {store} is missing; mount it, or the backup fails"));
    }
    let token = secrets::leave_admin_file(&identity, &settings, console)?;
    let admitted = secrets::invite_servers(machine, &role.addresses, &settings, console)?;
    service::start(machine, (role, &settings), (origin, token), console)?;
    if !role.is_server || !identity.is_founder {
        return Ok(());
    }
    if admitted > 0 {
        console.println("\nAdd each other server within an hour:");
        let other = role
            .addresses
            .iter()
            .find(|it| {
                ![&member.node, &settings.network.rpc_advertise.ip().to_string()].contains(it)
            })
            .map_or("HOST".into(), |it| quote(it));
        console.println(format_args!(
            "  ssh {other} sudo consul setup join - < {}",
            secrets::SERVER_TOKEN
        ));
    }
    if member.cluster.datacenter == member.cluster.primary_datacenter && !identity.is_restored {
        console.println("Add a client agent:");
        console.println(
            "  . ./admin.env; consul join-token create -uses=1 | ssh HOST sudo consul setup join -",
        );
    }
    Ok(())
}

fn addresses(parsed: &Parsed) -> Result<Vec<String>> {
    let mut all = AddressFlag::read(parsed).address;
    for host in &all {
        let is_name = !host.is_empty()
            && host.bytes().all(|it| it.is_ascii_alphanumeric() || b"-._".contains(&it));
        ensure!(
            is_name || host.parse::<std::net::IpAddr>().is_ok(),
            labeled!("-address={host:?} is no name and no IP address")
        );
    }
    let mut seen = std::collections::BTreeSet::new();
    all.retain(|it| seen.insert(it.clone()));
    Ok(all)
}

/// Returns the addresses of the cluster's founding, or else the names of a rebuilt cluster's lost servers.
fn recorded_addresses(identity: &Identity) -> Vec<String> {
    let recorded = identity.membership.as_ref().map(|it| it.cluster.addresses.clone());
    recorded.filter(|it| !it.is_empty()).unwrap_or_else(|| hosts(&identity.contacts))
}

/// Returns the names among texts of the form `host:port`, or without any the IP addresses.
fn hosts(servers: &[String]) -> Vec<String> {
    let hosts = servers
        .iter()
        .filter_map(|it| Some(it.rsplit_once(':')?.0.trim_matches(['[', ']']).to_owned()));
    let (ips, names): (Vec<_>, Vec<_>) =
        hosts.partition(|it| it.parse::<std::net::IpAddr>().is_ok());
    let mut seen = std::collections::BTreeSet::new();
    (if names.is_empty() { ips } else { names })
        .into_iter()
        .filter(|it| seen.insert(it.clone()))
        .collect()
}

fn resolve(host: &str) -> Result<()> {
    let resolved = (host, 0).to_socket_addrs().map(drop);
    resolved.map_err(|_| {
        labeled!(
            "the name {host} doesn't resolve; every machine must find the servers by their names"
        )
    })
}

/// Fails unless one of the servers accepts a connection.
fn reach(servers: &[String]) -> Result<()> {
    const TIMEOUT: Duration = Duration::from_secs(4);
    let connect = async |server: &String| match tokio::time::timeout(
        TIMEOUT,
        tokio::net::TcpStream::connect(server),
    )
    .await
    {
        Ok(Ok(_)) => Ok(()),
        Ok(Err(error)) => Err(format!("{server}: {}", gocompat::reason(&error))),
        Err(_) => Err(format!("{server}: no response")),
    };
    http::block_on(async {
        let mut attempts = futures::stream::FuturesUnordered::from_iter(
            std::collections::BTreeSet::from_iter(servers).into_iter().map(connect),
        );
        let mut causes = Vec::new();
        while let Some(attempt) = futures::StreamExt::next(&mut attempts).await {
            let Err(cause) = attempt else { return Ok(()) };
            causes.push(cause);
        }
        bail!(labeled!(
            "no server can be reached; start the first one, and open its port. {}",
            causes.join("; ")
        ))
    })
}

/// Reads a text from a file, or from standard input for `-`. One of more than `bytes_max` is an error.
fn read(file: &str, bytes_max: u64, console: &mut Console<'_>) -> std::io::Result<String> {
    let mut bytes = Vec::new();
    let len = match file {
        "-" => (&mut *console.stdin).take(bytes_max + 1).read_to_end(&mut bytes)?,
        _ => std::fs::File::open(file)?.take(bytes_max + 1).read_to_end(&mut bytes)?,
    };
    if len as u64 > bytes_max {
        return Err(std::io::Error::other(format!("it has more than {bytes_max} bytes")));
    }
    Ok(wire::text::decode(&bytes).map_err(std::io::Error::other)?.into_owned())
}

#[cfg(test)]
mod tests {
    use crate::testing::consul;

    #[test]
    fn a_file_beyond_its_limit_is_refused() {
        let file = tempfile::NamedTempFile::new().unwrap();
        for (len, is_refused) in [(65_536, false), (65_537, true)] {
            let text = vec![b'\n'; len];
            std::fs::write(file.path(), &text).unwrap();
            for source in ["-", file.path().to_str().unwrap()] {
                let printed = consul(&["setup", "join", source], &text, &[]);
                assert_eq!(printed.status, 1);
                let says_so = printed.error().contains("it has more than 65536 bytes");
                assert_eq!(says_so, is_refused, "{printed:?}");
            }
        }
    }
}
