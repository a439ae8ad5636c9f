//! The commands against mocks of both sides. The crate `takeover` enumerates the interruptions.

use std::fs;
use std::net::{Ipv4Addr, SocketAddr, TcpListener};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use locks::Mutex;
use serde_json::{Value, json};
use takeover::ticket::Ticket;

use crate::testing::mock_agent::{MockAgent, MockResponse, ReceivedRequest};
use crate::testing::{Output, consul};

/// The old servers, of which the first leads, and the server on a new machine.
const OLD: [&str; 3] = ["s1", "s2", "s3"];
const NEW: &str = "empty-server";

const FIXTURES: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../../fixtures/snapshots");

/// The address of the server that has saved the old servers' state.
const SAVED_BY: &str = "127.0.0.1:27134";

fn id(at: usize) -> String {
    format!("11111111-0000-0000-0000-00000000000{at}")
}

/// The machine of an old server. Its file `program` says what runs there.
struct Host {
    dir: PathBuf,
    address: SocketAddr,
    port: Option<TcpListener>,
    staged_term: u64,
    is_released: bool,
}

impl Host {
    fn has_ours(&self) -> bool {
        self.dir.join("program").read_link().is_ok_and(|it| it == Path::new("ours"))
    }

    fn listen(&mut self) {
        let port = self.port.get_or_insert_with(|| TcpListener::bind(self.address).unwrap());
        port.set_nonblocking(true).unwrap();
    }
}

struct World {
    hosts: Vec<Host>,
    is_in_place: bool,
    datacenter: &'static str,
    /// The old leader's statistics, and what changes in them when the operator kills its followers.
    raft: Value,
    after_kill: Value,
    /// How often it was asked for them while the new servers waited. The operator acts at the second time.
    looks: usize,
    entry: Value,
    is_joined: bool,
    /// Whether HashiCorp's servers need a majority for their configuration and their statistics.
    needs_quorum: bool,
    /// Whether our servers refuse the token.
    is_expired: bool,
    /// The start of a request that takes effect, and is then answered with an error, which ends the command.
    interrupts_at: &'static str,
    /// What has changed our servers, and their saves of a state that is handed back.
    events: Vec<String>,
}

impl World {
    fn answer(&mut self, node: &str, request: &ReceivedRequest) -> MockResponse {
        for host in &mut self.hosts {
            if host.is_released && !host.has_ours() {
                host.is_released = false;
                host.listen();
            }
            while host.port.as_ref().is_some_and(|it| it.accept().is_ok()) {}
        }
        let at = OLD.iter().position(|it| *it == node);
        if at.is_some_and(|at| self.hosts[at].port.is_none()) {
            return MockResponse::status(502, "stopped");
        }
        let is_ours = at.is_none_or(|at| self.hosts[at].has_ours());
        if is_ours && self.is_expired {
            return MockResponse::status(403, "ACL not found");
        }
        if !is_ours && let Some(response) = self.answer_without_leader(&request.line) {
            return response;
        }
        let own = is_ours.then(|| self.answer_as_ours(at, request)).flatten();
        let response = own.unwrap_or_else(|| self.answer_as_any(node, is_ours, &request.line));
        if !self.interrupts_at.is_empty() && request.line.starts_with(self.interrupts_at) {
            self.interrupts_at = "";
            return MockResponse::status(400, "interrupted");
        }
        response
    }

    fn answer_without_leader(&self, line: &str) -> Option<MockResponse> {
        let running = self.hosts.iter().filter(|it| !it.has_ours() && it.port.is_some()).count();
        if !self.needs_quorum || running >= 2 {
            return None;
        }
        let member = |(host, name): (&Host, &str)| {
            let tags = json!({"role": "consul", "port": host.address.port().to_string()});
            json!({"Name": name, "Addr": host.address.ip(), "Port": 1, "Status": 1, "Tags": tags})
        };
        let body: Value = match line.split('?').next()? {
            "GET /v1/operator/raft/configuration" => {
                return Some(MockResponse::status(500, "No cluster leader"));
            }
            "GET /v1/agent/self" => return Some(MockResponse::status(403, "ACL not found")),
            "GET /v1/status/leader" => json!(""),
            "GET /v1/status/peers" => self.hosts.iter().map(|it| it.address.to_string()).collect(),
            "GET /v1/agent/members" => self.hosts.iter().zip(OLD).map(member).collect(),
            _ => return None,
        };
        Some(MockResponse::ok(body.to_string()))
    }

