//! Keeps the certificate and the tokens of a running agent current. [`Renewal`] decides, and this module observes and acts.

use std::fmt;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use agent::SharedToken;
use anyhow::Result;
use authority::directory::{Credentials, Directory, Identity};
use authority::own_token::Reading;
use authority::renewal::{
    Agent, Denial, Event, Grant, Observed, Peer, Problem, Proof, Renewal, ServerState, Step,
    clock_problem,
};
use authority::{PrivateKey, addresses};
use config::Settings;
use gossip::{Gossip, Member, Status};
use locks::watch;
use model::member_tags::{MemberTags, ROLE, SERVER};
use model::trust::{Credential, JoinRole, REVOKED_SERVERS_TAG, RootsVersion};
use model::{Secret, TokenId};
use rpc::Cluster;
use rpc::enrollment::Failure;
use runtime::gauges;
use server::{Server, TrustTable};
use tls::Tls;
use tokio::task::JoinSet;
use tokio::time::Instant;

use super::address_check::AddressCheck;
use super::gossip_keys::Stage;
use super::rejoin::Rejoin;
use super::token_check::TokenCheck;
use super::tokens::Replacements;
use super::{admin_file, apply, gossip_keys, join_token, now_ms, revocations, wanted_names};

/// The interval of the checks; shorter while this server founds its datacenter.
const INTERVAL: Duration = Duration::from_secs(1);
const FOUNDING_INTERVAL: Duration = Duration::from_millis(20);

/// How long a write may take before it counts as failing.
const STALL: Duration = Duration::from_secs(30);

/// What the keeper observes of its agent, and where it reports.
pub struct Parts {
    /// Gets each renewed certificate.
    pub tls: Tls,
    /// The LAN pool.
    pub lan: Gossip,
    /// A server's WAN pool.
    pub wan: Option<Gossip>,
    /// Judges the agent's tokens.
    pub cluster: Cluster,
    /// The agent's own server, if it is one.
    pub server: Option<Arc<Server>>,
    /// The servers of a client agent.
    pub remote: Option<rpc::RemoteBackend>,
    /// The token with which `auto_encrypt` applies.
    pub agent_token: SharedToken,
    /// Returns whether the agent has lacked a leader or a server for some seconds.
    pub has_outage: Box<dyn Fn() -> bool + Send + Sync>,
    /// Is shown if this node turns out to be revoked.
    pub revocation: revocations::Notice,
    /// Gets the tokens that renewals have replaced.
    pub replaced_tokens: watch::Sender<Replacements>,
    /// Gets what keeps the certificate or the tokens from being current.
    pub problems: watch::Sender<Vec<String>>,
}

impl fmt::Debug for Parts {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Parts").finish_non_exhaustive()
    }
}

/// What the steps need.
struct Context {
    data_dir: PathBuf,
    directory: Directory,
    key: PrivateKey,
    settings: Arc<Settings>,
    agent_token: SharedToken,
    cluster: Cluster,
}

/// The outcome of a task.
enum Done {
    Step(Event),
    Saved(std::io::Result<()>),
    Founded(std::io::Result<()>),
    InstalledKeys(Result<()>),
}

/// The owner of a running agent's identity.
pub struct Keeper {
    context: Arc<Context>,
    renewal: Renewal,
    started: Instant,
    tls: Tls,
    lan: Gossip,
    wan: Option<Gossip>,
    server: Option<Arc<Server>>,
    remote: Option<rpc::RemoteBackend>,
    has_outage: Box<dyn Fn() -> bool + Send + Sync>,
    problems: watch::Sender<Vec<String>>,
    revocation: revocations::Notice,
    rejoin: Rejoin,
    /// On a server, the checks of what a new machine needs to join.
    checks: Option<(TokenCheck, AddressCheck)>,
    /// The fingerprint of the cluster's addresses that a server announces.
    addresses_tag: Option<String>,
    tasks: JoinSet<Done>,
    /// The node's token and the replication token in use, and their predecessors.
    tokens: [Option<TokenId>; 2],
    replaced_tokens: watch::Sender<Replacements>,
    /// The server's table, and the number of revoked servers in it.
    table: (TrustTable, usize),
    /// The keys of the servers that TLS refuses, apart from those in the table.
    barred: Vec<model::Text>,
    is_installing_keys: bool,
    /// The stage of its gossip keys: the present one unless tags show it, that in the last application, and that which
    /// the leader has.
    stage: Option<Stage>,
    sent: Stage,
    confirmed: Stage,
    troubles: Troubles,
}

