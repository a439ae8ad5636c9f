//! Drives [`Renewal`] as an agent does: it reports what the agent sees, and carries out each step.

use std::sync::Arc;
use std::time::Duration;

use authority::directory::Credentials;
use authority::gossip_keys;
use authority::renewal::{self, Denial, Event, Observed, Peer, Proof, Renewal, ServerState, Step};
use gossip::{Gossip, Member, Status};
use model::TokenId;
use model::member_tags::{MemberTags, ROLE, SERVER};
use model::trust::{Credential, REVOKED_SERVERS_TAG, RootsVersion};
use rand::{RngExt, SeedableRng};
use rand_chacha::ChaCha8Rng;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep};

use super::enrollment::{self, Contacts};
use super::fleet::{CERTIFICATE_TTL, Fleet, PRIMARY, limited, server_slots};
use super::machine::Agent;
use super::{BARRED, LOCKED_OUT};
use crate::check::Violation;
use crate::network::pool_address;

const INTERVAL: Duration = Duration::from_secs(1);

/// The time between two joins of a pool in which servers are missing.
const JOIN_INTERVAL: Duration = Duration::from_secs(5);

/// How long a server has no leader before that counts as an outage.
const GRACE: Duration = Duration::from_secs(5);

pub(super) struct Keeper {
    fleet: Fleet,
    agent: Arc<Agent>,
    renewal: Renewal,
    started_at: Instant,
    /// When the agent last had a leader, or was no server.
    led_at: Instant,
    next_join: Instant,
    /// The running steps, and joins, which end without an event.
    tasks: JoinSet<Option<Event>>,
    rng: ChaCha8Rng,
}

impl Keeper {
    pub(super) fn new(fleet: Fleet, agent: Arc<Agent>, saved: Credentials, seed: u64) -> Self {
        let fixed = renewal::Agent {
            is_server: agent.host.is_server,
            public_key: agent.host.key.public_key(),
            names: Vec::new(),
            certificate_ttl: CERTIFICATE_TTL,
        };
        let now = Instant::now();
        Self {
            fleet,
            agent,
            renewal: Renewal::new(fixed, saved),
            started_at: now,
            led_at: now,
            next_join: now,
            tasks: JoinSet::new(),
            rng: ChaCha8Rng::seed_from_u64(seed),
        }
    }

    /// Never returns.
    pub(super) async fn run(mut self) {
        loop {
            let servers = self.other_servers();
            self.join(&servers);
            for step in self.decide(&servers) {
                self.start(step);
            }
            self.announce();
            tokio::select! {
                biased;
                Some(done) = self.tasks.join_next() => {
                    if let Some(event) = done.expect("a step doesn't panic") {
                        self.finish(event);
                    }
                }
                () = sleep(INTERVAL) => {}
            }
        }
    }

    fn other_servers(&self) -> Vec<Member> {
        let mut servers = self.agent.lan.members_tagged(ROLE, SERVER).to_vec();
        servers.retain(|it| it.status == Status::Alive && it.name != self.agent.host.name);
        servers
    }

