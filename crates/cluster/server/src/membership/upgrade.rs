//! The last step of an upgrade: where it stands, what waits for it, and the file that keeps the previous release out.

use std::collections::BTreeMap;
use std::time::Duration;

use consensus::{NodeId, Peer, SideFile};
use futures::future::join_all;
use gossip::Status;
use locks::watch;
use model::member_tags::MemberTags;
use model::upgrade::{self, Clients, Finish};
use model::{Command, Error};
use protocol::FeatureLevel;
use rpc::{RpcClient, ServerAddress};
use tokio::time::timeout;

use crate::leadership::LeaderTracker;
use crate::local::LocalServer;
use crate::local::directory::{self, ServerInfo};
use crate::proposer::{Prepared, Proposer};

/// The name of the file in the directory of the log. Its format makes the previous release refuse the directory.
pub(crate) const FILE: &str = "upgrade";

/// The delay before the entry of a new leader is proposed again.
const RETRY: Duration = Duration::from_millis(100);

/// How long the last step waits for each server to name its level.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(3);

/// Writes [`FILE`] once for each level.
pub(crate) struct Marker {
    file: SideFile,
    finished: watch::Sender<Option<FeatureLevel>>,
    written: Option<FeatureLevel>,
    has_warned: bool,
}

impl Marker {
    /// Returns it, and a channel with the finished level that this run has applied.
    pub(crate) fn new(file: SideFile) -> (Self, watch::Receiver<Option<FeatureLevel>>) {
        let (finished, receiver) = watch::channel(None);
        (Self { file, finished, written: None, has_warned: false }, receiver)
    }

    /// Returns the level in the file.
    pub(crate) fn recorded(&self) -> Option<FeatureLevel> {
        let found = self.file.read().ok().flatten()?;
        FeatureLevel::ALL.into_iter().find(|it| *found == *content(*it).as_bytes())
    }

    /// Returns whether an earlier run has written the file.
    pub(crate) fn exists(&self) -> bool {
        !matches!(self.file.read(), Ok(None))
    }

    /// Writes the file if an upgrade is finished. A failure is repeated at the next call.
    pub(crate) async fn follow(&mut self, finished: Option<FeatureLevel>) {
        let Some(level) = finished.filter(|_| self.written < finished) else { return };
        // The log is replayed at a start, which must not lower the level.
        self.written = self.recorded();
        self.finished.send_replace(finished.max(self.written));
        if self.written >= finished {
            return;
        }
        let format = match level {
            FeatureLevel::Earlier | FeatureLevel::Seven => 2,
            FeatureLevel::Eight => 3,
            FeatureLevel::Nine => 4,
        };
        match self.file.replace_in_format(format, content(level).as_bytes()).await {
            Ok(()) => self.written = finished,
            Err(error) if !std::mem::replace(&mut self.has_warned, true) => tracing::warn!(
                "cannot write raft/{FILE}, which makes the previous release refuse this directory: {error}; retrying"
            ),
            Err(_) => {}
        }
    }
}

fn content(level: FeatureLevel) -> String {
    format!("the upgrade to {} is finished\n", level.release())
}

/// Returns whether this server has applied the last step of the upgrade to this release.
fn is_finished(local: &LocalServer) -> bool {
    local.state.view().finished_level() >= Some(local.config.level)
}

/// Asks these servers for their levels, and returns each with its name; `None` without an answer in time.
pub(crate) async fn ask_levels(
    rpc: &dyn RpcClient,
    datacenter: &str,
    peers: Vec<Peer>,
    limit: Duration,
) -> Vec<(String, Option<FeatureLevel>)> {
    let ask = async |peer: &Peer| {
        let address = peer.address.parse().ok()?;
        let server =
            ServerAddress { address, node: peer.name.clone(), datacenter: datacenter.to_owned() };
        timeout(limit, rpc.level(&server)).await.ok()?.ok()
    };
    let levels = join_all(peers.iter().map(ask)).await;
    peers.into_iter().map(|peer| peer.name).zip(levels).collect()
}

