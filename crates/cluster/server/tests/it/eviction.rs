//! Revoked nodes whose agents keep running, and the names that a join may take.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use authority::join_token::Invitation;
use authority::{PrivateKey, admission, application, revocation};
use gossip::Gossip;
use model::trust::{
    Application, ClusterSettings, Credential, Enrollment, NewJoinToken, TrustRequest, TrustResponse,
};
use model::{
    CatalogNode, Command, Error, Node, Operation, OperationResponse, Registration,
    RegistrationMode, Service, Text,
};
use rpc::{OperateOptions, ReadOptions, SaveOptions, WriteOptions};
use server::{BootstrapMode, TrustConfig};
use tokio::time::{Instant, sleep};

use crate::generations::PausedClock;
use crate::servers::{TestServers, peer, pool_address, server_config};

/// Longer than a sweep of the catalog, and than two state exchanges.
const LONG: Duration = Duration::from_secs(65);

/// The only server of a cluster with an authority.
pub(crate) struct Founded(pub(crate) TestServers);

impl Founded {
    pub(crate) async fn start() -> Self {
        let cluster = ClusterSettings {
            datacenter: "dc1".to_owned(),
            primary_datacenter: "dc1".to_owned(),
            management_token: admission::new_secret(),
            ..ClusterSettings::default()
        };
        let token = admission::new_secret();
        let node =
            Enrollment { node: peer(1).name, is_server: true, token, ..Enrollment::default() };
        let authority = authority::roots::rotate(None, 1_700_000_000_000).unwrap();
        let trust = TrustConfig {
            is_enrolled: true,
            domain: "consul".to_owned(),
            certificate_ttl: Duration::from_secs(3600),
            founding: Some(admission::found(&authority, &cluster, &node)),
            ..TrustConfig::default()
        };
        let mut env = TestServers::pool(1);
        env.clock = Arc::new(PausedClock(Instant::now()));
        let config = server::Config { trust, ..server_config(1) };
        env.run_with_config(config, 1, BootstrapMode::Bootstrap).await;
        env.wait_until("it is founded", || env.servers[&1].trust().cluster().is_some()).await;
        Self(env)
    }

    async fn ask(&self, request: TrustRequest) -> Result<TrustResponse, Error> {
        let operation = Operation::Trust(Box::new(request));
        match self.0.cluster(1).operate(operation, OperateOptions::default()).await? {
            OperationResponse::Trust(response) => Ok(*response),
            other => panic!("{other:?}"),
        }
    }

    async fn invite(&self) -> Invitation {
        let wanted = NewJoinToken { ttl: Duration::from_secs(3600), ..NewJoinToken::default() };
        let created = self.ask(TrustRequest::CreateJoinToken(wanted)).await.unwrap();
        let TrustResponse::JoinToken(_, text) = created else { panic!("{created:?}") };
        text.0.to_string().parse().unwrap()
    }

    async fn join(&self, name: &str, key: &PrivateKey) -> Result<(), Error> {
        self.join_with(&self.invite().await, name, key).await
    }

    async fn join_with(
        &self,
        token: &Invitation,
        name: &str,
        key: &PrivateKey,
    ) -> Result<(), Error> {
        let applicant = Application {
            gossip_keys: String::new(),
            node: name.to_owned(),
            is_server: false,
            public_key: key.public_key().into(),
            names: Vec::new(),
            credential: Credential::JoinToken(token.secret.clone()),
        };
        self.ask(TrustRequest::Apply(application::sign(&applicant, key).unwrap())).await.map(drop)
    }

    /// Starts the gossip of the agent `web` at 10.0.1.`host`. One of release 0.4.0 announces no key.
    async fn run_web(&self, host: u8, key: Option<&PrivateKey>) -> Gossip {
        let address = SocketAddr::from(([10, 0, 1, host], 8301));
        let mut config = gossip::Config::new("web", address, "lan:dc1");
        let tag = key.map(|it| revocation::tag("web", &authority::hash(&it.public_key())));
        let tags = [("role", "node"), ("dc", "dc1")].into_iter();
        let tags = tags.chain(tag.as_deref().map(|it| (revocation::TAG, it)));
        config.tags = tags.map(|(name, value)| (name.to_owned(), value.to_owned())).collect();
        let network = self.0.net.as_ref().unwrap().endpoint(address);
        let member = Gossip::start(config, network).await.unwrap();
        member.join(&[pool_address(1)], false).await;
        sleep(Duration::from_secs(5)).await;
        member
    }

    async fn register(&self, name: &str, mode: RegistrationMode) -> Result<(), Error> {
        let node = Node { name: name.into(), address: "10.0.1.1".into(), ..Node::default() };
        let service = Some(Service { id: "api".into(), name: "api".into(), ..Service::default() });
        let registration = Registration { node, service, mode, ..Registration::default() };
        let command = Command::Register(Box::new(registration));
        self.0.cluster(1).write(command, WriteOptions::default()).await.map(drop)
    }

    /// Returns the address of the node `web`, and the number of its services.
    async fn web(&self) -> Option<(Text, usize)> {
        let request = CatalogNode { node: "web".into() };
        let found = self.0.cluster(1).read(request, ReadOptions::default()).await.unwrap();
        found.response.map(|it| (it.node.address.clone(), it.services.len()))
    }

