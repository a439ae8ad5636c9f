//! Keeps the certificate of a running agent current, and leads the agent back to its servers.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use agent::SharedToken;
use anyhow::Result;
use authority::PrivateKey;
use authority::certificates::BACKDATING;
use authority::directory::{Directory, Identity};
use config::Settings;
use gossip::{Gossip, Member, Status};
use locks::watch;
use model::member_tags::{MemberTags, ROLE, SERVER};
use model::trust::{ClusterSettings, REVOKED_SERVERS_TAG, RootsVersion};
use rpc::enrollment::Failure;
use server::{Server, TrustTable};
use tls::Tls;
use tokio::task::JoinSet;
use tokio::time::Instant;

use super::apply::{self, Grant};
use super::contacts::Contacts;
use super::{issue_own, now_ms, revocations, wanted_names, write_admin_file};
use crate::run::node::{Node, Role};
use crate::run::outage::Outage;

/// The interval of the checks; shorter while this server founds its datacenter.
const INTERVAL: Duration = Duration::from_secs(1);
const FOUNDING_INTERVAL: Duration = Duration::from_millis(20);

/// The longest pause after a request to the servers.
const PAUSE_MAX: Duration = Duration::from_secs(16);

/// The time between two joins while no server is alive in a pool, and while only some members of the Raft configuration are.
const JOIN_INTERVAL: Duration = Duration::from_secs(5);
const SEARCH_INTERVAL: Duration = Duration::from_secs(15);

/// The most joins that run at a time. One that waits for silent addresses must not delay the next.
const JOINS_MAX: usize = 4;

/// The members of a pool for each second over which their requests are spread.
const MEMBERS_PER_SECOND: f64 = 200.0;

/// The files of the identity.
struct Files {
    data_dir: PathBuf,
    directory: Directory,
    key: PrivateKey,
    settings: Settings,
    tls: Tls,
}

/// The owner of a running agent's identity.
pub(in crate::run) struct Keeper {
    files: Arc<Files>,
    identity: Identity,
    lan: Gossip,
    wan: Option<Gossip>,
    server: Option<Arc<Server>>,
    remote: Option<rpc::RemoteBackend>,
    outage: watch::Receiver<Option<Outage>>,
    agent_token: SharedToken,
    /// The server's table when it was last followed.
    followed: TrustTable,
    /// The number of revoked servers in it.
    revoked_servers: usize,
    /// When the next request may be sent, while one is needed, and the pause after it.
    next_request: Option<(Instant, Duration)>,
    joins: JoinSet<()>,
    /// When the last join began.
    last_join: Option<Instant>,
}

impl Keeper {
    /// Returns `None` if the agent has nothing to do with the cluster's authority.
    pub(in crate::run) fn new(
        settings: &Settings,
        identity: Option<Identity>,
        tls: &Tls,
        node: &Node,
        agent_token: SharedToken,
    ) -> Result<Option<Self>> {
        let identity =
            identity.or_else(|| settings.identity.allows_auto_encrypt.then(Identity::default));
        let Some((identity, data_dir)) = identity.zip(settings.node.data_dir.clone()) else {
            return Ok(None);
        };
        let directory = Directory::of(&data_dir);
        let files = Files {
            key: directory.key()?,
            directory,
            data_dir,
            settings: settings.clone(),
            tls: tls.clone(),
        };
        Ok(Some(Self {
            files: Arc::new(files),
            identity,
            lan: node.gossip.clone(),
            wan: node.wan.clone(),
            server: if let Role::Server(server) = &node.role {
                Some(Arc::clone(server))
            } else {
                None
            },
            remote: if let Role::Client(remote) = &node.role { Some(remote.clone()) } else { None },
            outage: node.outage.clone(),
            agent_token,
            followed: TrustTable::default(),
            revoked_servers: 0,
            next_request: None,
            joins: JoinSet::new(),
            last_join: None,
        }))
    }

    /// Never returns.
    pub(in crate::run) async fn run(mut self) {
        let mut last_error = None;
        loop {
            self.join();
            let error = self.step().await.err().map(|error| format!("{error:#}"));
            if let Some(error) = error.as_ref().filter(|_| error != last_error) {
                tracing::error!("cannot renew this agent's certificate: {error}");
            }
            last_error = error.or(last_error.filter(|_| self.next_request.is_some()));
            self.announce();
            scheduler::grid::sleep(if self.identity.founding.is_some() {
                FOUNDING_INTERVAL
            } else {
                INTERVAL
            })
            .await;
        }
    }

