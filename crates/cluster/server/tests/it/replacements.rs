//! Dead servers: what the others remember of them, and how they are replaced.

use std::time::Duration;

use consensus::NodeId;
use gossip::Claim;
use model::{
    AutopilotConfig, AutopilotSet, CatalogNode, Command, Error, HealthNode, Text, operation,
};
use rpc::{Consistency, Hop, Request, RpcClient as _, ServerAddress};
use server::BootstrapMode;
use tokio::time::sleep;

use crate::servers::{TestServers, address, peer, pool_address, server_config};
use crate::setup::set;

const SECOND: Duration = Duration::from_secs(1);

async fn set_cleanup(env: &TestServers, via: NodeId, is_on: bool) -> Result<(), Error> {
    let config = AutopilotConfig { cleanup_dead_servers: is_on, ..AutopilotConfig::default() };
    let command = Command::AutopilotSet(Box::new(AutopilotSet { config, cas: None }));
    env.write(via, command).await.map(drop)
}

async fn start(env: &mut TestServers, id: NodeId) {
    env.run(id).await;
    env.join(id).await;
}

/// Crashes all servers and starts these again.
async fn power_failure(env: &mut TestServers, returning: &[NodeId]) {
    sleep(SECOND).await;
    for id in env.servers.keys().copied().collect::<Vec<_>>() {
        env.kill(id).await;
    }
    for id in returning {
        start(env, *id).await;
    }
    env.leader().await;
}

fn voters(env: &TestServers, via: NodeId) -> Vec<NodeId> {
    env.servers[&via].consensus().status().voters.iter().map(|peer| peer.id).collect()
}

async fn until_voters(env: &TestServers, via: NodeId, wanted: &[NodeId]) {
    let is_settled = || {
        let consensus = env.servers[&via].consensus();
        voters(env, via) == wanted && !consensus.is_changing_voters()
    };
    env.wait_until("the voters are as wanted", is_settled).await;
}

async fn serf_health(env: &TestServers, via: NodeId, id: NodeId) -> Text {
    let request = HealthNode { node: peer(id).name.into() };
    env.read(via, request, Consistency::Default).await.unwrap().response[0].status.clone()
}

#[tokio::test(start_paused = true)]
async fn a_majority_remembers_the_name_of_an_absent_server() {
    let mut env = TestServers::expecting(3).await;
    power_failure(&mut env, &[1, 2]).await;
    let found = env.operate(1, operation::RaftConfiguration, false).await.unwrap();
    assert_eq!(found.servers[2].node, "server-3");
    for seconds in [30, 150] {
        sleep(SECOND * seconds).await;
        assert_eq!(serf_health(&env, 1, 3).await, "critical");
    }
}

#[tokio::test(start_paused = true)]
async fn the_cleanup_finds_a_server_that_gossip_has_forgotten() {
    let mut env = TestServers::expecting(3).await;
    set_cleanup(&env, 1, true).await.unwrap();
    power_failure(&mut env, &[1, 2]).await;
    until_voters(&env, 1, &[1, 2]).await;
}

