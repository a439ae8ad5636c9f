//! The applications on the machines of a testbed, and their users.

use std::collections::BTreeSet;
use std::net::{Ipv4Addr, SocketAddr};
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use harness::{Agent, TIMEOUT, retry};
use serde_json::json;

use super::job::{self, Holder};
use super::programs::Programs;
use super::unit::Unit;
use super::users::{User, find_primary, get_price, lock};
use super::verdict::{Limits, Verdict};
use crate::bench::by_hand::put_acl;
use crate::unnoticed::testbed::{AFFECTED, OTHER, SPARE, Testbed};
use crate::unnoticed::{Maker, UNATTENDED};

/// The client agents beside the applications, and the one beside HAProxy.
pub(super) const MACHINES: [usize; 2] = [AFFECTED, OTHER];
pub(super) const EDGE: usize = SPARE;

pub(super) const PRICE_KEY: &str = "config/shop/price";
pub(super) const SHOP_PORT: u16 = 8080;

/// The rules of the guides, for nodes whose names begin with `c`.
const PATRONI_RULES: &str = r#"
    key_prefix "service/db/" { policy = "write" }
    session_prefix "c" { policy = "write" }
    service "db" { policy = "write" }"#;
const JOB_RULES: &str = r#"
    key_prefix "locks/" { policy = "write" }
    session_prefix "c" { policy = "write" }"#;

/// Spring also reads the folders of its profiles, such as `config/shop,default/`.
const SHOP_RULES: &str = r#"
    key_prefix "config/shop" { policy = "read" }
    key_prefix "config/application" { policy = "read" }
    service "shop" { policy = "write" }"#;

/// The time for a machine's programs to start, or for all of them to work again after an event.
const STEADY_TIMEOUT: Duration = Duration::from_secs(120);

/// The programs of one machine.
struct Machine {
    patroni: Unit,
    shop: Unit,
    job: Arc<Mutex<Unit>>,
}

struct Users {
    commits: User,
    requests: User,
    lookups: User,
    job: User,
}

/// The processes that an unnoticed event leaves alone.
#[derive(Debug)]
pub(super) struct Leaders {
    /// The address of the primary, and the start of its server. Patroni demotes it with a restart.
    primary: String,
    job: Holder,
}

pub(super) struct Deployment {
    users: Users,
    machines: Vec<Machine>,
    haproxy: Unit,
    /// What the running event has found out.
    pub(super) verdict: Verdict,
    /// The number of overlapping jobs in earlier events.
    known_overlaps: usize,
    programs: Programs,
    /// The last field, since its directory has the files of the others.
    pub(super) testbed: Testbed,
}

impl Deployment {
    pub(super) fn start(programs: &Programs) -> Result<Self> {
        let mut testbed = Testbed::without_applications(&programs.consul, Maker::Ours, UNATTENDED)?;
        testbed.boot(testbed.position(EDGE))?;
        for position in MACHINES.map(|machine| testbed.position(machine)) {
            let offline = json!({"key_prefixes": ["config/"], "services": true});
            testbed.cluster.agents[position].spec.settings.insert("offline".to_owned(), offline);
            testbed.restart(position)?;
            testbed.cluster.agents[position].wait_until_answers("PUT", "/v1/kv/ready")?;
        }
        let machines = install(&testbed, programs)?;
        let edge = &testbed.agent(EDGE).spec;
        let haproxy =
            Unit::new(Programs::haproxy(edge), testbed.cluster.directory().join("haproxy.log"));
        let mut deployment = Self {
            users: start_users(&testbed, programs, &machines),
            machines,
            haproxy,
            verdict: Verdict::default(),
            known_overlaps: 0,
            programs: programs.clone(),
            testbed,
        };
        let launched = deployment.launch();
        launched
            .with_context(|| format!("see the logs in {}", deployment.keep_files().display()))?;
        Ok(deployment)
    }

    fn launch(&mut self) -> Result<()> {
        retry(TIMEOUT, "the first price", || self.consul(&["kv", "put", PRICE_KEY, "0"]))?;
        self.haproxy.start()?;
        MACHINES.into_iter().try_for_each(|machine| self.start_programs(machine))?;
        let table = "create table if not exists commits (id uuid default gen_random_uuid())";
        retry(STEADY_TIMEOUT, "a primary", || self.sql(table))?;
        self.wait_until_steady()?;
        // Until now, the users had nothing to use.
        for user in self.users.all() {
            user.wait_for_attempt()?;
            user.take_attempts();
        }
        Ok(())
    }