    async fn step(&mut self) -> Result<()> {
        if let Some(table) =
            self.server.as_ref().map(|it| it.trust()).filter(|it| !it.is_same(&self.followed))
        {
            self.revoked_servers = table.revoked_servers().count();
            self.follow(&table).await?;
            self.followed = table;
        }
        let signs = self.identity.authority.is_some();
        if self.server.is_some() && !signs {
            // Its certificate is the operator's.
            return Ok(());
        }
        if signs && self.is_due() {
            self.write(self.identity.clone(), |files, it| {
                issue_own(&files.directory, it, &files.key, &files.settings)
            })
            .await?;
        }
        self.remember_servers().await?;
        let is_needed = self.is_cut_off() || self.is_behind() || (!signs && self.is_due());
        if !is_needed {
            self.next_request = None;
            return Ok(());
        }
        // A server waits for its log, and an agent that has just started for its join.
        let spread = Duration::from_secs_f64(
            rand::random::<f64>() * self.lan.members_count() as f64 / MEMBERS_PER_SECOND,
        );
        let delay = if signs { 3 * INTERVAL } else { Duration::ZERO };
        let (at, pause) =
            *self.next_request.get_or_insert((Instant::now() + spread + delay, INTERVAL));
        if Instant::now() < at {
            return Ok(());
        }
        let before = self.identity.roots.version();
        let renewed = self.request().await;
        self.next_request = Some((
            Instant::now() + pause.mul_f64(rand::random_range(0.5..1.0)) + spread,
            PAUSE_MAX.min(pause * 2),
        ));
        self.next_request.take_if(|_| self.identity.roots.version() != before);
        renewed
    }

    /// Replaces the identity with what `save` makes of `new`, and uses its files for new connections.
    async fn write(
        &mut self,
        mut new: Identity,
        save: impl FnOnce(&Files, &mut Identity) -> Result<()> + Send + 'static,
    ) -> Result<()> {
        let files = Arc::clone(&self.files);
        let work = move || -> Result<Identity> {
            save(&files, &mut new)?;
            Ok(files.tls.reload().map(|()| new)?)
        };
        self.identity = tokio::task::spawn_blocking(work).await??;
        Ok(())
    }

    /// Takes a newer authority from this server's state.
    async fn follow(&mut self, table: &TrustTable) -> Result<()> {
        let Some(authority) = table.authority() else { return Ok(()) };
        let mut new = self.identity.clone();
        if new.membership.is_none() && new.roots != authority.roots {
            new.roots = authority.roots.clone();
            return self.write(new, |files, it| Ok(files.directory.save_roots(&it.roots)?)).await;
        }
        // A state that is being replayed may be older than the files.
        if authority.roots.version() > new.roots.version()
            && authority.roots.all.starts_with(&new.roots.all)
        {
            new.authority = Some(authority.clone());
            self.write(new, |files, it| {
                issue_own(&files.directory, it, &files.key, &files.settings)
            })
            .await?;
        }
        let own = table.node(&self.files.settings.node.name).map(|it| &it.key_hash);
        if self.identity.founding.is_some()
            && own == Some(&authority::hash(&self.files.key.public_key()))
        {
            let finish = |files: &Files, it: &mut Identity| {
                write_admin_file(&files.data_dir, it, &files.settings)?;
                tracing::info!(
                    "the cluster is ready; to manage it, run: . {}",
                    files.data_dir.join("admin.env").display()
                );
                Ok(files.directory.save(it)?)
            };
            self.write(Identity { founding: None, ..self.identity.clone() }, finish).await?;
        }
        Ok(())
    }

    /// Returns whether a third of the certificate's life has passed, or it lacks a name.
    fn is_due(&self) -> bool {
        let now = now_ms() / 1000;
        let is_fresh = self.files.tls.certificate().is_some_and(|it| {
            let issued = it.not_before + BACKDATING.as_secs();
            (it.not_before..issued + it.not_after.saturating_sub(issued) / 3).contains(&now)
        });
        !is_fresh || self.identity.names != wanted_names(&self.files.settings)
    }