    fn raise_index(&mut self) {
        self.entry["ModifyIndex"] = (self.entry["ModifyIndex"].as_u64().unwrap() + 1).into();
    }

    fn answer_as_ours(
        &mut self,
        at: Option<usize>,
        request: &ReceivedRequest,
    ) -> Option<MockResponse> {
        let (path, query) = request.line.split_once('?').unwrap_or((&request.line, ""));
        let number =
            |name: &str| query.split('&').find_map(|it| it.strip_prefix(name)?.parse::<u64>().ok());
        let running = self.hosts.iter().filter(|it| it.has_ours() && it.port.is_some()).count();
        let has_leader = !self.is_in_place || running >= 2;
        let body = match path {
            "GET /v1/operator/takeover" => {
                if let Some(at) = at.filter(|_| self.entry["ModifyIndex"] == 0) {
                    let ticket = Ticket::load(&self.hosts[at].dir).unwrap().unwrap();
                    self.entry["Plan"] = serde_json::from_str(&ticket.plan).unwrap();
                    self.entry["Phase"] = "awaiting".into();
                    self.entry["ModifyIndex"] = u8::from(has_leader).into();
                }
                let mut status = self.entry.clone();
                status["Confirmed"] = (has_leader && !query.contains("stale")).into();
                status["ClientsServed"] = (status["Phase"] == "serving").into();
                status
            }
            "PUT /v1/operator/takeover" => {
                let is_current = number("cas=") == self.entry["ModifyIndex"].as_u64();
                let new: Value = serde_json::from_slice(&request.body).unwrap();
                if is_current {
                    if self.entry["Phase"] != new["Phase"] {
                        self.events.push(new["Phase"].as_str().unwrap().to_owned());
                    }
                    self.entry["Phase"] = new["Phase"].clone();
                    self.entry["Plan"] = new["Plan"].clone();
                    self.raise_index();
                }
                json!(is_current)
            }
            "PUT /v1/snapshot" => {
                assert_eq!(number("takeover="), self.entry["ModifyIndex"].as_u64());
                self.events.push("restore".to_owned());
                self.entry["RestoredIndex"] = 9.into();
                self.raise_index();
                return Some(MockResponse::ok(""));
            }
            "GET /v1/snapshot" if self.entry["Phase"] == "handed-back" => {
                self.events.push("save".to_owned());
                return None;
            }
            "GET /v1/agent/takeover" => json!({"StagedTerm": self.hosts[at?].staged_term}),
            "PUT /v1/agent/takeover/stage" => {
                self.hosts[at?].staged_term = number("term=")?;
                json!({})
            }
            "PUT /v1/agent/takeover/release" => {
                let host = &mut self.hosts[at?];
                assert_eq!(number("term=").unwrap_or_default(), host.staged_term);
                (host.port, host.is_released) = (None, true);
                let aside = host.dir.join("raft.released-1");
                fs::create_dir_all(&aside).unwrap();
                fs::rename(host.dir.join(Ticket::FILE), aside.join(Ticket::FILE)).unwrap();
                self.events.push("release".to_owned());
                json!({})
            }
            "POST /v1/agent/takeover/trial" => json!({"Connected": true, "Error": ""}),
            join if join.starts_with("PUT /v1/agent/join/") => {
                if !std::mem::replace(&mut self.is_joined, true) {
                    self.events.push("join".to_owned());
                }
                json!({})
            }
            _ => return None,
        };
        Some(MockResponse::ok(body.to_string()))
    }

