//! Makes this agent's report, and fetches those of the servers. None of this needs a leader.

use std::collections::BTreeSet;
use std::fmt;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use config::Settings;
use consensus::{Consensus, State};
use doctor::facts::{
    History, Membership, Observed, Peer, Port, Probe, Raft, Recovery, Report, Server, Voting,
};
use futures::FutureExt as _;
use futures::future::{BoxFuture, OptionFuture, join_all};
use gossip::{Gossip, Member, Status};
use locks::{Mutex, watch};
use model::Text;
use model::member_tags::{MemberTags, ROLE, SERVER, VoteTags};
use pools::key_proof;
use rpc::{Pool, PoolConfig, ServerAddress};
use takeover::guards::HELD_TAG;
use tls::Tls;
use tokio::sync::Semaphore;

use super::pools::PoolSettings;
use super::timeout::{TIMEOUT, within};
use super::{host, message, probes, recovery};

/// The most servers that are contacted.
const SERVERS_MAX: usize = 64;

/// The most reports that a server makes for other agents at once. Further requests wait.
const REPORTS_MAX: usize = 4;

/// The most gaps of history in a report.
const GAPS_MAX: usize = 100;

/// The source of this agent's report.
pub struct Reporter {
    node: String,
    datacenter: String,
    data_dir: Option<PathBuf>,
    election_timeout: Duration,
    gossip: Gossip,
    wan: Option<Gossip>,
    pool_settings: PoolSettings,
    consensus: Option<Consensus>,
    journal: Option<server::Journal>,
    unserved: Option<server::Unserved>,
    recoveries: Option<server::Recoveries>,
    /// A server's default policy, as in its report.
    default_policy: Option<String>,
    tls: Tls,
    proof: Option<rpc::KeyProof>,
    /// The TLS settings as of the last reload.
    tls_config: Mutex<tls::Config>,
    /// What keeps the agent's certificate or tokens from being current.
    renewal_problems: watch::Receiver<Vec<String>>,
    permits: Semaphore,
}

/// A server to contact.
struct Target {
    rpc: ServerAddress,
    id: u64,
    /// `None` for a Raft member that gossip does not know.
    member: Option<Member>,
}

impl Target {
    fn tag(&self, name: &str) -> Option<&str> {
        self.member.as_ref()?.tags.get(name).map(String::as_str)
    }

    fn voting(&self) -> Option<Voting> {
        // A server announces these settings together with its Raft id.
        let member = self.member.as_ref().filter(|_| self.id != 0)?;
        let tags = VoteTags::parse(&member.tags);
        Some(Voting { voters: tags.voters, zone: tags.zone.to_owned() })
    }

    fn peer(&self) -> Peer {
        Peer { id: self.id, name: self.rpc.node.clone(), address: self.rpc.address.to_string() }
    }
}

impl fmt::Debug for Reporter {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Reporter").finish_non_exhaustive()
    }
}

impl Reporter {
    /// Returns the reporter of an agent. `renewal_problems` are those of its certificate and tokens.
    pub fn new(
        settings: &Settings,
        tls: &Tls,
        gossip: &Gossip,
        wan: Option<Gossip>,
        server: Option<&server::Server>,
        election_timeout: Duration,
        renewal_problems: watch::Receiver<Vec<String>>,
    ) -> Arc<Self> {
        let acl = &settings.acl.server;
        let policy = if acl.datacenter.is_empty() { "off" } else { acl.default_policy.as_str() };
        Arc::new(Self {
            node: settings.node.name.clone(),
            datacenter: settings.node.datacenter.clone(),
            data_dir: settings.node.data_dir.clone(),
            election_timeout,
            gossip: gossip.clone(),
            wan,
            pool_settings: PoolSettings::new(settings),
            consensus: server.map(|server| server.consensus().clone()),
            journal: server.map(|server| server.journal().clone()),
            unserved: server.map(server::Server::unserved),
            recoveries: server.map(server::Server::recoveries),
            default_policy: server.map(|_| policy.to_owned()),
            tls: tls.clone(),
            proof: key_proof::of(settings, gossip),
            tls_config: Mutex::new(settings.tls.clone()),
            renewal_problems,
            permits: Semaphore::new(REPORTS_MAX),
        })
    }

