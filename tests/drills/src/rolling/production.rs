//! The production cluster that rolls, its workload, and what must hold at each stage.

use std::collections::BTreeMap;

use anyhow::{Context, Result, ensure};
use base64_simd::STANDARD;
use harness::{Agent, AgentSpec, Cluster, ClusterConfig, TIMEOUT, check_whole};
use serde_json::{Value, json};

use super::points::Points;
use super::{Program, Programs, SERVERS, alive_members, call, get, hosts, items, retry, text};
use crate::issuer;
use crate::writer::{PREFIX, Writer};

/// The position of the client agent that always runs the previous release. The one before it rolls with the servers.
pub(super) const OLD_CLIENT: usize = SERVERS + 1;

/// The file of an agent's gossip keys, within its data directory.
const KEYRING: &str = "serf/local.keyring";

pub(super) struct Production {
    pub(super) cluster: Cluster,
    /// The only server of `dc2`, which always runs the previous release.
    remote: Agent,
    /// The revoked nodes, which are stopped, each with the gossip key that it had.
    revoked: Vec<(Agent, String)>,
    /// The secrets of all logins so far.
    logins: Vec<String>,
    writers: Vec<Writer>,
    /// The keys that stopped writers have written.
    pub(super) acknowledged: Vec<String>,
    /// The states after each restart and each check.
    points: Points,
}

