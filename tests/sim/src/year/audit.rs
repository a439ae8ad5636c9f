//! What must hold after each quarter, while its faults last, and at the end of the year.

use std::sync::Arc;
use std::time::Duration;

use futures::future::{join_all, try_join_all};
use gossip::Status;
use model::trust::TrustRequest;
use model::{CatalogNodes, SessionNode, Text, TokenId, TokenList, TokenSelf};
use rpc::ReadOptions;
use tokio::time::{sleep, timeout};

use super::fleet::{Fleet, PRIMARY, SECONDARY, limited, server_slots};
use super::machine::{Agent, Host};
use super::{BARRED, LOCKED_OUT, Year, enrollment};
use crate::check::Violation;
use crate::network::pool_address;
use crate::world::within;

/// How long agents have to recover, in seconds. It covers several of their longest pauses.
const RECOVERY: u64 = 120;

/// How long a revoked agent waits for a response, which a server would send within milliseconds.
const PROBE: Duration = Duration::from_millis(300);

/// Turns a condition into the result of an attempt.
fn ensure(holds: bool, what: impl FnOnce() -> String) -> Result<(), String> {
    if holds { Ok(()) } else { Err(what()) }
}

impl Fleet {
    /// Fails if the catalog has a node, or a session of it.
    pub(super) async fn check_eviction(&self, host: &Host) -> Result<(), String> {
        let (name, node) = (&host.name, Text::from(host.name.as_str()));
        let nodes = self.read(host.datacenter, CatalogNodes).await.map_err(|it| it.to_string())?;
        ensure(nodes.iter().all(|it| it.name != node), || format!("{name} is in the catalog"))?;
        let sessions = self.read(host.datacenter, SessionNode { node }).await;
        ensure(sessions.map_err(|it| it.to_string())?.is_empty(), || {
            format!("{name} has a session")
        })
    }

    /// Fails unless an agent is an enrolled member, has a certificate that its leader accepts, and has tokens that work.
    async fn check_access(&self, agent: &Agent) -> Result<(), String> {
        let Host { slot, name, datacenter, .. } = &*agent.host;
        let leader = self.leader(datacenter).map_err(|it| format!("{datacenter}: {it}"))?;
        let member = leader.lan.member(name).map(|it| (it.status, it.address));
        ensure(member == Some((Status::Alive, pool_address(*slot))), || {
            format!("the leader lists {name} as {member:?}")
        })?;
        ensure(leader.table().node(name).is_some(), || format!("{name} is not enrolled"))?;
        let verdict = agent.tls.verify(&leader.tls, datacenter, self.now_ms());
        verdict.map_err(|it| format!("{name} can't connect: {it}"))?;
        let identity = agent.identity();
        let tokens =
            [(identity.node_token(), *datacenter), (identity.replication_token(), PRIMARY)];
        for (token, datacenter) in tokens {
            let Some(TokenId(token)) = token.cloned() else { continue };
            let query = TokenSelf(TokenId(token.clone()));
            let options =
                ReadOptions { token, datacenter: datacenter.into(), ..ReadOptions::default() };
            let own = limited(agent.cluster.read(query, options)).await.map(|it| it.response);
            ensure(matches!(own, Ok(Some(_))), || {
                format!("the token of {name} in {datacenter}: {own:?}")
            })?;
        }
        Ok(())
    }
}

impl Year {
    /// Returns the running agents of the datacenters that are in reach: the revoked ones, or the others.
    fn running(&self, are_revoked: bool) -> Vec<Arc<Agent>> {
        let mut agents = self.fleet.agents();
        agents.retain(|it| {
            it.host.is_revoked() == are_revoked && self.is_reachable(it.host.datacenter)
        });
        agents
    }

    /// Checks the agents that run, and then switches the revoked ones off.
    pub(super) async fn audit(&mut self) -> Result<(), Violation> {
        self.fleet.world.record("audit", || format!("{:?}", self.faults));
        self.fleet.expect_leader().await?;
        let agents = self.running(false);
        let have_access = async || {
            try_join_all(agents.iter().map(|it| self.fleet.check_access(it))).await.map(drop)
        };
        within(RECOVERY, LOCKED_OUT, have_access).await?;
        if self.faults.is_empty() {
            within(RECOVERY, "all servers vote", async || self.check_voters()).await?;
            within(RECOVERY, "a rotation ends", async || self.check_roots()).await?;
            let property = "no revoked machine has a gossip key that others accept";
            within(RECOVERY, property, async || self.check_gossip_keys()).await?;
        }
        let revoked = self.running(true);
        join_all(revoked.iter().map(|it| self.check_barred(it)))
            .await
            .into_iter()
            .try_for_each(|it| it)?;
        for agent in revoked {
            self.stop(agent.host.slot).await;
        }
        Ok(())
    }