    fn other_servers(&self) -> Vec<Member> {
        let servers = self.lan.members_tagged(ROLE, SERVER);
        servers
            .iter()
            .filter(|it| it.status == Status::Alive && it.name != self.files.settings.node.name)
            .cloned()
            .collect()
    }

    /// Returns whether a server announces newer roots, or revocations that this client agent doesn't know.
    fn is_behind(&self) -> bool {
        let announced = |it: &Member| RootsVersion::from_tag(it.tags.get(RootsVersion::TAG)?);
        let revoked = |it: &Member| it.tags.get(REVOKED_SERVERS_TAG)?.parse::<usize>().ok();
        self.other_servers().iter().any(|it| {
            announced(it) > Some(self.identity.roots.version())
                || (self.server.is_none()
                    && revoked(it) > Some(self.identity.revoked_servers.len()))
        })
    }

    /// Returns whether the servers are out of reach. Their addresses, keys or roots may have changed, or they have revoked this node.
    fn is_cut_off(&self) -> bool {
        let leads = self.server.as_ref().is_some_and(|it| it.status().is_leader);
        let is_alone = self.identity.membership.is_some() && self.other_servers().is_empty();
        let is_silent = self.outage.borrow().is_some()
            || self.remote.as_ref().is_some_and(rpc::RemoteBackend::has_lost_contact);
        !leads && self.identity.founding.is_none() && (is_alone || is_silent)
    }

    fn server_addresses(&self) -> (Vec<String>, Vec<String>) {
        let rpc = |it: &Member| MemberTags::parse(&it.tags).rpc_address(it.address.ip());
        let mut servers = self.other_servers();
        servers.sort_by_key(|it| it.address);
        servers.iter().filter_map(|it| Some((rpc(it)?.to_string(), it.address.to_string()))).unzip()
    }

    /// Saves the addresses of new servers. Those of failed ones stay until then, since a replacement may take one.
    async fn remember_servers(&mut self) -> Result<()> {
        let (servers, lan) = self.server_addresses();
        let known = self.identity.membership.as_ref().map(|it| &it.cluster.servers);
        if known.is_none_or(|known| servers.iter().all(|it| known.contains(it))) {
            return Ok(());
        }
        let mut new = self.identity.clone();
        if let Some(member) = &mut new.membership {
            (member.cluster.servers, member.cluster.lan) = (servers, lan);
        }
        self.write(new, |files, it| Ok(files.directory.save(it)?)).await
    }

    async fn request(&mut self) -> Result<()> {
        let Files { key, settings, directory, .. } = &*self.files;
        let issued = match &self.identity.membership {
            Some(_) => apply::renew(&self.identity, key, settings).await,
            None => {
                apply::auto_encrypt(
                    self.server_addresses().0,
                    &self.identity.revoked_servers,
                    self.agent_token.get(),
                    key,
                    settings,
                )
                .await
            }
        };
        let Grant { chain, roots, membership, authority, revoked_servers } = match issued {
            // The log already says that the servers are away.
            Err(Failure::Unavailable(cause)) if !self.is_due() => {
                tracing::debug!("no server renews this agent's certificate: {cause}");
                return Ok(());
            }
            Err(Failure::Refused(cause)) if self.identity.membership.is_some() => {
                anyhow::bail!(
                    "{cause}; to join again, remove {} and start with a join token",
                    directory.to_discard(settings.server.enabled).display()
                )
            }
            issued => issued?,
        };
        // A leader of an older release sends none.
        if !revoked_servers.is_empty() {
            self.identity.revoked_servers = revoked_servers;
            let table = self.server.as_ref().map(|it| it.trust()).unwrap_or_default();
            revocations::enforce(&self.files.tls, Some(&self.identity), &table);
        }
        let new = Identity {
            roots,
            names: wanted_names(settings),
            membership,
            authority,
            ..self.identity.clone()
        };
        self.write(new, move |files, it| Ok(files.directory.save_certificate(&chain, it)?)).await?;
        tracing::debug!("renewed this agent's certificate");
        if let Some(member) =
            self.identity.membership.as_ref().filter(|_| self.other_servers().is_empty())
        {
            self.install_keys(&member.cluster).await?;
            self.last_join = None;
            self.join();
        }
        Ok(())
    }

