use std::fs;
use std::net::TcpListener;
use std::sync::Arc;

use locks::Mutex;
use serde_json::{Value, json};

use crate::command::mock_agent::{MockAgent, MockResponse};
use crate::console::tests::{Output, consul};

const IDS: [&str; 2] =
    ["11111111-0000-0000-0000-000000000001", "11111111-0000-0000-0000-000000000002"];

/// The address of the server that has saved the default fixture.
const SAVED_BY: &str = "127.0.0.1:27134";

/// An old leader with one follower, and a new server.
struct World {
    /// The follower's port. The operator kills it once the plan is written.
    follower: Option<TcpListener>,
    address: String,
    plan: std::path::PathBuf,
    raft: Value,
    /// The leader's statistics from the kill on.
    raft_after_kill: Value,
    new_tags: Value,
    /// Empty if the new server can resolve no token.
    new_policy: &'static str,
    refuses_joins: bool,
    is_joined: bool,
    /// Whether the follower starts again at the join. The old leader then stays alive.
    restarts: bool,
    /// Whether the old leader leaves on request.
    leaves: bool,
    has_refused_leave: bool,
    new_findings: Value,
    /// The fixture with the state of both sides.
    snapshot: &'static str,
    /// The side whose token may not save snapshots, or `nodes` if the new one hides its members.
    narrow: &'static str,
    /// Whether the old token may join.
    may_join: bool,
    /// Whether the new server has restarted, and lists only itself.
    is_alone: bool,
    /// The role and the status of the other member of the new side.
    peer_role: &'static str,
    peer_status: u8,
    /// The old side's primary datacenter, and the state of its replication.
    primary: &'static str,
    replication: Value,
    datacenter: &'static str,
    /// The Raft ids of the new servers, and their leader's address.
    new_ids: [&'static str; 2],
    new_leader: &'static str,
    /// The address of the new server that is asked.
    new_address: &'static str,
    /// That of the other one, unless it is the old follower's.
    peer_address: Option<&'static str>,
}

fn raft(state: &str, peers: u8, committed: u8) -> Value {
    json!({"state": state, "term": "2", "num_peers": peers.to_string(), "commit_index": committed.to_string(), "applied_index": committed.to_string()})
}

impl World {
    fn answer(&mut self, node: &str, line: &str) -> MockResponse {
        if self.plan.exists() && !self.is_joined && self.follower.take().is_some() {
            self.raft = self.raft_after_kill.clone();
        }
        let member = |name: &str, tags: &Value, status: u8| json!({"Name": name, "Addr": "127.0.0.1", "Port": 1, "Tags": tags, "Status": status});
        let old = json!({"role": "consul", "raft_vsn": "3"});
        let body = match line.split('?').next().unwrap() {
            "GET /v1/agent/self" if node == "new" && self.new_policy.is_empty() => {
                return MockResponse::status(403, "Permission denied");
            }
            "GET /v1/status/leader" => json!(self.new_leader),
            "GET /v1/acl/replication" => self.replication.clone(),
            "GET /v1/agent/self" => {
                json!({"Config": {"NodeName": node, "Datacenter": self.datacenter, "PrimaryDatacenter": self.primary, "ACLDefaultPolicy": if node == "old" { "deny" } else { self.new_policy }}, "Stats": {"raft": self.raft}})
            }
            "POST /v1/internal/acl/authorize" => json!([{"Allow": self.may_join}, {"Allow": true}]),
            "GET /v1/operator/raft/configuration" if node == "new" => {
                let server = |name, id| json!({"ID": id, "Node": name, "Address": if name == "new" { self.new_address } else { self.peer_address.unwrap_or(&self.address) }, "Leader": name == "new", "Voter": true});
                json!({"Servers": [server("new", self.new_ids[0]), server("peer", self.new_ids[1])]})
            }
            "GET /v1/operator/raft/configuration" => json!({"Servers": [
                {"ID": IDS[0], "Node": "old", "Address": "127.0.0.1:1", "Leader": true, "Voter": true},
                {"ID": IDS[1], "Node": "follower", "Address": self.address, "Voter": true},
            ]}),
            "GET /v1/agent/members" if line.contains("wan") => json!([]),
            "GET /v1/agent/members" if node == "old" => json!([member("old", &old, 1)]),
            "GET /v1/agent/members" if self.narrow == "nodes" => json!([]),
            "GET /v1/agent/doctor" => self.new_findings.clone(),
            "GET /v1/agent/members" if self.is_joined && self.restarts => {
                self.follower.get_or_insert_with(|| TcpListener::bind(&self.address).unwrap());
                json!([member("old", &old, 1)])
            }
            "PUT /v1/agent/leave" if !self.leaves => {
                self.has_refused_leave = true;
                return MockResponse::status(404, "");
            }
            "GET /v1/agent/members" if self.is_joined && !self.leaves => {
                // The operator then kills it.
                self.leaves = self.has_refused_leave;
                json!([member("old", &old, 1)])
            }
            "GET /v1/agent/members" if self.is_joined => json!([member("old", &old, 4)]),
            "GET /v1/agent/members" if self.is_alone => json!([{"Name": "new", "Status": 1}]),
            "GET /v1/agent/members" => {
                json!([{"Name": "new", "Tags": self.new_tags, "Status": 1}, {"Name": "peer", "Tags": {"role": self.peer_role}, "Status": self.peer_status}])
            }
            "GET /v1/snapshot" if node == self.narrow => {
                return MockResponse::status(403, "Permission denied");
            }
            "GET /v1/snapshot" => {
                let folder = concat!(env!("CARGO_MANIFEST_DIR"), "/../../fixtures/snapshots");
                return MockResponse::ok(
                    fs::read(format!("{folder}/{}.snap", self.snapshot)).unwrap(),
                );
            }
            join if join.contains("/join/") && self.refuses_joins => {
                return MockResponse::status(500, "unreachable");
            }
            other => {
                self.is_joined |= other.contains("/join/");
                return MockResponse::ok("");
            }
        };
        MockResponse::ok(body.to_string())
    }
}

type Change = fn(&mut World);

struct Scene {
    dir: tempfile::TempDir,
    world: Arc<Mutex<World>>,
    old: MockAgent,
    new: MockAgent,
}

impl Scene {
    fn new(change: impl FnOnce(&mut World)) -> Self {
        // Other tests bind 127.0.0.1, and could take the port once it is closed.
        let (dir, follower) =
            (tempfile::tempdir().unwrap(), TcpListener::bind("127.0.0.77:0").unwrap());
        let mut world = World {
            address: follower.local_addr().unwrap().to_string(),
            follower: Some(follower),
            plan: dir.path().join("plan.json"),
            raft: raft("Leader", 1, 9),
            raft_after_kill: raft("Leader", 1, 9),
            new_tags: json!({"role": "consul"}),
            new_policy: "deny",
            refuses_joins: false,
            is_joined: false,
            restarts: false,
            leaves: true,
            has_refused_leave: false,
            new_findings: json!([]),
            snapshot: "full-0.7.1",
            narrow: "",
            may_join: true,
            is_alone: false,
            peer_role: "consul",
            peer_status: 1,
            primary: "dc1",
            replication: Value::Null,
            datacenter: "dc1",
            new_ids: ["a", "b"],
            new_address: SAVED_BY,
            peer_address: None,
            new_leader: "127.0.0.1:2",
        };
        change(&mut world);
        let world = Arc::new(Mutex::new(world));
        let [old, new] = ["old", "new"].map(|node| {
            let world = Arc::clone(&world);
            MockAgent::tcp(move |request| world.lock().answer(node, &request.line))
        });
        Self { dir, world, old, new }
    }