    fn answer_as_any(&mut self, node: &str, is_ours: bool, line: &str) -> MockResponse {
        let member = |name: &str, role: &str, status: u8| {
            let tags =
                json!({"role": role, "dc": "dc1", "port": "8300", "build": "1.14.7:", "acls": "1"});
            json!({"Name": name, "Addr": "127.0.0.1", "Port": 1, "Status": status, "Tags": tags})
        };
        let body = match line.split('?').next().unwrap() {
            "GET /v1/agent/self" => {
                self.looks += usize::from(node == OLD[0] && self.entry["Phase"] == "awaiting");
                if !self.is_in_place && self.looks == 2 {
                    self.hosts[1..].iter_mut().for_each(|it| it.port = None);
                    self.raft
                        .as_object_mut()
                        .unwrap()
                        .append(self.after_kill.as_object_mut().unwrap());
                }
                let mut raft = self.raft.clone();
                if node != OLD[0] {
                    raft["state"] = "Follower".into();
                }
                json!({
                    "Config": {"NodeName": node, "Datacenter": self.datacenter, "Version": "1.14.7"},
                    "DebugConfig": {"ACLDefaultPolicy": "deny", "DataDir": self.hosts[0].dir.with_file_name(node)},
                    "Stats": {"raft": raft},
                })
            }
            "GET /v1/agent/members" if line.contains("wan") => json!([]),
            "GET /v1/agent/members" if node == NEW && self.is_joined => {
                json!([
                    member(NEW, "consul", 1),
                    member(OLD[0], "consul", 4),
                    member("app", "node", 1)
                ])
            }
            "GET /v1/agent/members" if node == NEW => json!([member(NEW, "consul", 1)]),
            "GET /v1/agent/members" => OLD
                .iter()
                .map(|it| member(it, "consul", 1))
                .chain([member("app", "node", 1)])
                .collect(),
            "GET /v1/agent/doctor" => json!([]),
            "GET /v1/operator/raft/configuration" if node == NEW => {
                json!({"Servers": [{"ID": "a", "Node": NEW, "Address": SAVED_BY, "Leader": true, "Voter": true}]})
            }
            "GET /v1/operator/raft/configuration" => {
                let server = |at: usize| json!({"ID": id(at), "Node": OLD[at], "Address": self.hosts[at].address, "Leader": at == 0, "Voter": true});
                json!({"Servers": ([0, 1, 2].map(server))})
            }
            "GET /v1/snapshot" => {
                let is_empty = is_ours && self.entry["RestoredIndex"].is_null();
                let name = if is_empty { "empty" } else { "full-0.7.1" };
                return MockResponse::ok(fs::read(format!("{FIXTURES}/{name}.snap")).unwrap());
            }
            change if change.starts_with("PUT /v1/agent/") => json!({}),
            _ => return MockResponse::status(404, ""),
        };
        MockResponse::ok(body.to_string())
    }
}

fn voters(count: usize) -> String {
    let voter = |at| format!("{{Suffrage:Voter ID:{} Address:127.0.0.1:1}}", id(at));
    format!("[{}]", Vec::from_iter((0..count).map(voter)).join(" "))
}

struct Scene {
    dir: tempfile::TempDir,
    world: Arc<Mutex<World>>,
    _agents: Vec<MockAgent>,
}

impl Scene {
    fn new(change: impl FnOnce(&mut World)) -> Self {
        // The path of a socket has at most about 100 bytes.
        let dir = tempfile::tempdir_in("/tmp").unwrap();
        // An address of its own, since another test could take a port once it is closed.
        let [a, b] = rand::random::<[u8; 2]>();
        let host = |at: usize| {
            let dir = dir.path().join(OLD[at]);
            fs::create_dir_all(dir.join("raft")).unwrap();
            fs::write(dir.join("raft/raft.db"), "theirs").unwrap();
            fs::write(dir.join("node-id"), id(at)).unwrap();
            let port = TcpListener::bind((Ipv4Addr::new(127, a, b, 77), 0)).unwrap();
            let address = port.local_addr().unwrap();
            let mut host =
                Host { dir, address, port: Some(port), staged_term: 0, is_released: false };
            host.listen();
            host
        };
        let mut world = World {
            hosts: [0, 1, 2].map(host).into(),
            is_in_place: false,
            datacenter: "dc1",
            raft: json!({
                "state": "Leader", "term": "2", "last_log_term": "2", "commit_index": "9", "applied_index": "9", "fsm_pending": "0",
                "latest_configuration": voters(3),
            }),
            after_kill: json!({}),
            looks: 0,
            entry: json!({"Phase": "serving", "RestoredIndex": null, "Plan": null, "ModifyIndex": 0}),
            is_joined: false,
            needs_quorum: false,
            is_expired: false,
            interrupts_at: "",
            events: Vec::new(),
        };
        change(&mut world);
        let world = Arc::new(Mutex::new(world));
        let agents = OLD.into_iter().chain([NEW]).map(|node| {
            let (world, socket) = (Arc::clone(&world), dir.path().join(format!("{node}.sock")));
            MockAgent::unix(&socket, move |request| world.lock().answer(node, request))
        });
        Self { _agents: agents.collect(), dir, world }
    }