    fn decide(&mut self, servers: &[Member]) -> Vec<Step> {
        let Agent { host, lan, server, remote, cluster, .. } = &*self.agent;
        let (table, status) = (self.agent.table(), server.as_ref().map(|it| it.status()));
        if status.as_ref().is_none_or(|it| it.log.leader.is_some()) {
            self.led_at = Instant::now();
        }
        let wanted = servers.iter().filter_map(|it| it.tags.get(gossip_keys::WANTED_TAG));
        let wanted = Vec::from_iter(wanted.map(String::as_str));
        let peer = |it: &Member| {
            Some(Peer {
                rpc_address: MemberTags::parse(&it.tags).rpc_address(it.address.ip())?.to_string(),
                gossip_address: it.address.to_string(),
                roots: it.tags.get(RootsVersion::TAG).and_then(|it| RootsVersion::from_tag(it)),
                revoked_servers: it
                    .tags
                    .get(REVOKED_SERVERS_TAG)
                    .map_or(Ok(0), |it| it.parse())
                    .ok()?,
                addresses: it.tags.get(authority::addresses::TAG).cloned(),
            })
        };
        self.renewal.tick(&Observed {
            now_ms: self.fleet.now_ms(),
            uptime: self.started_at.elapsed(),
            random: self.rng.random(),
            members: lan.members_count(),
            servers: &Vec::from_iter(servers.iter().filter_map(peer)),
            state: status.map(|it| ServerState {
                is_leader: it.is_leader,
                authority: table.authority(),
                cluster: table.cluster(),
                enrollment: table.node(&host.name),
            }),
            is_unanswered: self.led_at.elapsed() >= GRACE
                || remote.as_ref().is_some_and(rpc::RemoteBackend::has_lost_contact),
            lacks_gossip_keys: !lan.local().tags.contains_key(gossip_keys::WANTED_TAG)
                && gossip_keys::is_behind(keys_tag(lan).as_deref(), &wanted),
            has_refused_token: cluster.take_token_refusal(),
        })
    }

    fn start(&mut self, step: Step) {
        let (fleet, agent) = (self.fleet.clone(), Arc::clone(&self.agent));
        match step {
            Step::Use => self.use_credentials(),
            Step::Save(credentials) => {
                let takes = Duration::from_millis(self.rng.random_range(1..200));
                self.tasks.spawn(async move {
                    sleep(takes).await;
                    let mut disk = agent.disk.lock();
                    if !disk.is_full {
                        disk.credentials = *credentials;
                    }
                    Some(Event::Saved(!disk.is_full))
                });
            }
            Step::Found => {
                self.tasks.spawn(async { Some(Event::Founded(true)) });
            }
            Step::Apply(Proof::Key) => {
                let trusted = self.renewal.identity().roots.trusted().iter();
                let roots = Vec::from_iter(trusted.map(|it| authority::hash(&it.certificate)));
                let draw = self.rng.random_range(0..3);
                self.tasks.spawn(async move {
                    let contacts =
                        Contacts { datacenter: agent.host.datacenter, roots: &roots, draw };
                    Some(Box::pin(renew(&fleet, &agent, contacts)).await)
                });
            }
            // No cluster of a year forgets a node.
            Step::Apply(proof) => {
                let property = if agent.host.is_revoked() { BARRED } else { LOCKED_OUT };
                let what = format!("{} applies with {proof:?}", agent.host.name);
                fleet.world.report_violation(Violation::new(property, what));
            }
            Step::CheckTokens(tokens) => {
                self.tasks.spawn(async move { Some(check_tokens(&agent, tokens).await) });
            }
        }
    }

    fn finish(&mut self, event: Event) {
        let (name, is_granted) = (&self.agent.host.name, matches!(event, Event::Answered(Ok(_))));
        match &event {
            Event::Answered(Ok(it)) => {
                self.fleet.note("renewals", || format!("{name}, {:?}", it.roots.version()));
            }
            Event::Answered(Err(it)) => self.fleet.note("denials", || format!("{name}: {it:?}")),
            Event::Saved(false) => self.fleet.note("failed saves", || name.clone()),
            Event::Saved(true) | Event::Founded(_) | Event::Checked(_) => {}
        }
        self.renewal.handle(event, self.started_at.elapsed());
        if is_granted {
            self.install_keys();
        }
    }

    fn use_credentials(&self) {
        let Credentials { identity, chain } = self.renewal.credentials();
        self.agent.tls.load(chain, &identity.roots);
        *self.agent.identity.lock() = identity.clone();
        self.agent.enforce_revocations();
        if let Some((server, token)) = self.agent.server.as_ref().zip(identity.replication_token())
        {
            server.replication_token().set(&token.0.to_string());
        }
    }