    /// Takes the TLS settings of a reload.
    pub fn set_tls_config(&self, config: tls::Config) {
        *self.tls_config.lock() = config;
    }

    /// Makes each of these problems a critical finding on all agents: why this server waits, or why its `recovery` would
    /// fail. Only the first call has an effect, and none on a client agent.
    pub fn follow_recovery(&self, problems: watch::Receiver<Vec<String>>) {
        if let Some(recoveries) = &self.recoveries {
            recoveries.follow(problems);
        }
    }

    /// Returns the response to a message on a Raft connection, if it requests the report.
    pub fn respond(self: &Arc<Self>, request: &[u8]) -> Option<BoxFuture<'static, Bytes>> {
        let requester = message::requester(request)?.to_owned();
        let this = Arc::clone(self);
        Some(Box::pin(async move {
            let _permit = this.permits.acquire().await;
            message::encode(&this.report(&requester).boxed().await)
        }))
    }

    /// Returns this agent's report if it is a client agent, and the facts about every server.
    pub(super) async fn survey(&self, token: &Text) -> (Option<Report>, Vec<Server>) {
        let survey = |targets| self.survey_once(targets, token).boxed();
        survey_current(|| self.targets(), survey).boxed().await
    }

    async fn survey_once(
        &self,
        targets: Vec<Target>,
        token: &Text,
    ) -> (Option<Report>, Vec<Server>) {
        let pool = self.new_pool();
        let servers: Vec<_> = targets
            .iter()
            .map(|target| self.examine(&pool, target, &targets, token).boxed())
            .collect();
        let client = async {
            if self.consensus.is_none() {
                Some(self.report(&self.node).boxed().await)
            } else {
                None
            }
        };
        tokio::join!(client, join_all(servers))
    }

    /// Returns what a server with the cluster's state has of history.
    fn history(&self) -> Option<History> {
        self.consensus.as_ref().filter(|consensus| consensus.has_state())?;
        let coverage = self.journal.as_ref()?.coverage();
        let gaps = coverage.iter().flat_map(|coverage| coverage.gaps.iter().rev().take(GAPS_MAX));
        let gaps = gaps.map(|gap| (gap.from, gap.to)).collect();
        let cut_short = self.journal.as_ref()?.cut_short().map(|cut| (cut.message, cut.remedy));
        let mut history =
            History { is_enabled: coverage.is_some(), gaps, cut_short, ..History::default() };
        let now_ms = server::WallClock::now_ms(&server::SystemClock);
        for loss in self.journal.as_ref()?.losses(now_ms) {
            let is_recent = loss.is_recent(now_ms);
            let list = if is_recent { &mut history.losses } else { &mut history.old_losses };
            list.push((loss.message(), loss.remedy()));
        }
        Some(history)
    }

    /// Returns a pool without connections. Open ones would hide a new firewall rule or an expired certificate.
    fn new_pool(&self) -> Pool {
        Pool::new(PoolConfig::default(), Some(self.tls.clone()), &self.datacenter)
            .with_proof(self.proof.clone())
    }

    pub(crate) fn hashicorp(&self) -> doctor::facts::Hashicorp {
        let servers = self.gossip.members_tagged(ROLE, SERVER);
        let mut alive = servers.iter().filter(|server| server.status == Status::Alive);
        doctor::facts::Hashicorp {
            servers: alive
                .clone()
                .filter(|server| server.is_hashicorp)
                .map(|server| server.name.clone())
                .collect(),
            is_held: alive.any(|server| server.tags.contains_key(HELD_TAG)),
        }
    }

    pub(crate) fn joining(&self) -> doctor::facts::Joining {
        super::joining::collect(&self.gossip)
    }

    pub(crate) fn generations(&self) -> Vec<(String, Vec<String>)> {
        let generations = server::generations_in(&self.gossip, &self.datacenter);
        generations.into_iter().map(|(id, names)| (id.to_string(), names)).collect()
    }

    /// Returns the servers in gossip that have not left, and the voters.
    fn targets(&self) -> Vec<Target> {
        let rpc = |node: &str, address| ServerAddress {
            address,
            node: node.to_owned(),
            datacenter: self.datacenter.clone(),
        };
        let mut members = self.gossip.members_tagged(ROLE, SERVER).to_vec();
        members.retain(|member| {
            member.status != Status::Left && MemberTags::parse(&member.tags).is_in(&self.datacenter)
        });
        members.retain(|member| !member.is_hashicorp);
        // A renamed server is known under both names for a while.
        members.sort_by_key(|member| member.status != Status::Alive);
        let members = members.into_iter().filter_map(|member| {
            let id = member.tags.get("_raft").and_then(|text| u64::from_str_radix(text, 16).ok());
            Some(Target {
                rpc: probes::rpc_address(&member)?,
                id: id.unwrap_or(0),
                member: Some(member),
            })
        });
        let voters =
            self.consensus.iter().flat_map(|consensus| consensus.status().voters).filter_map(
                |voter| {
                    Some(Target {
                        rpc: rpc(&voter.name, voter.address.parse().ok()?),
                        id: voter.id,
                        member: None,
                    })
                },
            );
        let mut targets: Vec<Target> = Vec::new();
        for new in members.chain(voters) {
            // Two running servers have one id if a data directory was copied.
            let is_alive = new.member.as_ref().is_some_and(|member| member.status == Status::Alive);
            let is_same = |known: &Target| {
                known.rpc.address == new.rpc.address
                    || known.rpc.node == new.rpc.node
                    || (known.id == new.id && known.id != 0 && !is_alive)
            };
            if targets.len() < SERVERS_MAX && !targets.iter().any(is_same) {
                targets.push(new);
            }
        }
        targets
    }

    async fn examine(&self, pool: &Pool, target: &Target, all: &[Target], token: &Text) -> Server {
        let requested = now_ms();
        let exchange = async {
            let (report, peers) = if target.rpc.node == self.node {
                (
                    Ok(self.report(&self.node).boxed().await),
                    Err("this agent is no server".to_owned()),
                )
            } else {
                let report = self.fetch_report(pool, target);
                let peers = fetch_membership(pool, target, all);
                tokio::join!(report, peers)
            };
            (report, peers, now_ms())
        };
        let recovery = self.recovery(pool, target, token).boxed();
        let ((report, peers, received), recovery) = tokio::join!(exchange, recovery);
        let raft = report.as_ref().ok().and_then(|report| report.raft.as_ref());
        Server {
            peer: Peer { id: raft.map_or(target.id, |raft| raft.id), ..target.peer() },
            expect: target
                .tag("bootstrap")
                .or(target.tag("expect"))
                .and_then(|text| text.parse().ok()),
            voting: target.voting(),
            membership: raft.map_or(peers, |raft| Ok(raft.membership.clone())),
            report,
            recovery,
            round_trip_ms: (requested, received),
        }
    }

    /// This server's own answer needs no permission, like its report, so that the recovery token sees why it waits.
    async fn recovery(
        &self,
        pool: &Pool,
        target: &Target,
        token: &Text,
    ) -> Option<Observed<Recovery>> {
        if target.rpc.node == self.node {
            return Some(Ok(recovery::facts(self.recoveries.as_ref()?.status())));
        }
        recovery::fetch(pool, &target.rpc, token).await
    }

    /// Returns whether this agent lacks the certificate for which servers make reports.
    pub(super) fn gets_no_reports(&self) -> bool {
        self.consensus.is_none() && self.tls.raft_needs_server_certificate()
    }

    async fn fetch_report(&self, pool: &Pool, target: &Target) -> Observed<Report> {
        if target.member.is_none() {
            return Err("gossip does not list it; run `consul join`".to_owned());
        }
        if self.gets_no_reports() {
            return Err("with verify_server_hostname, it reports only to servers".to_owned());
        }
        let request = message::request(&self.node);
        let response = pool.send_raft_message(target.rpc.address, &target.rpc.node, request);
        message::decode(&within(TIMEOUT * 2, response).await?)
    }

    /// Describes each server whose certificate lacks the name that this one demands. A voter stays a voter regardless.
    async fn servers_without_name(&self, targets: &[Target]) -> Vec<String> {
        let dialer = rpc::Dialer {
            tls: Some(self.tls.clone()),
            datacenter: self.datacenter.clone(),
            timeout: TIMEOUT,
            source: None,
        };
        let Some(check) = rpc::ServerNameCheck::new(&dialer) else { return Vec::new() };
        let results = join_all(targets.iter().map(|target| check.verify(target.rpc.address))).await;
        let mut problems = Vec::new();
        for (target, result) in targets.iter().zip(results) {
            // The probe of the port reports a server without a handshake.
            if let Err(error @ rpc::ServerNameError::Missing(_)) = result {
                problems.push(format!("{} runs as a server, but {error}", target.rpc.node));
            }
        }
        problems
    }

    async fn report(&self, requester: &str) -> Report {
        let began = now_ms();
        let pool = self.new_pool();
        let targets = self.targets();
        let servers: Vec<_> = targets
            .iter()
            .filter(|target| target.rpc.node != self.node)
            .map(|target| probe(&pool, &self.gossip, target).boxed())
            .collect();
        let tls = self.tls_config.lock().clone();
        let clients = self
            .unserved
            .clone()
            .map(|unserved| probes::clients(&self.gossip, unserved, requester).boxed());
        let remote = self
            .wan
            .as_ref()
            .map(|wan| probes::remote_servers(&pool, wan, &self.datacenter).boxed());
        let datacenter = self.consensus.is_some().then_some(self.datacenter.as_str());
        let (servers, unnamed, clients, remote, pools, mut host) = tokio::join!(
            join_all(servers),
            self.servers_without_name(&targets).boxed(),
            OptionFuture::from(clients),
            OptionFuture::from(remote),
            super::pools::collect(&self.pool_settings, &self.gossip, self.wan.as_ref()).boxed(),
            host::collect(self.data_dir.as_deref(), datacenter, Some(tls))
        );
        if let Some(Ok(tls)) = &mut host.tls {
            tls.warnings.extend(self.renewal_problems.borrow().clone());
            tls.warnings.extend(unnamed);
        }
        let (pings, probes) =
            servers.into_iter().flatten().partition(|probe| probe.port == Port::GossipUdp);
        Report {
            default_policy: self.default_policy.clone(),
            history: self.history(),
            node: self.node.clone(),
            collected_ms: (began, now_ms()),
            raft: self
                .consensus
                .as_ref()
                .map(|consensus| raft_state(consensus, self.election_timeout)),
            probes,
            host,
            pings,
            clients: clients.flatten(),
            remote_servers: remote.unwrap_or_default(),
            pools,
        }
    }
}