    fn path(&self, name: &str) -> PathBuf {
        self.dir.path().join(name)
    }

    fn socket(&self, node: &str) -> String {
        format!("unix://{}.sock", self.path(node).display())
    }

    /// Runs a command with the directory `here`, unless the words name another.
    fn run(&self, command: &str, agent: &str, words: &[&str]) -> Output {
        let flags = [
            format!("-http-addr={}", self.socket(agent)),
            format!("-server-http={}", self.socket("{node}")),
            format!("-dir={}", self.path("here").display()),
        ];
        let flags = flags.each_ref().map(String::as_str);
        consul(&[&["migrate", command][..], &flags, words].concat(), b"", &[])
    }

    /// Returns the flag for the directory of another machine.
    fn elsewhere(&self) -> String {
        format!("-dir={}", self.path("elsewhere").display())
    }

    fn takeover(&self, flags: &[&str]) -> Output {
        let from = format!("-from={}", self.socket(OLD[0]));
        self.run("takeover", NEW, &[&[&*from], flags].concat())
    }

    /// Takes over with new machines, and kills the old leader.
    fn complete(&self) {
        expect(&self.takeover(&["-fenced"]), 0, &["is complete"]);
        self.world.lock().hosts[0].port = None;
    }

    /// Runs a command in place, whose `-replace` installs this program.
    fn in_place(&self, command: &str, program: &str, flags: &[&str]) -> Output {
        let replace =
            format!("-replace=ln -sfn {program} {}/{{node}}/program", self.dir.path().display());
        self.run(command, OLD[0], &[&["-in-place", "-run-on=env", &replace], flags].concat())
    }

    fn events(&self) -> String {
        std::mem::take(&mut self.world.lock().events).join(" ")
    }

    fn edit_plan(&self, change: impl FnOnce(&mut Value)) {
        let path = self.path("here/plan.json");
        let mut plan = serde_json::from_slice(&fs::read(&path).unwrap()).unwrap();
        change(&mut plan);
        fs::write(path, plan.to_string()).unwrap();
    }
}

/// Asserts the status, and that the texts are printed in this order. Standard error counts as the end.
#[track_caller]
fn expect(printed: &Output, status: u8, texts: &[&str]) {
    let all = format!("{}{}", printed.stdout, printed.stderr);
    let rest = texts.iter().try_fold(&*all, |rest, text| Some(rest.split_once(text)?.1));
    assert!(
        printed.status == status && rest.is_some(),
        "status {}, {texts:?}:\n{all}",
        printed.status
    );
}

#[test]
fn in_place_the_leader_is_replaced_last_and_the_way_back_is_the_same() {
    let scene = Scene::new(|it| it.is_in_place = true);
    expect(&scene.in_place("takeover", "ours", &["-dry-run"]), 0, &["writes will pause"]);
    assert!(!scene.path("here").exists() && !scene.path("s2/takeover.json").exists());

    let printed = scene.in_place("takeover", "ours", &["-token=secret"]);
    let steps = [
        "Replacing s2",
        "Replacing s3",
        "Frozen and saved",
        "Restored",
        "are in use",
        "Replacing s1",
        "Compared",
        "is complete",
    ];
    expect(&printed, 0, &steps);
    assert_eq!(scene.events(), "restore serving");
    let ticket = Ticket::load(&scene.path("s1")).unwrap().unwrap();
    assert_eq!(ticket.voters.len(), 3);
    assert_eq!(ticket.token_sha256, Ticket::hash_token(b"secret"));
    assert!(!ticket.to_json().contains("secret"));

    expect(&scene.run("back", OLD[0], &[]), 1, &["add -in-place"]);
    let printed = scene.in_place("back", "theirs", &[&scene.elsewhere()]);
    expect(
        &printed,
        0,
        &["no more writes", "Starting HashiCorp's program", "The way back is complete"],
    );
    assert_eq!(scene.events(), "handed-back save release release release");
}

