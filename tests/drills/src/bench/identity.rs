//! Clusters from `-init` and join tokens, and logins.
//!
//! `join` measures the time from four empty directories to three voters and a write. Its 1,000 applicants are
//! connections of one process, and don't gossip.

use std::io::{BufRead as _, BufReader};
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail, ensure};
use fakes::http::{MockServer, Response, self_signed};
use serde_json::{Value, json};

use super::connection::{request, succeed};
use super::load::{Until, run};
use super::process::{Agent, READY_KEY, free_ports};
use super::table::Measure;
use super::{Setup, probe};
use xtask::cargo::root;

const APPLICANTS: usize = 1_000;

/// An RSA key of 2,048 bits, whose private part was discarded.
const MODULUS: &str = "neC8JYbWKe7PXxyVTdGXGBGGQxfkBwarQCBBqe8A1fb0mp0EF_f922i2TK5Gf6TFQAEHrIYhZtLXbn5TjVQmhp5KlofiTN1UrVGFqguTq_4lJjf7QHVThAWtUXbeEL8rjpwLAX-Dc47KSDhQqIRa99WfOnidCkb6x7DgB402oxmAtc89q04Q5zoWCfDt9IiGMjynfChVAmfXacU1xvyjehO7XRVjdh14qHtwFeWOK8Ad1C_RV5n9LlccOwhyPJTBCPnHpS0NP81uQdHbzMChkr90V8_bKcRPM80AjLaxumLR-Onn1hSp0NGzC-I-jrQN5wZ751P_ghelnTpSWOOJ-w";

/// A JWT of that key for the audience `consul`, with the claim `app`, valid until 2100.
const JWT: &str = "eyJhbGciOiJSUzI1NiIsImtpZCI6IjEifQ.eyJpYXQiOjE3MDAwMDAwMDAsImV4cCI6NDEwMjQ0NDgwMCwiYXVkIjoiY29uc3VsIiwiYXBwIjoid2ViIn0.K4hSuYdbj8-0-RbnmAfjM8zyHJQ0Fpuxlje8TP1u6A0iA81ogPnV1a7okwRJEQJ1YdMMiVZvX_fyLS1Pk1yYsb9OW1KJlvCA2HPzQwXPC3o5Dw_o1ikU5jRiC_lQ1OUwg7xVtaTgQvb-489GWrmC2I42WfG8WnwUt7dBa_B3QhroM3mN78TTSVlMV-8ShSdGng4RH22oautuPR8xjKQ18_tgX44kLXIPdXpXNwxR2vLsvP3gVcjXpPWXDtD9yJC3kpMe3R3I7xfI9ASwu-M73d7mZghoJ9WZ4eDZZbkK56rkd_aWK3VAckWFnh2eLsLP6Bksi7OLXtyr3deuiYyl9w";

/// Repeats an attempt until it succeeds.
fn eventually<T>(attempt: impl FnMut() -> Result<T>) -> Result<T> {
    harness::retry(harness::TIMEOUT, "the cluster", attempt)
}

/// The first server of a cluster.
pub(super) struct Founder {
    pub(super) agent: Agent,
    pub(super) token: String,
}

impl Founder {
    fn start(setup: &Setup) -> Result<Self> {
        Self::start_with(setup, Vec::new())
    }

    pub(super) fn start_with(setup: &Setup, flags: Vec<String>) -> Result<Self> {
        let agent = Agent::launch_with(
            setup,
            "s1",
            free_ports(),
            &json!({"server": true, "init": true, "ports": {"https": -1}}),
            flags,
        )?;
        Ok(Self { token: eventually(|| agent.inner.initial_token())?, agent })
    }

    fn call(&self, method: &str, path: &str, body: &Value) -> Result<Value> {
        let path = format!("/v1/{path}?token={}", self.token);
        let response = succeed(self.agent.address, method, &path, body.to_string().as_bytes())?;
        Ok(serde_json::from_slice(response.body())?)
    }

    pub(super) fn join_token(&self, is_server: bool) -> Result<Value> {
        Ok(self.call("PUT", "operator/join-token", &json!({"Server": is_server}))?["Token"].take())
    }

