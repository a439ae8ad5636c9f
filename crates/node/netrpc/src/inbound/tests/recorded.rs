//! Replays the recorded calls, and compares the responses with those of HashiCorp's servers.

use model::{
    Command, DatacenterCoordinates, KeyringPool, KeyringVerb, NewEvent, Operation,
    OperationResponse, Peers, Registration, Text, Uuid,
};
use rpc::WriteOptions;
use testkit::ReceivedRequest;

use super::*;
use crate::codec::tests::{body, differences};
use crate::codec::{self, decode};
use crate::recordings::{Recording, read_release};

/// Values that differ between any two clusters.
const VOLATILE: [&str; 9] = [
    "Index",
    "CreateIndex",
    "ModifyIndex",
    "LastContact",
    "KnownLeader",
    "Hash",
    "CreateTime",
    "ExpirationTime",
    "ETag",
];

struct Replay {
    subject: Subject,
    calls: Vec<Recording>,
    /// The ids that their servers have made, and ours in their place.
    ids: Vec<(String, String)>,
    found: Vec<String>,
}

impl Replay {
    fn new(subject: Subject, release: &str) -> Self {
        Self { subject, calls: read_release(release, "calls"), ids: Vec::new(), found: Vec::new() }
    }

    fn recording(&self, name: &str) -> &Recording {
        self.calls.iter().find(|call| call.name() == name).unwrap()
    }

    fn response<T: codec::Value>(&self, name: &str) -> T {
        decode(&self.with_our_ids(&body(self.recording(name), "answered").1)).unwrap()
    }

    fn with_our_ids(&self, bytes: &[u8]) -> Vec<u8> {
        let mut bytes = bytes.to_vec();
        for (theirs, ours) in &self.ids {
            while let Some(at) = bytes.windows(36).position(|it| it == theirs.as_bytes()) {
                bytes[at..at + 36].copy_from_slice(ours.as_bytes());
            }
        }
        bytes
    }

    /// Makes a recorded call, and returns their response and ours. Errors must begin with their text.
    async fn send(&self, name: &str) -> (Json, Json) {
        let call = self.recording(name);
        let (method, request) = body(call, "asked");
        let result =
            self.subject.methods.call(&method, self.with_our_ids(&request).into(), caller()).await;
        // Later releases name the token in a denial, and a follower adds a prefix.
        let error = call.0["error"].as_str().unwrap().trim_start_matches("rpc error making call: ");
        match (error.split(": token with").next().unwrap(), result) {
            ("", Ok(ours)) => {
                (to_json(&self.with_our_ids(&body(call, "answered").1)), to_json(&ours))
            }
            (theirs, Err(ours)) if !theirs.is_empty() && ours.starts_with(theirs) => {
                Default::default()
            }
            (theirs, ours) => {
                panic!("{name}: expected {theirs:?}, found {:?}", ours.map(|it| to_json(&it)))
            }
        }
    }

    async fn compare_without(&mut self, name: &str, ignored: &[&str]) {
        let (mut theirs, mut ours) = self.send(name).await;
        // The order of checks is not specified, and differs between their releases.
        for response in [&mut theirs, &mut ours] {
            if let Some(Json::Array(checks)) = response.get_mut("HealthChecks") {
                checks.sort_by_key(|it| (it["Node"].to_string(), it["CheckID"].to_string()));
            }
        }
        self.found.extend(differences(name, &theirs, &ours, &[&VOLATILE, ignored].concat()));
    }

    /// Compares those of the calls that this release has.
    async fn compare(&mut self, names: &[&str]) {
        for name in names {
            if self.calls.iter().any(|call| call.name() == *name) {
                self.compare_without(name, &[]).await;
            }
        }
    }

    /// Makes a call that creates an object, whose id is at `pointer` in the response.
    async fn create(&mut self, name: &str, pointer: &str) {
        let (theirs, ours) = self.send(name).await;
        let id = |json: &Json| json.pointer(pointer).unwrap().as_str().unwrap().to_owned();
        self.ids.push((id(&theirs), id(&ours)));
        let theirs = self.with_our_ids(&body(self.recording(name), "answered").1);
        self.found.extend(differences(name, &to_json(&theirs), &ours, &VOLATILE));
    }

