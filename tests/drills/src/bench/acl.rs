//! The cost of ACL rules: reads with 1,000 rules, in a legacy token or in 20 policies, compared with the same reads without ACLs.

use std::fmt::Write as _;
use std::time::Duration;

use anyhow::Result;
use serde_json::json;

use super::Setup;
use super::connection::{request, succeed};
use super::kv::load_keys;
use super::load::{Until, run};
use super::process::Agent;
use super::table::Measure;

const RULES: usize = 1_000;
const POLICIES: usize = 20;
/// The secret of the token with policies.
const SECRET: &str = "5f0c1c0e-7a54-4b0e-9d55-3f1f4f6f2020";
/// A multiple of the keys per transaction. The listed prefix has the first 10,000 of them.
const KEYS: u64 = 20_032;
const LISTED: &str = "/v1/kv/load/0000?recurse&token=limited";
/// The servers are measured alternately, so that other load on the machine affects both.
const ROUNDS: u32 = 8;

/// Two servers with the same keys: one without ACLs, and one with a token of [`RULES`] rules.
struct Servers {
    plain: Agent,
    with_rules: Agent,
}

impl Servers {
    fn start(setup: &Setup) -> Result<Self> {
        let settings = json!({"acl_datacenter": "dc1", "acl_master_token": "root"});
        let with_rules = Agent::start(setup, settings)?;
        let plain = setup.agent()?;
        for agent in [&plain, &with_rules] {
            load_keys(agent.address, KEYS, 64, 7)?;
        }
        let mut rules =
            String::from("key \"\" { policy = \"deny\" }\nkey \"load/\" { policy = \"read\" }\n");
        for number in 2..RULES {
            // Spread over the keys that are read, so that a lookup searches among all rules.
            let key = number * 20;
            writeln!(rules, "key \"load/{key:08}\" {{ policy = \"write\" }}")?;
        }
        let token = json!({"ID": "limited", "Rules": rules}).to_string();
        let path = "/v1/acl/create?token=root";
        succeed(with_rules.address, "PUT", path, token.as_bytes())?;
        create_token_with_policies(&with_rules)?;
        for agent in [&plain, &with_rules] {
            agent.settle()?;
        }
        Ok(Self { plain, with_rules })
    }

    /// Measures the CPU time per request in microseconds, without ACLs and with them.
    fn costs(
        &self,
        connections: usize,
        time: Duration,
        mut build: impl FnMut(u64, &mut Vec<u8>),
    ) -> Result<[f64; 2]> {
        let mut cpu = [Duration::ZERO; 2];
        let mut requests = [0; 2];
        for round in 0..=ROUNDS {
            for (at, agent) in [&self.plain, &self.with_rules].into_iter().enumerate() {
                let before = agent.cpu()?;
                let until = Until::Time(time / ROUNDS);
                let report = run(agent.address, connections, until, &mut build)?;
                // The first round warms up.
                if round > 0 {
                    cpu[at] += agent.cpu()? - before;
                    requests[at] += report.requests;
                }
            }
        }
        Ok([0, 1].map(|at| cpu[at].as_secs_f64() * 1e6 / requests[at] as f64))
    }
}

/// Spreads [`RULES`] exact and prefix rules over [`POLICIES`] policies, and links [`SECRET`] to them.
fn create_token_with_policies(agent: &Agent) -> Result<()> {
    let mut links = Vec::new();
    for policy in 0..POLICIES {
        let kind = ["key", "key_prefix"][policy % 2];
        let mut rules = String::new();
        for key in (policy..RULES).step_by(POLICIES).map(|number| number * 20) {
            writeln!(rules, "{kind} \"load/{key:08}\" {{ policy = \"read\" }}")?;
        }
        let name = format!("policy-{policy}");
        let body = json!({"Name": name, "Rules": rules}).to_string();
        succeed(agent.address, "PUT", "/v1/acl/policy?token=root", body.as_bytes())?;
        links.push(json!({"Name": name}));
    }
    let body = json!({"SecretID": SECRET, "Policies": links}).to_string();
    succeed(agent.address, "PUT", "/v1/acl/token?token=root", body.as_bytes())?;
    Ok(())
}

pub(super) fn rules(setup: &Setup) -> Result<Vec<Measure>> {
    let servers = Servers::start(setup)?;
    let time = setup.time * 2;
    let gets = |token: &str| {
        servers.costs(64, time, |number, out| {
            let path = format!("/v1/kv/load/{:08}?token={token}", number * 7 % KEYS);
            request(out, "GET", &path, b"");
        })
    };
    let [plain, with_rules] = gets("limited")?;
    let [without_policies, with_policies] = gets(SECRET)?;
    let [plain_list, ruled_list] =
        servers.costs(4, time, |_, out| request(out, "GET", LISTED, b""))?;
    Ok(vec![
        Measure::info("GET without ACLs: CPU", "µs", plain),
        Measure::at_most(
            "GET with a policy of 1,000 rules: CPU above that without",
            "µs",
            with_rules - plain,
            2.0,
        ),
        Measure::at_most(
            "GET with 20 policies: CPU above that without",
            "µs",
            with_policies - without_policies,
            2.0,
        ),
        Measure::info("list of 10,000 keys without ACLs: CPU", "µs", plain_list),
        Measure::at_most(
            "list of 10,000 keys with 1,000 rules: CPU",
            "× without",
            ruled_list / plain_list,
            2.0,
        ),
    ])
}