    async fn revoke_web(&self) {
        self.ask(TrustRequest::RevokeNode("web".to_owned())).await.unwrap();
    }
}

#[tokio::test(start_paused = true)]
async fn a_revoked_agent_that_keeps_running_loses_its_node_and_its_name() {
    for announces_key in [true, false] {
        let (cluster, key) = (Founded::start().await, PrivateKey::generate());
        cluster.join("web", &key).await.unwrap();
        let revoked = cluster.run_web(1, announces_key.then_some(&key)).await;
        cluster.register("web", RegistrationMode::SkipUnchanged).await.unwrap();
        assert_eq!(cluster.web().await, Some(("10.0.1.1".into(), 1)));

        cluster.revoke_web().await;
        assert_eq!(cluster.web().await, None);
        let late = cluster.register("web", RegistrationMode::SkipUnchanged).await.unwrap_err();
        assert!(late.to_string().contains("is revoked"), "{late}");
        revoked.join(&[pool_address(1)], false).await;
        sleep(LONG).await;
        assert_eq!(cluster.web().await, None);

        let key = PrivateKey::generate();
        cluster.join("web", &key).await.unwrap();
        let _successor = cluster.run_web(2, Some(&key)).await;
        sleep(LONG).await;
        assert_eq!(cluster.web().await, Some(("10.0.1.2".into(), 0)));
    }
}

#[tokio::test(start_paused = true)]
async fn the_leader_evicts_a_revoked_node_that_it_finds_but_no_external_one() {
    let (cluster, key) = (Founded::start().await, PrivateKey::generate());
    cluster.join("web", &key).await.unwrap();
    let _revoked = cluster.run_web(1, Some(&key)).await;
    let mut saved = cluster.0.cluster(1).save(SaveOptions::default()).await.unwrap();
    let mut archive = Vec::new();
    while let Some(piece) = saved.archive.next().await {
        archive.extend_from_slice(&piece.unwrap());
    }
    cluster.revoke_web().await;
    cluster.0.restore(1, archive).await.unwrap();
    sleep(Duration::from_secs(2)).await;
    assert_eq!(cluster.web().await, None);

    cluster.register("web", RegistrationMode::Write).await.unwrap();
    cluster.revoke_web().await;
    let refusal = cluster.join("WEB", &PrivateKey::generate()).await.unwrap_err();
    assert!(refusal.to_string().contains("external node"), "{refusal}");
    sleep(LONG).await;
    assert_eq!(cluster.web().await, Some(("10.0.1.1".into(), 1)));
}

#[tokio::test(start_paused = true)]
async fn of_concurrent_joins_with_one_key_one_is_admitted() {
    let (cluster, key) = (Founded::start().await, PrivateKey::generate());
    let joins = futures::future::join_all(["a", "b", "c"].map(|it| cluster.join(it, &key))).await;
    assert_eq!(joins.iter().filter(|it| it.is_ok()).count(), 1, "{joins:?}");
}

#[tokio::test(start_paused = true)]
async fn a_running_agent_that_the_cluster_has_forgotten_may_take_its_own_name() {
    let (cluster, key) = (Founded::start().await, PrivateKey::generate());
    let _agent = cluster.run_web(1, Some(&key)).await;
    let refusal = cluster.join("web", &PrivateKey::generate()).await.unwrap_err();
    assert!(refusal.to_string().contains("live node"), "{refusal}");
    cluster.join("web", &key).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn a_revocation_ends_the_join_token_of_the_node_unless_it_is_kept() {
    let cluster = Founded::start().await;
    let (token, other) = (cluster.invite().await, cluster.invite().await);
    let join = async |token, name| cluster.join_with(token, name, &PrivateKey::generate()).await;
    for name in ["web", "db", "cache"] {
        join(&token, name).await.unwrap();
    }
    cluster.ask(TrustRequest::RevokeNodeOnly("db".to_owned())).await.unwrap();
    join(&token, "db").await.unwrap();

    cluster.revoke_web().await;
    for name in ["web", "renamed"] {
        let refusal = join(&token, name).await.unwrap_err();
        assert!(refusal.to_string().contains("join token is unknown"), "{refusal}");
    }
    assert!(cluster.0.servers[&1].trust().node("cache").is_some());

    join(&other, "web").await.unwrap();
    cluster.ask(TrustRequest::RevokeNodeOnly("web".to_owned())).await.unwrap();
    cluster.revoke_web().await;
    assert_eq!(cluster.0.servers[&1].trust().join_tokens().count(), 0);
}

#[tokio::test(start_paused = true)]
async fn a_namesake_waits_until_the_member_has_left_or_has_been_gone_for_five_minutes() {
    for leaves in [false, true] {
        let (cluster, key) = (Founded::start().await, PrivateKey::generate());
        cluster.join("web", &key).await.unwrap();
        let member = cluster.run_web(1, Some(&key)).await;
        if leaves {
            member.leave().await;
        }
        member.shutdown().await;
        sleep(Duration::from_mins(4)).await;
        if !leaves {
            let refusal = cluster.join("WEB", &PrivateKey::generate()).await.unwrap_err();
            std::assert_matches!(refusal.kind(), Error::Unavailable(_), "{refusal}");
            sleep(Duration::from_mins(2)).await;
        }
        cluster.join("web", &PrivateKey::generate()).await.unwrap();
    }
}