    fn install_keys(&mut self) {
        let Some(member) = &self.renewal.identity().membership else { return };
        let (issued, is_alone) = (member.gossip_keys(), self.other_servers().is_empty());
        for keyring in self.agent.wan.iter().chain([&self.agent.lan]).filter_map(Gossip::keyring) {
            if gossip_keys::takes(&server::keys_of(keyring), &issued, is_alone) {
                server::replace_keys(keyring, &issued).expect("the keys are valid");
                self.next_join = Instant::now();
            }
        }
    }

    fn announce(&self) {
        let (lan, version) = (&self.agent.lan, self.renewal.announced_roots());
        let (tags, keys) = (lan.local().tags, keys_tag(lan));
        if let Some(server) = &self.agent.server {
            server.announce_revoked_servers(self.agent.table().revoked_servers().count());
            server.announce_roots(version);
        } else {
            lan.update_tags(&[(RootsVersion::TAG, Some(version.to_tag()))]).expect("the tags fit");
        }
        if tags.get(gossip_keys::TAG) != keys.as_ref() {
            lan.pin_tag(gossip_keys::TAG, keys.as_deref());
        }
    }

    /// Joins each pool in which it misses servers. A revoked agent goes on trying, as a thief would make it.
    fn join(&mut self, alive: &[Member]) {
        let Agent { host, lan, wan, .. } = &*self.agent;
        if Instant::now() < self.next_join || lan.local().status != Status::Alive {
            return;
        }
        self.next_join = Instant::now() + JOIN_INTERVAL;
        let others = server_slots(host.datacenter).filter(|it| *it != host.slot).map(pool_address);
        let missing = Vec::from_iter(others.filter(|at| alive.iter().all(|it| it.address != *at)));
        let wants_lan = alive.is_empty() || host.is_server;
        let in_lan = (wants_lan && !missing.is_empty()).then(|| (lan.clone(), missing));
        let is_primary =
            |it: &Member| it.status == Status::Alive && MemberTags::parse(&it.tags).is_in(PRIMARY);
        let in_wan = wan
            .clone()
            .filter(|it| !it.members_tagged(ROLE, SERVER).iter().any(is_primary))
            .map(|it| (it, Vec::from_iter(server_slots(PRIMARY).map(pool_address))));
        for (pool, addresses) in [in_lan, in_wan].into_iter().flatten() {
            self.tasks.spawn(async move {
                pool.join(&addresses, false).await;
                None
            });
        }
    }
}

fn keys_tag(lan: &Gossip) -> Option<String> {
    gossip_keys::tag(&server::keys_of(lan.keyring()?))
}

/// Applies by the agent's key, and compares the answer with what the operator has done.
async fn renew(fleet: &Fleet, agent: &Agent, contacts: Contacts<'_>) -> Event {
    let (host, was_revoked) = (&*agent.host, agent.host.is_revoked());
    let answer =
        enrollment::apply(fleet, host, contacts, Credential::Renewal(TokenId::default())).await;
    let report = |property, what: String| {
        fleet.world.report_violation(Violation::new(property, format!("{} {what}", host.name)));
    };
    match &answer {
        Ok(_) if was_revoked => report(BARRED, "has got a certificate".to_owned()),
        Err(Denial::Refused(cause)) => report(LOCKED_OUT, format!("is refused: {cause}")),
        _ => {}
    }
    Event::Answered(answer.map(Box::new))
}

async fn check_tokens(agent: &Agent, tokens: Vec<TokenId>) -> Event {
    let mut unknown = None;
    for token in tokens {
        if let Ok(resolved) = limited(agent.cluster.resolve_token(token.0.clone())).await {
            let is_unknown = resolved.grant == model::Grant::Unknown;
            unknown.get_or_insert_with(Vec::new).extend(is_unknown.then_some(token));
        }
    }
    Event::Checked(unknown)
}