    /// The agent at which an operator works.
    pub(super) fn operator(&self) -> &Agent {
        self.testbed.agent(EDGE)
    }

    /// Runs a command as the administrator, and returns its output.
    pub(super) fn consul(&self, words: &[&str]) -> Result<String> {
        self.operator().run_ok(words)
    }

    fn sql(&self, statement: &str) -> Result<String> {
        self.programs.sql(self.operator().spec.address, statement)
    }

    /// The directory of all logs and data.
    pub(super) fn folder(&self) -> &Path {
        self.testbed.cluster.directory()
    }

    /// Lets that directory outlast the drill, and returns it.
    pub(super) fn keep_files(&mut self) -> PathBuf {
        self.testbed.cluster.keep_files(true);
        self.folder().to_owned()
    }

    fn machine_at(&self, address: Ipv4Addr) -> Result<usize> {
        let found = self.testbed.machines().iter().position(|other| *other == address);
        found.with_context(|| format!("no machine has the address {address}"))
    }

    /// Returns the machine to which HAProxy sends commits.
    pub(super) fn primary(&self) -> Result<usize> {
        self.machine_at(self.sql("select inet_server_addr()")?.parse()?)
    }

    /// Returns the machine on which the job runs.
    pub(super) fn job_holder(&self) -> Result<usize> {
        self.machine_at(job::holder(self.folder())?.machine)
    }

    pub(super) fn leaders(&self) -> Result<Leaders> {
        let primary = self.sql("select inet_server_addr(), pg_postmaster_start_time()")?;
        Ok(Leaders { primary, job: job::holder(self.folder())? })
    }

    /// Stops the job's unit until the other machine has taken over, and returns the exit status.
    pub(super) fn hand_job_over(&self) -> Result<std::process::ExitStatus> {
        let holder = self.job_holder()?;
        let unit = &self.machines[holder].job;
        let status = lock(unit).stop()?;
        retry(TIMEOUT, "the other machine runs the job", || self.job_holder())?;
        lock(unit).start()?;
        Ok(status)
    }

    fn start_programs(&mut self, machine: usize) -> Result<()> {
        let Machine { patroni, shop, job } = &mut self.machines[machine];
        patroni.start()?;
        shop.start()?;
        lock(job).start()
    }

    /// Stops the Spring application as its unit would, so that it deregisters, and starts it again.
    pub(super) fn restart_shop(&mut self, machine: usize) -> Result<()> {
        let shop = &mut self.machines[machine].shop;
        shop.stop()?;
        shop.start()
    }

    pub(super) fn power_off(&mut self, machine: usize) -> Result<()> {
        let position = self.testbed.position(machine);
        self.testbed.cluster.power_off(position..position + 1)?;
        let Machine { patroni, shop, job } = &mut self.machines[machine];
        patroni.kill();
        shop.kill();
        lock(job).kill();
        Ok(())
    }

    pub(super) fn power_on(&mut self, machine: usize) -> Result<()> {
        self.testbed.cluster.reconnect()?;
        self.testbed.boot(self.testbed.position(machine))?;
        self.start_programs(machine)
    }

    /// Waits until everything works, and would survive the loss of a machine.
    pub(super) fn wait_until_steady(&self) -> Result<()> {
        retry(STEADY_TIMEOUT, "the applications work", || self.check_steady())
    }

    fn check_steady(&self) -> Result<()> {
        let edge = &self.operator().spec;
        let mut instances = BTreeSet::new();
        // The other user's requests take turns with these.
        for _ in 0..4 {
            let response = get_price(SocketAddr::from((edge.address, 80)))?;
            instances.insert(response.header("x-instance").map(str::to_owned));
        }
        ensure!(instances.len() == MACHINES.len(), "HAProxy routes only to {instances:?}");
        self.job_holder()?;
        let primary = &self.testbed.agent(self.primary().context("no primary")?).spec;
        let named = find_primary(edge.dns())?;
        ensure!(
            named == primary.address,
            "DNS has {named} as the primary, not {}",
            primary.address
        );
        let keys = self.operator().try_request("GET", "/v1/kv/service/db/leader", b"")?.json();
        ensure!(keys[0]["Session"].is_string(), "nobody holds Patroni's leader key");
        let replicas =
            self.sql("select count(*) from pg_stat_replication where state = 'streaming'")?;
        ensure!(replicas == "1", "the primary has no replica");
        // Without a quorum, the primary stays only if it reaches all members that this key lists.
        let members =
            self.operator().try_request("GET", "/v1/kv/service/db/failsafe?raw", b"")?.json();
        ensure!(members.as_object().is_some_and(|all| all.len() == 2), "Patroni knows {members}");
        Ok(())
    }