    fn check_voters(&self) -> Result<(), String> {
        let voters = self.fleet.voters(PRIMARY).map_err(|it| it.to_string())?;
        ensure(voters.len() == server_slots(PRIMARY).len(), || format!("{voters:?} vote"))
    }

    /// Fails unless each agent has only the last root, and on its disk a certificate that is valid.
    fn check_roots(&self) -> Result<(), String> {
        let table = self.fleet.leader(PRIMARY).map_err(|it| it.to_string())?.table();
        let roots = &table.authority().ok_or("there is no authority")?.roots;
        ensure(!roots.is_rotating(), || format!("{PRIMARY} has {:?}", roots.version()))?;
        for agent in self.running(false) {
            let (name, saved) = (&agent.host.name, agent.disk.lock().credentials.clone());
            ensure(saved.identity.roots == *roots, || {
                format!("the disk of {name} has {:?}", saved.identity.roots.version())
            })?;
            let chain = wire::pem::certificates(saved.chain.as_bytes()).unwrap_or_default();
            let certificate = chain.first().and_then(|it| tls::Certificate::read(it));
            ensure(
                certificate.is_some_and(|it| it.is_valid_at(self.fleet.now_ms() / 1000)),
                || format!("the disk of {name} has no valid certificate"),
            )?;
        }
        Ok(())
    }

    fn check_gossip_keys(&self) -> Result<(), String> {
        for revoked in self.machines.values().filter(|it| it.host.is_revoked()) {
            let known = revoked.gossip_keys();
            for host in self.rightful(|_| true) {
                let keys = self.machines[&host.slot].gossip_keys();
                ensure(keys.iter().all(|it| !known.contains(it)), || {
                    format!("{} accepts a key of slot {}", host.name, revoked.host.slot)
                })?;
            }
        }
        Ok(())
    }

    /// Checks that a revoked agent gets no response, not even to a request that needs no token, and stays evicted.
    async fn check_barred(&self, agent: &Agent) -> Result<(), Violation> {
        let Host { name, datacenter, .. } = &*agent.host;
        let are_informed = async || {
            let mut servers = server_slots(datacenter).filter_map(|it| self.fleet.agent(it));
            ensure(servers.all(|it| it.tls.bars(&agent.tls)), || format!("a server accepts {name}"))
        };
        within(RECOVERY, BARRED, are_informed).await?;
        let probe = enrollment::ask(agent, TrustRequest::Roots, Text::default());
        if let Ok(Ok(_)) = timeout(PROBE, probe).await {
            return Err(Violation::new(BARRED, format!("a server responds to {name}")));
        }
        let has_successor = self
            .machines
            .values()
            .any(|it| it.host.name == *name && it.host.slot > agent.host.slot);
        if has_successor {
            return Ok(());
        }
        within(5, "a revocation evicts", async || self.fleet.check_eviction(&agent.host).await)
            .await
    }

    /// Lets the calendar run on until only the nodes that are still there have tokens.
    pub(super) async fn audit_tokens(&self) -> Result<(), Violation> {
        let are_collected = async || {
            for datacenter in [PRIMARY, SECONDARY] {
                if let Err(cause) = self.check_tokens(datacenter).await {
                    sleep(Duration::from_millis(500)).await;
                    self.fleet.calendar.skip_week();
                    return Err(cause);
                }
            }
            Ok(())
        };
        within(60, "the tokens stop growing in number", are_collected).await
    }

    /// Fails if a node has a token although it is revoked or gone, or a second one.
    async fn check_tokens(&self, datacenter: &str) -> Result<(), String> {
        let mut holders = self.rightful(|it| it.datacenter == datacenter);
        holders.extend(self.unwitnessed.iter().map(|it| Arc::clone(&self.machines[it].host)));
        let table = self.fleet.leader(datacenter).map_err(|it| it.to_string())?.table();
        let tokens = self.fleet.read(datacenter, TokenList).await.map_err(|it| it.to_string())?;
        let mut others = Vec::new();
        for token in &tokens {
            let Some(node) = token.details.privileges.node_identities.first() else {
                others.push(&token.description);
                continue;
            };
            let name = node.name.to_string();
            let is_current = table.node(&name).is_some_and(|it| it.token == token.secret);
            ensure(is_current && holders.iter().any(|it| it.name == name), || {
                format!("{datacenter} keeps a token of {name}")
            })?;
        }
        // The anonymous token, the admin token, and those for replication and for DNS between datacenters.
        ensure(others.len() <= 4, || format!("{datacenter} has the tokens {others:?}"))
    }
}
