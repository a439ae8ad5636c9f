//! `consul migrate back`: freezes our servers, and writes Raft directories from which HashiCorp's start with their state.

use std::fs::File;
use std::io::Seek as _;
use std::path::Path;

use ::takeover::raft_directory;
use ::takeover::ticket::Voter;
use anyhow::{Context as _, Result, anyhow, bail};
use backup::Release;
use client::Client;
use jiff::Timestamp;
use serde_json::json;
use wire::archive::{Configuration, Meta};

use super::freeze::{Server, Servers, check_rights, names, refusal, running_beside};
use super::journal::{DIR, Journal, Plan, Stage};
use crate::command::outcome::{Failure, Status};
use crate::command::snapshot::{convert, printable};
use crate::command::{cause, http, output};
use crate::console::Console;
use crate::flags::{Parsed, Syntax, flags};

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
    }
}

pub(in crate::command) const BACK: Syntax = Syntax {
    name: "migrate back",
    arguments: "",
    summary: "Prepare HashiCorp's servers for the way back",
    about: "Ask you to kill all of our servers but the leader, which -http-addr names, save its state, and write it as the directory \
            'raft' below -dir. HashiCorp's servers start from copies of it, so that their agents never see an empty state.",
    example: "consul migrate back\n\
              consul migrate back -snapshot=backup.snap -server=$(cat /opt/consul/node-id)@10.0.0.1:8300",
    flags: &[BackFlags::TABLE, DIR, output::FORMAT, http::DATACENTER, http::AGENT],
};

const WAIT_FOR_FAILURE: &str = "Wait until no client lists one of our servers as alive: 0.7.1 would make them voters, and lose its quorum. ";

pub(in crate::command) fn back(
    parsed: &Parsed,
    console: &mut Console<'_>,
) -> Result<Status, Failure> {
    let status = output::with_instructions(parsed, console, |console| prepare(parsed, console))?;
    let raft = Journal::of(parsed).way_back();
    output::conclude(parsed, console, &json!({"RaftDirectory": raft.to_string_lossy()}));
    Ok(status)
}