    async fn write(&self, command: Command) -> model::CommandResponse {
        let options = WriteOptions { token: ROOT.into(), ..WriteOptions::default() };
        self.subject.cluster.write(command, options).await.unwrap()
    }

    /// Gives our server the catalog and the keys that theirs had.
    async fn load(&self) {
        for info in self.response::<codec::catalog::NodeDump>("Internal.NodeDump").nodes {
            let node = Registration { node: info.node.into(), ..Registration::default() };
            let mut checks = Vec::from_iter(info.checks.into_iter().map(Arc::unwrap_or_clone));
            checks.iter_mut().for_each(|check| check.set_service_tags(&[]));
            for service in info.services.into_iter().map(Arc::unwrap_or_clone) {
                self.write(Command::Register(Box::new(Registration {
                    service: Some(service),
                    ..node.clone()
                })))
                .await;
            }
            self.write(Command::Register(Box::new(Registration { checks, ..node }))).await;
        }
        let listed = to_json(&body(self.recording("Coordinate.ListNodes"), "answered").1);
        if let Some(rows) = listed["Coordinates"].as_array().filter(|rows| !rows.is_empty()) {
            for row in rows {
                self.subject.call("Coordinate.Update", row.clone()).await;
            }
            // The leader writes them in batches.
            tokio::time::sleep(Duration::from_secs(11)).await;
        }
        for entry in self.response::<codec::kv::Entries>("KVS.List").entries.unwrap() {
            self.write(Command::Kv(
                codec::kv::DirEntry::from(&entry).into_op(&"set".into()).unwrap(),
            ))
            .await;
        }
    }

    async fn catalog_and_keys(&mut self) {
        self.load().await;
        self.compare(&[
            "Catalog.ListNodes",
            "Catalog.ListServices",
            "Catalog.ServiceNodes",
            "Catalog.ListNodes (No path to datacenter)",
            "Health.ChecksInState",
            "Health.ServiceChecks",
            "Health.ServiceNodes",
            "Internal.NodeDump",
            "Internal.NodeInfo",
            "Internal.ServiceDump",
            "Coordinate.ListNodes",
            "Coordinate.Node",
            "KVS.Get",
            "KVS.Get absent",
            "KVS.Get blocking",
            "KVS.List",
            "KVS.ListKeys",
            "KVS.Get (ACL not found)",
            "KVS.Get (No path to datacenter)",
            "Txn.Apply",
            "Txn.Read",
        ])
        .await;
        // Its response means nothing.
        self.send("KVS.Apply set").await;
        assert_eq!(
            self.subject.call("KVS.Get", json!({"Key": "up"})).await["Entries"][0]["Value"],
            "1"
        );
    }

    async fn sessions(&mut self) {
        self.create("Session.Apply create", "").await;
        self.compare(&[
            "Session.Get",
            "Session.List",
            "Session.NodeSessions",
            "Session.Renew",
            "KVS.Apply lock",
            "Session.Apply destroy",
            "Session.Renew absent",
        ])
        .await;
    }

    async fn queries(&mut self) {
        let theirs = self.response::<codec::query::Queries>("PreparedQuery.Get").queries.remove(0);
        let query = model::PreparedQuery { id: Uuid::nil(), ..(*theirs).clone() };
        let created =
            self.write(Command::QuerySet(Box::new(model::QuerySet { query, create: true }))).await;
        let model::CommandResponse::Id(id) = created else { panic!("{created:?}") };
        self.ids.push((theirs.id.to_string(), id.to_string()));
        self.compare(&[
            "PreparedQuery.Get",
            "PreparedQuery.List",
            "PreparedQuery.Explain",
            "PreparedQuery.Execute (Query not found)",
        ])
        .await;
        self.create("PreparedQuery.Apply create", "").await;
        // Theirs has failed over to a second datacenter.
        self.compare_without("PreparedQuery.Execute", &["Datacenter", "Failovers", "Nodes"]).await;
    }