/// What has gone wrong outside of [`Renewal`], and what was said about it.
#[derive(Default)]
struct Troubles {
    /// When the running write began.
    saving_since: Option<Instant>,
    save: Option<String>,
    found: Option<String>,
    load: Option<String>,
    keys: Option<String>,
    /// When the last certificate came, if the clock was wrong then.
    skewed_at: Option<Instant>,
    reported: Vec<String>,
    /// When the gauge was last set, and to what.
    exported: Option<(Instant, bool)>,
}

impl fmt::Debug for Keeper {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Keeper").finish_non_exhaustive()
    }
}

impl Keeper {
    /// Returns `None` if the agent has nothing to do with the cluster's authority.
    pub fn new(
        settings: &Settings,
        identity: Option<Identity>,
        parts: Parts,
    ) -> Result<Option<Self>> {
        let is_wanted = identity.is_some() || settings.identity.allows_auto_encrypt;
        let Some(data_dir) = settings.node.data_dir.clone().filter(|_| is_wanted) else {
            return Ok(None);
        };
        let directory = Directory::of(&data_dir);
        let credentials = identity
            .map(|identity| Credentials { identity, chain: directory.chain() })
            .unwrap_or_default();
        let key = directory.key()?;
        let settings = Arc::new(settings.clone());
        let agent = Agent {
            is_server: settings.server.enabled,
            public_key: key.public_key(),
            names: wanted_names(&settings),
            certificate_ttl: settings.identity.certificate_ttl,
        };
        let Parts { lan, wan, cluster, server, agent_token, .. } = parts;
        let checks = server.clone().map(|server| {
            let port = settings.network.rpc_advertise.port();
            let token = TokenCheck::new(Arc::clone(&settings), lan.clone(), server);
            (token, AddressCheck::new(lan.clone(), port))
        });
        Ok(Some(Self {
            checks,
            addresses_tag: None,
            rejoin: Rejoin::new(Arc::clone(&settings), lan.clone(), wan.clone(), server.clone()),
            context: Arc::new(Context { data_dir, directory, key, settings, agent_token, cluster }),
            tokens: tokens_of(&credentials.identity),
            barred: revocations::barred(&credentials.identity, &[]),
            renewal: Renewal::new(agent, credentials),
            started: Instant::now(),
            tls: parts.tls,
            lan,
            wan,
            server,
            remote: parts.remote,
            has_outage: parts.has_outage,
            problems: parts.problems,
            revocation: parts.revocation,
            tasks: JoinSet::new(),
            replaced_tokens: parts.replaced_tokens,
            table: Default::default(),
            is_installing_keys: false,
            stage: None,
            sent: Stage::default(),
            confirmed: Stage::default(),
            troubles: Troubles::default(),
        }))
    }

