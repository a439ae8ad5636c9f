//! Keeps a careless start of a server from harming a cluster of HashiCorp's; `docs/coming-from-consul/migrate.md` lists the guards.

use std::collections::BTreeSet;
use std::fmt;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::{Arc, OnceLock, Weak};
use std::time::Duration;

use config::Settings;
use futures::StreamExt as _;
use futures::stream::FuturesUnordered;
use gossip::{Encounter, Gate, Gossip, Member, PoolKind, Status};
use locks::{Mutex, MutexGuard};
use model::member_tags::{MemberTags, ROLE, SERVER};
use netrpc::PeersError;
use platform::file::{Readers, replace};
use rpc::Dialer;
use server::Server;
use takeover::guards::{Exposure, Facts, HELD_TAG, has_past, has_quorum};
use tls::Tls;
use tokio::time::{Instant, sleep};

/// The file with the [`Exposure`], in the data directory.
pub(crate) const FILE: &str = "serf/hashicorp-agents";

/// How long the other servers get to notice the tag, before HashiCorp's agents learn of them.
const TAG_DELAY: Duration = Duration::from_secs(2);

/// How long HashiCorp's servers have to answer. A takeover waits this long for machines that are off.
const ANSWER_TIMEOUT: Duration = Duration::from_millis(1500);

/// How long after a takeover the old servers may still be listed as alive.
const GRACE: Duration = Duration::from_secs(30);

/// The interval of the error about them.
const LOG_INTERVAL: Duration = Duration::from_secs(600);

/// The guards of one server.
pub struct Guards {
    datacenter: String,
    own: SocketAddr,
    dialer: Dialer,
    file: Option<PathBuf>,
    serves_without_restore: bool,
    /// In a takeover in place, the voters of the old cluster. They are this cluster's too, and its log holds its state back.
    shared_voters: Vec<SocketAddr>,
    /// `None` until this server meets HashiCorp's agents.
    verdict: Mutex<Option<Exposure>>,
    pools: OnceLock<Vec<Gossip>>,
    server: OnceLock<Weak<Server>>,
}

/// Returns the RPC address of a server of this datacenter.
fn server_address(member: &Member, datacenter: &str) -> Option<SocketAddr> {
    let tags = MemberTags::parse(&member.tags);
    tags.rpc_address(member.address.ip()).filter(|_| tags.is_server_of(datacenter))
}

impl fmt::Debug for Guards {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Guards").finish_non_exhaustive()
    }
}

impl Guards {
    /// Reads the verdict of earlier runs. `shared_voters` are those of a takeover in place.
    pub fn new(settings: &Settings, tls: &Tls, shared_voters: Vec<SocketAddr>) -> Arc<Self> {
        let file = settings.node.data_dir.as_ref().map(|dir| dir.join(FILE));
        let saved = file.as_ref().and_then(|path| std::fs::read(path).ok());
        Arc::new(Self {
            datacenter: settings.node.datacenter.clone(),
            own: SocketAddr::new(settings.gossip.lan.advertise.ip(), settings.network.ports.server),
            dialer: Dialer {
                source: None,
                tls: Some(tls.clone()),
                datacenter: settings.node.datacenter.clone(),
                timeout: ANSWER_TIMEOUT,
            },
            file,
            serves_without_restore: settings.gossip.serve_without_restore,
            shared_voters,
            verdict: Mutex::new(saved.map(|content| {
                if content.starts_with(b"open") { Exposure::Open } else { Exposure::Held }
            })),
            pools: OnceLock::new(),
            server: OnceLock::new(),
        })
    }

