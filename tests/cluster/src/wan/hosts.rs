//! The hosts of a transcript: their agents, and the commands that run on them.

use std::collections::BTreeMap;
use std::path::Path;
use std::time::Duration;

use harness::Process;
use serde_json::{Value, json};
use tempfile::TempDir;
use testkit::Authority;

use super::router::{Network, Subnet};
use crate::{Agent, AgentSpec, Ports, TIMEOUT, program, quick_settings, wait_until};

/// All hosts. A host is created when it is first named.
#[derive(Debug)]
pub(super) struct Hosts {
    agents: BTreeMap<String, Agent>,
    router: Network,
    authority: Authority,
    root: TempDir,
}

impl Hosts {
    pub(super) fn new() -> Self {
        let root = tempfile::tempdir().expect("creating a temporary directory");
        std::os::unix::fs::symlink(program(), root.path().join("consul")).expect("creating a link");
        Self { agents: BTreeMap::new(), router: Network::new(), authority: Authority::new(), root }
    }

    fn agent(&mut self, name: &str) -> &mut Agent {
        self.agents
            .entry(name.to_owned())
            .or_insert_with(|| new_host(self.root.path(), &self.router, name))
    }

    /// Executes a line that begins with `!`.
    pub(super) fn apply(&mut self, directive: &str) {
        let (words, settings) = match directive.find('{') {
            Some(at) => directive.split_at(at),
            None => (directive, "{}"),
        };
        let settings: Value = serde_json::from_str(settings).expect("settings in JSON");
        match words.split_whitespace().collect::<Vec<_>>().as_slice() {
            ["set", names @ ..] => names.iter().for_each(|name| set(self.agent(name), &settings)),
            ["start", names @ ..] => self.start(names, &settings),
            ["kill", names @ ..] => names.iter().for_each(|name| self.agent(name).kill()),
            ["wipe", names @ ..] => {
                for name in names {
                    self.agent(name).kill();
                    self.agent(name).wipe();
                }
            }
            ["certify", name, dns_name] => self.certify(name, dns_name),
            ["drop", link @ ..] => {
                for (from, to) in directions(link) {
                    self.router.discard(from, to);
                }
            }
            ["delay", time, link @ ..] => {
                let time = Duration::from_millis(time.parse().expect("a number of milliseconds"));
                for (from, to) in directions(link) {
                    self.router.delay(from, to, time);
                }
            }
            ["heal"] => self.router.heal(),
            _ => panic!("unknown directive {directive:?}"),
        }
    }

    fn start(&mut self, names: &[&str], settings: &Value) {
        for name in names {
            let agent = self.agent(name);
            set(agent, settings);
            agent.kill();
            agent.start();
        }
        for name in names {
            let agent = self.agent(name);
            wait_until(TIMEOUT, &format!("{name} knows a leader"), || {
                assert!(!agent.has_exited(), "{name} has exited\n{}", agent.log());
                let leader = agent.try_get_json("/v1/status/leader")?;
                if leader == "" { Err(agent.log()) } else { Ok(()) }
            });
        }
    }

    fn certify(&mut self, name: &str, dns_name: &str) {
        let files = self.authority.sign(name, &[dns_name]);
        let settings = json!({
            "ca_file": self.authority.ca_file(),
            "cert_file": files.certificate,
            "key_file": files.key,
        });
        set(self.agent(name), &settings);
    }

    /// Runs a shell command on a host, and returns its output with its status unless that is 0.
    pub(super) fn run(&mut self, host: &str, command: &str) -> String {
        let prefix = self.agent(host).spec.command_prefix.clone();
        let root = self.root.path();
        let path = std::env::var("PATH").unwrap_or_default();
        let mut shell = harness::command(&prefix[0]);
        shell.args(&prefix[1..]).args([
            "sh",
            "-c",
            &[include_str!("prelude.sh"), command].concat(),
        ]);
        // The user's proxies and `CONSUL_*` variables would redirect requests.
        shell.current_dir(root).env_clear().env("PATH", format!("{}:{path}", root.display()));
        let mut process = Process::start(&mut shell, root.join("output"));
        let status = process.wait(TIMEOUT).unwrap_or_else(|error| panic!("{command}: {error:#}"));
        match status.code().unwrap_or(-1) {
            0 => process.log(),
            code => format!("{}\n[exit {code}]", process.log()),
        }
    }

    /// The total time of the last command's requests, without the time to start `curl` and `dig`.
    pub(super) fn waited(&self) -> Duration {
        let times = std::fs::read_to_string(self.root.path().join("waited")).unwrap_or_default();
        assert!(!times.is_empty(), "the command has sent no request through the prelude");
        times.lines().map(|time| Duration::from_secs_f64(time.parse().expect("seconds"))).sum()
    }

    pub(super) fn logs(&self) -> String {
        self.agents.values().map(Agent::log).collect()
    }
}

fn new_host(root: &Path, router: &Network, name: &str) -> Agent {
    let address = Subnet::named(name).address;
    let [_, _, datacenter, number] = address.octets();
    let spec = AgentSpec {
        is_server: !name.ends_with('c'),
        command_prefix: router.add_host(name),
        ..AgentSpec::new(program(), name, address, Ports::DEFAULT)
    };
    let join = Vec::from_iter((number != 1).then(|| format!("10.99.{datacenter}.1")));
    let settings = json!({
        "datacenter": format!("dc{datacenter}"),
        "client_addr": "0.0.0.0",
        "log_level": "info",
        "disable_update_check": true,
        "bootstrap": number == 1,
        "retry_join": join,
        "retry_interval": "100ms",
    });
    let mut agent = Agent::new(root, spec.with(&quick_settings()));
    set(&mut agent, &settings);
    agent
}

fn set(agent: &mut Agent, settings: &Value) {
    agent.spec.settings.extend(settings.as_object().cloned().unwrap_or_default());
}

/// Parses `A > B` or `A <> B` into pairs of sender and receiver.
fn directions(link: &[&str]) -> Vec<(Subnet, Subnet)> {
    let pair = |from, to| (Subnet::named(from), Subnet::named(to));
    match *link {
        [from, ">", to] => vec![pair(from, to)],
        [one, "<>", other] => vec![pair(one, other), pair(other, one)],
        _ => panic!("{link:?} is not a link"),
    }
}