impl Production {
    pub(super) fn start(programs: &Programs) -> Result<Self> {
        let paths = vec![programs.previous.path.clone(); OLD_CLIENT + 1];
        let config = ClusterConfig::servers(SERVERS)
            .clients(2)
            .on_hosts(hosts(5))
            .running(paths)
            .with_backup();
        let mut cluster = Cluster::form(&config);
        cluster.timeout = super::TIMEOUT;
        for agent in &mut cluster.agents {
            // A restart must need only the data directory.
            agent.spec.settings.remove("join_token");
        }
        let remote =
            join(&cluster, &programs.previous, "remote", &json!({"NewDatacenter": "dc2"}))?;
        cluster.take_recovery_key()?;
        let put = |path, body| call(&cluster.agents[0], "PUT", path, &body);
        put(
            "/v1/acl/policy",
            json!({"Name": "keys", "Rules": r#"key_prefix "" { policy = "write" }"#}),
        )?;
        put("/v1/acl/role", json!({"Name": "keys", "Policies": [{"Name": "keys"}]}))?;
        put(
            "/v1/acl/auth-method",
            json!({"Name": "ci", "Type": "jwt", "Config": issuer::config()}),
        )?;
        put(
            "/v1/acl/binding-rule",
            json!({"AuthMethod": "ci", "BindType": "role", "BindName": "keys"}),
        )?;
        let (revoked, logins, writers, acknowledged, points) = Default::default();
        Ok(Self { cluster, remote, revoked, logins, writers, acknowledged, points })
    }

    fn clients(&self) -> &[Agent] {
        &self.cluster.agents[SERVERS..]
    }

    fn running(&self) -> impl Iterator<Item = &Agent> {
        self.cluster.agents.iter().filter(|agent| agent.is_running())
    }

    /// Starts a writer at each client agent.
    pub(super) fn start_writers(&mut self) {
        let (token, round) = (self.cluster.token().unwrap_or_default(), self.acknowledged.len());
        let writers = self.clients().iter().map(|it| Writer::start(&it.spec, token, round));
        self.writers = writers.collect();
    }

    /// Stops the writers, and checks their writes.
    pub(super) fn stop_writers(&mut self) -> Result<()> {
        for writer in self.writers.drain(..) {
            let written = writer.finish()?;
            ensure!(!written.is_empty(), "no write of a client agent was acknowledged");
            self.acknowledged.extend(written.into_iter().map(|(key, _)| key));
        }
        self.check_writes()
    }

    /// Checks that each server's own state has all acknowledged writes, and that the client agents read them.
    fn check_writes(&self) -> Result<()> {
        self.running().try_for_each(|agent| {
            retry(&format!("{} has all acknowledged writes", agent.spec.name), || {
                let rows = get(agent, &format!("/v1/kv/{PREFIX}?recurse&stale"))?;
                let rows = items(&rows).iter().map(|row| (text(&row["Key"]), text(&row["Value"])));
                let found = BTreeMap::from_iter(rows);
                let is_lost = |key: &&String| {
                    found.get(key.as_str()) != Some(&&*STANDARD.encode_to_string(key))
                };
                let lost = self.acknowledged.iter().find(is_lost);
                ensure!(lost.is_none(), "{lost:?} is lost");
                Ok(())
            })
        })
    }

    /// Restarts an agent with a program, as a service manager does, and waits until the cluster is whole.
    pub(super) fn restart(&mut self, at: usize, program: &Program) -> Result<()> {
        let agent = &mut self.cluster.agents[at];
        agent.stop()?;
        agent.spec.program.clone_from(&program.path);
        agent.try_start()?;
        agent.wait_until_answers("PUT", "/v1/kv/ready")?;
        if agent.spec.is_server {
            agent.wait_until_answers("GET", "/v1/agent/ready")?;
        }
        retry("the cluster is whole", || check_whole(&self.cluster.agents))?;
        self.points.record(&self.cluster.agents[at])
    }

    /// Makes a server the leader.
    pub(super) fn elect(&self, at: usize) -> Result<()> {
        let server = &self.cluster.agents[at];
        let path = format!("/v1/operator/raft/transfer-leader?id={}", server.spec.server());
        retry(&format!("{} leads", server.spec.name), || {
            if self.cluster.leader() != at {
                call(&self.clients()[0], "POST", &path, &Value::Null)?;
            }
            ensure!(self.cluster.leader() == at, "another server leads");
            check_whole(&self.cluster.agents)
        })
    }

    /// Lets a client agent of a program join and take a lock, and revokes its node while it runs.
    pub(super) fn join_and_revoke(&mut self, program: &Program) -> Result<()> {
        let name = format!("revoked{}", self.revoked.len());
        let mut agent = join(&self.cluster, program, &name, &json!({}))?;
        let lock = format!("/v1/kv/{name}");
        retry(&format!("{name} has a lock"), || {
            let session = call(&agent, "PUT", "/v1/session/create", &json!({}))?;
            let path = format!("{lock}?acquire={}", text(&session["ID"]));
            ensure!(call(&agent, "PUT", &path, &Value::Null)? == true, "it is refused");
            Ok(())
        })?;
        let key = gossip_keys(&agent)?.swap_remove(0);
        let client = &self.cluster.agents[OLD_CLIENT];
        call(client, "DELETE", &format!("/v1/operator/authority/node/{name}"), &Value::Null)?;
        let others = &self.cluster.agents;
        retry(&format!("{name} has lost its lock and the gossip key"), || {
            ensure!(
                text(&get(&others[SERVERS], &lock)?[0]["Session"]).is_empty(),
                "it has the lock"
            );
            let known = gossip_keys(&agent)?;
            for other in others.iter().chain([&self.remote]) {
                let shares = gossip_keys(other)?.iter().any(|key| known.contains(key));
                ensure!(!shares, "it shares a key with {}", other.spec.name);
            }
            Ok(())
        })?;
        agent.kill();
        self.revoked.push((agent, key));
        Ok(())
    }

    /// Checks ACLs, logins, revocations, the other datacenter and the backup.
    pub(super) fn check(&mut self) -> Result<()> {
        for agent in self.running() {
            let status =
                agent.spec.connect(None)?.request("PUT", "/v1/kv/ready", b"", TIMEOUT)?.status;
            ensure!(
                status == 403,
                "{} answers {status} to a write without a token",
                agent.spec.name
            );
        }
        self.check_logins()?;
        self.check_revocations()?;
        let routes = self.clients().iter().map(|agent| (agent, "dc2"));
        for (agent, datacenter) in routes.chain([(&self.remote, "dc1")]) {
            let (path, value) =
                (format!("/v1/kv/remote?raw&dc={datacenter}"), json!(agent.spec.name));
            retry("a write to the other datacenter", || call(agent, "PUT", &path, &value))?;
            ensure!(get(agent, &path)? == value, "{value} doesn't read its write to {datacenter}");
        }
        self.points.record(&self.cluster.agents[0])?;
        self.cluster.sync_backup()
    }

    /// Checks that the backup restores each recorded point, and returns their number.
    pub(super) fn restore_points(&self) -> Result<usize> {
        self.cluster.sync_backup()?;
        self.points.check(
            &self.cluster.agents[0],
            &self.cluster.store(),
            &self.cluster.recovery_key(),
        )
    }

    /// Logs in at each client agent. Then the token of every login so far writes there, and history must name its subject.
    fn check_logins(&mut self) -> Result<()> {
        let login = json!({"AuthMethod": "ci", "BearerToken": issuer::JWT}).to_string();
        for agent in &self.cluster.agents[SERVERS..] {
            let send = |token, method, path: &str, body: &str| {
                retry(&format!("{method} {path} at {}", agent.spec.name), || {
                    let mut client = agent.spec.connect(token)?;
                    let response = client.request(method, path, body.as_bytes(), TIMEOUT)?;
                    ensure!(response.status == 200, "{}", response.text());
                    Ok(response.json())
                })
            };
            self.logins
                .push(text(&send(None, "POST", "/v1/acl/login", &login)?["SecretID"]).to_owned());
            let prefix = format!("logins/{}/", self.logins.len());
            for (number, secret) in self.logins.iter().enumerate() {
                send(Some(secret), "PUT", &format!("/v1/kv/{prefix}{number}"), "")?;
            }
            retry("history names the subject of each login", || {
                let found = get(agent, &format!("/v1/history/changes?prefix={prefix}"))?;
                let authors =
                    items(&found["Changes"]).iter().map(|it| text(&it["Author"]["Description"]));
                let named = authors.filter(|it| it.contains(issuer::SUBJECT)).count();
                ensure!(named >= self.logins.len(), "{found}");
                Ok(())
            })?;
        }
        Ok(())
    }

    /// Starts each revoked agent. It must stay out, and its gossip key must stay barred.
    fn check_revocations(&mut self) -> Result<()> {
        let client = &self.cluster.agents[OLD_CLIENT];
        for (agent, key) in &mut self.revoked {
            let name = agent.spec.name.clone();
            agent.try_start()?;
            retry(&format!("{name} is refused as revoked"), || {
                let log = agent.process().log();
                ensure!(log.contains("revoked"), "{log}");
                Ok(())
            })?;
            ensure!(call(agent, "PUT", "/v1/kv/ready", &Value::Null).is_err(), "{name} writes");
            retry(&format!("{name} is out"), || {
                ensure!(!alive_members(client)?.contains(&name), "it is a member");
                let node = get(client, &format!("/v1/catalog/node/{name}"))?;
                ensure!(node.is_null(), "the catalog has {node}");
                Ok(())
            })?;
            agent.kill();
            // The end of a replacement of the key may lag, and refuses any key until then.
            retry(&format!("the gossip key of {name} is barred"), || {
                let installed = call(client, "POST", "/v1/operator/keyring", &json!({"Key": key}));
                let refusal = format!("{:#}", installed.err().context("it was installed")?);
                ensure!(refusal.contains("a revoked node knows"), "{refusal}");
                Ok(())
            })?;
        }
        Ok(())
    }

    /// Loses all servers, rebuilds the first from the backup, and waits until the client agents have returned to it.
    pub(super) fn rebuild(&mut self) -> Result<()> {
        self.cluster.sync_backup()?;
        self.cluster.rebuild()?;
        for agent in self.clients() {
            retry("a client agent returns", || call(agent, "PUT", "/v1/kv/ready", &Value::Null))?;
        }
        self.check_writes()
    }
}

/// Starts an agent beside those of the cluster, with a join token of this description, and waits until it writes.
fn join(cluster: &Cluster, program: &Program, name: &str, token: &Value) -> Result<Agent> {
    let spec =
        AgentSpec::new(&program.path, name, harness::random_loopback(), harness::Ports::DEFAULT);
    let spec = AgentSpec { is_server: token["NewDatacenter"].is_string(), ..spec };
    let mut agent = cluster.start_guest(Agent::new(cluster.directory(), spec), token)?;
    agent.wait_until_answers("PUT", "/v1/kv/ready")?;
    Ok(agent)
}

/// Returns an agent's gossip keys, the primary one first.
fn gossip_keys(agent: &Agent) -> Result<Vec<String>> {
    Ok(serde_json::from_slice(&std::fs::read(agent.data_dir().join(KEYRING))?)?)
}