#[tokio::test(start_paused = true)]
async fn a_new_server_takes_the_vote_of_a_dead_one() {
    for case in ["follower", "leader", "forgotten"] {
        let mut env = TestServers::expecting(3).await;
        let dead = if case == "leader" { env.leader().await } else { env.follower().await };
        let others: Vec<NodeId> = (1..=3).filter(|id| *id != dead).collect();
        if case == "forgotten" {
            power_failure(&mut env, &others).await;
        } else {
            env.kill(dead).await;
        }
        start(&mut env, 4).await;
        until_voters(&env, others[0], &[others[0], others[1], 4]).await;
        start(&mut env, dead).await;
        until_voters(&env, others[0], &[1, 2, 3, 4]).await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_dead_server_keeps_its_vote_without_a_successor_or_with_an_explicit_false() {
    let mut env = TestServers::expecting(3).await;
    env.kill(3).await;
    sleep(SECOND * 90).await;
    assert_eq!(voters(&env, 1), [1, 2, 3]);
    set_cleanup(&env, 1, false).await.unwrap();
    start(&mut env, 4).await;
    until_voters(&env, 1, &[1, 2, 3, 4]).await;
}

/// Forms a cluster whose servers have these rules in their files.
async fn with_rules(count: u64, autopilot: AutopilotConfig, is_explicit: bool) -> TestServers {
    let mut env = TestServers::pool(1);
    for id in 1..=count {
        let config =
            server::Config { autopilot, is_cleanup_explicit: is_explicit, ..server_config(id) };
        env.run_with_config(config, id, BootstrapMode::Expect(count.try_into().unwrap())).await;
        env.join(id).await;
    }
    env.voters(count).await;
    env
}

#[tokio::test(start_paused = true)]
async fn only_an_explicit_cleanup_takes_the_vote_of_a_server_that_reboots() {
    for (is_explicit, remaining) in [(false, 4), (true, 3)] {
        let rules = AutopilotConfig::default();
        let mut env = with_rules(4, rules, is_explicit).await;
        let (leader, dead) = (env.leader().await, env.follower().await);
        env.kill(dead).await;
        sleep(SECOND * 30).await;
        assert_eq!(voters(&env, leader).len(), remaining);
    }
}

#[tokio::test(start_paused = true)]
async fn another_rule_leaves_the_cleanup_a_default() {
    let mut env = with_rules(3, AutopilotConfig::default(), false).await;
    let (leader, dead) = (env.leader().await, env.follower().await);
    let current = env.operate(leader, operation::AutopilotConfig, false).await.unwrap();
    let written = AutopilotConfig { max_trailing_logs: 500, ..AutopilotConfig::default() };
    let set = AutopilotSet { config: written.written_back_over(&current), cas: None };
    env.write(leader, Command::AutopilotSet(Box::new(set))).await.unwrap();
    env.kill(dead).await;
    sleep(SECOND * 60).await;
    assert_eq!(voters(&env, leader).len(), 3);
}

#[tokio::test(start_paused = true)]
async fn the_next_leader_resumes_a_replacement() {
    let mut env = TestServers::expecting(3).await;
    let (leader, wiped) = (env.leader().await, env.follower().await);
    let other = 6 - leader - wiped;
    env.kill(wiped).await;
    env.wipe(wiped);
    let new = env.id(wiped);
    for id in [leader, other] {
        env.network.cut(id, new);
    }
    start(&mut env, wiped).await;
    let is_learner = || !env.servers[&other].consensus().status().learners.is_empty();
    env.wait_until("it is a learner", is_learner).await;
    env.kill(leader).await;
    start(&mut env, leader).await;
    sleep(SECOND * 3).await;
    env.network.heal();
    sleep(SECOND * 5).await;
    assert_eq!(voters(&env, other), [leader.min(other), leader.max(other), new]);
}

#[tokio::test(start_paused = true)]
async fn a_change_that_was_cancelled_halfway_is_completed() {
    let mut env = TestServers::expecting(5).await;
    let leader = env.leader().await;
    // A change of a single voter has no half.
    for _ in 0..2 {
        env.kill(env.follower().await).await;
    }
    sleep(SECOND * 20).await;
    let consensus = env.servers[&leader].consensus();
    env.disks.values().for_each(consensus::sim::Storage::stall);
    tokio::select! {
        result = consensus.change_voters(env.servers.keys().copied().collect()) => panic!("{result:?}"),
        () = env.wait_until("the change has begun", || consensus.is_changing_voters()) => {}
    }
    env.disks.values().for_each(consensus::sim::Storage::unstall);
    sleep(SECOND * 5).await;
    assert!(!consensus.is_changing_voters());
    assert_eq!(voters(&env, leader).len(), 3);
}

#[tokio::test(start_paused = true)]
async fn the_former_name_of_a_server_leaves_the_catalog() {
    for count in [1, 3] {
        let mut env = TestServers::expecting(count).await;
        sleep(SECOND).await;
        env.kill(1).await;
        let config = server::Config { node_name: "alpha".to_owned(), ..server_config(1) };
        env.run_with_config(config, 1, BootstrapMode::Join).await;
        env.join(1).await;
        sleep(SECOND * 10).await;
        for (name, is_listed) in [("server-1", false), ("alpha", true)] {
            let found = env.read(1, CatalogNode { node: name.into() }, Consistency::Default).await;
            assert_eq!(found.unwrap().response.is_some(), is_listed, "{name} of {count}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_member_without_a_certificate_is_no_server() {
    let mut env = TestServers::expecting(3).await;
    let claim = Claim { name: "role", value: "consul", identity: &["_raft"] };
    for (id, gossip) in &env.pool {
        let client = env.rpc_network.client(address(*id));
        tokio::spawn(gossip.require_proof(claim, move |member: &gossip::Member| {
            let address = (member.address.ip(), 8300).into();
            let server =
                ServerAddress { address, node: member.name.clone(), datacenter: "dc1".into() };
            let ping = client.call(&server, Hop::First, Request::Ping);
            async { ping.await.map(drop) }
        }));
    }
    let (leader, dead) = (env.leader().await, env.follower().await);
    sleep(SECOND).await;
    env.kill(dead).await;
    sleep(SECOND * 20).await;

    // It has the name and the id of the dead server, no level, and responds to no call.
    let config = server::Config { node_name: peer(dead).name, ..server_config(9) };
    env.start_gossip(&config, 9).await;
    let id = format!("{dead:016x}");
    let tags = [("role", "consul"), ("dc", "dc1"), ("port", "8300"), ("_raft", &id)];
    env.pool[&9].set_tags(tags.map(|(name, value)| (name.into(), value.into())).into()).unwrap();
    env.join(9).await;
    sleep(SECOND * 70).await;
    assert_eq!(env.pool[&leader].member(&peer(dead).name).unwrap().address.ip(), address(9).ip());
    assert_eq!(env.servers[&leader].consensus().status().voters, [peer(1), peer(2), peer(3)]);
    assert_eq!(serf_health(&env, leader, dead).await, "critical");
    set_cleanup(&env, leader, false).await.unwrap();

    start(&mut env, 4).await;
    env.voters(4).await;
    env.write(4, set("k", "v")).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn a_failed_client_agent_is_forgotten_after_the_time_that_it_advertises() {
    let mut env = TestServers::expecting(1).await;
    let name = peer(9).name;
    env.start_gossip(&server_config(9), 9).await;
    let tags = [("role", "node"), ("dc", "dc1"), (gossip::RECONNECT_TIMEOUT_TAG, "1m0s")];
    env.pool[&9].set_tags(tags.map(|(name, value)| (name.into(), value.into())).into()).unwrap();
    env.join(9).await;
    sleep(SECOND).await;
    env.net.as_ref().unwrap().kill(pool_address(9));
    for (seconds, is_known) in [(50, true), (60, false)] {
        sleep(SECOND * seconds).await;
        let request = CatalogNode { node: name.as_str().into() };
        let node = env.read(1, request, Consistency::Default).await.unwrap().response;
        assert_eq!((node.is_some(), env.pool[&1].member(&name).is_some()), (is_known, is_known));
    }
}