/// Prepares an operator's last step. Fails unless each member of the Raft configuration answers with this server's level.
pub(crate) async fn prepare(
    local: &LocalServer,
    leadership: &LeaderTracker,
) -> Result<Prepared, Error> {
    let level = local.config.level;
    if !is_finished(local) {
        let peers = local.peers().into_iter().map(|peer| local.addresses.resolve(peer)).collect();
        let levels = ask_levels(&*local.rpc, &local.config.datacenter, peers, ANSWER_TIMEOUT).await;
        levels.iter().try_for_each(|(name, theirs)| level.require(name, *theirs))?;
    }
    let is_repeated = leadership.confirmed_view().await?.finished_level() >= Some(level);
    let finish = Finish { level: level.number(), is_founding: false };
    Ok(Prepared::unless(is_repeated, Command::FinishUpgrade(finish)))
}

/// Writes the entry that a new leader owes if its cluster has never finished a level.
///
/// A new cluster begins at this release's level if all of its servers announce that. Any other gets the previous one's.
pub(crate) async fn begin(local: &LocalServer, proposer: &Proposer, is_new: bool) {
    if local.state.view().finished_level() >= Some(FeatureLevel::PREVIOUS) {
        return;
    }
    let own = local.config.level;
    // A founder may have stopped after its first entries. The previous level would refuse its rows for good.
    let founding = local.config.trust.founding.as_ref();
    let is_new = is_new || founding.is_some_and(|change| change.needs_lasting_tokens());
    let is_alike =
        || local.gossip.is_none() || other_servers(local).values().all(|it| it.level >= Some(own));
    let level = if is_new && is_alike() { own } else { FeatureLevel::PREVIOUS };
    let finish = Finish { level: level.number(), is_founding: is_new };
    while let Err(error) = proposer.propose(Command::FinishUpgrade(finish.clone())).await {
        if !matches!(error, Error::NoLeader | Error::OutcomeUnknown) {
            return tracing::error!("cannot finish the upgrade to {}: {error}", level.release());
        }
        tokio::time::sleep(RETRY).await;
    }
}

/// What gossip says of a server.
struct Announced {
    name: String,
    level: Option<FeatureLevel>,
    is_alive: bool,
}

/// Returns the other members of the Raft configuration, and the servers that would become one.
fn other_servers(local: &LocalServer) -> BTreeMap<NodeId, Announced> {
    let unlisted =
        |peer: Peer| (peer.id, Announced { name: peer.name, level: None, is_alive: false });
    let mut servers = BTreeMap::from_iter(local.peers().into_iter().map(unlisted));
    let members = local.gossip.as_ref().map(directory::server_members).unwrap_or_default();
    for member in members.iter() {
        let server = ServerInfo::from_member(member);
        let id = server.filter(|it| it.datacenter == local.config.datacenter).and_then(|it| it.id);
        let Some(id) = id.filter(|id| *id != local.consensus.id()) else { continue };
        let is_alive = member.status == Status::Alive;
        // After a rename, the former name is listed as failed.
        if is_alive || servers.get(&id).is_some_and(|it| it.name == member.name && !it.is_alive) {
            let level = directory::reported_level(member);
            servers.insert(id, Announced { name: member.name.clone(), level, is_alive });
        }
    }
    servers
}

/// Returns what this server knows of the upgrade.
pub(crate) fn status(local: &LocalServer) -> upgrade::Status {
    let config = &local.config;
    let release = |level: FeatureLevel| level.release().to_owned();
    let own =
        Announced { name: config.node_name.clone(), level: Some(config.level), is_alive: true };
    let all = other_servers(local).into_iter().chain([(local.consensus.id(), own)]);
    let mut servers = Vec::from_iter(all.map(|(id, it)| upgrade::Server {
        name: it.name,
        release: it.level.map(release),
        is_alive: it.is_alive,
        is_refused: local.too_old.contains(id),
    }));
    servers.sort_by(|one, other| one.name.cmp(&other.name));

    let mut clients = BTreeMap::<_, u64>::new();
    for member in local.gossip.iter().flat_map(gossip::Gossip::members) {
        if member.status == Status::Alive
            && directory::is_agent_of(&member, &config.datacenter)
            && !MemberTags::parse(&member.tags).is_server()
        {
            let tag = member.tags.get(FeatureLevel::TAG).map(String::as_str);
            let level = (!member.is_hashicorp).then(|| FeatureLevel::from_tag(tag));
            *clients.entry(level).or_default() += 1;
        }
    }
    let clients =
        clients.into_iter().map(|(it, count)| Clients { release: it.map(release), count });
    upgrade::Status {
        release: release(config.level),
        is_finished: is_finished(local),
        servers,
        clients: clients.collect(),
    }
}
