//! `consul health`.

#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::time::Duration;

use anyhow::{Context as _, Result, anyhow};
use client::{
    Answer, Client, Consistency, FailingCheck, QueryOptions, ServiceEntry, ServiceHealth, Wait,
};
use serde::Serialize;
use status::health::{few, reason, since, unattended, within};
use tokio::time::{Instant, sleep};
use wording::cause;

use crate::console::Console;
use crate::flags::{Argument, GoTime, Parsed, Syntax, flags};
use crate::outcome::{Failure, OK, Status};
use crate::output::table::Table;
use crate::{http, output};

flags! {
    /// Flags of `health`.
    struct HealthFlags {
        /// Healthy instances that the service, or each service, needs.
        min: u64 as "number" = "1",
        /// How long to wait for them, and for the agent and a leader.
        wait: GoTime as "duration" = "0s",
    }
}

pub(super) const SYNTAX: Syntax = Syntax {
    name: "health",
    arguments: &[Argument::word("[SERVICE]")],
    summary: "Show the health of services and their instances",
    about: "List the services, or the instances of one, with the output of failing checks and since when they fail. An \
            instance is healthy unless a check of it or of its node is critical. Since may be up to 10 s later than \
            the change, or a minute if that is over an hour ago. External checks that no agent runs keep their last \
            status, and are named on standard error.\n\n\
            The exit status is 0 if the service, or each service, has a healthy instance, 2 if not, and 1 on an error.",
    example: "consul health\nconsul health -wait=30s -min=2 web",
    flags: &[HealthFlags::TABLE, output::FORMAT, http::STALE, http::DATACENTER, http::AGENT],
};

/// The exit status if a service has too few healthy instances.
const UNHEALTHY: Status = Status(2);

/// The time for a response, beyond that of a blocking query. An agent holds a request for 7 s while there is no leader.
const TIMEOUT: Duration = Duration::from_secs(10);

/// How long a request may be under way without `-wait`, before the agent is asked whether it lacks a leader.
const ELECTION: Duration = Duration::from_secs(8);

/// The time for the list of checks that no agent runs, which needs a leader even with `-stale`.
const UNATTENDED_TIMEOUT: Duration = Duration::from_secs(4);

/// The longest blocking query, after which a connection that has broken silently is noticed.
const BLOCK_MAX: Duration = Duration::from_secs(10);

/// The time between two requests.
const PAUSE: Duration = Duration::from_millis(250);

pub(super) fn run(parsed: &Parsed, console: &mut Console<'_>) -> Result<Status, Failure> {
    let service = match parsed.arguments.as_slice() {
        [] => None,
        [name] if !name.is_empty() => Some(name.as_str()),
        _ => return Err(Failure::usage("Expected the name of one service, or no argument.")),
    };
    let HealthFlags { min, wait } = HealthFlags::read(parsed);
    let wait = wait.to_std().ok_or_else(|| Failure::usage("-wait must not be negative."))?;
    if min == 0 {
        return Err(Failure::usage("-min must be at least 1."));
    }
    let (client, options) = (http::client(parsed, console)?, http::query_options(parsed));
    let report = http::block_on(async {
        let mut report = await_health(&client, &options, service, min, wait).await?;
        if let Report::Instances(service, instances) = &mut report
            && let Err(error) = add_times(&client, &options, service, instances).await
        {
            console.eprintln(format_args!("Since when the checks fail is unknown: {error:#}"));
        }
        if report.may_be_external() {
            let found = unattended(&client, &options, service.unwrap_or_default());
            match within(UNATTENDED_TIMEOUT, found).await {
                Ok(findings) => {
                    for it in findings {
                        let line = format!("Warning: {}. {}.", it.message, it.remedy);
                        console.eprintln(telemetry::escape::line(&line));
                    }
                }
                Err(error) => console.eprintln(format_args!(
                    "Whether an agent runs the external checks is unknown: {error:#}"
                )),
            }
        }
        Ok(report)
    });
    let report = report.context("Error querying the health of services")?;
    match &report {
        Report::Services(services) => {
            output::print(parsed, console, &services_json(services), |to| {
                print_services(services, to)
            })
        }
        Report::Instances(_, it) => {
            output::print(parsed, console, it, |to| print_instances(it, to))
        }
    }?;
    match report.shortfall(min) {
        Some(shortfall) => Err(Failure::new(console.escape(&shortfall)).with_status(UNHEALTHY)),
        None => Ok(OK),
    }
}

/// What the command prints.
enum Report {
    Services(Vec<ServiceHealth>),
    /// The name of a service, and its instances.
    Instances(String, Vec<Instance>),
}

