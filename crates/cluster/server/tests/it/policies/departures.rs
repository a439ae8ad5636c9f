//! The tokens of nodes that have joined: they expire after a departure, and a renewal replaces them.

use std::sync::Arc;
use std::time::Duration;

use authority::{PrivateKey, admission};
use gossip::Gossip;
use model::trust::{
    Application, ClusterSettings, Credential, Enrollment, TrustRequest, TrustResponse,
};
use model::{AclOp, Command, Token, TokenId, TokenList, operation};
use rpc::OperateOptions;
use server::{BootstrapMode, TrustConfig};
use tokio::time::{Instant, sleep};

use super::restores::{restore, save};
use super::{Caller, settings};
use crate::servers::{TestServers, pool_address, server_config};
use crate::summary::PausedClock;

const TTL: Duration = Duration::from_secs(300);

/// Long enough for gossip to notice a failure, and for the leader to act on it.
const NOTICED: Duration = Duration::from_secs(60);

const NAMES: [&str; 4] = ["alive", "gone", "back", "edited"];

/// Returns the settings of a server whose cluster has the nodes [`NAMES`], all with one key.
fn founder(key: &PrivateKey) -> server::Config {
    let cluster = ClusterSettings {
        datacenter: "dc1".to_owned(),
        primary_datacenter: "dc1".to_owned(),
        management_token: admission::new_secret(),
        ..ClusterSettings::default()
    };
    let node = |name: &str| Enrollment {
        node: name.to_owned(),
        key_hash: authority::hash(&key.public_key()),
        token: admission::new_secret(),
        ..Enrollment::default()
    };
    let authority = authority::roots::rotate(None, 1_700_000_000_000).unwrap();
    let own = Enrollment { is_server: true, key_hash: "own".into(), ..node("server-1") };
    let mut founding = admission::found(&authority, &cluster, &own);
    for name in NAMES {
        let change = admission::enroll(None, &node(name), &cluster);
        founding.rows.extend(change.rows);
        founding.new_tokens.extend(change.new_tokens);
    }
    let trust = TrustConfig {
        is_enrolled: true,
        domain: "consul".to_owned(),
        certificate_ttl: TTL,
        founding: Some(founding),
        departed_token_ttl: TTL,
        ..TrustConfig::default()
    };
    server::Config { acl: settings(), trust, ..server_config(1) }
}

async fn run(env: &mut TestServers, config: &server::Config) -> Caller {
    Box::pin(env.run_with_config(config.clone(), 1, BootstrapMode::Bootstrap)).await;
    Caller(env.cluster(env.leader().await), "root".into())
}

async fn client_agent(env: &TestServers, name: &str, id: u64) -> Gossip {
    let member = lone_agent(env, name, id).await;
    member.join(&[pool_address(1)], false).await;
    member
}

async fn lone_agent(env: &TestServers, name: &str, id: u64) -> Gossip {
    let mut config = gossip::Config::new(name.to_owned(), pool_address(id), "lan:dc1");
    (config.timing, config.seed) = (gossip::Timing::local(), id);
    let endpoint = env.net.as_ref().unwrap().endpoint(pool_address(id));
    let member = Gossip::start(config, endpoint).await.unwrap();
    let tags = [("role", "node"), ("dc", "dc1")].into_iter();
    member.set_tags(tags.map(|(tag, value)| (tag.to_owned(), value.to_owned())).collect()).unwrap();
    member
}

async fn token_of(root: &Caller, name: &str) -> Option<Token> {
    let tokens = root.read(TokenList).await.unwrap();
    let found = tokens.iter().find(|token| {
        token.details.privileges.node_identities.iter().any(|identity| identity.name == name)
    });
    found.map(|it| Token::clone(it))
}

async fn renew(root: &Caller, name: &str, key: &PrivateKey) -> TokenId {
    let application = Application {
        gossip_keys: String::new(),
        node: name.to_owned(),
        is_server: false,
        public_key: key.public_key().into(),
        names: Vec::new(),
        credential: Credential::Renewal(admission::new_secret()),
    };
    let request = TrustRequest::Apply(authority::application::sign(&application, key).unwrap());
    let response = root.0.operate(operation::Trust(Box::new(request)), OperateOptions::default());
    let TrustResponse::Issued(issued) = *response.await.unwrap() else { panic!("no certificate") };
    issued.membership.unwrap().token
}

