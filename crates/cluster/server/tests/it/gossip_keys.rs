//! The replacement of the gossip key after a revocation. The tests play the agents' part.

use std::time::Duration;

use authority::gossip_keys::{self as rules, TAG};
use consensus::NodeId;
use model::trust::{
    ClusterSettings, Enrollment, GossipKeys, KeyReplacement, TrustChange, TrustRequest,
    TrustResponse, TrustRow,
};
use model::{Error, KeyringVerb, Secret, operation};
use rpc::OperateOptions;
use server::{Config, keys_of, replace_keys};
use tokio::time::sleep;

use crate::federation::Federation;

const OLD: &str = "AAAAAAAAAAAAAAAAAAAAAA==";
const TOKEN: &str = "management";

/// Makes a server one of a cluster with the key [`OLD`], in which the nodes `a` and `b` have joined.
fn enroll(config: &mut Config) {
    let mut founding = TrustChange::default();
    founding.put(None, TrustRow::Authority(authority::roots::rotate(None, 0).unwrap()));
    let cluster = ClusterSettings {
        datacenter: config.datacenter.clone(),
        primary_datacenter: "dc1".to_owned(),
        gossip_keys: vec![Secret(OLD.into())],
        ..ClusterSettings::default()
    };
    founding.put(None, TrustRow::Cluster(cluster));
    for name in ["a", "b"] {
        let key_hash = authority::hash(name.as_bytes());
        let node = Enrollment { node: name.to_owned(), key_hash, ..Enrollment::default() };
        founding.put(None, TrustRow::Node(node));
    }
    (config.trust.is_enrolled, config.trust.founding) = (true, Some(founding));
    config.history.bootstrap = true;
}

fn enroll_with_acls(config: &mut Config) {
    enroll(config);
    "dc1".clone_into(&mut config.acl.datacenter);
    if config.datacenter == "dc1" {
        TOKEN.clone_into(&mut config.acl.master_token);
    } else {
        TOKEN.clone_into(&mut config.acl.replication_token);
    }
}

/// Starts datacenters, and restarts them with the key [`OLD`].
async fn start(sizes: &[u64], configure: fn(&mut Config)) -> Federation {
    let mut env = Federation::start_with(sizes, configure).await;
    let ids = Vec::from_iter((1..=sizes.len() as u64).flat_map(|dc| env.ids(dc)));
    for &id in &ids {
        env.kill(id).await;
        env.dc_mut(id / 10).gossip_key = Some(vec![0; 16]);
    }
    for id in ids {
        env.run(id).await;
    }
    sleep(Duration::from_secs(10)).await;
    env
}

fn options() -> OperateOptions {
    OperateOptions { token: TOKEN.into(), ..OperateOptions::default() }
}

async fn ask(env: &Federation, id: NodeId, request: TrustRequest) -> KeyReplacement {
    let response = env.cluster(id).operate(operation::Trust(Box::new(request)), options()).await;
    let TrustResponse::Status(status) = *response.unwrap() else { panic!("no status") };
    status.gossip_key.unwrap()
}

async fn revoke(env: &Federation, id: NodeId, node: &str) {
    assert!(ask(env, id, TrustRequest::RevokeNode(node.to_owned())).await.is_running);
}

/// Returns everyone that the replacement waits for.
async fn waits_for(env: &Federation, id: NodeId) -> Vec<String> {
    let mut names = Vec::new();
    for lacking in ask(env, id, TrustRequest::Status).await.waits_for {
        names.extend(lacking.is_unconfirmed.then_some(lacking.datacenter));
        names.extend(lacking.members.into_iter().chain(lacking.backups));
    }
    names
}

async fn keyring(env: &Federation, verb: KeyringVerb) -> Result<Vec<String>, Error> {
    let pools = env.cluster(11).operate(operation::Keyring(verb), options()).await?;
    Ok(pools.into_iter().flat_map(|it| it.keys).map(|(key, _)| key).collect())
}

fn held(env: &Federation, id: NodeId) -> GossipKeys {
    keys_of(env.dc(id / 10).pool[&id].keyring().unwrap())
}

/// Lets these servers renew for 15 seconds.
async fn renew(env: &Federation, ids: &[NodeId]) {
    for _ in 0..30 {
        for id in ids {
            let dc = env.dc(id / 10);
            let table = dc.servers[id].trust();
            let stored = table.cluster().unwrap().gossip_keys.clone();
            let keys = rules::judge(&|name| table.get(name).cloned(), stored);
            for pool in [&dc.wan[id], &dc.pool[id]] {
                replace_keys(pool.keyring().unwrap(), &keys).unwrap();
            }
            dc.pool[id].pin_tag(TAG, rules::tag(&keys).as_deref());
        }
        sleep(Duration::from_millis(500)).await;
    }
}

