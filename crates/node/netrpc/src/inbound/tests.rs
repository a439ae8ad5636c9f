//! Calls the methods of a real server in this process, with bodies that are written and read without the codec.

mod access;
mod catalog;
mod certificates;
mod recorded;

use std::net::{IpAddr, Ipv4Addr};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use futures::FutureExt as _;
use model::{DefaultPolicy, Error};
use rpc::Cluster;
use serde_json::{Value as Json, json};
use server::{BootstrapMode, Dependencies, Server};
use testkit::{FakeCluster, FakeResponse};

use super::{Config, Methods};
use crate::codec::tests::{from_json, to_json};
use crate::{Caller, HashicorpRelease};

/// The management token of the recordings.
const ROOT: &str = "00000000-0000-0000-0000-00000000aaaa";

const HERE: IpAddr = IpAddr::V4(Ipv4Addr::LOCALHOST);

fn caller() -> Caller {
    Caller::new(HERE, false)
}

fn config() -> Config {
    Config {
        datacenter: "dc1".into(),
        acl_datacenter: "dc1".into(),
        wait_default: Duration::from_secs(300),
        wait_max: Duration::from_secs(600),
        auto_encrypt: None,
        is_held: Arc::new(|| false),
        on_answer: Arc::new(|_| ()),
        release_of: Arc::new(|_| HashicorpRelease::Since1_0),
        datacenter_of: Arc::new(|_| Some("dc1".into())),
    }
}

struct Subject {
    methods: Arc<Methods>,
    cluster: Cluster,
    _server: Option<Server>,
}

impl Subject {
    fn fake(cluster: &FakeCluster, config: Config) -> Self {
        let cluster = cluster.cluster();
        Self { methods: Arc::new(Methods::new(cluster.clone(), config)), cluster, _server: None }
    }

    /// Starts a server with ACLs that deny by default.
    async fn start(config: Config) -> Self {
        let settings = server::Config {
            capacity: server::CapacityConfig::default(),
            datacenter: "dc1".to_owned(),
            node_name: "s1".to_owned(),
            advertise_address: HERE,
            advertise_address_wan: HERE,
            server_port: 8300,
            acl: server::Acl {
                datacenter: "dc1".to_owned(),
                default_policy: DefaultPolicy::Deny,
                master_token: ROOT.to_owned(),
                enforce_version_8: (config.release_of)(HERE) == HashicorpRelease::Since1_0,
                ..server::Acl::default()
            },
            backup: server::BackupConfig::default(),
            trust: server::TrustConfig {
                auto_encrypt: config.auto_encrypt.is_some(),
                domain: "consul".to_owned(),
                certificate_ttl: Duration::from_secs(72 * 3600),
                ..Default::default()
            },
            history: Default::default(),
            kv_replication: Vec::new(),
            autopilot: Default::default(),
            is_cleanup_explicit: false,
            voters: None,
            zone: String::new(),
            awaited_takeover: None,
            session_ttl_min: Duration::from_secs(10),
            rpc_hold_timeout: server::Config::RPC_HOLD_TIMEOUT,
            scratch_dir: std::env::temp_dir(),
            compress_threads: 1,
            in_place: None,
            is_dev: false,
            snapshot_execution: server::SnapshotExecution::InPlace,
            step_rows_max: server::Config::STEP_ROWS_MAX,
            level: rpc::FeatureLevel::NEWEST,
            seed: Some(32),
        };
        let log =
            consensus::Config { id: 1, address: settings.raft_address(), ..Default::default() };
        let dependencies = Dependencies {
            disk: Arc::new(consensus::MemoryDisk::new()),
            history_disk: None,
            transport: Arc::new(server::NoPeers),
            calls: Arc::new(rpc::DisconnectedClient),
            clock: Arc::new(server::SystemClock),
            gossip: None,
            wan: None,
        };
        let started =
            Box::pin(Server::start(settings, log, dependencies, BootstrapMode::Bootstrap));
        let server = started.await.unwrap();
        server.wait_for_leader(Duration::from_secs(60)).await.unwrap();
        let cluster = server.cluster();
        Self {
            methods: Arc::new(Methods::new(cluster.clone(), config)),
            cluster,
            _server: Some(server),
        }
    }

    async fn call_as(&self, token: &str, method: &str, mut request: Json) -> Result<Json, String> {
        request["Token"] = token.into();
        let response = self.methods.call(method, from_json(&request).into(), caller()).await?;
        Ok(to_json(&response))
    }

