//! What release 0.4.0 has stored: history, logins, identities, snapshots and continuous backups.
//!
//! The agents run with their recorded configuration and addresses, so each test has a network namespace. Their clocks are set
//! to the day of the recording, since certificates, join tokens and history expire. What is called early is in a checkpoint,
//! and what is called late is in the log behind it.

use std::path::{Path, PathBuf};
use std::process::Command;

use cluster::{
    Agent, AgentSpec, Ports, TIMEOUT, consul, in_namespaces, program, shifted_clock, wait_until,
};
use serde_json::{Map, Value, json};
use tempfile::TempDir;

use super::{KEEPS_INDEXES, VOLATILE_FIELDS, now, unpack};

/// A few minutes after the agents were killed, in seconds since 1970.
const RECORDED_AT: i64 = 1_798_525_800;

/// The unpacked archive.
struct Recording {
    root: TempDir,
    /// The command that runs an agent with the recording's clock.
    clock: Vec<String>,
    /// The management token.
    token: String,
}

fn with_recording(test: impl FnOnce(Recording)) {
    let Some(clock) = shifted_clock(RECORDED_AT - now()) else { return };
    in_namespaces("true", || {
        test(Recording {
            root: unpack("format-2-595e19e.tar.gz"),
            clock,
            token: "root".to_owned(),
        });
    });
}

impl Recording {
    fn path(&self, name: &str) -> PathBuf {
        self.root.path().join(name)
    }

    fn read(&self, name: &str) -> String {
        std::fs::read_to_string(self.path(name)).unwrap().trim().to_owned()
    }

    /// Returns a stopped agent with a recorded configuration, on a copy of its data directory if it has one.
    fn agent(&self, name: &str) -> Agent {
        let mut settings: Map<String, Value> =
            serde_json::from_str(&self.read(&format!("{name}.json"))).unwrap();
        let directory = self.path(settings.remove("data_dir").unwrap().as_str().unwrap());
        if let Some(file) = settings.get_mut("join_token_file") {
            *file = json!(self.path(file.as_str().unwrap()));
        }
        let name = settings["node_name"].as_str().unwrap();
        let address = settings["bind_addr"].as_str().unwrap().parse().unwrap();
        let spec = AgentSpec::new(program(), name, address, Ports::DEFAULT).with(&settings.into());
        let spec = AgentSpec { command_prefix: self.clock.clone(), ..spec };
        let agent = Agent::new(self.root.path(), spec);
        if directory.exists() {
            let copied = Command::new("cp").arg("-a").arg(directory).arg(agent.data_dir()).status();
            assert!(copied.unwrap().success());
        }
        agent
    }

    fn start(&self, name: &str) -> Agent {
        let mut agent = self.agent(name);
        agent.start();
        agent
    }

    fn get(&self, agent: &Agent, path: &str) -> Result<Value, String> {
        let separator = if path.contains('?') { '&' } else { '?' };
        agent.try_get_json(&format!("/v1/{path}{separator}token={}", self.token))
    }

    /// Runs a command that must succeed, and returns its output. The flags follow its first two words.
    fn run(&self, agent: &Agent, words: &[&str]) -> String {
        let flags = [format!("-http-addr={}", agent.spec.http()), format!("-token={}", self.token)];
        let output = consul(&[&words[..2], &[&flags[0], &flags[1]], &words[2..]].concat());
        assert_eq!(output.code, 0, "{words:?}: {}\n{}", output.err, agent.log());
        output.out
    }

    /// Waits until the response to a `GET` has all that is expected.
    fn expect(&self, agent: &Agent, path: &str, expected: &Value, volatile: &[&str]) {
        wait_until(TIMEOUT, &format!("{path} is answered as before"), || {
            let actual = self.get(agent, path).map_err(|why| format!("{why}\n{}", agent.log()))?;
            let differs =
                || format!("was {:.900}\nis {:.900}", expected.to_string(), actual.to_string());
            contains(&actual, expected, volatile).then_some(()).ok_or_else(differs)
        });
    }

    /// Compares the recorded responses, and uses the auth methods and the history.
    fn check(&self, agent: &Agent, part: &str, responses: usize) {
        let files = Vec::from_iter(std::fs::read_dir(self.path("expected").join(part)).unwrap());
        assert_eq!(files.len(), responses);
        for file in files.into_iter().map(|entry| entry.unwrap().path()) {
            let volatile = if KEEPS_INDEXES.contains(&stem(&file)) {
                &VOLATILE_FIELDS[..1]
            } else {
                &VOLATILE_FIELDS
            };
            let recorded = serde_json::from_slice(&std::fs::read(&file).unwrap()).unwrap();
            self.expect(agent, &request_of(&file), &recorded, volatile);
        }
        for age in ["early", "late"] {
            let login = json!({"AuthMethod": age, "BearerToken": self.read("login.jwt")});
            let token = agent.request_ok("POST", "/v1/acl/login", login.to_string().as_bytes());
            let path =
                format!("/v1/kv/app/job?token={}", token.json()["SecretID"].as_str().unwrap());
            wait_until(TIMEOUT, "the token of a login writes", || {
                let response = agent.request("PUT", &path, b"1");
                (response.status == 200).then_some(()).ok_or(response.text())
            });

            let key = format!("past/{age}/gone");
            let changes = self.get(agent, &format!("history/changes?name={key}")).unwrap();
            let indexes =
                changes["Changes"].as_array().unwrap().iter().map(|it| it["Index"].as_u64());
            self.run(agent, &["history", "undo", &indexes.max().flatten().unwrap().to_string()]);
            assert_eq!(self.run(agent, &["kv", "get", &key]), "second\n");
        }
    }