    /// Lets requests without a token read and write keys.
    pub(super) fn open_keys(&self) -> Result<()> {
        let policy = json!({"Name": "keys", "Rules": r#"key_prefix "" { policy = "write" }"#});
        self.call("PUT", "acl/policy", &policy)?;
        let anonymous = "acl/token/00000000-0000-0000-0000-000000000002";
        self.call("PUT", anonymous, &json!({"Policies": [{"Name": "keys"}]})).map(drop)
    }
}

pub(super) fn join(setup: &Setup) -> Result<Vec<Measure>> {
    let applicants = xtask::build_example(&root(), "applicants")?;
    let start = Instant::now();
    let founder = Founder::start(setup)?;
    let mut agents = Vec::new();
    for name in ["s2", "s3", "client"] {
        let is_server = name != "client";
        let settings = json!({"server": is_server, "join_token": founder.join_token(is_server)?, "ports": {"https": -1}});
        agents.push(Agent::launch(setup, name, free_ports(), &settings)?);
    }
    eventually(|| {
        let raft = founder.call("GET", "operator/raft/configuration", &Value::Null)?;
        let voters = raft["Servers"].as_array().into_iter().flatten();
        ensure!(voters.filter(|it| it["Voter"] == true).count() == 3, "too few voters: {raft}");
        succeed(agents[2].address, "PUT", &format!("{READY_KEY}?token={}", founder.token), b"")
    })?;
    let formed = start.elapsed().as_secs_f64();

    founder.open_keys()?;
    let token = founder.join_token(false)?;
    let mut crowd = Command::new(applicants);
    crowd.arg(token.as_str().unwrap_or_default()).arg(APPLICANTS.to_string());
    let mut crowd = crowd.stdout(Stdio::piped()).spawn().context("starting the applicants")?;
    BufReader::new(crowd.stdout.take().context("no pipe")?).read_line(&mut String::new())?;
    let start = Instant::now();
    let latencies = probe::beside(founder.agent.address, || match crowd.wait()? {
        status if status.success() => Ok(()),
        status => bail!("the applicants have failed with {status}"),
    })?;
    let joined = start.elapsed().as_secs_f64();
    let mut measures = vec![
        Measure::at_most("from empty directories to three voters and a write", "s", formed, 10.0),
        Measure::at_most("1,000 clients join at once", "s", joined, 60.0),
    ];
    measures.extend(latencies.measures("1,000 joins", probe::SMALL_REQUEST_MAX));
    Ok(measures)
}

pub(super) fn login(setup: &Setup) -> Result<Vec<Measure>> {
    let founder = Founder::start(setup)?;
    founder.open_keys()?;
    // The agent's own key/value store serves the key set.
    let keys = json!({"keys": [{"kty": "RSA", "kid": "1", "e": "AQAB", "n": MODULUS}]});
    founder.call("PUT", "kv/keys", &keys)?;
    let url = format!("http://{}/v1/kv/keys?raw", founder.agent.address);
    let config =
        json!({"JWKSURL": url, "BoundAudiences": ["consul"], "ClaimMappings": {"app": "app"}});
    founder.call(
        "PUT",
        "acl/auth-method",
        &json!({"Name": "ci", "Type": "jwt", "Config": config}),
    )?;
    let rule = json!({"AuthMethod": "ci", "BindType": "service", "BindName": "${value.app}"});
    founder.call("PUT", "acl/binding-rule", &rule)?;
    let body = json!({"AuthMethod": "ci", "BearerToken": JWT}).to_string();
    let cost = |name: &str, connections: usize, target: f64| -> Result<Measure> {
        let (report, cpu) = founder.agent.cpu_during(|| {
            run(founder.agent.address, connections, Until::Time(setup.time), |_, out| {
                request(out, "POST", "/v1/acl/login", body.as_bytes());
            })
        })?;
        Ok(Measure::at_most(name, "µs", cpu.as_secs_f64() * 1e6 / report.requests as f64, target))
    };
    let mut measures = vec![
        cost("login over 1 connections: CPU", 1, 1000.0)?,
        cost("login over 16 connections: CPU", 16, 1000.0)?,
    ];
    for number in 1..1000 {
        let selector = format!(r#"value.app matches "^team-{number}-[a-z]+$""#);
        let rule = json!({"AuthMethod": "ci", "Selector": selector, "BindType": "role", "BindName": "team"});
        founder.call("PUT", "acl/binding-rule", &rule)?;
    }
    // The first login compiles the rules.
    succeed(founder.agent.address, "POST", "/v1/acl/login", body.as_bytes())?;
    measures.push(cost("login with 1,000 rules: CPU", 1, 5000.0)?);
    measures.extend(kubernetes_logins(&founder)?);
    Ok(measures)
}

/// Logs in pods through an API server that takes 100 ms for each response. A failed login is an error.
fn kubernetes_logins(founder: &Founder) -> Result<[Measure; 2]> {
    let (authority, acceptor) = self_signed("127.0.0.1");
    let user = json!({"username": "system:serviceaccount:shop:web", "uid": "1"});
    let review = json!({"status": {"authenticated": true, "user": user}}).to_string();
    let kubernetes = MockServer::start_tls(acceptor, move |asked| {
        let body = if asked.method == "POST" { review.as_str() } else { "{}" };
        Response::status(200, body).after(Duration::from_millis(100))
    });
    let host = kubernetes.address().to_string();
    let config = json!({"Host": host, "CACert": authority, "ServiceAccountJWT": JWT});
    let method = json!({"Name": "pods", "Type": "kubernetes", "Config": config});
    founder.call("PUT", "acl/auth-method", &method)?;
    let rule =
        json!({"AuthMethod": "pods", "BindType": "service", "BindName": "${serviceaccount.name}"});
    founder.call("PUT", "acl/binding-rule", &rule)?;
    let body = json!({"AuthMethod": "pods", "BearerToken": JWT}).to_string();
    let report = run(founder.agent.address, 100, Until::Count(200), |_, out| {
        request(out, "POST", "/v1/acl/login", body.as_bytes());
    })?;
    let name = "200 Kubernetes logins, 100 at a time";
    Ok([
        Measure::at_least(format!("{name}: successes"), "logins", report.requests as f64, 200.0),
        Measure::info(format!("{name}: time"), "s", report.took.as_secs_f64()),
    ])
}