    async fn call(&self, method: &str, request: Json) -> Json {
        self.call_as(ROOT, method, request).await.unwrap()
    }

    /// Creates a token with these rules, and returns its secret.
    async fn token(&self, name: &str, rules: &str) -> String {
        self.call("ACL.PolicySet", json!({"Policy": {"Name": name, "Rules": rules}})).await;
        let token =
            self.call("ACL.TokenSet", json!({"ACLToken": {"Policies": [{"Name": name}]}})).await;
        token["SecretID"].as_str().unwrap().to_owned()
    }
}

/// Returns the values of a field in the elements of a list.
fn column(list: &Json, pointer: &str) -> Json {
    list.as_array().unwrap().iter().map(|row| row.pointer(pointer).unwrap().clone()).collect()
}

#[tokio::test]
async fn a_held_cluster_answers_only_pings() {
    let (cluster, is_held) = (FakeCluster::new(), Arc::new(AtomicBool::new(true)));
    let flag = Arc::clone(&is_held);
    let config = Config { is_held: Arc::new(move || flag.load(Ordering::Relaxed)), ..config() };
    let subject = Subject::fake(&cluster, config);
    for method in
        ["Health.ServiceNodes", "ACL.TokenList", "KVS.Apply", "Status.Leader", "AutoEncrypt.Sign"]
    {
        let result = subject.call_as(ROOT, method, json!({"AllowStale": true})).await;
        assert_eq!(result.unwrap_err(), "No cluster leader", "{method}");
    }
    assert_eq!(subject.call("Status.Ping", json!({})).await, json!({}));
    assert!(cluster.take_requests().is_empty());
    is_held.store(false, Ordering::Relaxed);
    assert_eq!(subject.call("Status.Leader", json!({})).await, json!(""));
}

#[tokio::test]
async fn only_the_answered_calls_of_clients_are_reported() {
    let (cluster, is_reported) = (FakeCluster::new(), Arc::new(AtomicBool::new(false)));
    let flag = Arc::clone(&is_reported);
    let on_answer = Arc::new(move |_: std::net::IpAddr| flag.store(true, Ordering::Relaxed));
    let subject = Subject::fake(&cluster, Config { on_answer, ..config() });
    let put = || json!({"Op": "set", "DirEnt": {"Key": "a"}});
    subject.call("Status.Leader", json!({})).await;
    let refusal = Error::NotServing(model::takeover::Phase::HandedBack);
    cluster.push_response(testkit::FakeResponse::Error(refusal));
    let refused = subject.call_as(ROOT, "KVS.Apply", put()).await;
    assert_eq!(refused.unwrap_err(), "No cluster leader");
    assert!(!is_reported.load(Ordering::Relaxed));
    cluster.push_response(testkit::FakeResponse::Write(model::CommandResponse::Applied(true)));
    subject.call("KVS.Apply", put()).await;
    assert!(is_reported.load(Ordering::Relaxed));
}

#[tokio::test]
async fn methods_of_the_mesh_and_calls_without_a_certificate_are_refused() {
    let cluster = FakeCluster::new();
    let subject = Subject::fake(&cluster, config());
    for method in [
        "ConfigEntry.ListAll",
        "Intention.List",
        "FederationState.List",
        "ConnectCA.SignIntermediate",
    ] {
        let error = subject.call_as(ROOT, method, json!({})).await.unwrap_err();
        assert_eq!(error, format!("rpc: can't find method {method}"));
    }
    assert!(
        subject
            .call_as(ROOT, "ConnectCA.Roots", json!({}))
            .await
            .unwrap_err()
            .contains("no service mesh")
    );
    let caller = Caller::new(HERE, true);
    for method in ["KVS.Get", "Status.Ping", "ConnectCA.Sign"] {
        let error =
            subject.methods.call(method, from_json(&json!({})).into(), caller.clone()).await;
        assert_eq!(error.unwrap_err(), format!("rpc: can't find method {method}"));
    }
    assert!(cluster.take_requests().is_empty());
}