    /// Never returns.
    pub async fn run(mut self) {
        loop {
            if self.renewal.identity().is_revoked {
                self.revocation.show();
            }
            let servers = self.other_servers();
            self.bar(&servers);
            self.rejoin.join(self.renewal.identity(), &servers);
            if self.renewal.identity().membership.is_some() {
                self.stage = gossip_keys::announce(&self.lan, self.server.is_some(), &servers);
            }
            self.check_joining();
            for step in self.decide(&servers) {
                self.start(step, &servers);
            }
            self.announce();
            self.report();
            let is_founding = self.renewal.identity().founding.is_some();
            let interval = if is_founding { FOUNDING_INTERVAL } else { INTERVAL };
            tokio::select! {
                () = scheduler::grid::sleep(interval) => {}
                Some(done) = self.tasks.join_next() => match done {
                    Ok(done) => self.finish(done),
                    Err(error) if error.is_panic() => std::panic::resume_unwind(error.into_panic()),
                    // The runtime is shutting down.
                    Err(_) => {}
                },
            }
        }
    }

    /// Returns the other servers that are alive, sorted by address.
    fn other_servers(&self) -> Vec<Member> {
        let all = self.lan.members_tagged(ROLE, SERVER);
        let own = &self.context.settings.node.name;
        let others =
            all.iter().filter(|server| server.status == Status::Alive && server.name != *own);
        let mut others = Vec::from_iter(others.cloned());
        others.sort_by_key(|server| server.address);
        others
    }

    /// Makes TLS refuse the barred servers. A client agent may have to return to replaced ones.
    fn bar(&mut self, servers: &[Member]) {
        let alive = if self.server.is_some() { &[] } else { servers };
        let barred = revocations::barred(self.renewal.identity(), alive);
        if barred != self.barred {
            let table = self.server.as_ref().map(|server| server.trust()).unwrap_or_default();
            revocations::enforce(&self.tls, &barred, &table);
            self.barred = barred;
        }
    }

    /// Lets a server announce the cluster's addresses, and what would keep a new machine from joining.
    fn check_joining(&mut self) {
        let identity = self.renewal.identity();
        let (Some(server), Some((token_check, address_check)), Some(member)) =
            (&self.server, &mut self.checks, &identity.membership)
        else {
            return;
        };
        let tag = addresses::tag(&member.cluster.addresses);
        if tag != self.addresses_tag {
            self.lan.pin_tag(addresses::TAG, tag.as_deref());
            self.addresses_tag = tag;
        }
        address_check.tick(&self.table.0, server.status().is_leader);
        let is_lasting = token_check.tick(identity.has_lasting_token);
        self.renewal.record_token(is_lasting);
    }

    fn decide(&mut self, servers: &[Member]) -> Vec<Step> {
        if let Some(table) = self
            .server
            .as_ref()
            .map(|server| server.trust())
            .filter(|table| !table.is_same(&self.table.0))
        {
            let revoked_servers = table.revoked_servers().count();
            self.table = (table, revoked_servers);
        }
        let table = &self.table.0;
        let state = self.server.as_ref().map(|server| ServerState {
            is_leader: server.status().is_leader,
            authority: table.authority(),
            cluster: table.cluster(),
            enrollment: table.node(&self.context.settings.node.name),
        });
        let is_unanswered = (self.has_outage)()
            || self.remote.as_ref().is_some_and(rpc::RemoteBackend::has_lost_contact);
        let is_member = self.renewal.identity().membership.is_some();
        let unreported = self.stage.as_ref().filter(|stage| **stage != self.confirmed);
        // The renewals that have brought the new keys were spread already.
        let follows_renewal = unreported.is_some_and(|stage| stage.keys != self.confirmed.keys);
        self.renewal.tick(&Observed {
            now_ms: now_ms(),
            uptime: self.started.elapsed(),
            random: rand::random(),
            members: if follows_renewal { 0 } else { self.lan.members_count() },
            servers: &Vec::from_iter(servers.iter().filter_map(peer)),
            state,
            is_unanswered,
            lacks_gossip_keys: is_member
                && !self.is_installing_keys
                && (gossip_keys::is_behind(&self.lan, servers) || unreported.is_some()),
            has_refused_token: self.context.cluster.take_token_refusal(),
        })
    }