impl Report {
    /// Returns whether a shown service may have checks on a node without an agent.
    fn may_be_external(&self) -> bool {
        match self {
            Self::Services(all) => !all.is_empty(),
            Self::Instances(_, all) => all.iter().any(|it| it.has_external_checks),
        }
    }

    /// Says what lacks `min` healthy instances, if anything does.
    fn shortfall(&self, min: u64) -> Option<String> {
        match self {
            Self::Services(all) if all.is_empty() => {
                Some("No service is registered, or the token may read none".to_owned())
            }
            Self::Services(all) => {
                let short = all.iter().filter(|it| it.instances_healthy < min);
                let names = Vec::from_iter(short.map(|it| it.name.as_str()));
                (!names.is_empty())
                    .then(|| format!("Too few healthy instances ({min} needed): {}", few(&names)))
            }
            Self::Instances(name, all) if all.is_empty() => {
                Some(format!("No instance of {name} is registered, or the token may read none"))
            }
            Self::Instances(name, all) => {
                let healthy = all.iter().filter(|it| it.status != State::Critical).count() as u64;
                (healthy < min).then(|| {
                    format!("Too few healthy instances ({min} needed): {name} has {healthy}")
                })
            }
        }
    }
}

/// The worst status among the checks of an instance. The worst sorts first.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "lowercase")]
enum State {
    Critical,
    Warning,
    Passing,
}

impl State {
    /// An unknown status counts as critical.
    fn of(status: &str) -> Self {
        match status {
            "passing" => Self::Passing,
            "warning" => Self::Warning,
            _ => Self::Critical,
        }
    }

    fn name(self) -> &'static str {
        match self {
            Self::Critical => "critical",
            Self::Warning => "warning",
            Self::Passing => "passing",
        }
    }
}

/// An instance of a service.
#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct Instance {
    node: String,
    #[serde(rename = "ID")]
    id: String,
    address: String,
    port: i64,
    status: State,
    /// The worst comes first.
    failing_checks: Vec<FailingCheck>,
    #[serde(skip)]
    has_external_checks: bool,
}

impl From<ServiceEntry> for Instance {
    fn from(entry: ServiceEntry) -> Self {
        let failing = entry.checks.iter().filter(|it| State::of(&it.status) != State::Passing);
        let mut failing_checks = Vec::from_iter(failing.map(FailingCheck::from));
        failing_checks.sort_by_key(|it| State::of(&it.status));
        let has_agent = entry.checks.iter().any(|it| it.check_id == model::SERF_HEALTH);
        let has_external_checks = !has_agent && !entry.checks.is_empty();
        let (node, service) = (entry.node, entry.service);
        Self {
            node: node.node,
            id: service.id,
            address: if service.address.is_empty() { node.address } else { service.address },
            port: service.port,
            status: failing_checks.first().map_or(State::Passing, |it| State::of(&it.status)),
            failing_checks,
            has_external_checks,
        }
    }
}

/// Reads until nothing lacks healthy instances or the time is up, and returns the last result.
async fn await_health(
    client: &Client,
    options: &QueryOptions,
    service: Option<&str>,
    min: u64,
    wait: Duration,
) -> Result<Report> {
    let (began, mut index) = (Instant::now(), None);
    let patience = if wait.is_zero() { ELECTION } else { wait.saturating_add(PAUSE) };
    loop {
        let time = wait.saturating_sub(began.elapsed()).min(BLOCK_MAX);
        // To the servers, a time of 0 ms means their default of minutes.
        let blocking = index.filter(|_| time >= PAUSE).map(|index| Wait { index, time });
        let options = QueryOptions { wait: blocking, ..options.clone() };
        let response = tokio::select! {
            response = read(client, &options, service) => response,
            error = no_leader(client, &options, patience.saturating_sub(began.elapsed())) => Err(error),
        };
        let is_last = began.elapsed() >= wait;
        index = match response {
            Ok(it) if is_last || it.value.shortfall(min).is_none() => return Ok(it.value),
            Ok(it) => Some(it.meta.index),
            Err(error) if is_last || is_refusal(&error) => return Err(error),
            Err(_) => None,
        };
        sleep(PAUSE).await;
    }
}

/// Returns once the agent says, after `delay`, that it has no leader for a read with these options.
///
/// The agent itself says so only after holding the read, and before it the look-up of the token, for 7 s each.
async fn no_leader(client: &Client, options: &QueryOptions, delay: Duration) -> anyhow::Error {
    if options.consistency == Consistency::Stale || !options.datacenter.is_empty() {
        return std::future::pending().await;
    }
    sleep(delay).await;
    loop {
        match Box::pin(client.status_leader()).await {
            Ok(leader) if leader.is_empty() => return anyhow!("No cluster leader"),
            Err(error @ client::Error::Unexpected { code: 500, .. }) => return error.into(),
            _ => sleep(PAUSE).await,
        }
    }
}