fn prepare(parsed: &Parsed, console: &mut Console<'_>) -> Result<Status, Failure> {
    let BackFlags { server, for_, snapshot } = BackFlags::read(parsed);
    let named =
        server.iter().map(|it| parse_server(it, !for_.is_empty())).collect::<Result<Vec<_>, _>>();
    let named = named.map_err(Failure::usage)?;
    let release = convert::parse_release(&for_).map_err(Failure::usage)?;
    let journal = Journal::of(parsed);
    http::with_client(parsed, console, async |client, console| {
        let plan = journal.load()?;
        let planned = Vec::from_iter(plan.iter().flat_map(|it| it.servers.all().cloned()));
        let is_planned = named.is_empty();
        let servers = if is_planned { planned } else { named };
        if servers.is_empty() {
            return Err(journal.failed(
                "there is no takeover; name its directory with -dir, or the servers with -server",
            ));
        }
        // Below Raft protocol 3, the id of a server is its address.
        let lack_ids = servers.iter().all(|it| it.id == it.address);
        let release =
            release.unwrap_or(if lack_ids { Release::Original } else { Release::Current });
        let named = convert::datacenter(client, parsed).await;
        let datacenter = match &plan {
            Some(plan) => {
                // With -snapshot, no agent needs to run.
                if let Ok(named) = &named {
                    journal.check_datacenter(plan, named)?;
                }
                plan.datacenter.clone()
            }
            None => named?,
        };
        let _lock = journal.lock()?;
        let raft = journal.way_back();
        let (mut file, last) = match &*snapshot {
            "" => {
                if let Some(plan) = &plan {
                    let asked = client.agent_node_and_datacenter().await;
                    let (_, own) = asked.map_err(|it| refusal(it, "the leader", "-token-file"))?;
                    journal.check_datacenter(plan, &own)?;
                    if is_planned {
                        check_used(client, plan).await?;
                    }
                }
                let ours = Servers::read(client, "-token-file").await;
                let ours = ours.map_err(|error| with_advice(error, &raft))?;
                let peers = Vec::from_iter(ours.all().cloned());
                if let Some(plan) = plan.as_ref().filter(|_| is_planned) {
                    if servers.contains(&ours.leader) {
                        bail!(
                            "Error: -http-addr names one of HashiCorp's servers; name the leader of ours"
                        );
                    }
                    journal.check_successors(plan, &peers).map_err(|error| {
                        anyhow!("{error:#}. If all have been replaced since, name the old ones with -server")
                    })?;
                }
                check_stopped(&servers, &peers).await?;
                // Our servers have a quorum again, so a directory from an earlier run is outdated.
                journal.discard_way_back()?;
                http::interruptible(freeze(client, ours, &journal, console)).await.map_err(
                    |error| {
                        let advice =
                            "If you have stopped servers, start them: then all is as before.";
                        cause::reword(format!("{error:#}\n{advice}"), error)
                    },
                )?
            }
            path => {
                let file = File::open(path).with_context(|| format!("Error opening {path}"))?;
                check_stopped(&servers, &[]).await?;
                (file, "all of our servers".to_owned())
            }
        };
        if !snapshot.is_empty() {
            let meta = inspect(&mut file)?;
            let plan = plan.as_ref().filter(|_| is_planned);
            let loss =
                describe_loss(&meta, plan).map_err(|why| anyhow!("Error: {snapshot} {why}"))?;
            console.eprintln(format_args!("Warning: {snapshot} {loss}"));
        } else if !is_planned {
            inspect(&mut file)?;
        }
        let (converted, losses) = convert::convert(file, release, &datacenter)?;
        losses.iter().for_each(|line| console.println(line));
        // Elections take longer than a millisecond, so this exceeds every term so far, also after an earlier way back.
        let term = Timestamp::now().as_millisecond().unsigned_abs();
        let voter = |Server { name, id, address }| Voter { id, name, address };
        let voters = Vec::from_iter(servers.iter().cloned().map(voter));
        raft_directory::write(&raft, converted, &voters, term).map_err(|it| journal.failed(it))?;
        if let Some(mut plan) = plan {
            journal.advance(&mut plan, Stage::HandedBack)?;
        }
        let (release, wait) = match release {
            Release::Current => ("a current Consul", ""),
            Release::Original => ("Consul 0.7.1", WAIT_FOR_FAILURE),
        };
        console.println(format_args!(
            "Wrote {} for {release}. For each of {}, keep it stopped, and replace 'raft' in its data directory with a copy, owned by its user. Then kill {last}. {wait}\
             Start the old servers, with a client in retry_join.\nUntil then, starting our servers undoes everything.",
            raft.display(),
            names(&servers)
        ));
        Ok(())
    })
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

/// Checks that none of HashiCorp's servers runs. It would go on with the state that it has.
async fn check_stopped(old: &[Server], ours: &[Server]) -> Result<()> {
    match &running_beside(old, ours).await[..] {
        [] => Ok(()),
        running => Err(anyhow!(
            "Error: these still run: {}. If our servers have the last state, kill these first",
            names(running.iter().copied())
        )),
    }
}

/// Returns the metadata of a snapshot, and refuses an empty state.
fn inspect(snapshot: &mut File) -> Result<Meta> {
    snapshot.rewind().context("Error reading the snapshot")?;
    match backup::has_data(snapshot) {
        Ok((meta, true)) => Ok(meta),
        Ok((_, false)) => Err(anyhow!(
            "Error: that state has no keys, sessions or services, and would empty the cluster. If you have stopped servers, start them"
        )),
        Err(error) => Err(anyhow!("Error reading the snapshot: {error}")),
    }
}

/// Says what a way back from this snapshot loses. Only the addresses of its servers tell where it is from.
///
/// # Errors
/// If neither the servers of `plan` nor their successors have saved it.
fn describe_loss(meta: &Meta, plan: Option<&Plan>) -> Result<String> {
    let Meta { id, index, configuration: Configuration { servers: savers }, .. } = meta;
    let time =
        id.rsplit('-').next().and_then(|ms| Timestamp::from_millisecond(ms.parse().ok()?).ok());
    let time = time.map(|it| format!(", and was saved at {it:.0}")).unwrap_or_default();
    let later = format!("has the index {index}{time}; what was acknowledged after that is lost");
    let Some(plan) = plan else { return Ok(later) };
    let has_saved = |server: &Server| savers.iter().any(|it| it.address == server.address);
    let mut known = plan.servers.all().chain(&plan.successors);
    let is_unfinished =
        plan.successors.is_empty() && !matches!(plan.stage, Stage::Checked | Stage::Saved);
    if savers.is_empty() || is_unfinished || known.any(has_saved) {
        // Ours may have moved to the old addresses, but their indexes go on from the last snapshot.
        let before =
            "is from before the takeover, and lacks all that the new servers have acknowledged";
        return Ok(if *index <= plan.servers.saved { before.to_owned() } else { later });
    }
    Err(anyhow!(
        "was saved by the servers at {}, and none of them took part in the takeover of {}. If they have replaced those since, name the old ones with -server",
        printable(&Vec::from_iter(savers.iter().map(|it| &*it.address)).join(", ")),
        printable(&plan.datacenter)
    ))
}

/// Checks that agents have used the new servers. Otherwise their state is empty or outdated.
async fn check_used(server: &Client, plan: &Plan) -> Result<()> {
    let is_used = match plan.stage {
        Stage::Checked | Stage::Saved => false,
        Stage::Restored => plan.has_joined(server).await?,
        Stage::Joined | Stage::Done | Stage::HandedBack => true,
    };
    is_used.then_some(()).with_context(|| format!(
        "Error: the takeover has not got as far as using the new servers, so the old ones have the last state. To go back, start those of {} \
         that are stopped. If you have finished it by hand, name them with -server",
        names(plan.servers.all())
    ))
}

/// Adds to an error what to do if the servers are frozen already.
fn with_advice(error: anyhow::Error, raft: &Path) -> anyhow::Error {
    let earlier = raft.exists().then(|| {
        format!("\nAn earlier run has written {}. Go on with that only if none of the killed servers has run since.", raft.display())
    });
    let message = format!(
        "{error:#}{}\nIf the quorum is lost for good, run 'consul snapshot save -stale' at the last leader or another survivor, and name the file with -snapshot.",
        earlier.unwrap_or_default()
    );
    cause::reword(message, error)
}

/// Returns the last snapshot of our servers, and the name of their leader.
async fn freeze(
    leader: &Client,
    mut servers: Servers,
    journal: &Journal,
    console: &mut Console<'_>,
) -> Result<(File, String)> {
    let mut file = journal.open("back.snap")?;
    check_rights(leader, "the leader", "-token-file").await?;
    servers.freeze(leader, console).await?;
    servers.save(leader, &mut file).await?;
    Ok((file, printable(&servers.leader.name)))
}
