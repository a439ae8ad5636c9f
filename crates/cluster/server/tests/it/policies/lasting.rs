//! A cluster that the secrets of `consul setup secrets` have founded: its admin token, and its lasting join tokens.

use std::time::Duration;

use authority::join_token::{self, Invitation};
use authority::secrets::{self, Order, Secrets};
use authority::{PrivateKey, admission, application};
use model::trust::{
    Application, Credential, Enrollment, Issued, JoinRole, JoinToken, NewJoinToken, TrustRequest,
    TrustResponse,
};
use model::{AclOp, Error, Secret, TokenId, TokenList, TokenSelf, operation};
use rpc::{Consistency, OperateOptions, ReadOptions};
use server::{BootstrapMode, RebuildOptions, RebuildSource, TrustConfig};

use super::restores::save;
use super::{Caller, settings};
use crate::servers::{TestServers, peer, server_config};
use crate::setup::{SingleServer, config, stream};

const NOW: u64 = 1_700_000_000_000;

/// Returns new secrets, and the settings with which a server founds their cluster.
fn founding() -> (Secrets, TrustConfig) {
    let order = Order {
        datacenter: "dc1".to_owned(),
        domain: "consul".to_owned(),
        addresses: vec!["consul.internal".to_owned()],
        server_port: 8300,
        recipients: Vec::new(),
        now_ms: NOW,
        founds_for: Duration::from_secs(60),
    };
    let secrets = Secrets::generate(&order).unwrap();
    let first = Enrollment {
        node: peer(1).name,
        is_server: true,
        token: admission::new_secret(),
        enrolled_ms: NOW,
        ..Enrollment::default()
    };
    let founded = secrets::found(&secrets.server, first, 8300, Secret::default()).unwrap();
    let trust = TrustConfig {
        domain: "consul".to_owned(),
        certificate_ttl: Duration::from_secs(3600),
        founding: Some(founded.change),
        ..TrustConfig::default()
    };
    (secrets, trust)
}

/// Starts the only server of such a cluster. The caller has the token "root" of its configuration.
async fn start() -> (TestServers, Secrets, Caller) {
    let (secrets, trust) = founding();
    let trust = TrustConfig { is_enrolled: true, ..trust };
    let config = server::Config { acl: settings(), trust, ..server_config(1) };
    let mut env = TestServers::pool(1);
    Box::pin(env.run_with_config(config, 1, BootstrapMode::Bootstrap)).await;
    let root = Caller(env.cluster(env.leader().await), "root".into());
    (env, secrets, root)
}

async fn ask(caller: &Caller, request: TrustRequest) -> Result<TrustResponse, Error> {
    let options = OperateOptions { token: caller.1.clone(), ..OperateOptions::default() };
    Ok(*caller.0.operate(operation::Trust(Box::new(request)), options).await?)
}

async fn join(root: &Caller, token: &Invitation, node: &str) -> Result<Box<Issued>, Error> {
    let key = PrivateKey::generate();
    let applicant = Application {
        gossip_keys: String::new(),
        node: node.to_owned(),
        is_server: false,
        public_key: key.public_key().into(),
        names: Vec::new(),
        credential: Credential::JoinToken(token.secret.clone()),
    };
    match ask(root, TrustRequest::Apply(application::sign(&applicant, &key).unwrap())).await? {
        TrustResponse::Issued(issued) => Ok(issued),
        other => panic!("{other:?}"),
    }
}

#[tokio::test(start_paused = true)]
async fn concurrent_stale_reads_at_all_servers_find_the_one_admin_token() {
    let (secrets, trust) = founding();
    let mut env = TestServers::empty(1);
    for id in 1..=3 {
        let config = server::Config { acl: settings(), trust: trust.clone(), ..server_config(id) };
        Box::pin(env.run_with_config(config, id, BootstrapMode::Join)).await;
    }
    env.servers[&1].consensus().bootstrap((1..=3).map(peer).collect()).await.unwrap();
    env.leader().await;
    let is_founded = || env.servers.values().all(|server| server.trust().cluster().is_some());
    env.wait_until("all have the founding", is_founded).await;
    let random = env.servers[&1].trust().cluster().unwrap().management_token.clone();

    let admin = &secrets.admin_token;
    let reads = [1, 2, 3].map(|id| {
        let cluster = env.cluster(id);
        let options = ReadOptions {
            token: admin.0.clone(),
            consistency: Consistency::Stale,
            ..ReadOptions::default()
        };
        async move { cluster.read(TokenSelf(admin.clone()), options).await }
    });
    let mut accessors = Vec::new();
    for read in futures::future::join_all(reads).await {
        accessors.push(read.unwrap().response.unwrap().0.details.accessor);
    }
    assert_eq!(accessors, [accessors[0]; 3]);
    assert_eq!(env.servers[&1].trust().cluster().unwrap().management_token, *admin);
    assert!(Caller(env.cluster(1), admin.0.clone()).may_write("a").await);
    assert!(!Caller(env.cluster(1), random.0).may_write("a").await);
}