    async fn registrations(&mut self) {
        self.compare(&[
            "Catalog.Register",
            "Catalog.Register service",
            "Catalog.Register service check",
            "Coordinate.Update",
            "Catalog.Deregister",
        ])
        .await;
        let node = self.subject.call("Catalog.NodeServiceList", json!({"Node": "c1"})).await;
        assert_eq!(column(&node["NodeServices"]["Services"], "/ID"), json!(["web"]));
        let checks = self.subject.call("Health.ChecksInState", json!({"State": "critical"})).await;
        assert_eq!(column(&checks["HealthChecks"], "/CheckID"), json!(["service:web"]));
    }
}

#[tokio::test(start_paused = true)]
async fn calls_of_1_7_3_get_its_responses() {
    assert_eq!(Box::pin(replay_with_policies("1.7.3")).await.found, [""; 0]);
}

#[tokio::test(start_paused = true)]
async fn calls_of_1_14_get_its_responses() {
    let mut replay = Box::pin(replay_with_policies("1.14")).await;
    replay.compare(&["ACL.AuthMethodSet", "ACL.AuthMethodRead", "ACL.AuthMethodList"]).await;
    replay.create("ACL.BindingRuleSet", "/ID").await;
    replay
        .compare(&[
            "ACL.BindingRuleRead",
            "ACL.BindingRuleList",
            "ACL.Login (Permission denied)",
            "Internal.KeyringOperation (Permission denied)",
        ])
        .await;
    // Our description also names the subject.
    replay.compare_without("ACL.Login", &["AccessorID", "SecretID", "Description"]).await;
    assert_eq!(replay.found, [""; 0]);

    // Their clients fail to decode anything but a boolean here.
    let rule = replay.response::<codec::acl_login::Rule>("ACL.BindingRuleSet").row.id;
    for (method, request) in [
        ("ACL.BindingRuleDelete", json!({"BindingRuleID": rule.to_string()})),
        ("ACL.AuthMethodDelete", json!({"AuthMethodName": "jwt"})),
    ] {
        assert_eq!(replay.subject.call(method, request).await, true, "{method}");
    }
}

/// Replays the calls that all releases with policies have.
async fn replay_with_policies(release: &str) -> Replay {
    let mut replay = Replay::new(Subject::start(config()).await, release);
    replay.compare(&["ACL.RoleList", "ACL.TokenRead absent", "ACL.ReplicationStatus"]).await;
    replay.create("ACL.PolicySet", "/ID").await;
    replay.create("ACL.RoleSet", "/ID").await;
    replay.create("ACL.TokenSet", "/AccessorID").await;
    replay.compare(&["ACL.RoleResolve", "KVS.Apply set (Permission denied)"]).await;
    // The built-in policy has more kinds of resource here.
    for name in ["ACL.PolicyResolve", "ACL.PolicyBatchRead"] {
        replay.compare_without(name, &["Rules"]).await;
    }
    replay.create("ACL.TokenRead", "/Token/AccessorID").await;
    // In 1.14, the first management token has another description, and no legacy type.
    let renamed = [
        r#"Description: expected "Initial Management Token", found "Master Token""#,
        r#"ACL.TokenRead.Token.Type: expected "", found "management""#,
    ];
    for (name, list, key) in [
        ("ACL.TokenList", "Tokens", "AccessorID"),
        ("ACL.TokenBatchRead", "Tokens", "AccessorID"),
        ("ACL.PolicyList", "Policies", "ID"),
    ] {
        let (theirs, ours) = replay.send(name).await;
        for theirs in theirs[list].as_array().unwrap() {
            let ours =
                ours[list].as_array().unwrap().iter().find(|it| it[key] == theirs[key]).unwrap();
            // Our anonymous token is a legacy one.
            replay.found.extend(differences(
                name,
                theirs,
                ours,
                &[&VOLATILE[..], &["Type"]].concat(),
            ));
        }
    }
    replay.found.retain(|it| !renamed.iter().any(|known| it.ends_with(known)));
    replay.catalog_and_keys().await;
    replay.compare(&["Catalog.NodeServices"]).await;
    replay.sessions().await;
    replay.queries().await;
    replay.registrations().await;
    replay
}

