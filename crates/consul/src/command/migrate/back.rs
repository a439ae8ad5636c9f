//! `consul migrate back`: hands the state of our servers to HashiCorp's.

use anyhow::{Result, bail, ensure};
use migration::Request;
use serde_json::json;
use takeover::{Goal, Server, Servers};

use super::run::{self, DIR, HOSTS};
use crate::backups::convert;
use crate::console::Console;
use crate::flags::{Parsed, Syntax, flags};
use crate::outcome::{FAILED, Failure, Status};
use crate::{http, output};

flags! {
    /// Flags of `migrate back`.
    struct BackFlags {
        /// One of HashiCorp's servers, with the content of its file node-id and its RPC address. With -for, the address alone names
        /// one that has no id in Raft, as in 0.7.1. [default: those of the takeover]
        server: Vec<String> as "id@host:port",
        /// The release of HashiCorp's servers, 0.7.1 or current. [default: 0.7.1 if they have no ids in Raft]
        for_: String as "release",
        /// Use this snapshot of ours, and freeze nothing.
        snapshot: String as "file",
        /// Call off a way back, so that our servers acknowledge writes again.
        cancel: bool,
        /// With -cancel, state that no old server has run with the written directory, and that none has a copy of it.
        fenced: bool,
    }
}

pub(crate) const BACK: Syntax = Syntax {
    name: "migrate back",
    arguments: &[],
    summary: "Hand the state back to HashiCorp's servers",
    about: "End the writes of our servers, one of which -http-addr names, and convert their state. With -in-place, each server puts it \
            into its data directory, and is replaced with HashiCorp's program. Otherwise it is written as the directory 'raft' below \
            -dir, from copies of which HashiCorp's servers start. A takeover whose new servers have never served is given up instead. \
            If the command is interrupted, repeat it, on any machine.\n\nThe exit status is 0 on success, 2 if something is left for \
            you to do or the checks have findings, and 1 on errors.",
    example: "consul migrate back -in-place -http-addr=10.0.0.1:8500 -run-on='ssh root@{host}' -replace=use-hashicorp.sh\n\
              consul migrate back\n\
              consul migrate back -snapshot=backup.snap -server=$(cat /opt/consul/node-id)@10.0.0.1:8300",
    flags: &[BackFlags::TABLE, HOSTS, DIR, output::FORMAT, http::DATACENTER, http::AGENT],
};

pub(crate) fn back(parsed: &Parsed, console: &mut Console<'_>) -> Result<Status, Failure> {
    let flags = BackFlags::read(parsed);
    let hosts = run::hosts(parsed, "", console).map_err(Failure::usage)?;
    let servers = named_servers(&flags, hosts.in_place).map_err(Failure::usage)?;
    let request = Request {
        goal: if flags.cancel { Goal::Cancel } else { Goal::Back },
        dir: run::dir(parsed),
        hosts,
        is_fenced: flags.fenced,
        release: convert::parse_release(&flags.for_).map_err(Failure::usage)?,
        servers,
        snapshot: flags.snapshot,
        datacenter: http::datacenter(parsed),
        ..Request::default()
    };
    let (status, end) = run::drive(&request, &BACK, parsed, console)?;
    if status != FAILED {
        let raft = end.raft_directory.as_ref().map(|it| it.to_string_lossy());
        output::conclude(parsed, console, &json!({"RaftDirectory": raft, "Advice": end.advice}));
    }
    Ok(status)
}

/// Checks the flags, and returns the servers of `-server`.
fn named_servers(flags: &BackFlags, is_in_place: bool) -> Result<Option<Servers>> {
    let is_by_hand = !flags.server.is_empty() || !flags.snapshot.is_empty();
    ensure!(
        !is_by_hand || !(flags.cancel || is_in_place),
        "-server and -snapshot don't go with -in-place or -cancel"
    );
    ensure!(flags.cancel || !flags.fenced, "-fenced needs -cancel");
    let servers = flags.server.iter().map(|it| parse_server(it, !flags.for_.is_empty()));
    let mut followers = servers.collect::<Result<Vec<_>>>()?;
    Ok(followers.pop().map(|leader| Servers { leader, followers, ..Servers::default() }))
}

/// Parses a value of `-server`. Without a named release, a forgotten id would silently select 0.7.1.
fn parse_server(text: &str, may_lack_id: bool) -> Result<Server> {
    let (id, address) = text.split_once('@').unwrap_or((text, text));
    let is_id = (may_lack_id && id == address) || model::parse_uuid(id.as_bytes()).is_some();
    if !is_id || address.parse::<std::net::SocketAddr>().is_err() {
        bail!("-server must be a node id, '@', an IP address and a port; for 0.7.1, add -for");
    }
    Ok(Server { name: id.to_owned(), id: id.to_owned(), address: address.to_owned() })
}