#[tokio::test]
async fn agents_are_told_to_repeat_only_writes_that_changed_nothing() {
    let cluster = FakeCluster::new();
    let subject = Subject::fake(&cluster, config());
    let retry = "rate limit exceeded, try again later or against a different server: full";
    for (error, expected) in [
        (Error::NoLeader.into_remote(), "No cluster leader"),
        (Error::Busy("full".to_owned()), retry),
        (Error::Overloaded { retry_seconds: 2, cause: "full".to_owned() }, retry),
        (
            Error::OutcomeUnknown,
            "leadership lost while committing log; the outcome of this write is unknown",
        ),
    ] {
        cluster.push_response(FakeResponse::Error(error));
        let result =
            subject.call_as("", "KVS.Apply", json!({"Op": "set", "DirEnt": {"Key": "k"}})).await;
        assert_eq!(result.unwrap_err(), expected);
    }
}

#[tokio::test(start_paused = true)]
async fn a_blocking_query_waits_for_a_change_or_the_capped_time() {
    let subject = Subject::start(config()).await;
    let set = |value| {
        subject.call("KVS.Apply", json!({"Op": "set", "DirEnt": {"Key": "k", "Value": value}}))
    };
    set("1").await;
    let index = subject.call("KVS.Get", json!({"Key": "k"})).await["Index"].clone();
    for (asked, seconds) in [(0, 300.0), (2, 2.0), (9999, 600.0)] {
        let (started, wait) = (tokio::time::Instant::now(), asked * 1_000_000_000_i64);
        // As in Consul 1.22, a write of the same value wakes nothing.
        let query = subject
            .call("KVS.Get", json!({"Key": "k", "MinQueryIndex": index, "MaxQueryTime": wait}));
        assert_eq!(tokio::join!(query, set("1")).0["Index"], index);
        let waited = started.elapsed().as_secs_f64() / seconds;
        assert!((1.0..1.07).contains(&waited), "{asked}: {waited}");
    }
    let query = subject.call("KVS.Get", json!({"Key": "k", "MinQueryIndex": index}));
    assert_eq!(tokio::join!(query, set("2")).0["Entries"][0]["Value"], "2");
}

#[tokio::test]
async fn long_responses_wait_while_their_connection_takes_none() {
    let subject = Subject::start(config()).await;
    let entry = json!({"Key": "long", "Value": "x".repeat(400 << 10)});
    subject.call("KVS.Apply", json!({"Op": "set", "DirEnt": entry})).await;
    let operations = [
        json!({"KV": {"Verb": "set", "DirEnt": {"Key": "short"}}}),
        json!({"KV": {"Verb": "get", "DirEnt": {"Key": "long"}}}),
    ];
    let request = from_json(&json!({"Token": ROOT, "Ops": operations}));
    let stalled = caller();
    stalled.room.set_full(true);
    let mut waiting = ["KVS.List", "Txn.Apply"]
        .map(|method| subject.methods.call(method, request.clone().into(), stalled.clone()));
    // The write has its effect all the same, and other connections are served.
    while subject.call("KVS.List", json!({})).await["Entries"].as_array().unwrap().len() < 2 {
        assert!(waiting.iter_mut().all(|call| call.now_or_never().is_none()));
    }
    for call in &mut waiting {
        assert!(tokio::time::timeout(Duration::from_millis(50), call).await.is_err());
    }
    stalled.room.set_full(false);
    for response in futures::future::join_all(waiting).await {
        assert!(response.unwrap().len() > 400 << 10);
    }
}

#[tokio::test]
async fn errors_quote_only_the_start_of_a_long_request() {
    let subject = Subject::fake(&FakeCluster::new(), config());
    let verb = "\u{1f}é".repeat(10_000);
    let error = subject.call_as(ROOT, "KVS.Apply", json!({"Op": verb})).await.unwrap_err();
    assert!(error.starts_with("unknown KV verb") && error.len() < 5_000, "{}", error.len());
    let response = subject.call("Txn.Apply", json!({"Ops": [{"KV": {"Verb": verb}}]})).await;
    assert!((4_000..5_000).contains(&response["Errors"][0]["What"].as_str().unwrap().len()));
}

#[test]
fn the_futures_of_blocking_queries_are_small() {
    let subject = Subject::fake(&FakeCluster::new(), config());
    for method in [
        "KVS.Get",
        "KVS.List",
        "Health.ServiceNodes",
        "Catalog.ListServices",
        "Health.ChecksInState",
    ] {
        let size = size_of_val(&*subject.methods.call(method, Default::default(), caller()));
        assert!(size <= 1536, "{method}: {size}");
    }
}