#[test]
fn a_replacement_that_fails_is_named_and_another_machine_goes_on() {
    let scene = Scene::new(|it| it.is_in_place = true);
    let failing = format!(
        "-replace=[ {{node}} = s2 ] || {{ echo no space >&2; exit 7; }}; ln -sfn ours {}",
        scene.path("s2/program").display()
    );
    let printed = scene.in_place("takeover", "ours", &[&failing]);
    expect(
        &printed,
        1,
        &["repeat 'consul migrate takeover -in-place'", "-replace on s3", "7", "no space"],
    );
    assert_eq!(scene.events(), "");
    let printed = scene.in_place("takeover", "ours", &[&scene.elsewhere()]);
    expect(&printed, 0, &["Replacing s3", "is complete"]);
    assert!(!printed.stdout.contains("Replacing s2"), "{printed:?}");
}

#[test]
fn another_machine_finishes_a_way_back_from_a_server_without_a_leader() {
    for is_any_ours in [true, false] {
        let scene = Scene::new(|it| it.is_in_place = true);
        expect(&scene.in_place("takeover", "ours", &[]), 0, &["is complete"]);
        scene.world.lock().interrupts_at = "PUT /v1/agent/takeover/release";
        expect(&scene.in_place("back", "theirs", &[]), 1, &["Error releasing s2"]);
        // s1 is theirs again, s2 is released, and s3 is either ours or released.
        let mut world = scene.world.lock();
        world.needs_quorum = true;
        fs::remove_file(scene.path("s1/program")).unwrap();
        fs::remove_file(scene.path("s1/takeover.json")).unwrap();
        if !is_any_ours {
            (world.hosts[2].port, world.hosts[2].is_released) = (None, true);
            fs::remove_file(scene.path("s3/takeover.json")).unwrap();
        }
        drop(world);
        let (dir, data) =
            (scene.elsewhere(), format!("-data-dir={}", scene.path("{node}").display()));
        let mut flags = vec![&*dir];
        if !is_any_ours {
            let advice =
                ["No cluster leader", "-http-addr", "-dir", "-data-dir", "start HashiCorp's"];
            expect(&scene.in_place("back", "theirs", &flags), 1, &advice);
            flags.push(&data);
        }
        let printed = scene.in_place("back", "theirs", &flags);
        expect(&printed, 0, &["program on s2", "The way back is complete"]);
        assert!(
            !printed.stdout.contains("code: 403") && !printed.stdout.contains("Frozen"),
            "{printed:?}"
        );
    }
}

#[test]
fn a_token_that_our_servers_refuse_ends_the_command() {
    let scene = Scene::new(|it| it.is_in_place = true);
    expect(&scene.in_place("takeover", "ours", &[]), 0, &["is complete"]);
    scene.world.lock().is_expired = true;
    let printed = scene.in_place("back", "theirs", &[]);
    expect(&printed, 1, &["refuses the token", "ACL not found", "-token-file"]);
    assert!(!printed.stdout.contains("Start it"), "{printed:?}");
}

#[test]
fn servers_that_have_never_served_say_why_nothing_is_called_off() {
    let scene = Scene::new(|it| it.interrupts_at = "PUT /v1/snapshot");
    assert_eq!(scene.takeover(&[]).status, 1);
    expect(&scene.run("back", NEW, &["-cancel"]), 1, &["Error: -cancel", "never served"]);
}

#[test]
fn scripts_must_reach_each_servers_own_directory() {
    let scene = Scene::new(|it| it.is_in_place = true);
    let same = format!("-data-dir={}", scene.path("s1").display());
    for (flag, expected) in [
        (&*same, "belongs to another server"),
        ("-data-dir=/nonexistent/it's", "/nonexistent/it's is no server's data directory"),
        ("-run-on=false", "the script on s2"),
    ] {
        expect(&scene.in_place("takeover", "ours", &[flag]), 1, &[expected]);
        assert!(OLD.iter().all(|it| !scene.path(it).join(Ticket::FILE).exists()));
    }
}