#[tokio::test(start_paused = true)]
async fn an_admin_token_that_was_replaced_or_deleted_never_comes() {
    for (is_claimed, is_replaced) in [(false, false), (false, true), (true, false), (true, true)] {
        let (env, secrets, root) = Box::pin(start()).await;
        let admin = Caller(root.0.clone(), secrets.admin_token.0);
        if is_claimed {
            assert!(admin.may_write("a").await);
        }
        if is_replaced {
            ask(&root, TrustRequest::ReplaceAdminToken).await.unwrap();
        } else {
            let first: TokenId =
                env.servers[&1].trust().cluster().unwrap().management_token.clone();
            let tokens = root.read(TokenList).await.unwrap();
            let token = tokens.iter().find(|token| token.secret == first).unwrap();
            root.apply(AclOp::TokenDelete(token.details.accessor)).await;
        }
        assert!(!admin.may_write("a").await, "{is_claimed}, {is_replaced}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_rebuild_has_the_admin_token_and_the_join_tokens_and_a_clone_neither() {
    let (_env, secrets, root) = Box::pin(start()).await;
    let before = save(&root).await;
    assert!(Caller(root.0.clone(), secrets.admin_token.0.clone()).may_write("a").await);
    let after = save(&root).await;
    for archive in [before, after] {
        for is_clone in [false, true] {
            let own = server::Config { acl: settings(), seed: Some(8), ..config("two") };
            let new = Box::pin(SingleServer::start(own)).await;
            let options = RebuildOptions { is_clone, ..RebuildOptions::default() };
            let source = RebuildSource::Archive(stream(archive.clone()), 0);
            new.server.rebuild(options, source).await.unwrap();
            let admin = Caller(new.cluster.clone(), secrets.admin_token.0.clone());
            assert_eq!(admin.may_write("a").await, !is_clone);
            let lasting = new.server.trust().join_tokens().filter(|token| token.is_lasting).count();
            assert_eq!(lasting, if is_clone { 0 } else { 2 });
        }
    }
}

#[tokio::test(start_paused = true)]
async fn the_revocation_of_a_node_with_a_lasting_token_needs_a_choice() {
    let (env, secrets, root) = Box::pin(start()).await;
    for node in ["web", "db"] {
        let member = join(&root, &secrets.client, node).await.unwrap().membership.unwrap();
        assert!(member.cluster.admin_token_hash.is_empty());
    }
    let refusal = ask(&root, TrustRequest::RevokeNode("web".to_owned())).await.unwrap_err();
    assert!(refusal.to_string().contains("-revoke-join-token"), "{refusal}");
    assert!(env.servers[&1].trust().node("web").is_some());

    ask(&root, TrustRequest::RevokeNodeOnly("web".to_owned())).await.unwrap();
    join(&root, &secrets.client, "cache").await.unwrap();
    ask(&root, TrustRequest::RevokeNodeAndToken("db".to_owned())).await.unwrap();
    let refusal = join(&root, &secrets.client, "late").await.unwrap_err();
    assert!(refusal.to_string().contains("join token is unknown"), "{refusal}");
}

#[tokio::test(start_paused = true)]
async fn a_running_cluster_makes_lasting_tokens_with_its_present_addresses() {
    let (env, secrets, root) = Box::pin(start()).await;
    let provider = "provider=gce tag_value=consul";
    let addresses = vec!["new.internal".to_owned(), provider.to_owned()];
    ask(&root, TrustRequest::SetJoinAddresses(addresses.clone())).await.unwrap();
    let read = ask(&root, TrustRequest::JoinAddresses).await.unwrap();
    assert_eq!(read, TrustResponse::JoinAddresses(addresses));

    let lasting =
        NewJoinToken { ttl: NewJoinToken::UNLIMITED, is_lasting: true, ..NewJoinToken::default() };
    let created = ask(&root, TrustRequest::CreateJoinToken(lasting.clone())).await.unwrap();
    let TrustResponse::JoinToken(record, text) = created else { panic!("{created:?}") };
    let token: Invitation = text.0.to_string().parse().unwrap();
    assert_eq!(record, JoinToken::lasting(join_token::id(&token.secret), JoinRole::Client));
    assert_eq!(token.servers[..2], ["new.internal:8300", provider]);
    // It names the root that signs, so the holder of the first one can't pose as the cluster.
    let roots = env.servers[&1].trust().authority().unwrap().roots.clone();
    assert_eq!(token.root_hash, authority::hash(&roots.all[1].certificate));
    let said = token.lasting.as_ref().unwrap();
    assert_eq!((&said.first_root, &said.founding), (&secrets.client.root_hash, &None));
    join(&root, &token, "web").await.unwrap();

    for (wanted, cause) in [
        (NewJoinToken { is_lasting: false, ..lasting.clone() }, "the TTL must be"),
        (
            NewJoinToken { role: JoinRole::Datacenter("dc2".to_owned()), ..lasting },
            "can't be lasting",
        ),
    ] {
        let refusal = ask(&root, TrustRequest::CreateJoinToken(wanted)).await.unwrap_err();
        assert!(refusal.to_string().contains(cause), "{refusal}");
    }
}