#[tokio::test(start_paused = true)]
async fn only_unedited_tokens_of_departed_nodes_expire() {
    let (mut env, config) = (TestServers::pool(1), founder(&PrivateKey::generate()));
    env.clock = Arc::new(PausedClock(Instant::now()));
    let root = run(&mut env, &config).await;
    let mut members = Vec::new();
    for (id, name) in (2..).zip(NAMES) {
        members.push(client_agent(&env, name, id).await);
    }
    sleep(NOTICED).await;
    for member in members.drain(1..) {
        member.shutdown().await;
    }
    sleep(NOTICED).await;
    let edited = token_of(&root, "edited").await.unwrap();
    assert!(edited.details.expires_ms.is_some());
    root.apply(AclOp::TokenUpdate(Token { description: "mine".into(), ..edited })).await;
    let _back = client_agent(&env, "back", 9).await;
    sleep(NOTICED).await;
    assert!(token_of(&root, "gone").await.is_some());

    // The restarted server has never heard of the departed nodes.
    env.kill(1).await;
    let root = run(&mut env, &config).await;
    sleep(TTL).await;
    for name in NAMES {
        let expiry = token_of(&root, name).await.map(|it| it.details.expires_ms);
        assert_eq!(expiry, (name != "gone").then_some(None), "{name}");
    }
}

async fn absent_agents(root: &Caller) -> Vec<String> {
    let options = OperateOptions { token: root.1.clone(), ..OperateOptions::default() };
    let request = operation::Backup(Box::new(model::backup::Request::Status));
    let response = root.0.operate(request, options).await.unwrap();
    let model::backup::Response::Status(status) = *response else { panic!("no status") };
    status.absent_agents
}

#[tokio::test(start_paused = true)]
async fn a_restored_cluster_calls_its_agents_and_misses_those_that_were_running() {
    let (mut env, config) = (TestServers::pool(1), founder(&PrivateKey::generate()));
    env.clock = Arc::new(PausedClock(Instant::now()));
    let root = run(&mut env, &config).await;
    let mut members = Vec::new();
    for (id, name) in (2..).zip(NAMES) {
        members.push(client_agent(&env, name, id).await);
    }
    sleep(NOTICED).await;
    members.remove(1).shutdown().await;
    sleep(NOTICED).await;
    restore(&root, &save(&root).await, false).await;
    env.kill(1).await;
    for member in members {
        member.shutdown().await;
    }

    // Neither the server nor the agents know each other from gossip.
    let _alive = lone_agent(&env, "alive", 2).await;
    let root = run(&mut env, &config).await;
    sleep(3 * NOTICED).await;
    assert_eq!(absent_agents(&root).await, ["back", "edited"]);
    let _back = lone_agent(&env, "back", 4).await;
    sleep(2 * NOTICED).await;
    assert_eq!(absent_agents(&root).await, ["edited"]);
}

#[tokio::test(start_paused = true)]
async fn a_renewal_replaces_a_deleted_token_once_and_keeps_an_existing_one() {
    let (mut env, key) = (TestServers::pool(1), PrivateKey::generate());
    let root = run(&mut env, &founder(&key)).await;
    let first = token_of(&root, "alive").await.unwrap();
    assert_eq!(renew(&root, "alive", &key).await, first.secret);
    root.write(Command::Acl(Box::new(AclOp::TokenDelete(first.details.accessor)))).await.unwrap();
    let second = renew(&root, "alive", &key).await;
    assert_ne!(second, first.secret);
    assert_eq!(token_of(&root, "alive").await.unwrap().secret, second);
    assert_eq!(renew(&root, "alive", &key).await, second);
}

#[tokio::test(start_paused = true)]
async fn a_restore_revives_no_token_that_was_replaced() {
    let (mut env, key) = (TestServers::pool(1), PrivateKey::generate());
    let root = run(&mut env, &founder(&key)).await;
    let (archive, before) = (save(&root).await, root.read(TokenList).await.unwrap());
    let first = token_of(&root, "alive").await.unwrap();
    root.apply(AclOp::TokenDelete(first.details.accessor)).await;
    let second = renew(&root, "alive", &key).await;
    let options = OperateOptions { token: root.1.clone(), ..OperateOptions::default() };
    let replacement = operation::Trust(Box::new(TrustRequest::ReplaceAdminToken));
    let TrustResponse::Token(admin) = *root.0.operate(replacement, options).await.unwrap() else {
        panic!("no token")
    };
    assert_eq!(restore(&root, &archive, false).await, [""; 0]);
    let after = Caller(root.0.clone(), admin.0).read(TokenList).await.unwrap();
    assert_eq!(after.len(), before.len());
    assert_eq!(token_of(&root, "alive").await.unwrap().secret, second);
}
