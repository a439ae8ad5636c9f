//! An agent of the cluster that is upgraded.

use std::net::{Ipv4Addr, SocketAddr};
use std::ops::{Deref, DerefMut};
use std::path::Path;
use std::process::Command;

use anyhow::{Context, Result};
use harness::{AgentSpec, Ports};
use serde_json::{Value, json};
use xtask::cargo::output;

/// The major and the minor number of a release.
pub(super) type Release = [u32; 2];

/// Returns the release that a program reports. Release 0.1.0 reports 0.0.0.
pub(super) fn release(program: &Path) -> Result<Release> {
    let text = output(Command::new(program).arg("version"))?;
    let parse = |line: &str| {
        let mut numbers = line.strip_prefix("Build ")?.split('.');
        Some([numbers.next()?.parse().ok()?, numbers.next()?.parse().ok()?])
    };
    text.lines()
        .find_map(parse)
        .with_context(|| format!("`{} version` names no build", program.display()))
}

/// An agent that runs the old or the new program.
pub(super) struct Agent {
    inner: harness::Agent,
    pub(super) is_new: bool,
    /// Whether it starts with the responses of Consul 0.7.1, which all releases can give, so that they can be compared.
    pub(super) is_legacy: bool,
}

impl Agent {
    /// Creates an agent at 127.0.0.`number`, with settings that every release has and these further ones.
    pub(super) fn new(folder: &Path, number: u8, settings: &Value) -> Self {
        let name =
            format!("{}-{number}", if settings["server"] == true { "server" } else { "client" });
        let shared = json!({
            "performance": {"raft_multiplier": 1},
            "encrypt": "pUqJrVyVRj5jsiYEkM/tFQ==",
            "acl_datacenter": "dc1",
        });
        // Each start names the program.
        let spec = AgentSpec::new("", &name, Ipv4Addr::new(127, 0, 0, number), Ports::DEFAULT);
        let inner = harness::Agent::new(folder, spec.with(&shared).with(settings));
        Self { inner, is_new: false, is_legacy: true }
    }

    pub(super) fn http(&self) -> SocketAddr {
        self.spec.http()
    }

    pub(super) fn start(&mut self, program: &Path, is_new: bool) -> Result<()> {
        let needs_flag = self.is_legacy && release(program)? >= [0, 2];
        self.spec.flags =
            Vec::from_iter(needs_flag.then(|| "-compatible-version=0.7.1".to_owned()));
        (self.spec.program, self.is_new) = (program.to_owned(), is_new);
        self.try_start()
    }
}

impl Deref for Agent {
    type Target = harness::Agent;

    fn deref(&self) -> &harness::Agent {
        &self.inner
    }
}

impl DerefMut for Agent {
    fn deref_mut(&mut self) -> &mut harness::Agent {
        &mut self.inner
    }
}