    /// Takes the gossip keys that were changed while this agent was away.
    async fn install_keys(&self, cluster: &ClusterSettings) -> Result<()> {
        let keyrings =
            Vec::from_iter(self.wan.iter().chain([&self.lan]).filter_map(Gossip::keyring).cloned());
        let current = Vec::from_iter(cluster.gossip_keys.iter().map(|it| it.0.to_string()));
        let work = move || -> Result<()> {
            for keyring in keyrings.iter().filter(|it| !current.is_empty() && it.list() != current)
            {
                let keys = current
                    .iter()
                    .map(|it| gossip::keyring::parse_key(it))
                    .collect::<Result<Vec<_>, _>>()?;
                keys.iter().try_for_each(|key| keyring.install(key))?;
                keyring.use_key(&keys[0])?;
                for removed in keyring.list().iter().filter(|it| !current.contains(it)) {
                    keyring.remove(&gossip::keyring::parse_key(removed)?)?;
                }
            }
            Ok(())
        };
        tokio::task::spawn_blocking(work).await?
    }

    /// Returns the interval at which this agent has to join its contacts, if it misses servers.
    ///
    /// After a move of all servers, those that have found each other must go on: the others may know no name of theirs.
    fn lan_join_interval(&self) -> Option<Duration> {
        let alive = self.other_servers();
        let Some(server) = &self.server else { return alive.is_empty().then_some(JOIN_INTERVAL) };
        let server::ServerStatus { log, is_leader, .. } = server.status();
        let mut peers = log.voters.iter().filter(|it| it.id != server.consensus().id());
        let misses_voter = peers.any(|peer| alive.iter().all(|it| it.name != peer.name));
        if self.identity.founding.is_some() {
            None
        } else if !is_leader && alive.is_empty() {
            Some(JOIN_INTERVAL)
        } else {
            misses_voter.then_some(if log.leader.is_some() {
                SEARCH_INTERVAL
            } else {
                JOIN_INTERVAL
            })
        }
    }

    /// Starts a join of each pool in which servers are missing, if one is due.
    fn join(&mut self) {
        while self.joins.try_join_next().is_some() {}
        let Some(cluster) = self.identity.membership.as_ref().map(|it| &it.cluster) else { return };
        let is_due = |interval| self.last_join.is_none_or(|it| it.elapsed() >= interval);
        // A join would undo a leave.
        if self.joins.len() >= JOINS_MAX || self.lan.local().status != Status::Alive {
            return;
        }
        let is_primary = |it: &Member| {
            it.status == Status::Alive
                && MemberTags::parse(&it.tags).is_in(&cluster.primary_datacenter)
        };
        let wan = self.wan.clone().filter(|it| {
            is_due(JOIN_INTERVAL) && !it.members_tagged(ROLE, SERVER).iter().any(is_primary)
        });
        let joins_lan = self.lan_join_interval().is_some_and(is_due);
        if joins_lan || wan.is_some() {
            self.last_join = Some(Instant::now());
        }
        if let Some(wan) = wan {
            let addresses = cluster.primary_wan.iter().flat_map(|it| it.parse()).collect();
            self.joins.spawn(async move { drop(agent::join_through(&wan, addresses).await) });
        }
        if joins_lan {
            let (identity, files, lan) =
                (self.identity.clone(), Arc::clone(&self.files), self.lan.clone());
            let mut alive = Vec::from_iter(self.other_servers().iter().map(|it| it.address));
            alive.push(lan.local().address);
            self.joins.spawn(async move {
                let members = Contacts::of(&identity, &files.settings).await.members().await;
                let missing = Vec::from_iter(members.into_iter().filter(|it| !alive.contains(it)));
                if lan.local().status == Status::Alive {
                    lan.join(&missing, false).await;
                }
            });
        }
    }

    fn announce(&self) {
        let version = self.identity.roots.version();
        if let Some(server) = &self.server {
            if self.identity.membership.is_some() {
                server.announce_revoked_servers(self.revoked_servers);
            }
            return server.announce_roots(version);
        }
        let mut tags = self.lan.local().tags;
        if tags.insert(RootsVersion::TAG.to_owned(), version.to_tag()) != Some(version.to_tag())
            && let Err(error) = self.lan.set_tags(tags)
        {
            tracing::debug!("cannot announce the roots: {error}");
        }
    }
}