    fn run(&self, words: &[&str]) -> Output {
        let flags = [
            format!("-http-addr={}", self.new.address),
            format!("-dir={}", self.dir.path().display()),
        ];
        consul(&[&["migrate"], words, &[&flags[0], &flags[1]]].concat(), b"", &[])
    }

    fn takeover(&self, flags: &[&str]) -> Output {
        self.run(&[&["takeover", &format!("-from={}", self.old.address)], flags].concat())
    }

    /// Replaces a text in the plan.
    fn edit_plan(&self, from: &str, to: &str) {
        let plan = self.dir.path().join("plan.json");
        fs::write(&plan, fs::read_to_string(&plan).unwrap().replace(from, to)).unwrap();
    }

    /// Returns the requests that have changed the new server, without their last part.
    fn changes(&self) -> Vec<String> {
        let changes = self
            .new
            .request_lines()
            .into_iter()
            .filter_map(|it| Some(it.strip_prefix("PUT /v1/")?.to_owned()));
        changes.map(|it| it.split('/').take(2).collect::<Vec<_>>().join("/")).collect()
    }
}

#[test]
fn a_takeover_restores_before_it_joins_and_leaves_a_way_back() {
    let scene = Scene::new(|_| ());
    let printed = scene.takeover(&["-dry-run"]);
    assert!(printed.status == 0 && printed.stdout.contains("writes will pause"), "{printed:?}");
    assert_eq!((scene.changes(), scene.dir.path().read_dir().unwrap().count()), (vec![], 0));

    let stopped = scene.dir.path().join("stopped");
    let printed = scene.takeover(&[&format!("-stop-leader=touch {}", stopped.display())]);
    assert!(printed.status == 0 && printed.stdout.contains("are the same"), "{printed:?}");
    assert!(stopped.exists());
    assert_eq!(scene.changes(), ["snapshot", "agent/join", "agent/force-leave"]);

    let printed =
        scene.run(&["back", &format!("-snapshot={}/last.snap", scene.dir.path().display())]);
    assert_eq!(printed.status, 0, "{printed:?}");
    let folder =
        scene.dir.path().join("raft/snapshots").read_dir().unwrap().next().unwrap().unwrap();
    let meta: Value =
        serde_json::from_slice(&fs::read(folder.path().join("meta.json")).unwrap()).unwrap();
    assert_eq!(meta["ID"], folder.file_name().to_str().unwrap());
    let (term, database) =
        (meta["Term"].as_u64().unwrap(), fs::read(scene.dir.path().join("raft/raft.db")).unwrap());
    let stored = [&b"CurrentTerm"[..], &term.to_be_bytes()].concat();
    assert!(term > 1 << 40 && database.windows(stored.len()).any(|it| it == stored));
    assert_eq!(meta["Size"], fs::metadata(folder.path().join("state.bin")).unwrap().len());
    assert_eq!(
        meta["Configuration"]["Servers"][1],
        json!({"Suffrage": 0, "ID": IDS[0], "Address": "127.0.0.1:1"})
    );
}

#[test]
fn nothing_moves_without_a_verified_freeze() {
    let cases: [(Change, u8, &str); 13] = [
        (|it| it.narrow = "nodes", 1, "may not read the nodes"),
        (|it| it.peer_status = 4, 2, "peer on the new side doesn't run"),
        (|it| it.may_join = false, 2, "token lacks agent:write, which"),
        (
            |it| it.new_findings = json!([{"Severity": "warning", "Check": "acl", "Message": "they differ", "Remedy": ""}]),
            2,
            "on the new side, they differ",
        ),
        (|it| it.narrow = "old", 1, "management token of its cluster with -from-token-file"),
        (|it| it.narrow = "new", 1, "management token of its cluster with -token-file"),
        (|it| it.new_policy = "allow", 2, "deny on the old servers, and allow on the new"),
        (|it| it.raft = raft("Follower", 1, 9), 1, "is not the leader"),
        (|it| it.follower = None, 1, "no connection to follower"),
        (|it| it.new_tags["raft_vsn"] = "3".into(), 1, "names one of HashiCorp's servers"),
        (|it| it.new_tags["role"] = "node".into(), 1, "names a client agent"),
        (|it| it.raft_after_kill = raft("Follower", 1, 9), 1, "has lost its leadership"),
        (|it| it.raft_after_kill = raft("Leader", 0, 9), 1, "have left gracefully"),
    ];
    for (change, status, expected) in cases {
        let scene = Scene::new(change);
        let printed = scene.takeover(&[]);
        assert!(
            printed.status == status
                && [&printed.stdout, &printed.stderr].iter().any(|it| it.contains(expected)),
            "{printed:?}"
        );
        assert_eq!(scene.changes(), [""; 0]);
    }
}

#[test]
fn a_secondary_datacenter_needs_a_copy_of_the_tokens_and_a_restart() {
    let current = |kind, tokens| json!({"Running": true, "ReplicationType": kind, "ReplicatedIndex": 7, "ReplicatedTokenIndex": tokens});
    for (replication, status) in [
        (current("tokens", 7), 0),
        (current("legacy", 0), 0),
        (json!({"Running": true, "ReplicatedIndex": 7}), 0),
        (current("tokens", 0), 2),
        (current("policies", 0), 2),
        (json!({"Running": false}), 2),
    ] {
        let scene = Scene::new(|it| (it.primary, it.replication) = ("dc0", replication));
        let printed = scene.takeover(&[]);
        let expected = if status == 0 {
            "one at a time, with primary_datacenter = \"dc0\""
        } else {
            "no copy of the tokens"
        };
        assert!(printed.status == status && printed.stdout.contains(expected), "{printed:?}");
        assert_eq!(scene.changes().is_empty(), status != 0);
    }
    for primary in ["dc0", "dc1"] {
        let printed = Scene::new(|it| (it.primary, it.new_policy) = (primary, "")).takeover(&[]);
        let has_hint = printed.stderr.contains("Start them with primary_datacenter = \"dc1\"");
        assert_eq!((printed.status, has_hint), (1, primary == "dc0"), "{printed:?}");
    }
}

#[test]
fn losses_can_be_accepted_but_not_a_state_that_cannot_be_restored() {
    for (snapshot, status) in [("from-1.7.3", 0), ("edge/crash-unknown-type-99", 2)] {
        let scene = Scene::new(|it| it.snapshot = snapshot);
        let printed = scene.takeover(&[]);
        assert_eq!(printed.status, 2, "{printed:?}");
        assert_eq!(printed.stderr.contains("-accept-losses"), status == 0, "{printed:?}");
        let printed = scene.takeover(&["-accept-losses"]);
        assert_eq!(printed.status, status, "{printed:?}");
        assert_eq!(printed.stdout.contains("Now kill"), status == 0, "{printed:?}");
    }
}

#[test]
fn a_repetition_goes_on_unless_the_old_servers_have_written_since() {
    for (committed, expected) in [
        (9, "The takeover is complete"),
        (10, "Nothing has moved. Start any"),
        (0, "old doesn't confirm that nothing was written"),
    ] {
        let scene = Scene::new(|it| it.refuses_joins = true);
        let printed = scene.takeover(&[]);
        assert!(
            printed.status == 1 && printed.stdout.contains("The new servers have the state"),
            "{printed:?}"
        );
        let mut world = scene.world.lock();
        (world.refuses_joins, world.raft) = (false, raft("Candidate", 1, committed));
        drop(world);
        let printed = scene.takeover(&[]);
        assert!(printed.stdout.contains(expected), "{printed:?}");
        // Going on restores again, since sessions have expired meanwhile.
        let restores = scene.changes().iter().filter(|it| *it == "snapshot").count();
        assert_eq!(restores, if committed == 9 { 2 } else { 1 });
        assert_eq!(scene.world.lock().is_joined, committed == 9);
        if committed == 0 {
            assert_eq!((printed.status, scene.takeover(&["-dry-run"]).status), (2, 2));
            assert_eq!(scene.takeover(&["-accept-losses"]).status, 2);
            let printed = scene.takeover(&["-trust-snapshot"]);
            assert!(printed.status == 0 && printed.stderr.contains("is lost"), "{printed:?}");
        }
    }
}

#[test]
fn empty_servers_in_the_old_pool_do_not_keep_an_outdated_snapshot_valid() {
    let scene = Scene::new(|it| it.refuses_joins = true);
    assert_eq!(scene.takeover(&[]).status, 1);
    scene.edit_plan("Restored", "Saved");
    let mut world = scene.world.lock();
    (world.is_joined, world.raft) = (true, raft("Candidate", 1, 10));
    drop(world);
    let printed = scene.takeover(&[]);
    assert!(printed.stdout.contains("can begin again"), "{printed:?}");
    assert!(printed.status == 1 && !printed.stderr.contains("by hand"), "{printed:?}");
}

#[test]
fn there_is_no_way_back_from_servers_that_were_never_used() {
    let scene = Scene::new(|it| it.refuses_joins = true);
    assert_eq!(scene.takeover(&[]).status, 1);
    let is_refused = || scene.run(&["back"]).stderr.contains("the old ones have the last state");
    assert!(is_refused());
    scene.world.lock().is_joined = true;
    assert!(!is_refused());
    for (from, to) in [("Restored", "Saved"), ("Saved", "Checked")] {
        scene.edit_plan(from, to);
        assert!(is_refused(), "{to}");
        let snapshot = format!("-snapshot={}/last.snap", scene.dir.path().display());
        assert!(scene.run(&["back", &snapshot]).stderr.contains(SAVED_BY), "{to}");
    }
}

#[test]
fn a_repetition_never_restores_over_servers_that_may_be_in_use() {
    let cases: [(Change, u8, &str); 3] = [
        (|it| it.is_joined = true, 0, "can't be compared"),
        (|it| it.is_alone = true, 1, "still learning"),
        (|it| it.peer_role = "node", 1, "have the client peer"),
    ];
    for (change, status, expected) in cases {
        let scene = Scene::new(|it| it.refuses_joins = true);
        assert_eq!(scene.takeover(&[]).status, 1);
        change(&mut scene.world.lock());
        let printed = scene.takeover(&[]);
        assert_eq!(printed.status, status, "{printed:?}");
        assert!(printed.stderr.contains(expected), "{printed:?}");
        assert_eq!(printed.stderr.contains("Error"), status == 1, "{printed:?}");
        assert_eq!(scene.changes().iter().filter(|it| *it == "snapshot").count(), 1);
    }
}

#[test]
fn old_servers_that_run_beside_the_new_ones_are_never_a_success() {
    let scene = Scene::new(|_| ());
    assert_eq!(scene.takeover(&[]).status, 0);
    let address = scene.world.lock().address.clone();
    scene.edit_plan("Done", "Joined");
    let follower = TcpListener::bind(address).unwrap();
    let first = scene.takeover(&[]);
    drop(follower);
    for (printed, status) in [(first, 1), (scene.takeover(&[]), 2)] {
        assert!(
            printed.status == status && printed.stdout.contains("may have acknowledged writes"),
            "{printed:?}"
        );
        assert_eq!(printed.stdout.contains("repeat this command"), status == 1, "{printed:?}");
    }
}

#[test]
fn a_follower_that_restarts_ends_the_wait_for_the_old_servers() {
    let printed = Scene::new(|it| it.restarts = true).takeover(&[]);
    assert!(printed.status == 1 && printed.stderr.contains("run again: follower"), "{printed:?}");
    assert!(printed.stdout.contains("may have acknowledged writes"), "{printed:?}");
}

#[test]
fn the_operator_is_told_to_kill_a_leader_that_does_not_leave() {
    let printed = Scene::new(|it| it.leaves = false).takeover(&[]);
    assert!(printed.status == 0 && printed.stdout.contains("Now kill old (127"), "{printed:?}");
}

#[test]
fn an_old_server_that_runs_after_the_end_is_reported_and_bars_the_way_back() {
    let scene = Scene::new(|it| it.peer_address = Some("127.0.0.1:3"));
    assert_eq!(scene.takeover(&[]).status, 0);
    let _follower = TcpListener::bind(&scene.world.lock().address).unwrap();
    let printed = scene.takeover(&["-dry-run"]);
    assert!(printed.status == 2 && printed.stdout.contains("have run beside"), "{printed:?}");

    let peer = TcpListener::bind("127.0.0.77:0").unwrap();
    scene.world.lock().peer_address = Some(peer.local_addr().unwrap().to_string().leak());
    let snapshot = format!("-snapshot={}/last.snap", scene.dir.path().display());
    for printed in [scene.run(&["back"]), scene.run(&["back", &snapshot])] {
        assert!(
            printed.status == 1 && printed.stderr.contains("still run: follower"),
            "{printed:?}"
        );
        assert!(printed.stdout.is_empty() && !scene.dir.path().join("raft").exists());
    }
}

#[test]
fn the_way_back_does_not_freeze_hashicorps_servers() {
    let scene = Scene::new(|_| ());
    assert_eq!(scene.takeover(&[]).status, 0);
    let _follower = TcpListener::bind(&scene.world.lock().address).unwrap();
    let dir = format!("-dir={}", scene.dir.path().display());
    let printed =
        consul(&["migrate", "back", &dir, &format!("-http-addr={}", scene.old.address)], b"", &[]);
    assert!(printed.status == 1 && printed.stderr.contains("one of HashiCorp's"), "{printed:?}");
}

#[test]
fn there_is_no_way_back_from_an_empty_state() {
    let scene = Scene::new(|_| ());
    let empty =
        concat!("-snapshot=", env!("CARGO_MANIFEST_DIR"), "/../../fixtures/snapshots/empty.snap");
    let printed = scene.run(&["back", empty, &format!("-server={}@127.0.0.1:1", IDS[0])]);
    assert!(printed.status == 1 && printed.stderr.contains("would empty"), "{printed:?}");
    assert!(!scene.dir.path().join("raft").exists());
}

#[test]
fn the_directory_of_another_cluster_is_refused_and_left_alone() {
    let scene = Scene::new(|_| ());
    assert_eq!(scene.takeover(&[]).status, 0);
    let (plan, address) = {
        let world = scene.world.lock();
        (world.plan.clone(), world.address.clone())
    };
    let before = fs::read(&plan).unwrap();
    let is_refused = |printed: Output, why: &str| {
        assert!(printed.status == 1 && printed.stdout.is_empty(), "{printed:?}");
        assert!(printed.stderr.contains(why) && printed.stderr.contains("-dir"), "{printed:?}");
        assert_eq!(fs::read(&plan).unwrap(), before);
    };
    let other =
        MockAgent::tcp(|_| MockResponse::ok(r#"{"Servers": [{"ID": "c", "Node": "old"}]}"#));
    is_refused(
        scene.run(&["takeover", &format!("-from={}", other.address)]),
        "it began with -from=",
    );
    // Another spelling of the address names the same servers.
    let printed = scene.run(&["takeover", &format!("-from=http://{}", scene.old.address)]);
    assert!(printed.status == 0 && printed.stdout.contains("is complete"), "{printed:?}");

    let _peer = TcpListener::bind(address).unwrap();
    scene.world.lock().new_ids = ["c", "d"];
    is_refused(scene.run(&["back"]), "has made it");
    is_refused(scene.takeover(&[]), "has made it");
    is_refused(scene.run(&["back", "-snapshot=other.snap", "-datacenter=dc3"]), "are in dc3");
    scene.world.lock().datacenter = "dc2";
    for printed in [scene.takeover(&[]), scene.takeover(&["-dry-run"]), scene.run(&["back"])] {
        is_refused(printed, "the new servers are in dc2");
    }
}

#[test]
fn the_snapshot_of_another_cluster_needs_named_servers() {
    let scene = Scene::new(|it| it.new_address = "127.0.0.1:3");
    assert_eq!(scene.takeover(&[]).status, 0);
    let snapshot = format!("-snapshot={}/last.snap", scene.dir.path().display());
    let printed = scene.run(&["back", &snapshot]);
    assert!(printed.status == 1 && printed.stderr.contains(SAVED_BY), "{printed:?}");
    assert!(!scene.dir.path().join("raft").exists());
    let printed = scene.run(&["back", &snapshot, &format!("-server={}@127.0.0.1:1", IDS[0])]);
    assert!(printed.status == 0 && printed.stderr.contains("and was saved at 20"), "{printed:?}");
}

#[test]
fn the_way_back_to_servers_without_ids_is_written_for_0_7_1() {
    let scene = Scene::new(|_| ());
    assert_eq!(scene.takeover(&[]).status, 0);
    let snapshot = format!("-snapshot={}/last.snap", scene.dir.path().display());
    let back = |flags: &[&str]| scene.run(&[&["back", &snapshot], flags].concat());
    assert!(back(&[]).stdout.contains("for a current Consul."));
    assert!(back(&["-server=127.0.0.1:1"]).stderr.contains("for 0.7.1, add -for"));
    assert!(back(&["-server=127.0.0.1:1", "-for=0.7.1"]).stdout.contains("for Consul 0.7.1."));

    scene.edit_plan(IDS[0], "127.0.0.1:1");
    scene.edit_plan(IDS[1], &scene.world.lock().address);
    assert!(back(&[]).stdout.contains("0.7.1 would make them voters"));
    assert!(back(&["-for=current"]).stdout.contains("for a current Consul."));
}

#[test]
fn a_repeated_way_back_points_to_what_is_written() {
    let scene = Scene::new(|_| ());
    assert_eq!(scene.takeover(&[]).status, 0);
    let snapshot = format!("-snapshot={}/last.snap", scene.dir.path().display());
    assert!(scene.run(&["back"]).stderr.contains("snapshot save -stale"));
    scene.edit_plan("\"saved\": 9", "\"saved\": 9000");
    let printed = scene.run(&["back", &snapshot]);
    assert!(printed.status == 0 && printed.stderr.contains("before the takeover"), "{printed:?}");
    let printed = scene.run(&["back"]);
    assert!(printed.status == 1 && printed.stderr.contains("An earlier run"), "{printed:?}");

    // The old servers run again, and are taken over once more.
    let mut world = scene.world.lock();
    fs::remove_file(&world.plan).unwrap();
    (world.is_joined, world.follower) = (false, Some(TcpListener::bind(&world.address).unwrap()));
    drop(world);
    assert_eq!(scene.takeover(&[]).status, 0);
    assert!(!scene.dir.path().join("raft").exists());
}

#[test]
fn a_refusal_by_the_new_server_names_its_cause() {
    for (leader, expected) in [("", "have no leader"), ("127.0.0.1:2", "with -token-file")] {
        let printed = Scene::new(|it| (it.new_policy, it.new_leader) = ("", leader)).takeover(&[]);
        assert!(printed.status == 1 && printed.stderr.contains(expected), "{printed:?}");
    }
}

#[test]
fn a_dry_run_does_not_touch_the_plan_of_a_running_command() {
    let scene = Scene::new(|it| it.refuses_joins = true);
    assert_eq!(scene.takeover(&[]).status, 1);
    scene.world.lock().raft = raft("Candidate", 1, 10);
    let _running = super::journal::Journal(scene.dir.path().to_owned()).lock();
    let printed = scene.takeover(&["-dry-run"]);
    assert!(printed.stderr.contains("another command is using"), "{printed:?}");
    assert!(printed.stdout.contains("The new servers have the state"), "{printed:?}");
}

#[test]
fn only_a_refused_token_is_answered_with_its_flag() {
    for (status, has_hint) in [(403, true), (500, false)] {
        let leader = MockAgent::tcp(move |_| MockResponse::status(status, "not at port 8403"));
        let from = format!("-from={}", leader.address);
        let printed = Scene::new(|_| ()).run(&["takeover", &from, "-dry-run"]);
        assert_eq!(printed.stderr.contains("-from-token-file"), has_hint, "{printed:?}");
    }
}