#[test]
fn there_is_no_success_while_the_old_servers_can_return() {
    let scene = Scene::new(|_| ());
    expect(&scene.takeover(&["-dry-run"]), 0, &["writes will pause"]);
    assert!(scene.events().is_empty() && !scene.path("here").exists());

    let stopped = scene.path("stopped");
    let printed = scene.takeover(&[&format!("-stop-leader=touch {}", stopped.display())]);
    expect(
        &printed,
        2,
        &["Now kill", "Frozen and saved", "Restored", "are in use", "are the same", "can return"],
    );
    assert!(stopped.exists() && !printed.stdout.contains("is complete"));
    assert_eq!(scene.events(), "awaiting restore serving join");
    expect(&scene.takeover(&["-dry-run", &scene.elsewhere()]), 2, &["can return"]);

    expect(&scene.takeover(&["-run-on=env"]), 0, &["Fenced", "is complete"]);
    let id = scene.world.lock().entry["Plan"]["id"].as_str().unwrap().to_owned();
    for host in OLD.map(|it| scene.path(it)) {
        assert!(host.join("raft/raft.db").is_dir());
        assert_eq!(fs::read(host.join(format!("raft.hashicorp-{id}/raft.db"))).unwrap(), b"theirs");
    }
    let printed = scene.takeover(&["-dry-run", "-format=json", &scene.elsewhere()]);
    let result: Value = serde_json::from_str(&printed.stdout).unwrap();
    assert_eq!(
        (printed.status, &result["Stage"], &result["Phase"]),
        (0, &json!("Done"), &json!("serving"))
    );
}

#[test]
fn nothing_moves_without_a_verified_freeze() {
    type Change = fn(&mut World);
    let cases: [(Change, &str); 4] = [
        (|it| it.raft["state"] = "Follower".into(), "is not the leader"),
        (|it| it.hosts[1].port = None, "no connection to s2"),
        (|it| it.after_kill = json!({"state": "Follower"}), "has lost its leadership"),
        (|it| it.after_kill = json!({"latest_configuration": voters(1)}), "have left gracefully"),
    ];
    for (change, expected) in cases {
        let scene = Scene::new(change);
        expect(&scene.takeover(&[]), 1, &[expected]);
        assert!(!scene.events().contains("restore"));
    }
}

#[test]
fn after_an_interrupted_restore_the_new_servers_still_wait_and_any_machine_goes_on() {
    for is_elsewhere in [false, true] {
        let scene = Scene::new(|it| it.interrupts_at = "PUT /v1/snapshot");
        expect(&scene.takeover(&[]), 1, &["Don't start them", "To go on, repeat"]);
        assert_eq!(scene.events(), "awaiting restore");
        // Their own retry_join has brought them into the pool.
        scene.world.lock().is_joined = true;
        let dir = if is_elsewhere { scene.elsewhere() } else { "-accept-losses=false".to_owned() };
        expect(
            &scene.takeover(&[&dir, "-dry-run"]),
            0,
            &["acknowledge no write", "frozen and saved"],
        );
        expect(&scene.takeover(&[&dir, "-fenced"]), 0, &["are in use", "is complete"]);
        assert_eq!(scene.events(), "restore serving");
    }
}

#[test]
fn servers_that_may_have_served_are_never_restored_again() {
    let scene = Scene::new(|it| it.interrupts_at = "PUT /v1/agent/force-leave");
    expect(&scene.takeover(&[]), 1, &["are in use. Don't start the old ones"]);
    scene.events();
    scene.edit_plan(|it| it["stage"] = "Saved".into());
    expect(&scene.takeover(&["-fenced"]), 0, &["is complete", "can't be compared"]);
    assert_eq!(scene.events(), "");
}