    /// Waits for the state from before or after the recorded point.
    fn expect_point(&self, agent: &Agent, point: &str) {
        let keys = serde_json::from_str(&self.read("point.json")).unwrap();
        self.expect(agent, "kv/app/?recurse", &keys, &[]);
        self.expect(agent, "acl/auth-method/late", &json!({"Type": "jwt"}), &[]);
        assert_eq!(self.run(agent, &["kv", "get", "point"]).trim(), point);
    }
}

fn stem(file: &Path) -> &str {
    file.file_stem().unwrap().to_str().unwrap()
}

/// Returns the request whose response a file has.
fn request_of(file: &Path) -> String {
    let escapes = [("__", "/?"), ("_", "/"), ("%3F", "?"), ("%3D", "="), ("%26", "&")];
    escapes.iter().fold(stem(file).to_owned(), |path, (from, to)| path.replace(from, to))
}

/// Returns whether a response has each expected field but the volatile ones. Lists may have another order.
fn contains(actual: &Value, expected: &Value, volatile: &[&str]) -> bool {
    match (actual, expected) {
        (Value::Object(actual), Value::Object(expected)) => expected.iter().all(|(name, value)| {
            volatile.contains(&name.as_str())
                || actual.get(name).is_some_and(|it| contains(it, value, volatile))
        }),
        (Value::Array(actual), Value::Array(expected)) => {
            let mut left = Vec::from_iter(actual);
            actual.len() == expected.len()
                && expected.iter().all(|item| {
                    let found = left.iter().position(|it| contains(it, item, volatile));
                    found.map(|at| left.remove(at)).is_some()
                })
        }
        _ => actual == expected,
    }
}

#[test]
fn a_single_server_opens_release_0_4_0() {
    with_recording(|recording| recording.check(&recording.start("single"), "single", 36));
}

#[test]
fn three_servers_and_a_client_agent_open_release_0_4_0() {
    with_recording(|recording| {
        let agents = ["s2", "s3", "s4", "c5"].map(|name| recording.start(name));
        recording.check(&agents[3], "cluster", 36);
    });
}

#[test]
fn a_cluster_from_init_opens_release_0_4_0_and_restores_its_backups() {
    with_recording(|mut recording| {
        recording.token = recording.read("admin.token");
        let agents = ["i6", "i7", "i8", "i9"].map(|name| recording.start(name));
        recording.check(&agents[3], "init", 37);

        // A recorded join token admits an agent, but not a barred one.
        let [admitted, barred] = ["i11", "i10"].map(|name| recording.start(name));
        recording.expect(&admitted, "kv/point", &json!([{"Key": "point"}]), &[]);
        wait_until(TIMEOUT, "the barred node is refused", || {
            let log = barred.log();
            (log.contains("revoked") || log.contains("barred")).then_some(()).ok_or(log)
        });

        let server = &agents[0];
        let identity = format!("-identity={}", recording.path("backup.key").display());
        let at_point = format!("-at={}", recording.read("point.index"));
        for (source, at, point) in [
            ("plain.snap", None, "before"),
            ("stores/plain", Some("-at=latest"), "after"),
            ("encrypted.snap.age", None, "before"),
            ("stores/encrypted", Some("-at=latest"), "after"),
            ("stores/plain", Some(&at_point), "before"),
            ("stores/encrypted", Some(&at_point), "before"),
        ] {
            recording.run(server, &["kv", "delete", "-recurse", "app/"]);
            let source = recording.path(source).display().to_string();
            let words = ["snapshot", "restore", &identity].into_iter().chain(at).chain([&*source]);
            recording.run(server, &Vec::from_iter(words));
            recording.expect_point(server, point);
        }
        for store in ["stores/plain", "stores/encrypted"] {
            let store = format!("-store={}", recording.path(store).display());
            let listed = consul(&["history", "list", &store, &identity, "-prefix=past/"]);
            assert!(listed.out.contains("past/late/gone"), "{listed:?}");
        }
    });
}

#[test]
fn a_cluster_is_rebuilt_from_a_store_of_release_0_4_0() {
    with_recording(|mut recording| {
        recording.token = recording.read("admin.token");
        let mut server = recording.agent("i6");
        server.wipe();
        let flags = ["-restore=../stores/encrypted", "-identity=../backup.key"];
        server.spec.flags = flags.map(str::to_owned).to_vec();
        server.start();
        recording.expect_point(&server, "after");
        recording.expect_point(&recording.start("i9"), "after");
    });
}
