//! `consul setup join`: adds a machine to a cluster.

mod choice;
mod lasting;

use std::time::Duration;

use anyhow::{Result, ensure};
use authority::directory::Identity;
use authority::join_token::Invitation;
use authority::start;
use model::trust::JoinRole;
use wording::labeled;

use self::choice::{AgentFlags, ServerFlags};
use super::changes::{self, Changes};
use super::finish::{self, Origin};
use super::machine::{Machine, MachineFlags};
use super::stores::BackupFlags;
use super::{addresses, handover, texts};
use crate::console::Console;
use crate::flags::{Argument, Flag, Parsed, Syntax};
use crate::outcome::{Failure, Status};
use crate::output;
use crate::startup::step::{Step, Stores};

pub(crate) const SYNTAX: Syntax = Syntax {
    name: "setup join",
    arguments: &[Argument::word("FILE | -")],
    summary: "Add this machine to a cluster",
    about: "Check this machine, join with the token in a file or on standard input, write setup.hcl, start the service, and \
            wait until it is ready. The token says whether the agent is a server, and where the servers are.\n\n\
            A lasting token, such as those of 'consul setup secrets', is copied into the configuration directory, and the \
            agent creates, joins or recovers the cluster by itself. So run the same command on all servers at once. Only such \
            a token takes the flags from -voters to -wait. Repeat the command to change them or the token; it then restarts \
            the service.",
    example: "consul setup join client.token\n\
              consul setup join -backup=s3://bucket/prod server.token\n\
              consul setup join -backup=s3://bucket/prod -recover-after=2m -identity=recovery.key server.token",
    flags: &[
        ServerFlags::TABLE,
        BackupFlags::TABLE,
        AgentFlags::TABLE,
        MachineFlags::TABLE,
        output::FORMAT,
    ],
};

/// How long the servers have to admit a machine.
const JOIN_TIMEOUT: Duration = Duration::from_secs(60);

pub(crate) fn run(parsed: &Parsed, console: &mut Console<'_>) -> Result<Status, Failure> {
    changes::report(parsed, console, join)
}

fn join(parsed: &Parsed, changes: &mut Changes, console: &mut Console<'_>) -> Result<(), Failure> {
    let [file] = &parsed.arguments[..] else {
        return Err(Failure::usage(
            "Expected the file with the join token, or - for standard input",
        ));
    };
    if file == "-" && ServerFlags::read(parsed).identity.as_deref() == Some("-") {
        return Err(Failure::usage("Standard input can't have both the join token and -identity"));
    }
    let token = texts::read_token(file, console)?;
    check_flags(parsed, &token).map_err(Failure::usage_error)?;
    let machine = Machine::new(parsed, console)?;
    let identity = machine.identity()?;
    if let Some(identity) = &identity {
        check_repetition(&machine, identity, &token)?;
    }
    if token.lasting.is_some() {
        return lasting::join(parsed, &machine, &token, identity.is_some(), changes, console);
    }
    Ok(join_once(&machine, &token, identity.is_some(), changes, console)?)
}

/// Fails if a flag would have no effect with this token.
fn check_flags(parsed: &Parsed, token: &Invitation) -> Result<()> {
    let first_of = |tables: &[&[Flag]]| {
        let flags = tables.concat();
        let mut given = parsed.given_flags().map(|(name, _)| name);
        given.find(|name| flags.iter().any(|flag| flag.name() == *name))
    };
    let of_server = first_of(&[ServerFlags::TABLE, BackupFlags::TABLE]);
    if token.lasting.is_none()
        && let Some(name) = of_server.or_else(|| first_of(&[AgentFlags::TABLE]))
    {
        return Err(labeled!(
            "-{name} needs a lasting token, such as those of 'consul setup secrets'"
        ));
    }
    if token.role == JoinRole::Client
        && let Some(name) = of_server
    {
        return Err(labeled!("-{name} is for a server, but this is a client's token"));
    }
    Ok(())
}

/// Fails unless the data directory has a member of the token's cluster.
fn check_repetition(machine: &Machine, identity: &Identity, token: &Invitation) -> Result<()> {
    ensure!(
        !identity.is_revoked,
        labeled!(
            "this node was revoked; stop the service, empty {}, and repeat this command",
            machine.data_dir.display()
        )
    );
    match start::check_token(identity, &machine.data_dir, &token.root_hash) {
        Ok(None) => Ok(()),
        Ok(Some(mismatch)) => Err(labeled!("{mismatch}")),
        Err(error) => Err(labeled!("{error}")),
    }
}

/// Joins with a token that the machine doesn't keep.
fn join_once(
    machine: &Machine,
    token: &Invitation,
    has_joined: bool,
    changes: &mut Changes,
    console: &mut Console<'_>,
) -> Result<()> {
    let mut role = machine.role(token.role != JoinRole::Client);
    if token.role == JoinRole::Server {
        role.addresses = addresses::hosts(&token.servers);
    }
    if has_joined {
        role.unattended.clone_from(&machine.earlier.unattended);
    } else {
        machine.check(&role, console)?;
        addresses::reach(&token.servers, &machine.settings(&role)?)?;
        if machine.is_dry_run {
            machine.show(&role, console);
            return Ok(());
        }
        handover::begin(machine, changes)?;
        let child = machine.agent(&role, Step::Prepare(Stores::Usual), &[]);
        child.with_token(&token.encode(), JOIN_TIMEOUT).run()?;
    }
    finish::run(machine, &mut role, Origin::Joined, changes, console)
}