#[test]
fn a_snapshot_that_the_old_leader_does_not_confirm_needs_a_flag() {
    let scene = Scene::new(|it| it.interrupts_at = "PUT /v1/snapshot");
    assert_eq!(scene.takeover(&[]).status, 1);
    scene.world.lock().raft["commit_index"] = "0".into();
    for flag in ["-dry-run", "-accept-losses"] {
        expect(&scene.takeover(&[flag]), 2, &["doesn't confirm that nothing was written"]);
    }
    expect(&scene.takeover(&["-trust-snapshot", "-fenced"]), 0, &["is complete", "is lost"]);
}

#[test]
fn the_way_back_from_servers_that_never_served_removes_the_fences() {
    let scene = Scene::new(|it| it.interrupts_at = "PUT /v1/snapshot");
    expect(&scene.takeover(&["-run-on=env"]), 1, &["Fenced s2"]);
    assert!(scene.path("s2/raft/raft.db").is_dir());
    expect(&scene.run("back", NEW, &["-run-on=env"]), 0, &["the old ones have the last state"]);
    assert!(
        OLD.iter().all(|it| fs::read(scene.path(it).join("raft/raft.db")).unwrap() == b"theirs")
    );
    assert!(!scene.path("here/raft").exists() && !scene.events().contains("serving"));
}

#[test]
fn old_servers_that_run_beside_the_new_ones_are_never_a_success_and_bar_the_way_back() {
    let scene = Scene::new(|_| ());
    scene.complete();
    scene.world.lock().hosts[1].listen();
    let snapshot = format!("-snapshot={}", scene.path("here/last.snap").display());
    for printed in
        [scene.takeover(&[]), scene.run("back", NEW, &[]), scene.run("back", NEW, &[&snapshot])]
    {
        expect(&printed, 1, &["still run: s2"]);
    }
    assert!(!scene.path("here/raft").exists());
    scene.world.lock().hosts[1].port = None;
    expect(&scene.takeover(&[]), 2, &["may have acknowledged writes"]);
}

#[test]
fn the_way_back_ends_the_writes_before_it_saves_until_it_is_called_off() {
    let scene = Scene::new(|_| ());
    scene.complete();
    scene.events();
    expect(&scene.run("back", NEW, &[]), 0, &["for a current Consul", "Now kill"]);
    assert_eq!(scene.events(), "handed-back save");
    let folder = scene.path("here/raft/snapshots").read_dir().unwrap().next().unwrap().unwrap();
    let meta: Value =
        serde_json::from_slice(&fs::read(folder.path().join("meta.json")).unwrap()).unwrap();
    assert!(meta["Term"].as_u64().unwrap() > 1 << 40);
    let leader = scene.world.lock().hosts[0].address;
    assert_eq!(
        meta["Configuration"]["Servers"][0],
        json!({"Suffrage": 0, "ID": id(0), "Address": leader})
    );

    expect(&scene.run("back", NEW, &["-cancel"]), 1, &["can't be called off", "add -fenced"]);
    expect(&scene.run("back", NEW, &["-cancel", "-fenced"]), 0, &["acknowledge writes"]);
    assert_eq!(scene.events(), "serving");
    assert!(!scene.path("here/raft").exists());
}

#[test]
fn the_way_back_from_a_file_says_what_it_loses_and_refuses_an_empty_state() {
    let scene = Scene::new(|_| ());
    let (full, empty) = (
        format!("-snapshot={FIXTURES}/full-0.7.1.snap"),
        format!("-snapshot={FIXTURES}/empty.snap"),
    );
    let back = |flags: &[&str]| scene.run("back", NEW, flags);
    let server = format!("-server={}@127.0.0.1:1", id(0));
    expect(&back(&[&full]), 1, &["there is no takeover"]);
    expect(&back(&[&empty, &server]), 1, &["would empty"]);
    expect(&back(&[&server]), 1, &["would empty"]);
    assert!(!scene.path("here/plan.json").exists());
    expect(&back(&[&full, "-server=127.0.0.1:1"]), 1, &["for 0.7.1, add -for"]);
    assert!(scene.events().is_empty() && !scene.path("here/raft").exists());
    let original = [&*full, "-server=127.0.0.1:1", "-for=0.7.1", &scene.elsewhere()];
    expect(
        &back(&original),
        0,
        &["for Consul 0.7.1.", "would make them voters", "and was saved at 20"],
    );

    scene.complete();
    scene.edit_plan(|it| it["successors"][0]["address"] = "127.0.0.1:3".into());
    expect(&back(&[&full]), 1, &[SAVED_BY]);
    scene.edit_plan(|it| {
        it["successors"][0]["address"] = SAVED_BY.into();
        it["servers"]["saved"] = 9000.into();
    });
    expect(&back(&[&full]), 0, &["Wrote", "before the takeover"]);
}

