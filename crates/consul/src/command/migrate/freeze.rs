//! Takes the last snapshot of a cluster, once the operator has stopped all its servers but the leader.
//!
//! That leader has applied all that it ever acknowledged, can acknowledge no more, and still answers stale reads.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::{Seek as _, Write as _};
use std::time::Duration;

use anyhow::{Context as _, Result, anyhow, bail};
use client::{Client, Consistency, QueryOptions};
use futures::future::join_all;
use serde::{Deserialize, Serialize};
use tokio::net::TcpStream;
use tokio::time::{Instant, sleep, timeout};

use crate::command::cause;
use crate::command::snapshot::printable;
use crate::console::Console;

/// The pause between looks at the servers. HashiCorp's leader steps down 0.5 s after its quorum is gone, at the earliest.
const POLL_INTERVAL: Duration = Duration::from_millis(25);

/// How long a server that runs may take to accept a connection.
const CONNECT_TIMEOUT: Duration = Duration::from_millis(300);

/// How long a leader without a quorum may take to answer. It waits up to 7 s for a leader before it resolves a token.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(10);

/// How long the leader may take to apply what it has committed.
const APPLY_TIMEOUT: Duration = Duration::from_secs(30);

/// A server.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Server {
    pub(super) name: String,
    /// Its Raft id.
    pub(super) id: String,
    /// Its RPC address.
    pub(super) address: String,
}

impl From<client::RaftServer> for Server {
    fn from(peer: client::RaftServer) -> Self {
        Self { name: peer.node, id: peer.id, address: peer.address }
    }
}

/// Returns the servers that accept connections.
async fn running<'a>(servers: impl IntoIterator<Item = &'a Server>) -> Vec<&'a Server> {
    let runs = async |server: &'a Server| {
        let connected = timeout(CONNECT_TIMEOUT, TcpStream::connect(&server.address)).await;
        matches!(connected, Ok(Ok(_))).then_some(server)
    };
    join_all(servers.into_iter().map(runs)).await.into_iter().flatten().collect()
}

/// Returns the old servers that run. An address that one of `ours` has taken over doesn't count.
pub(super) async fn running_beside<'a>(old: &'a [Server], ours: &[Server]) -> Vec<&'a Server> {
    running(old.iter().filter(|old| ours.iter().all(|it| it.address != old.address))).await
}

/// The servers of a cluster while it has a quorum.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Servers {
    pub(super) leader: Server,
    pub(super) followers: Vec<Server>,
    term: u64,
    /// The commit index of the last snapshot, once that is saved.
    pub(super) saved: u64,
}

/// What a server says about its log.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Log {
    is_leader: bool,
    term: u64,
    peers: u64,
    committed: u64,
    applied: u64,
}

impl Log {
    async fn of(server: &Client) -> Result<Self> {
        let stats = server.agent_stats().await;
        Self::parse(&stats.context("Error asking the leader")?)
    }

    fn parse(stats: &BTreeMap<String, BTreeMap<String, String>>) -> Result<Self> {
        let raft = stats.get("raft").context("Error: that agent is no server; name the leader")?;
        let number = |name: &str| {
            raft.get(name)
                .and_then(|it| it.parse().ok())
                .with_context(|| format!("Error: the server doesn't tell its {name}"))
        };
        Ok(Self {
            is_leader: raft.get("state").is_some_and(|it| it == "Leader"),
            term: number("term")?,
            peers: number("num_peers")?,
            committed: number("commit_index")?,
            applied: number("applied_index")?,
        })
    }
}

pub(super) fn names<'a>(servers: impl IntoIterator<Item = &'a Server>) -> String {
    printable(
        &Vec::from_iter(servers.into_iter().map(|it| format!("{} ({})", it.name, it.address)))
            .join(", "),
    )
}

/// Explains an error of `server`. `token_flag` is the one to suggest if the token is refused.
pub(super) fn refusal(error: client::Error, server: &str, token_flag: &str) -> anyhow::Error {
    let mut message = format!("Error asking {server}: {error}");
    if matches!(error, client::Error::Unexpected { code: 403, .. }) {
        message += &format!("\nName a management token of its cluster with {token_flag}");
    }
    cause::reword(message, error)
}

/// Returns the servers in a cluster's Raft configuration.
pub(super) async fn peers(server: &Client) -> Result<Vec<Server>, client::Error> {
    let raft = server.raft_configuration(&QueryOptions::default()).await?;
    Ok(raft.servers.into_iter().map(Server::from).collect())
}

/// Checks that the token may save and restore snapshots, so that a narrow one fails before any server stops.
pub(super) async fn check_rights(client: &Client, server: &str, token_flag: &str) -> Result<()> {
    let saved = client.snapshot_save(&QueryOptions::default()).await;
    saved.map(drop).map_err(|error| refusal(error, server, token_flag))
}