/// Returns whether the agent has refused the request itself, which waiting doesn't change.
fn is_refusal(error: &anyhow::Error) -> bool {
    matches!(cause::client_error(error), Some(client::Error::Unexpected { code: 400..=405, .. }))
}

async fn read(
    client: &Client,
    options: &QueryOptions,
    service: Option<&str>,
) -> Result<Answer<Report>> {
    let blocked = options.wait.map_or(Duration::ZERO, |it| it.time);
    within(blocked + TIMEOUT, async {
        let Some(name) = service else {
            return Ok(services(client, options).await?.map(Report::Services));
        };
        let entries = client.health_service(name, "", false, options).await?;
        Ok(entries.map(|entries| {
            let mut instances = Vec::from_iter(entries.into_iter().map(Instance::from));
            instances.sort_by_key(|it| it.status);
            Report::Instances(name.to_owned(), instances)
        }))
    })
    .await
}

/// Reads the health of all services; without a leader only if the options allow stale results.
async fn services(client: &Client, options: &QueryOptions) -> Result<Answer<Vec<ServiceHealth>>> {
    match client.health_services(options).await {
        Err(error @ client::Error::Unexpected { code: 404, .. }) => {
            let message = "the agent lacks /v1/health/services; ask another one, or name a service to `consul health`";
            Err(cause::reword(message.to_owned(), error))
        }
        response => Ok(response?),
    }
}

/// Adds since when each check fails, which only the summaries have.
async fn add_times(
    client: &Client,
    options: &QueryOptions,
    service: &str,
    instances: &mut [Instance],
) -> Result<()> {
    if instances.iter().all(|it| it.failing_checks.is_empty()) {
        return Ok(());
    }
    let timed =
        within(TIMEOUT, async { Ok(client.health_failing_checks(service, options).await?) })
            .await?;
    // A check may have changed its status between the two reads.
    let key = |it: &FailingCheck| (it.node.clone(), it.check_id.clone(), it.status.clone());
    let times: BTreeMap<_, _> = timed.into_iter().map(|it| (key(&it), it.status_since)).collect();
    for check in instances.iter_mut().flat_map(|it| &mut it.failing_checks) {
        check.status_since = times.get(&key(check)).cloned().flatten();
    }
    Ok(())
}

/// Returns the JSON of services. Unlike the response, it has `FailingCheck` also where all checks pass.
fn services_json(services: &[ServiceHealth]) -> Vec<serde_json::Value> {
    let mut rows = Vec::new();
    for service in services {
        let mut row = serde_json::json!(service);
        row["FailingCheck"] = serde_json::json!(service.failing_check);
        rows.push(row);
    }
    rows
}

fn print_services(services: &[ServiceHealth], console: &mut Console<'_>) {
    let mut table = Table::new(["Service", "Status", "Healthy", "Since", "Failing check"]);
    for it in services {
        let status = match it.instances_healthy {
            0 => "down",
            _ if it.instances_passing < it.instance_count => "degraded",
            _ => "passing",
        };
        let check = it.failing_check.as_ref();
        let failure = check.map(|it| format!("{} on {}: {}", it.check_id, it.node, reason(it)));
        table.row([
            &it.name,
            status,
            &format!("{}/{}", it.instances_healthy, it.instance_count),
            &check.map(since).unwrap_or_default(),
            &failure.unwrap_or_default(),
        ]);
    }
    if !services.is_empty() {
        table.print(console);
    }
}

fn print_instances(instances: &[Instance], console: &mut Console<'_>) {
    let mut table = Table::new(["Node", "ID", "Address", "Status", "Since", "Failing check"]);
    for it in instances {
        let address = match it.port {
            0 => it.address.clone(),
            port if it.address.contains(':') => format!("[{}]:{port}", it.address),
            port => format!("{}:{port}", it.address),
        };
        let mut checks = (it.failing_checks.iter())
            .map(|check| (since(check), format!("{}: {}", check.check_id, reason(check))));
        let (time, failure) = checks.next().unwrap_or_default();
        table.row([&it.node, &it.id, &address, it.status.name(), &time, &failure]);
        for (time, failure) in checks {
            table.row(["", "", "", "", &time, &failure]);
        }
    }
    if !instances.is_empty() {
        table.print(console);
    }
}
