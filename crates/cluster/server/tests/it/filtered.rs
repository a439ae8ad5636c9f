//! The flag of responses that ACLs have filtered.

use model::{
    AclToken, CatalogNode, CatalogNodes, CatalogServices, Command, DefaultPolicy, KvKeys, KvList,
    KvOp, KvVerb, ReadRequest, SessionList, TxnRead,
};
use rpc::{Hop, ReadOptions, Request, Response, RpcClient as _, WriteOptions};

use crate::federation::{Federation, server_address};
use crate::servers::{address, peer};

/// Starts default-deny datacenters. The token `app` reads all nodes, and the keys below `app/`.
pub(crate) async fn start(sizes: &[u64]) -> Federation {
    let env = Federation::start_with(sizes, |config| {
        config.acl.datacenter = "dc1".to_owned();
        config.acl.master_token = "root".to_owned();
        config.acl.default_policy = DefaultPolicy::Deny;
    })
    .await;
    // The leader creates the master token and registers the servers.
    tokio::time::sleep(std::time::Duration::from_secs(2)).await;
    let rules = "key \"app/\" { policy = \"read\" }\nnode \"\" { policy = \"read\" }".into();
    let token = AclToken { id: "app".into(), kind: "client".into(), rules, ..AclToken::default() };
    let root = WriteOptions { token: "root".into(), ..WriteOptions::default() };
    env.cluster(11).write(Command::AclSet(Box::new(token)), root).await.unwrap();
    env
}

async fn is_filtered(env: &Federation, token: &str, read: ReadRequest) -> bool {
    let options =
        ReadOptions { token: token.into(), datacenter: "dc1".into(), ..ReadOptions::default() };
    let client = env.rpc_network.client(address(10));
    match client.call(&server_address(11), Hop::First, Request::Read(read, options)).await {
        Ok(Response::Read(result)) => result.meta.is_filtered,
        other => panic!("{other:?}"),
    }
}

#[tokio::test(start_paused = true)]
async fn lists_that_may_lack_results_are_flagged() {
    let env = start(&[1]).await;
    let tree =
        KvOp { verb: KvVerb::GetTree, key: "app/".into(), value: Default::default(), flags: 0 };
    let cases: [(ReadRequest, &[&str]); 9] = [
        (CatalogNodes.into(), &[""]),
        (CatalogServices.into(), &["", "app"]),
        (CatalogNode { node: peer(11).name.as_str().into() }.into(), &["", "app"]),
        (SessionList.into(), &[]),
        // There are no keys: the flag doesn't reveal whether hidden ones exist.
        (KvList { prefix: "app/".into() }.into(), &[""]),
        (KvKeys { prefix: "a".into(), separator: "".into() }.into(), &["", "app"]),
        (model::KvUsage { prefix: "app/".into(), limit: 9 }.into(), &[""]),
        (model::KvUsage { prefix: "".into(), limit: 9 }.into(), &["", "app"]),
        (TxnRead { ops: vec![tree] }.into(), &[""]),
    ];
    for (read, flagged) in cases {
        for token in ["", "app", "root"] {
            let found = is_filtered(&env, token, read.clone()).await;
            assert_eq!(found, flagged.contains(&token), "{read:?} with {token:?}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn the_flag_survives_forwarding() {
    let env = start(&[3, 1]).await;
    let follower = env.dc(1).follower().await;
    for cluster in [env.cluster(follower), env.client_agent(1), env.client_agent(2)] {
        let options = ReadOptions { datacenter: "dc1".into(), ..ReadOptions::default() };
        assert!(cluster.read(CatalogNodes, options).await.unwrap().meta.is_filtered);
    }
}