impl Servers {
    /// Reads the servers from their leader, and checks that a freeze can be verified from this machine.
    pub(super) async fn read(leader: &Client, token_flag: &str) -> Result<Self> {
        let failed = |error| refusal(error, "the leader", token_flag);
        let log = Log::parse(&leader.agent_stats().await.map_err(failed)?)?;
        let raft = leader.raft_configuration(&QueryOptions::default()).await.map_err(failed)?;
        let voters = raft.servers.iter().filter(|it| it.voter).count();
        let (leaders, followers): (Vec<_>, Vec<_>) =
            raft.servers.into_iter().partition(|it| it.leader);
        let [leaders, followers] =
            [leaders, followers].map(|list| Vec::from_iter(list.into_iter().map(Server::from)));
        let Some(own) = leaders.first().filter(|_| log.is_leader) else {
            let name = leaders.first().map_or("the leader", |it| &it.name);
            bail!(
                "Error: that server is not the leader; name the HTTP address of {}",
                printable(name)
            );
        };
        if voters < 2 {
            bail!(
                "Error: a single voter can't be frozen; add servers first, or stop the writers and move a snapshot"
            );
        }
        let servers = Self { leader: own.clone(), followers, term: log.term, saved: 0 };
        let running = servers.running().await;
        let silent = Vec::from_iter(servers.followers.iter().filter(|it| !running.contains(it)));
        if !silent.is_empty() {
            bail!(
                "Error: no connection to {}. This machine must reach all servers, to see them stop; start them, or remove them from Raft while there is a quorum",
                names(silent)
            );
        }
        Ok(servers)
    }

    pub(super) fn all(&self) -> impl Iterator<Item = &Server> {
        self.followers.iter().chain([&self.leader])
    }

    /// Returns the followers that accept connections.
    pub(super) async fn running(&self) -> Vec<&Server> {
        running(&self.followers).await
    }

    /// Asks the operator to stop the followers, and waits until they are gone while the leader still leads.
    pub(super) async fn freeze(&self, leader: &Client, console: &mut Console<'_>) -> Result<()> {
        console.println(format_args!(
            "Now kill these servers with SIGKILL, and keep them from restarting: {}\nLeave {} running. Waiting...",
            names(&self.followers),
            printable(&self.leader.name)
        ));
        loop {
            let is_alone = self.running().await.is_empty();
            // Asked afterwards: a server that still leads shows that the others never had a leader of their own.
            let log = Log::of(leader).await?;
            if !log.is_leader || log.term != self.term {
                bail!(
                    "Error: {} has lost its leadership before all others were seen to stop",
                    printable(&self.leader.name)
                );
            }
            if log.peers == 0 {
                bail!(
                    "Error: the other servers have left gracefully, so the leader goes on alone; kill them instead"
                );
            }
            if is_alone {
                return Ok(());
            }
            sleep(POLL_INTERVAL).await;
        }
    }

    /// Saves the state of the frozen leader into `file`.
    pub(super) async fn save(&mut self, leader: &Client, file: &mut File) -> Result<()> {
        let end = Instant::now() + APPLY_TIMEOUT;
        while Instant::now() < end {
            let before = Log::of(leader).await?;
            if before.applied >= before.committed {
                let stale =
                    QueryOptions { consistency: Consistency::Stale, ..QueryOptions::default() };
                let saved = leader.snapshot_save(&stale).await;
                receive(saved.context("Error saving a snapshot")?, file).await?;
                if Log::of(leader).await?.committed == before.committed {
                    self.saved = before.committed;
                    return self.check_frozen().await;
                }
            }
            self.check_frozen().await?;
            sleep(POLL_INTERVAL).await;
        }
        Err(anyhow!("Error: the leader's log keeps changing"))
    }

    /// Whether the servers run again, or have committed more than was saved. `None` if the leader is gone or has restarted: the
    /// followers may then have run in between.
    pub(super) async fn have_resumed(&self, leader: &Client) -> Option<bool> {
        let log = timeout(ANSWER_TIMEOUT, Log::of(leader)).await.ok().and_then(Result::ok);
        if !self.running().await.is_empty() {
            return Some(true);
        }
        log.filter(|it| it.committed >= self.saved).map(|it| it.committed > self.saved)
    }

    /// Returns the error of [`Self::check_frozen`] as soon as there is one.
    pub(super) async fn until_thawed(&self) -> anyhow::Error {
        loop {
            if let Err(running) = self.check_frozen().await {
                return running;
            }
            sleep(10 * POLL_INTERVAL).await;
        }
    }

    pub(super) async fn check_frozen(&self) -> Result<()> {
        match &self.running().await[..] {
            [] => Ok(()),
            running => {
                Err(anyhow!("Error: these servers run again: {}", names(running.iter().copied())))
            }
        }
    }
}

/// Replaces the content of `file` with a snapshot, and rewinds it.
pub(super) async fn receive(mut download: client::SnapshotDownload, file: &mut File) -> Result<()> {
    let writing = |error| anyhow!("Error writing a snapshot: {error}");
    file.set_len(0).and_then(|()| file.rewind()).map_err(writing)?;
    while let Some(piece) = download.chunk().await.context("Error saving a snapshot")? {
        file.write_all(&piece).map_err(writing)?;
    }
    file.rewind().map_err(writing)
}
