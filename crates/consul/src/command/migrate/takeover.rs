//! `consul migrate takeover`: moves a running datacenter from HashiCorp's servers to ours.

use anyhow::{Result, ensure};
use migration::Request;
use serde_json::json;
use takeover::Goal;

use super::run::{self, DIR, HOSTS};
use crate::console::Console;
use crate::flags::{Parsed, Syntax, flags};
use crate::outcome::{FAILED, Failure, Status};
use crate::{http, output};

flags! {
    /// Flags of `migrate takeover`.
    struct TakeoverFlags {
        /// With new machines, the HTTP address of the leader of HashiCorp's servers. The flags for TLS apply to it too.
        from: String as "address",
        /// File with a management token of the old cluster. [default: the token for the new server]
        from_token_file: String as "file",
        /// Shell command that kills the old leader, run once the new servers are in use. Without it the leader is asked to leave, and
        /// writes that wait there pause for up to 10 s more.
        stop_leader: String as "command",
        /// State that the old servers can't start any more, because their program, their data or their machines are gone.
        fenced: bool,
        /// Only check, and estimate the pause; or say where a takeover stands.
        dry_run: bool,
        /// Go on although something would be lost, such as the objects of the service mesh.
        accept_losses: bool,
        /// Go on from a snapshot that the old leader can't confirm as its last. What the old servers have acknowledged since is lost.
        trust_snapshot: bool,
    }
}

pub(crate) const TAKEOVER: Syntax = Syntax {
    name: "migrate takeover",
    arguments: &[],
    summary: "Replace HashiCorp's servers while their agents keep running",
    about: "Move the state of a running datacenter to our servers. With -in-place, -http-addr names one of HashiCorp's servers, and the \
            program is replaced on each of their machines. With -from, -http-addr names one of the new servers, which have formed an \
            empty cluster on other machines; you are asked to kill the old followers, and -run-on fences the old servers.\n\nThe command \
            checks first, verifies that the old leader has the last state and can't commit any more, moves that state, and waits until \
            a client agent is served. If it is interrupted, repeat it, on any machine.\n\nThe exit status is 0 on success; 2 if the \
            checks or the comparison have findings, no client is served, or the old servers can return; and 1 on errors.",
    example: "consul migrate takeover -in-place -http-addr=10.0.0.1:8500 -dry-run\n\
              consul migrate takeover -in-place -http-addr=10.0.0.1:8500 -run-on='ssh root@{host}' -replace=use-ours.sh\n\
              consul migrate takeover -from=10.0.0.1:8500 -run-on='ssh root@{host}' -stop-leader='ssh 10.0.0.1 pkill -9 consul'",
    flags: &[TakeoverFlags::TABLE, HOSTS, DIR, output::FORMAT, http::AGENT],
};

pub(crate) fn takeover(parsed: &Parsed, console: &mut Console<'_>) -> Result<Status, Failure> {
    let flags = TakeoverFlags::read(parsed);
    let hosts = run::hosts(parsed, &flags.from, console).map_err(Failure::usage)?;
    check_flags(&flags, hosts.in_place).map_err(Failure::usage)?;
    let request = Request {
        goal: Goal::Takeover,
        dir: run::dir(parsed),
        hosts,
        from: flags.from,
        from_token_file: flags.from_token_file,
        stop_leader: flags.stop_leader,
        is_dry_run: flags.dry_run,
        accepts_losses: flags.accept_losses,
        is_fenced: flags.fenced,
        trusts_snapshot: flags.trust_snapshot,
        ..Request::default()
    };
    let (status, end) = run::drive(&request, &TAKEOVER, parsed, console)?;
    // After an error there is a result only if the takeover has begun.
    if status != FAILED || end.advice.is_some() {
        let json = json!({"Checks": end.checks, "Stage": end.stage, "Phase": end.phase, "Advice": end.advice});
        output::conclude(parsed, console, &json);
    }
    Ok(status)
}

fn check_flags(flags: &TakeoverFlags, is_in_place: bool) -> Result<()> {
    let texts = [&flags.from, &flags.from_token_file, &flags.stop_leader];
    if is_in_place {
        ensure!(
            texts.iter().all(|it| it.is_empty()) && !flags.fenced,
            "-from, -from-token-file, -stop-leader and -fenced are for new machines, and don't go with -in-place"
        );
    } else {
        ensure!(!flags.from.is_empty(), "Must specify the old leader with -from, or -in-place");
    }
    Ok(())
}