/// Surveys the servers that `list` returns, and once more if they have changed meanwhile.
///
/// The probe of a lost machine takes seconds, in which its replacement may join and get a vote, as after a rebuild. The reports
/// would then name voters that were never asked, which would count as voters that can't vote.
async fn survey_current<F: Future>(
    list: impl Fn() -> Vec<Target>,
    survey: impl Fn(Vec<Target>) -> F,
) -> F::Output {
    let targets = list();
    let surveyed = identities(&targets);
    let facts = survey(targets).await;
    let current = list();
    if identities(&current) == surveyed {
        return facts;
    }
    survey(current).await
}

fn identities(targets: &[Target]) -> BTreeSet<(u64, SocketAddr)> {
    targets.iter().map(|target| (target.id, target.rpc.address)).collect()
}

fn raft_state(consensus: &Consensus, election_timeout: Duration) -> Raft {
    let (status, (voted_for, stalled)) = (consensus.status(), consensus.vote_and_stall());
    let has_contact = status.last_contact.is_some_and(|ago| ago < election_timeout);
    Raft {
        id: consensus.id(),
        membership: Membership {
            is_leader: status.state == State::Leader,
            voters: status.voters.into_iter().map(to_peer).collect(),
            learners: status.learners.iter().map(|learner| learner.id).collect(),
        },
        term: status.term,
        voted_for,
        follows: status.leader.filter(|_| has_contact).map(|leader| leader.name),
        last_entry: (status.last_log_term, status.last_log_index),
        applied: Some(status.applied_index),
        stalled_ms: u64::try_from(stalled.as_millis()).unwrap_or(u64::MAX),
        tail_lost: status.tail_lost,
        lost_files: consensus.lost_files(),
        shortage: match consensus.space() {
            consensus::Space::Ample => None,
            consensus::Space::Short => Some(doctor::facts::Shortage::UsesReserve),
            consensus::Space::Full => Some(doctor::facts::Shortage::Full),
        },
    }
}