/// Asserts that the servers share one key, which none of `known` is.
async fn assert_replaced(env: &Federation, ids: &[NodeId], known: &GossipKeys) {
    let keys = held(env, ids[0]);
    assert!(keys.all.len() == 1 && !keys.is_replacing() && !known.all.contains(&keys.all[0]));
    for &id in ids {
        assert_eq!(held(env, id), keys, "server {id}");
        assert_eq!(keys_of(env.dc(id / 10).wan[&id].keyring().unwrap()), keys, "server {id}");
        assert_eq!(ask(env, id, TrustRequest::Status).await, KeyReplacement::default());
    }
}

#[tokio::test(start_paused = true)]
async fn the_old_key_stays_for_a_voter_through_an_election_and_a_second_revocation() {
    let env = start(&[3], enroll).await;
    let (all, leader) = (env.ids(1), env.dc(1).leader().await);
    let others = Vec::from_iter(all.iter().copied().filter(|id| *id != leader));
    let (prompt, late) = ([leader, others[0]], others[1]);
    revoke(&env, leader, "a").await;
    renew(&env, &prompt).await;
    assert_eq!(waits_for(&env, leader).await, [format!("server-{late}")]);
    let first = held(&env, leader);
    assert_eq!((first.all.len(), &first.all[0]), (2, &Secret(OLD.into())));

    let listed = keyring(&env, KeyringVerb::List).await.unwrap();
    assert!(listed.contains(&OLD.to_owned()) && !listed.contains(&first.all[1].0.to_string()));
    let refusal = keyring(&env, KeyringVerb::Remove(OLD.to_owned())).await.unwrap_err();
    assert!(refusal.to_string().contains("replacing the gossip key"), "{refusal}");

    env.dc(1).servers[&leader].consensus().transfer_leadership(others[0]).await.unwrap();
    renew(&env, &prompt).await;
    assert_eq!(held(&env, others[0]), first);
    revoke(&env, leader, "b").await;
    renew(&env, &all).await;
    assert_replaced(&env, &all, &first).await;
    let refusal = keyring(&env, KeyringVerb::Install(OLD.to_owned())).await.unwrap_err();
    assert!(refusal.to_string().contains("a revoked node knows"), "{refusal}");
}

#[tokio::test(start_paused = true)]
async fn the_old_key_stays_until_the_backup_has_the_new_one() {
    let env = start(&[1], enroll).await;
    let known = held(&env, 11);
    crate::backups::report(&env.cluster(11)).await;
    revoke(&env, 11, "a").await;
    for _stage in ["install", "use"] {
        sleep(Duration::from_secs(5)).await;
        assert_eq!(waits_for(&env, 11).await, ["shelf"]);
        assert_eq!(held(&env, 11).revoked, known.all);
        crate::backups::report(&env.cluster(11)).await;
    }
    sleep(Duration::from_secs(5)).await;
    assert_replaced(&env, &[11], &known).await;
}

#[tokio::test(start_paused = true)]
async fn a_revocation_in_any_datacenter_replaces_the_key_of_all() {
    let env = start(&[1, 2], enroll_with_acls).await;
    let (all, leader) = ([11, 21, 22], env.dc(2).leader().await);
    let late = if leader == 21 { 22 } else { 21 };
    let known = held(&env, 11);
    revoke(&env, leader, "a").await;
    renew(&env, &[11, leader]).await;
    for id in [11, leader] {
        assert_eq!(waits_for(&env, id).await, [format!("server-{late}")]);
    }
    renew(&env, &all).await;
    assert_replaced(&env, &all, &known).await;

    let known = held(&env, 11);
    env.cut(1, 2);
    revoke(&env, 11, "a").await;
    renew(&env, &all).await;
    assert_eq!(waits_for(&env, 11).await, ["dc2"]);
    assert_eq!(held(&env, 11).all[0], known.all[0]);
    env.heal();
    for _ in 0..10 {
        renew(&env, &all).await;
        if !ask(&env, 11, TrustRequest::Status).await.is_running {
            break;
        }
    }
    assert_replaced(&env, &all, &known).await;
}

#[tokio::test(start_paused = true)]
async fn a_barred_key_is_a_row_of_its_own() {
    let env = start(&[1], enroll).await;
    let rows = || {
        let table = env.dc(1).servers[&11].trust();
        let hidden = table.revoked().filter(|it| it.node == "gossip:key").count();
        let row = table.get(&TrustRow::revoked_name(&authority::hash(OLD.as_bytes())));
        (hidden, matches!(**row.unwrap(), TrustRow::BarredGossipKey(_)))
    };
    revoke(&env, 11, "a").await;
    renew(&env, &[11]).await;
    assert_eq!(rows(), (0, true));
    revoke(&env, 11, "b").await;
    renew(&env, &[11]).await;
    assert_eq!(rows(), (0, true));
    assert!(keyring(&env, KeyringVerb::Install(OLD.to_owned())).await.is_err());
}
