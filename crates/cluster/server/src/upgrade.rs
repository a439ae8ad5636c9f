//! The last step of an upgrade: where it stands, the entry of a new cluster, and the file that keeps older releases out.

use std::collections::BTreeMap;
use std::time::Duration;

use consensus::SideFile;
use gossip::Status;
use locks::watch;
use model::member_tags::MemberTags;
use model::upgrade::{self, Clients, Finish};
use model::{Command, Error};
use protocol::FeatureLevel;
use rpc::Consistency;

use crate::core::Core;
use crate::local::LocalServer;
use crate::proposer::Proposer;
use crate::read::ensure_consistency;
use crate::{directory, levels};

/// The name of the file in the directory of the log. Its format makes older releases refuse the directory.
pub(crate) const FILE: &str = "upgrade";

/// The gossip tag in which an agent of 0.5.0 with behaviour 1.22, or of a later release, announces its release.
const RELEASE_TAG: &str = "release";

/// The delay before the entry of a new cluster is proposed again.
const RETRY: Duration = Duration::from_millis(100);

/// Writes [`FILE`] once.
pub(crate) struct Marker {
    file: SideFile,
    is_finished: watch::Sender<bool>,
    is_written: bool,
    has_warned: bool,
}

impl Marker {
    /// Returns it, and a channel that tells when the upgrade is finished.
    pub(crate) fn new(file: SideFile) -> (Self, watch::Receiver<bool>) {
        let (is_finished, receiver) = watch::channel(false);
        (Self { file, is_finished, is_written: false, has_warned: false }, receiver)
    }

    /// Writes the file if an upgrade is finished. A failure is repeated at the next call.
    pub(crate) async fn follow(&mut self, finished: Option<FeatureLevel>) {
        let Some(level) = finished.filter(|_| !self.is_written) else { return };
        self.is_finished.send_replace(true);
        let content = format!("the upgrade to {} is finished\n", level.release());
        self.is_written =
            self.file.read().is_ok_and(|it| it.as_deref() == Some(content.as_bytes()));
        if self.is_written {
            return;
        }
        match self.file.replace_in_format_2(content.as_bytes()).await {
            Ok(()) => self.is_written = true,
            Err(error) if !std::mem::replace(&mut self.has_warned, true) => tracing::warn!(
                "cannot write raft/{FILE}, which makes older releases refuse this directory: {error}; retrying"
            ),
            Err(_) => {}
        }
    }
}

/// Returns whether this server has applied the last step of the upgrade to this release.
pub(crate) fn is_finished(local: &LocalServer) -> bool {
    local.state.view().finished_level() == Some(FeatureLevel::NEWEST)
}

/// Returns whether the command finishes an upgrade that is finished.
pub(crate) async fn is_repeated(core: &Core, command: &Command) -> Result<bool, Error> {
    if !matches!(command, Command::FinishUpgrade(_)) {
        return Ok(false);
    }
    // The write may become a read, which a deposed leader must not answer.
    ensure_consistency(core, Consistency::Default).await?;
    Ok(is_finished(&core.local))
}

/// Makes a new cluster a finished one.
pub(crate) async fn found(proposer: &Proposer) -> Result<(), Error> {
    let finish = Finish { level: FeatureLevel::NEWEST.number(), is_founding: true };
    loop {
        match proposer.propose(Command::FinishUpgrade(finish.clone())).await {
            Err(Error::NoLeader | Error::OutcomeUnknown) => tokio::time::sleep(RETRY).await,
            result => return result.map(drop),
        }
    }
}

/// Returns whether this server reports the [`status`] in place of the leader, which may be too old for it.
///
/// Without a leader it may have missed the last step, so only a server that refuses others answers then.
pub(crate) fn answers_itself(core: &Core) -> bool {
    directory::require_level(&core.local, FeatureLevel::NEWEST).is_err()
        && (core.leadership.knows_leader() || !core.local.too_old.is_empty())
}

/// Returns what this server knows of the upgrade.
pub(crate) fn status(local: &LocalServer) -> upgrade::Status {
    let members = local.gossip.iter().flat_map(gossip::Gossip::members);
    let alive = Vec::from_iter(members.filter(|it| {
        it.status == Status::Alive && directory::is_agent_of(it, &local.config.datacenter)
    }));
    let release_of = |name: &str, level: Option<FeatureLevel>| {
        let member = alive.iter().find(|it| it.name == name);
        let announced = member.and_then(|it| it.tags.get(RELEASE_TAG).cloned());
        (announced.or(level.map(|it| it.release().to_owned())), member.is_some())
    };
    let own = (local.config.node_name.clone(), local.consensus.id(), Some(local.config.level));
    let mut servers = BTreeMap::new();
    for (name, id, level) in levels::of_others(local).into_iter().chain([own]) {
        let (release, is_listed) = release_of(&name, level);
        let (is_alive, is_refused) =
            (is_listed || id == local.consensus.id(), local.too_old.contains(id));
        servers.insert(id, upgrade::Server { name, release, is_alive, is_refused });
    }
    let mut servers = Vec::from_iter(servers.into_values());
    servers.sort_by(|one, other| one.name.cmp(&other.name));

    let mut clients = BTreeMap::<_, u64>::new();
    for member in alive.iter().filter(|it| !MemberTags::parse(&it.tags).is_server()) {
        let level = member.tags.get(FeatureLevel::TAG).map(|it| FeatureLevel::from_tag(Some(it)));
        let release =
            member.tags.get(RELEASE_TAG).map(String::as_str).or(level.map(FeatureLevel::release));
        *clients.entry(release).or_default() += 1;
    }
    let clients =
        clients.into_iter().map(|(it, count)| Clients { release: it.map(str::to_owned), count });
    let release = FeatureLevel::NEWEST.release().to_owned();
    upgrade::Status {
        release,
        is_finished: is_finished(local),
        servers,
        clients: clients.collect(),
    }
}