async fn fetch_membership(pool: &Pool, target: &Target, all: &[Target]) -> Observed<Membership> {
    let peers = probes::peers(pool, &target.rpc).await?;
    // The ids of the voters come first, in the order of their addresses.
    let voters = peers.ids.iter().zip(&peers.servers).map(|(id, address)| {
        let known = all.iter().map(Target::peer).find(|peer| peer.address == *address);
        Peer {
            id: *id,
            name: known.map_or_else(|| address.clone(), |peer| peer.name),
            address: address.clone(),
        }
    });
    Ok(Membership {
        is_leader: peers.leader == target.peer().address,
        voters: voters.collect(),
        learners: peers.ids.iter().skip(peers.servers.len()).copied().collect(),
    })
}

async fn probe(pool: &Pool, gossip: &Gossip, target: &Target) -> Vec<Probe> {
    let gossip = target.member.as_ref().map(|member| probes::gossip_port(gossip, member));
    let (rpc, gossip) =
        tokio::join!(probes::rpc_port(pool, &target.rpc), OptionFuture::from(gossip));
    [vec![rpc], gossip.unwrap_or_default()].concat()
}

fn to_peer(peer: consensus::Peer) -> Peer {
    Peer { id: peer.id, name: peer.name, address: peer.address }
}

fn now_ms() -> i64 {
    jiff::Timestamp::now().as_millisecond()
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;
    use std::future::ready;

    use super::*;

    fn target((id, host): (u64, u8)) -> Target {
        let address = SocketAddr::from(([10, 0, 0, host], 8300));
        let rpc = ServerAddress { address, node: format!("s{host}"), datacenter: "dc1".to_owned() };
        Target { rpc, id, member: None }
    }

    #[test]
    fn servers_that_were_replaced_during_a_survey_are_surveyed_again() {
        let before = [(1, 1), (2, 2)];
        for (after, expected) in [
            ([(2, 2), (1, 1)], (1, vec![1, 2])),
            ([(1, 1), (7, 2)], (2, vec![1, 7])),
            ([(1, 1), (2, 22)], (2, vec![1, 2])),
        ] {
            let surveys = Cell::new(0);
            let list = || {
                let servers = if surveys.get() == 0 { before } else { after };
                Vec::from(servers.map(target))
            };
            let survey = |targets: Vec<Target>| {
                surveys.set(surveys.get() + 1);
                ready(Vec::from_iter(targets.iter().map(|target| target.id)))
            };
            let ids = survey_current(list, survey).now_or_never().unwrap();
            assert_eq!((surveys.get(), ids), expected, "{after:?}");
        }
    }
}