#[test]
fn the_directory_or_the_servers_of_another_takeover_are_refused() {
    let (scene, other) = (Scene::new(|_| ()), Scene::new(|_| ()));
    scene.complete();
    let before = fs::read(scene.path("here/plan.json")).unwrap();
    // The other cluster has servers with other ids.
    scene.world.lock().entry["Plan"]["servers"]["leader"]["id"] = "x".into();
    scene.world.lock().entry["Plan"]["servers"]["followers"] = json!([]);
    let from = format!("-from={}", other.socket(OLD[0]));
    expect(&scene.takeover(&[&from, &scene.elsewhere()]), 2, &["would erase it"]);

    let stranger =
        MockAgent::tcp(|_| MockResponse::ok(r#"{"Servers": [{"ID": "c", "Node": "s1"}]}"#));
    expect(
        &scene.takeover(&[&format!("-from={}", stranger.address)]),
        1,
        &["it began with -from=", "-dir"],
    );
    expect(&scene.in_place("takeover", "ours", &[]), 1, &["has begun with new machines"]);
    scene.world.lock().entry["Plan"]["id"] = "another".into();
    for printed in [scene.takeover(&[]), scene.run("back", NEW, &[])] {
        expect(&printed, 1, &["the new servers have that from"]);
    }
    scene.world.lock().datacenter = "dc2";
    for printed in [scene.takeover(&["-dry-run"]), scene.run("back", NEW, &[])] {
        expect(&printed, 1, &["the new servers are in dc2"]);
    }
    assert_eq!(fs::read(scene.path("here/plan.json")).unwrap(), before);
}

#[test]
fn servers_without_the_entry_go_back_only_if_they_were_used() {
    let scene = Scene::new(|_| ());
    scene.complete();
    // As after a takeover by release 0.4.0.
    let mut world = scene.world.lock();
    world.entry["Plan"] = Value::Null;
    world.entry["ModifyIndex"] = 0.into();
    drop(world);
    let set = |stage: &str| {
        scene.edit_plan(|it| {
            it["stage"] = stage.into();
            it["id"] = "".into();
        });
    };
    set("Saved");
    expect(&scene.run("back", NEW, &[]), 1, &["the old ones have the last state"]);
    set("Done");
    expect(&scene.run("back", OLD[0], &[]), 1, &["502"]);
    scene.world.lock().hosts[0].listen();
    expect(&scene.run("back", OLD[0], &[]), 1, &["one of HashiCorp's"]);
    scene.world.lock().hosts[0].port = None;
    expect(&scene.run("back", NEW, &[]), 0, &["Wrote"]);
}

#[test]
fn a_dry_run_answers_while_another_command_has_the_directory() {
    let scene = Scene::new(|it| it.interrupts_at = "PUT /v1/snapshot");
    assert_eq!(scene.takeover(&[]).status, 1);
    let running = fs::File::open(scene.path("here").join("lock")).unwrap();
    running.lock().unwrap();
    expect(&scene.takeover(&["-dry-run"]), 0, &["frozen and saved"]);
    expect(&scene.takeover(&[]), 1, &["another command is using"]);
}

#[test]
fn flags_that_contradict_each_other_are_refused() {
    for (line, expected) in [
        ("takeover", "-from, or -in-place"),
        ("takeover -in-place -from=a:1", "don't go with -in-place"),
        ("takeover -in-place -replace=true", "-replace needs"),
        ("takeover -from=a:1 -run-on=env -replace=true", "-replace needs"),
        ("back -in-place -snapshot=a", "don't go with -in-place"),
        ("back -fenced", "needs -cancel"),
    ] {
        let words = Vec::from_iter(["migrate"].into_iter().chain(line.split(' ')));
        expect(&consul(&words, b"", &[]), 1, &[expected]);
    }
}