    fn start(&mut self, step: Step, servers: &[Member]) {
        let context = Arc::clone(&self.context);
        match step {
            Step::Use => self.use_credentials(),
            Step::Save(credentials) => {
                self.troubles.saving_since = Some(Instant::now());
                let save = move || Done::Saved(context.directory.save_credentials(&credentials));
                self.tasks.spawn_blocking(save);
            }
            Step::Found => {
                let identity = self.renewal.identity().clone();
                self.tasks.spawn_blocking(move || {
                    Done::Founded(admin_file::write(
                        &context.data_dir,
                        &identity,
                        &context.settings,
                    ))
                });
            }
            Step::Apply(proof) => {
                let revoked_servers = self.barred.clone();
                let identity = Identity { revoked_servers, ..self.renewal.identity().clone() };
                let known = servers.iter().filter_map(peer).map(|peer| peer.rpc_address).collect();
                self.sent = self.stage.clone().unwrap_or_default();
                let keys = self.sent.keys.clone();
                self.tasks.spawn(async move {
                    let answer = Box::pin(context.apply((proof, keys), &identity, known)).await;
                    Done::Step(Event::Answered(answer.map(Box::new)))
                });
            }
            Step::CheckTokens(tokens) => {
                self.tasks.spawn(async move {
                    Done::Step(Event::Checked(context.unknown_among(tokens).await))
                });
            }
        }
    }

    fn finish(&mut self, done: Done) {
        let event = match done {
            Done::Step(event) => event,
            Done::Saved(saved) => {
                self.troubles.saving_since = None;
                self.troubles.save = saved.err().map(|error| error.to_string());
                Event::Saved(self.troubles.save.is_none())
            }
            Done::Founded(written) => {
                let path = self.context.data_dir.join("admin.env");
                let failed = |error| format!("cannot write {}: {error}", path.display());
                self.troubles.found = written.err().map(failed);
                if self.troubles.found.is_none() {
                    tracing::info!(
                        "the cluster is ready; the variables to manage it are in {}, which you can read with sudo",
                        path.display()
                    );
                }
                Event::Founded(self.troubles.found.is_none())
            }
            Done::InstalledKeys(installed) => {
                self.is_installing_keys = false;
                self.troubles.keys = installed.err().map(|error| format!("{error:#}"));
                return self.rejoin.hurry();
            }
        };
        if let Event::Answered(Err(Denial::Unavailable(cause))) = &event {
            tracing::debug!("no server renews this agent's certificate: {cause}");
        }
        let is_granted = matches!(event, Event::Answered(Ok(_)));
        self.renewal.handle(event, self.started.elapsed());
        if is_granted {
            tracing::debug!("renewed this agent's certificate");
            let skew = clock_problem(&self.renewal.credentials().chain, now_ms());
            self.troubles.skewed_at = skew.map(|_| Instant::now());
            self.confirmed = self.sent.clone();
            self.install_keys();
        }
    }

    /// Gives the newest credentials to TLS and to the agent's requests, whatever the disk has.
    fn use_credentials(&mut self) {
        let (Credentials { identity, chain }, directory) =
            (self.renewal.credentials(), &self.context.directory);
        let mut files = vec![(directory.ca_file(), authority::roots::trusted_pem(&identity.roots))];
        if !chain.is_empty() {
            files.push((directory.cert_file(), chain.clone()));
        }
        let failed = |error| format!("cannot use this agent's renewed certificate: {error}");
        self.troubles.load = self.tls.supply(files).err().map(failed);
        let before = std::mem::replace(&mut self.tokens, tokens_of(identity));
        for pair in before.iter().zip(&self.tokens) {
            if let (Some(old), Some(new)) = pair
                && old != new
                && !old.0.is_empty()
            {
                let old = old.0.to_string();
                let new = new.0.to_string();
                self.replaced_tokens.send_modify(|all| {
                    all.values_mut()
                        .filter(|current| **current == old)
                        .for_each(|current| current.clone_from(&new));
                    all.insert(old, new);
                });
                tracing::info!("the servers have replaced an ACL token of this agent");
            }
        }
    }