    fn verdict(&self) -> MutexGuard<'_, Option<Exposure>> {
        self.verdict.lock()
    }

    /// Returns the LAN pool, and then the WAN pool.
    fn pools(&self) -> &[Gossip] {
        self.pools.get().map_or(&[], Vec::as_slice)
    }

    fn servers(&self) -> Arc<Vec<Member>> {
        self.pools().first().map(|lan| lan.members_tagged(ROLE, SERVER)).unwrap_or_default()
    }

    /// Gives the guards the LAN pool, and then the WAN pool, once they have started.
    pub fn attach_pools(&self, pools: Vec<Gossip>) {
        self.pools.get_or_init(|| pools);
    }

    /// Returns the check of a pool before this server shows itself there.
    pub fn gate(self: &Arc<Self>, kind: PoolKind) -> Gate {
        let guards = Arc::clone(self);
        Arc::new(move |encounter| Box::pin(Arc::clone(&guards).judge(encounter, kind)))
    }

    async fn judge(self: Arc<Self>, encounter: Encounter, kind: PoolKind) -> Result<(), String> {
        // Ours may have taken the addresses of stopped servers, which gossip still lists.
        let ours = self.servers();
        let ours = ours
            .iter()
            .filter(|member| !member.is_hashicorp)
            .filter_map(|member| server_address(member, &self.datacenter));
        let ours = BTreeSet::from_iter(ours.chain([self.own]).chain(self.shared_voters.clone()));
        let theirs = encounter
            .members
            .iter()
            .filter(|member| member.is_hashicorp && member.status == Status::Alive);
        let theirs = theirs
            .filter_map(|member| server_address(member, &self.datacenter))
            .filter(|address| !ours.contains(address));
        let ask = async |address| (address, netrpc::peers(&self.dialer, address).await);
        let mut asked = FuturesUnordered::from_iter(theirs.take(64).map(ask));
        let mut answers = Vec::new();
        while let Some((address, peers)) = asked.next().await {
            match peers {
                Ok(peers) => answers.push((address, peers)),
                // It runs, and may be one of a majority that this server's TLS settings don't reach.
                Err(PeersError::Unanswered(cause)) => {
                    return Err(format!(
                        "HashiCorp's server at {address} runs, and doesn't tell its peers: {cause}; correct the TLS settings, or stop it"
                    ));
                }
                Err(PeersError::Unreachable) => {}
            }
            if has_quorum(&answers) {
                return Err(format!(
                    "HashiCorp's servers of datacenter {} have a quorum, and this server could cost them that; see `consul migrate takeover -help`",
                    self.datacenter
                ));
            }
        }
        let servers = encounter
            .members
            .iter()
            .filter(|member| server_address(member, &self.datacenter).is_some());
        let are_hashicorp = Vec::from_iter(servers.map(|server| server.is_hashicorp));
        let lan_event_time = (kind == PoolKind::Lan).then_some(encounter.event_time);
        if self.verdict().is_none()
            && has_past(&are_hashicorp, lan_event_time)
            && !self.is_released()
        {
            self.decide(Exposure::Held).await;
            sleep(TAG_DELAY).await;
        }
        Ok(())
    }

    /// Whether a restore, a ticket or the operator has lifted any hold.
    fn is_released(&self) -> bool {
        self.serves_without_restore
            || !self.shared_voters.is_empty()
            || self.server.get().and_then(Weak::upgrade).is_some_and(|server| server.was_restored())
    }

    fn is_held_elsewhere(&self) -> bool {
        let is_other = |member: &Member| server_address(member, &self.datacenter) != Some(self.own);
        self.servers().iter().any(|server| {
            server.status == Status::Alive && server.tags.contains_key(HELD_TAG) && is_other(server)
        })
    }

    fn facts(&self, has_met: bool) -> Facts {
        Facts {
            is_released: self.is_released(),
            is_held_elsewhere: self.is_held_elsewhere(),
            has_met,
        }
    }

    /// Whether the calls of HashiCorp's agents are refused.
    pub fn is_held(&self) -> bool {
        let verdict = *self.verdict();
        Exposure::refuses(verdict, || {
            self.facts(self.pools().iter().any(Gossip::has_hashicorp_agents))
        })
    }

    async fn decide(&self, verdict: Exposure) {
        *self.verdict() = Some(verdict);
        self.announce(verdict);
        self.hold_own_agents();
        if let Some(file) = self.file.clone() {
            let text = if verdict == Exposure::Open { "open\n" } else { "held\n" };
            let write = move || {
                replace(&file, text.as_bytes(), Readers::Owner)
                    .map_err(|error| format!("{}: {error}", file.display()))
            };
            if let Ok(Err(error)) = tokio::task::spawn_blocking(write).await {
                tracing::warn!("cannot write {error}");
            }
        }
    }

    fn hold_own_agents(&self) {
        if let Some(server) = self.server.get().and_then(Weak::upgrade) {
            let verdict = *self.verdict();
            server.set_held(verdict == Some(Exposure::Held) && !self.is_released());
        }
    }

    fn announce(&self, verdict: Exposure) {
        if let Some(lan) = self.pools().first() {
            lan.pin_tag(HELD_TAG, (verdict == Exposure::Held).then_some("1"));
        }
        if verdict == Exposure::Held {
            tracing::error!(
                "HashiCorp's agents in this pool have had other servers, and this server has no restored snapshot. Requests are refused until \
                 it has caught up with servers that have one; if none has, restore one, or set serve_without_restore = true on all"
            );
        }
    }

    /// Follows the other servers' verdicts, and reports HashiCorp's servers. Never returns.
    pub async fn watch(self: Arc<Self>, server: Weak<Server>) {
        self.server.get_or_init(|| server);
        let Some(lan) = self.pools().first() else { return std::future::pending().await };
        if *self.verdict() == Some(Exposure::Held) && !self.is_released() {
            self.announce(Exposure::Held);
        }
        let mut next_log = None;
        loop {
            let before = *self.verdict();
            let has_met = lan.has_hashicorp_agents();
            if let Some(verdict) = Exposure::change(before, self.facts(has_met)) {
                self.decide(verdict).await;
            }
            self.hold_own_agents();
            // Unless this cluster serves, HashiCorp's servers are meant to run.
            let server = self.server.get().and_then(Weak::upgrade);
            if server.is_some_and(|server| server.phase() != model::takeover::Phase::Serving) {
                next_log = None;
            } else if has_met && Instant::now() >= *next_log.get_or_insert(Instant::now() + GRACE) {
                for rival in self
                    .servers()
                    .iter()
                    .filter(|member| member.is_hashicorp && member.status == Status::Alive)
                {
                    next_log = Some(Instant::now() + LOG_INTERVAL);
                    let address = server_address(rival, &self.datacenter);
                    let remedy =
                        if address.is_some_and(|address| self.shared_voters.contains(&address)) {
                            "replace it by repeating `consul migrate takeover -in-place`"
                        } else {
                            "stop it, and move its raft directory away"
                        };
                    tracing::error!(
                        "HashiCorp's server {} at {} is alive in this datacenter, and its clients may use it; {remedy}",
                        rival.name,
                        rival.address.ip()
                    );
                }
            }
            scheduler::grid::sleep(Duration::from_secs(1)).await;
        }
    }
}
