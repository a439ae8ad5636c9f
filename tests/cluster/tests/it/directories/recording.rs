//! Runs agents with their recorded configuration and addresses, so each test has a network namespace.
//!
//! Their clocks are set to the day of the recording, since certificates, join tokens and history expire.

use std::path::PathBuf;
use std::process::Command;

use cluster::{
    Agent, AgentSpec, Ports, TIMEOUT, in_namespaces, program, shifted_clock, wait_until,
};
use serde_json::{Map, Value, json};

use super::{now, unpack};

/// An unpacked archive.
pub(super) struct Recording {
    /// The directory that has the configurations.
    pub(super) root: PathBuf,
    /// The command that runs an agent with the recording's clock.
    clock: Vec<String>,
    /// The management token.
    pub(super) token: String,
}

impl Recording {
    /// Runs a test on an archive. The agents' clocks begin at `time`, in seconds since 1970.
    pub(super) fn open(archive: &str, time: i64, test: impl FnOnce(Self)) {
        let Some(clock) = shifted_clock(time - now()) else { return };
        in_namespaces("true", || {
            let unpacked = unpack(archive);
            test(Self { root: unpacked.path().to_owned(), clock, token: "root".to_owned() });
        });
    }

    pub(super) fn path(&self, name: &str) -> PathBuf {
        self.root.join(name)
    }

    pub(super) fn read(&self, name: &str) -> String {
        std::fs::read_to_string(self.path(name)).unwrap().trim().to_owned()
    }

    /// Returns a stopped agent with a recorded configuration, on a copy of its data directory if it has one.
    pub(super) fn agent(&self, name: &str) -> Agent {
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
        let agent = Agent::new(&self.root, spec);
        if directory.exists() {
            let copied = Command::new("cp").arg("-a").arg(directory).arg(agent.data_dir()).status();
            assert!(copied.unwrap().success());
        }
        agent
    }

    pub(super) fn start(&self, name: &str) -> Agent {
        let mut agent = self.agent(name);
        agent.start();
        agent
    }

    pub(super) fn get(&self, agent: &Agent, path: &str) -> Result<Value, String> {
        let separator = if path.contains('?') { '&' } else { '?' };
        agent.try_get_json(&format!("/v1/{path}{separator}token={}", self.token))
    }

    /// Runs a command with the recording's clock, and returns its output. The flags follow its first two words.
    pub(super) fn try_run(&self, agent: &Agent, words: &[&str]) -> Result<String, String> {
        let flags = [format!("-http-addr={}", agent.spec.http()), format!("-token={}", self.token)];
        let mut command = harness::command(&self.clock[0]);
        command.args(&self.clock[1..]).arg(program());
        let output = command.args(&words[..2]).args(flags).args(&words[2..]).output().unwrap();
        let [out, err] = [output.stdout, output.stderr].map(|it| String::from_utf8(it).unwrap());
        if output.status.success() {
            return Ok(out);
        }
        Err(format!("{words:?}: {out}{err}\n{}", agent.log()))
    }

    /// Like [`Self::try_run`], but the command must succeed.
    pub(super) fn run(&self, agent: &Agent, words: &[&str]) -> String {
        self.try_run(agent, words).unwrap_or_else(|why| panic!("{why}"))
    }

    /// Waits until the response to a `GET` has all that is expected.
    pub(super) fn expect(&self, agent: &Agent, path: &str, expected: &Value, volatile: &[&str]) {
        self.expect_part(agent, path, expected, volatile, |_| {});
    }

    /// Like [`Self::expect`], for what `trim` leaves of both responses.
    pub(super) fn expect_part(
        &self,
        agent: &Agent,
        path: &str,
        expected: &Value,
        volatile: &[&str],
        trim: impl Fn(&mut Value),
    ) {
        let mut expected = expected.clone();
        super::drop_own_service(path, &mut expected);
        trim(&mut expected);
        wait_until(TIMEOUT, &format!("{path} is answered as before"), || {
            let mut actual =
                self.get(agent, path).map_err(|why| format!("{why}\n{}", agent.log()))?;
            trim(&mut actual);
            let differs =
                || format!("was {:.900}\nis {:.900}", expected.to_string(), actual.to_string());
            contains(&actual, &expected, volatile).then_some(()).ok_or_else(differs)
        });
    }

    /// Logs in with the recorded JWT, and writes with the token.
    pub(super) fn log_in(&self, agent: &Agent, method: &str) {
        let login = json!({"AuthMethod": method, "BearerToken": self.read("login.jwt")});
        let token = agent.request_ok("POST", "/v1/acl/login", login.to_string().as_bytes());
        expect_write(agent, token.json()["SecretID"].as_str().unwrap());
    }

    /// Undoes the deletion of a key whose last value was `second`.
    pub(super) fn undo_deletion(&self, agent: &Agent, key: &str) {
        let changes = self.get(agent, &format!("history/changes?name={key}")).unwrap();
        let indexes = changes["Changes"].as_array().unwrap().iter().map(|it| it["Index"].as_u64());
        self.run(agent, &["history", "undo", &indexes.max().flatten().unwrap().to_string()]);
        assert_eq!(self.run(agent, &["kv", "get", key]), "second\n");
    }
}

/// Waits until a token writes below `app/`.
pub(super) fn expect_write(agent: &Agent, token: &str) {
    wait_until(TIMEOUT, "the token writes", || {
        let response = agent.request("PUT", &format!("/v1/kv/app/job?token={token}"), b"1");
        (response.status == 200).then_some(()).ok_or(response.text())
    });
}

/// Waits until the cluster has refused a barred node.
pub(super) fn expect_refusal(barred: &Agent) {
    wait_until(TIMEOUT, "the barred node is refused", || {
        let log = barred.log();
        (log.contains("revoked") || log.contains("barred")).then_some(()).ok_or(log)
    });
}

/// Returns whether a response has each expected field but the volatile ones. Lists may have another order.
pub(super) fn contains(actual: &Value, expected: &Value, volatile: &[&str]) -> bool {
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