    /// Takes the gossip keys of the last renewal. A stalled disk gets no second attempt beside the first.
    fn install_keys(&mut self) {
        let member = self.renewal.identity().membership.clone();
        let Some(member) = member.filter(|_| !self.is_installing_keys) else { return };
        self.is_installing_keys = true;
        let lan = self.lan.clone();
        let wan = self.wan.clone();
        let is_alone = self.other_servers().is_empty();
        self.tasks.spawn(async move {
            Done::InstalledKeys(gossip_keys::install(&lan, wan.as_ref(), &member, is_alone).await)
        });
    }

    fn announce(&self) {
        let version = self.renewal.announced_roots();
        let is_member = self.renewal.identity().membership.is_some();
        if let Some(server) = &self.server {
            if is_member {
                server.announce_revoked_servers(self.table.1);
            }
            return server.announce_roots(version);
        }
        // The leader knows what it has issued, and a new tag of each agent would flood the pool.
        if self.stage.is_some() && self.lan.local().tags.contains_key(RootsVersion::TAG) {
            return;
        }
        if let Err(error) = self.lan.update_tags(&[(RootsVersion::TAG, Some(version.to_tag()))]) {
            tracing::debug!("cannot announce the roots: {error}");
        }
    }

    /// Describes why a renewal fails, if that needs an operator.
    fn describe(&self, problem: &Problem) -> Option<String> {
        let Context { directory, settings, .. } = &*self.context;
        let failed = format!("cannot renew this agent's certificate: {problem}");
        match problem {
            Problem::Revoked | Problem::Refused(_)
                if self.renewal.identity().membership.is_some() =>
            {
                let path = directory.to_discard(settings.server.enabled).display();
                Some(format!(
                    "{failed}; to join the other servers again, stop the agent, remove {path} and start with a join token"
                ))
            }
            Problem::UnknownNode(_) => Some(format!("{failed}; give it a new join token")),
            Problem::TokenUnknown => Some(format!("this agent's requests fail: {problem}")),
            // The log already says that the servers are away.
            Problem::Unavailable(_) if !self.renewal.is_overdue(now_ms()) => None,
            Problem::Revoked
            | Problem::Refused(_)
            | Problem::CannotSign(_)
            | Problem::Untrusted(_)
            | Problem::Unavailable(_) => Some(failed),
        }
    }

    /// Tells the log, the doctor and the metrics what fails.
    fn report(&mut self) {
        let renewal = self.renewal.problem().and_then(|problem| self.describe(problem));
        let troubles = &mut self.troubles;
        // It ends as soon as the clock is set right. A server has signed another certificate since, and the doctor compares those.
        let then_ms = |at: Instant| {
            now_ms().saturating_sub(u64::try_from(at.elapsed().as_millis()).unwrap_or(0))
        };
        let skewed_at = troubles.skewed_at.filter(|_| self.server.is_none());
        let clock =
            skewed_at.and_then(|at| clock_problem(&self.renewal.credentials().chain, then_ms(at)));
        let is_stalled = troubles.saving_since.is_some_and(|since| since.elapsed() >= STALL);
        let stall = is_stalled.then_some("the disk doesn't respond");
        let unsaved = stall.or(troubles.save.as_deref()).map(|cause| {
            format!("cannot save this agent's renewed identity, which it uses from memory: {cause}")
        });
        let is_unsaved = unsaved.is_some();
        // Each value is also sent to statsd, so an unchanged one keeps the pace of the other gauges.
        let is_outdated = |(at, exported): (Instant, bool)| {
            exported != is_unsaved || at.elapsed() >= gauges::INTERVAL
        };
        if troubles.exported.is_none_or(is_outdated) {
            metrics::gauge!("consul.agent.identity.unsaved").set(f64::from(is_unsaved));
            troubles.exported = Some((Instant::now(), is_unsaved));
        }
        let others = [&troubles.found, &troubles.load, &troubles.keys].map(Option::clone);
        let all = Vec::from_iter([renewal, unsaved, clock].into_iter().chain(others).flatten());
        if all != troubles.reported {
            for text in all.iter().filter(|text| !troubles.reported.contains(text)) {
                tracing::error!("{text}");
            }
            self.problems.send_replace(all.clone());
            troubles.reported = all;
        }
    }
}