#[tokio::test(start_paused = true)]
async fn calls_of_0_7_1_get_its_responses() {
    let config = Config { release_of: Arc::new(|_| HashicorpRelease::Before1_0), ..config() };
    let mut replay = Replay::new(Subject::start(config).await, "0.7.1");
    replay
        .compare(&[
            "ACL.Apply set",
            "ACL.Get",
            "ACL.List",
            "ACL.ReplicationStatus",
            "KVS.Apply set (Permission denied)",
        ])
        .await;
    replay.compare_without("ACL.GetPolicy", &["ID"]).await;
    replay.catalog_and_keys().await;
    replay.compare(&["Health.NodeChecks"]).await;
    replay.sessions().await;
    replay.queries().await;
    replay.registrations().await;
    assert_eq!(replay.found, [""; 0]);
}

/// These need gossip or more servers, so the cluster is a fake that has what theirs has answered.
#[tokio::test]
async fn recorded_operations_reach_the_cluster() {
    let cluster = FakeCluster::new();
    let mut replay = Replay::new(Subject::fake(&cluster, config()), "1.7.3");
    let servers = replay
        .response::<codec::operator::RaftConfiguration>("Operator.RaftGetConfiguration")
        .servers;
    let health = replay.response::<codec::operator::ClusterHealth>("Operator.ServerHealth").servers;
    let pools: Vec<KeyringPool> = replay
        .response::<codec::operator::KeyringResponses>("Internal.KeyringOperation list")
        .pools;
    let maps: Vec<codec::coordinate::DatacenterMap> = replay.response("Coordinate.ListDatacenters");
    let lists = maps
        .into_iter()
        .map(|it| DatacenterCoordinates { datacenter: it.datacenter, coordinates: it.coordinates });
    let event = NewEvent {
        name: "deploy".into(),
        payload: "v2".into(),
        id: "7954589c-ad61-a5f9-718e-11a1e3c3bfab".parse().ok(),
        ..NewEvent::default()
    };
    let keyring = |verb| Operation::PoolKeyring { wan: false, verb };
    for (name, operation, response) in [
        (
            "Internal.EventFire",
            Operation::FireEvent(Box::new(event)),
            OperationResponse::Fired(Uuid::nil()),
        ),
        (
            "Internal.KeyringOperation list",
            keyring(KeyringVerb::List),
            OperationResponse::Keyring(pools.clone()),
        ),
        (
            "Internal.KeyringOperation install",
            keyring(KeyringVerb::Install("EBESExQVFhcYGRobHB0eHw==".to_owned())),
            OperationResponse::Keyring(pools),
        ),
        (
            "Catalog.ListDatacenters",
            Operation::Datacenters,
            OperationResponse::Datacenters(["dc1", "dc2"].map(Text::from).into()),
        ),
        (
            "Coordinate.ListDatacenters",
            Operation::DatacenterCoordinates,
            OperationResponse::DatacenterCoordinates(lists.collect()),
        ),
        (
            "Operator.RaftGetConfiguration",
            Operation::RaftConfiguration,
            OperationResponse::RaftConfiguration(model::RaftConfiguration {
                servers: servers.into_iter().map(Into::into).collect(),
                index: 1,
            }),
        ),
        (
            "Operator.ServerHealth",
            Operation::AutopilotHealth,
            OperationResponse::AutopilotHealth(model::ClusterHealth {
                servers: health.into_iter().map(Into::into).collect(),
            }),
        ),
    ] {
        cluster.push_response(FakeResponse::Operate(response));
        replay.compare_without(name, &["StableSince"]).await;
        let [ReceivedRequest::Operate(received, _)] = &cluster.take_requests()[..] else {
            panic!("{name}")
        };
        assert_eq!(*received, operation);
    }
    let servers = ["127.0.0.11:8300", "127.0.0.12:8300"].map(str::to_owned);
    let peers = Peers { leader: servers[0].clone(), servers: servers.into(), ids: Vec::new() };
    for name in ["Status.Leader", "Status.Peers"] {
        cluster.push_response(FakeResponse::Operate(OperationResponse::Peers(peers.clone())));
        replay.compare(&[name]).await;
    }
    assert_eq!(replay.found, [""; 0]);
}