    /// Adds what the users have seen since the last call to the verdict.
    pub(super) fn judge(&mut self, limits: Limits, before: &Leaders) -> Result<()> {
        self.users.all().into_iter().try_for_each(User::wait_for_attempt)?;
        let [commits, requests, lookups, job] = self.users.all().map(User::take_attempts);
        self.verdict.judge("commits", &commits, limits.commits);
        self.verdict.judge("requests", &requests, limits.requests);
        self.verdict.judge("lookups", &lookups, limits.lookups);
        self.verdict.judge("looks at the job", &job, limits.job);

        let overlaps = job::overlaps(self.folder());
        self.verdict.require(overlaps == self.known_overlaps, "two jobs have run at once");
        self.known_overlaps = overlaps;

        let Leaders { primary, job } = self.leaders()?;
        let keeps_primary = !limits.commits.is_zero() || primary == before.primary;
        self.verdict.require(
            keeps_primary,
            format_args!("the primary was {}, and is {primary}", before.primary),
        );
        self.verdict.require(!limits.job.is_zero() || job == before.job, "the job was restarted");

        let rows = self.sql("select id from commits")?;
        let stored = BTreeSet::from_iter(rows.lines());
        let acknowledged = commits.iter().filter_map(|commit| commit.result.as_deref().ok());
        let lost = acknowledged.filter(|id| !stored.contains(id)).count();
        self.verdict.require(lost <= limits.lost_commits, format_args!("{lost} commits are lost"));
        Ok(())
    }
}

impl Users {
    fn all(&self) -> [&User; 4] {
        [&self.commits, &self.requests, &self.lookups, &self.job]
    }
}

/// Creates the tokens, and the stopped units of each machine.
fn install(testbed: &Testbed, programs: &Programs) -> Result<Vec<Machine>> {
    let token = |name: &str, rules: &str| {
        put_acl(testbed.agent(EDGE), "policy", &json!({"Name": name, "Rules": rules}))?;
        let token = put_acl(testbed.agent(EDGE), "token", &json!({"Policies": [{"Name": name}]}))?;
        token["SecretID"].as_str().map(str::to_owned).context("a new token")
    };
    let patroni_token = token("patroni", PATRONI_RULES)?;
    let shop_token = token("shop", SHOP_RULES)?;
    let job_token = token("job", JOB_RULES)?;
    let folder = testbed.cluster.directory();
    let machines = MACHINES.map(|machine| {
        let agent = &testbed.agent(machine).spec;
        let log = |program: &str| folder.join(format!("{}.{program}.log", agent.name));
        let job = Unit::new(programs.job(agent, &job_token, folder), log("job"));
        Machine {
            patroni: Unit::new(programs.patroni(agent, &patroni_token, folder), log("patroni")),
            shop: Unit::new(programs.shop(agent, &shop_token, folder), log("shop")),
            job: Arc::new(Mutex::new(job)),
        }
    });
    Ok(machines.into())
}

fn start_users(testbed: &Testbed, programs: &Programs, machines: &[Machine]) -> Users {
    let edge = testbed.agent(EDGE).spec.address;
    let dns = testbed.agent(EDGE).spec.dns();
    let programs = programs.clone();
    let folder = testbed.cluster.directory().to_owned();
    let units = Vec::from_iter(machines.iter().map(|machine| Arc::clone(&machine.job)));
    Users {
        commits: User::start(move || {
            programs.sql(edge, "insert into commits default values returning id")
        }),
        requests: User::start(move || Ok(get_price(SocketAddr::from((edge, 80)))?.text())),
        lookups: User::start(move || Ok(find_primary(dns)?.to_string())),
        job: User::start(move || {
            units.iter().try_for_each(|unit| lock(unit).restart_if_ended())?;
            Ok(job::holder(&folder)?.machine.to_string())
        }),
    }
}