impl Context {
    /// Sends an application. `known` are the addresses of the servers in gossip.
    async fn apply(
        &self,
        (proof, gossip_keys): (Proof, String),
        identity: &Identity,
        known: Vec<String>,
    ) -> Result<Grant, Denial> {
        let Self { key, settings, .. } = self;
        let credential = match proof {
            Proof::Key => Credential::Renewal(model::TokenId::default()),
            Proof::JoinToken => Credential::JoinToken(self.join_token().await?),
            Proof::AutoEncrypt => {
                let revoked = &identity.revoked_servers;
                let token = self.agent_token.get();
                let issued = apply::auto_encrypt(known, revoked, token, key, settings).await;
                return issued.map_err(denial);
            }
        };
        let joins = matches!(credential, Credential::JoinToken(_));
        let grant = apply::renew(identity, (credential, gossip_keys), key, settings)
            .await
            .map_err(denial)?;
        if joins {
            tracing::info!(
                "the cluster didn't know this node, which has used its join token again"
            );
        }
        Ok(grant)
    }

    /// Returns the secret of the join token as it is now.
    async fn join_token(&self) -> Result<Secret, Denial> {
        let token = match join_token::current(&self.settings).await {
            Reading::Token(token) => *token,
            Reading::Missing => return Err(Denial::UnknownNode),
            Reading::Unreadable(cause) => {
                return Err(Denial::Refused(format!("its join token is unreadable: {cause}")));
            }
        };
        // Such a token is for the primary datacenter, and founds another.
        if matches!(token.role, JoinRole::Datacenter(_)) {
            return Err(Denial::UnknownNode);
        }
        Ok(token.secret)
    }

    /// Returns the tokens that don't exist, or `None` if the servers say of none whether it does.
    async fn unknown_among(&self, tokens: Vec<TokenId>) -> Option<Vec<TokenId>> {
        let mut unknown = None;
        for token in tokens {
            // The primary datacenter, which judges the replication token, may be away.
            if let Ok(resolved) = self.cluster.resolve_token(token.0.clone()).await {
                let is_unknown = resolved.grant == model::Grant::Unknown;
                unknown.get_or_insert_with(Vec::new).extend(is_unknown.then_some(token));
            }
        }
        unknown
    }
}

fn tokens_of(identity: &Identity) -> [Option<TokenId>; 2] {
    [identity.node_token().cloned(), identity.replication_token().cloned()]
}

fn peer(server: &Member) -> Option<Peer> {
    let tag = |name: &str| server.tags.get(name);
    Some(Peer {
        rpc_address: MemberTags::parse(&server.tags).rpc_address(server.address.ip())?.to_string(),
        gossip_address: server.address.to_string(),
        roots: tag(RootsVersion::TAG).and_then(|text| RootsVersion::from_tag(text)),
        revoked_servers: tag(REVOKED_SERVERS_TAG).and_then(|text| text.parse().ok()).unwrap_or(0),
        addresses: tag(addresses::TAG).cloned(),
    })
}

fn denial(failure: Failure) -> Denial {
    match failure {
        Failure::Revoked => Denial::Revoked,
        Failure::UnknownNode => Denial::UnknownNode,
        Failure::Refused(cause) => Denial::Refused(cause),
        Failure::Untrusted(cause) => Denial::Untrusted(cause),
        Failure::Unavailable(cause) => Denial::Unavailable(cause),
    }
}
