//! The report, and the requests that it is made of.
//!
//! Each part is a request of its own, so that an outage, an agent of HashiCorp or a missing permission hides only that part.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use anyhow::{Result, anyhow};
use client::{AutopilotState, BackupStatus, Capacity, Client, Member, QueryOptions, ServiceHealth};
use doctor::Severity::{Critical, Info, Unchecked, Warning};
use doctor::{Finding, mebibytes};
use model::member_tags::MemberTags;
use model::upgrade::too_old;
use serde::Serialize;

use crate::health::{few, reason, since, unattended, within};
use crate::outage;
use crate::releases::{RELEASE_TAG, is_refused};

/// The time for each response. Resolving the token may wait 7 s for a leader, and the read as long again.
const TIMEOUT: Duration = Duration::from_secs(20);

/// The state of a datacenter. A part that could not be read is `None`, and has a problem or a note that says why.
#[derive(Debug, Default, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct Report {
    /// The address of the leader; empty without one.
    leader: Option<String>,
    servers: Option<Servers>,
    releases: Option<Vec<Release>>,
    /// The state of the servers' verdict.
    backup: Option<String>,
    services: Option<Services>,
    capacity: Option<Fullness>,
    /// The worst comes first.
    pub problems: Vec<Finding>,
    /// What this agent can never examine, an upgrade that is not finished, and snapshots from before a loss.
    pub notes: Vec<String>,
    /// Whether there is a leader, and no problem is `Unchecked`.
    #[serde(rename = "Complete")]
    pub is_complete: bool,
}

#[derive(Debug, Serialize)]
#[serde(rename_all = "PascalCase")]
struct Servers {
    leader_name: String,
    failure_tolerance: u64,
    voters: usize,
}

/// The running agents of one release.
#[derive(Debug, Serialize)]
#[serde(rename_all = "PascalCase")]
struct Release {
    /// `None` for agents that announce none, such as HashiCorp's.
    release: Option<String>,
    consul_version: String,
    servers: usize,
    clients: usize,
    /// The servers of this release that have failed, which the problems name.
    #[serde(skip)]
    failed_servers: usize,
}

#[derive(Debug, Serialize)]
#[serde(rename_all = "PascalCase")]
struct Services {
    count: usize,
    /// Those without a healthy instance.
    down: usize,
    /// The others that have a failing check.
    degraded: usize,
}

/// How full the cluster is. The limit is `None` if no server knows its memory or its disk.
#[derive(Debug, Serialize)]
#[serde(rename_all = "PascalCase")]
struct Fullness {
    used_bytes: u64,
    limit_bytes: Option<u64>,
    percent: Option<u64>,
}

/// Returns what the caller's user can do about a failed request, or nothing.
pub type Remedy = fn(&anyhow::Error) -> &'static str;

/// Reads all parts at once.
///
/// # Errors
/// If none can be read.
pub async fn collect(client: &Client, remedy: Remedy) -> Result<Report> {
    let options = &QueryOptions::default();
    let (leader, servers, members, backup, services, unattended, capacity, findings) = tokio::join!(
        ask(client.status_leader()),
        ask(client.autopilot_state(options)),
        ask(client.agent_members(false)),
        ask(client.backup_status(options)),
        ask(client.health_services(options)),
        within(TIMEOUT, unattended(client, options, "")),
        within(TIMEOUT, capacity(client, options)),
        ask(client.agent_doctor::<Vec<Finding>>()),
    );
    if let Some(finding) = leader.as_ref().err().and_then(waiting) {
        return Ok(Report { problems: vec![finding], ..Report::default() });
    }
    let leader = match leader {
        Err(error) if members.is_err() && findings.is_err() => return Err(error),
        leader => leader,
    };
    let mut report = Report::default();
    if let Some(unreachable) = leader.as_ref().err().and_then(servers_unreachable) {
        // Without a server no token can be resolved, so nothing else is known.
        let _ = client.acl_notices().take();
        let unexamined = findings.as_ref().err().map(without_doctor);
        let mut findings = findings.unwrap_or_default();
        findings.retain(|finding| finding.severity <= Warning);
        let cause = outage::take_cause(&mut findings).unwrap_or(unreachable);
        if let Some(members) = members.ok().filter(|it| !it.is_empty()) {
            report.add_members(&members, outage::names_servers(&findings));
        }
        report.problems.extend(findings);
        report.problems.extend(unexamined);
        outage::merge(cause, &mut report.problems);
        return Ok(report);
    }
    report.leader = report.known("leader", leader, remedy);
    let mut findings = report.known("doctor", findings, remedy).unwrap_or_default();
    let mut cause = outage::take_cause(&mut findings);
    if cause.is_none() && report.leader.as_deref() == Some("") {
        cause = Some(outage::unexplained());
    }
    if let Some(state) = report.known("servers", servers, remedy) {
        report.add_servers(&state);
    }
    // An empty list is what a token without permissions gets. The agent lists members without a server.
    let members = members.and_then(|it| {
        visible(it, "the token may read no node, or the agent has no server that resolves it")
    });
    if let Some(members) = report.known("agents", members, remedy) {
        report.add_members(&members, cause.is_some() && outage::names_servers(&findings));
    }
    if let Some(backup) = report.known("backup", backup, remedy) {
        report.add_backup(backup);
    }
    let services = services.and_then(|it| visible(it.value, "the token may read no service"));
    if let Some(services) = report.known("services", services, remedy) {
        report.add_services(&services);
        let unattended = report.known("external checks", unattended, remedy);
        report.problems.extend(unattended.into_iter().flatten());
    }
    if cause.is_some() {
        findings.retain(|finding| !outage::needs_leader(finding));
    }
    report.add_findings(findings);
    match report.known(Finding::CAPACITY, capacity, remedy) {
        Some(Ok(capacity)) => report.add_capacity(&capacity),
        Some(Err(reason)) => report.notes.push(format!("the capacity is unknown: {reason}.")),
        None => {}
    }
    report.problems.sort_by_key(|it| it.severity);
    match cause {
        Some(cause) => outage::merge(cause, &mut report.problems),
        None => report.is_complete = report.problems.iter().all(|it| it.severity != Unchecked),
    }
    Ok(report)
}

/// Returns the finding for an agent that can't tell who leads. That request needs no token, and any server answers it.
pub fn no_server(error: &anyhow::Error) -> Option<Finding> {
    if let Some(finding) = waiting(error) {
        return Some(finding);
    }
    let mut finding = servers_unreachable(error)?;
    finding.remedy.push_str(". Meanwhile DNS has only stale answers");
    Some(finding)
}

/// Returns the finding for an agent whose request for the leader has reached no server.
fn servers_unreachable(error: &anyhow::Error) -> Option<Finding> {
    let client::Error::Unexpected { code: 500.., .. } = error.downcast_ref::<client::Error>()?
    else {
        return None;
    };
    let message = format!("this agent reaches no server: {}", plain_text(error));
    Some(Critical.finding("servers", message).remedy(
        "Check that the servers run, and that their RPC port is open. The agent's log has a diagnosis",
    ))
}

/// Says why the report of an agent that reaches no server lacks the doctor's findings.
fn without_doctor(error: &anyhow::Error) -> Finding {
    let message = format!("what this agent knows by itself is not shown: {}", plain_text(error));
    let finding = Unchecked.finding("doctor", message);
    match error.downcast_ref::<client::Error>() {
        Some(client::Error::Unexpected { code: 403, .. }) => finding.remedy(
            "Use the token in acl.tokens.agent_recovery, or one that has read this agent's status before the outage",
        ),
        _ => finding,
    }
}

/// Returns why a request has failed, without its HTTP status.
fn plain_text(error: &anyhow::Error) -> String {
    match error.downcast_ref::<client::Error>() {
        Some(error) => error.plain_text(),
        None => format!("{error:#}"),
    }
}

/// Returns the finding for a server that waits for a cluster. It answers with 503 and one line, which says what to do.
fn waiting(error: &anyhow::Error) -> Option<Finding> {
    let client::Error::Unexpected { code: 503, body } = error.downcast_ref::<client::Error>()?
    else {
        return None;
    };
    let reason = body.trim();
    // The page of a proxy is no reason.
    if reason.lines().count() != 1 || reason.starts_with('<') {
        return None;
    }
    Some(Critical.finding("agent", format!("it serves no requests: {reason}")))
}

async fn ask<T>(request: impl Future<Output = Result<T, client::Error>>) -> Result<T> {
    match within(TIMEOUT, async { Ok(request.await) }).await? {
        Err(client::Error::Unexpected { code: 404, .. }) => {
            Err(anyhow!("the agent is HashiCorp's, which can't tell"))
        }
        response => Ok(response?),
    }
}

/// Reads how full the cluster is. The inner error says why this caller can't know that, which is no fault of the cluster.
async fn capacity(
    client: &Client,
    options: &QueryOptions,
) -> Result<Result<Capacity, &'static str>> {
    Ok(match client.capacity(options).await {
        Err(client::Error::Unexpected { code: 403, .. }) => Err("it needs `operator` read"),
        Err(client::Error::Unexpected { code: 404, .. }) => Err("the agent is older"),
        Err(client::Error::Unexpected { code: 501, .. }) => Err("a server is older"),
        response => Ok(response?),
    })
}

fn visible<T>(rows: Vec<T>, if_none: &str) -> Result<Vec<T>> {
    anyhow::ensure!(!rows.is_empty(), "{if_none}");
    Ok(rows)
}

impl Report {
    /// Returns a part, or notes why it is unknown.
    fn known<T>(&mut self, part: &str, result: Result<T>, remedy: Remedy) -> Option<T> {
        let note = |error: &anyhow::Error| {
            self.problems.push(Unchecked.finding(part, plain_text(error)).remedy(remedy(error)));
        };
        result.inspect_err(note).ok()
    }

    fn add_servers(&mut self, state: &AutopilotState) {
        let leader = state.servers.get(&state.leader).and_then(|it| it["Name"].as_str());
        self.servers = Some(Servers {
            leader_name: leader.unwrap_or_default().to_owned(),
            failure_tolerance: state.failure_tolerance,
            voters: state.voters.len(),
        });
        let unhealthy = state.servers.values().filter(|it| it["Healthy"] != true);
        let names = Vec::from_iter(unhealthy.filter_map(|it| it["Name"].as_str()));
        if !names.is_empty() {
            self.problems.push(Warning.finding("servers", format!("not healthy: {}", few(&names))));
        }
    }

    /// Adds the releases and the failed agents. `omits_failed_servers` is for an outage whose finding names those.
    fn add_members(&mut self, members: &[Member], omits_failed_servers: bool) {
        let mut counts = BTreeMap::<_, (usize, usize)>::new();
        for member in members.iter().filter(|it| it.status == Member::ALIVE) {
            let version = member.tags.get("build").and_then(|it| it.split(':').next());
            let release = member.tags.get(RELEASE_TAG);
            let (servers, clients) = counts.entry((release, version)).or_default();
            *(if MemberTags::parse(&member.tags).is_server() { servers } else { clients }) += 1;
        }
        let failed_servers = |release: Option<&String>| {
            let failed = members.iter().filter(|member| {
                member.status == Member::FAILED
                    && member.tags.get(RELEASE_TAG) == release
                    && MemberTags::parse(&member.tags).is_server()
            });
            failed.count()
        };
        let releases = counts.into_iter().map(|((release, version), (servers, clients))| Release {
            release: release.cloned(),
            consul_version: version.unwrap_or_default().to_owned(),
            servers,
            clients,
            failed_servers: failed_servers(release),
        });
        self.releases = Some(releases.collect());
        let refused = members.iter().filter(|it| it.status == Member::ALIVE && is_refused(it));
        self.problems.extend(refused.map(|it| Critical.finding("agents", too_old(&it.name))));
        let is_omitted =
            |member: &Member| omits_failed_servers && MemberTags::parse(&member.tags).is_server();
        let failed = members.iter().filter(|it| it.status == Member::FAILED && !is_omitted(it));
        let mut failed = Vec::from_iter(failed.map(|it| it.name.as_str()));
        failed.sort_unstable();
        if !failed.is_empty() {
            self.problems.push(Warning.finding("agents", format!("failed: {}", few(&failed))));
        }
    }

    fn add_backup(&mut self, backup: BackupStatus) {
        if backup.state == model::backup::State::Failing.name() {
            let mut summaries = Vec::new();
            let mut details = Vec::new();
            for store in &backup.destinations {
                for explanation in store.explanations() {
                    summaries.push(format!("{}: {}", store.location(), explanation.summary));
                    // The stores of a cluster have the same conflict, and one choice ends it in all.
                    if details.is_empty() {
                        details = explanation.details();
                    }
                }
            }
            summaries.extend(backup.explanations().into_iter().map(|problem| problem.summary));
            let summaries = Vec::from_iter(summaries.iter().map(String::as_str));
            let finding = Critical.finding("backup", format!("failing: {}", few(&summaries)));
            let finding = finding.remedy("See `consul snapshot status`");
            self.problems.push(Finding { details, ..finding });
        }
        let losses = backup.destinations.iter().filter(|it| !it.loss.is_empty());
        self.notes.extend(losses.map(|it| format!("in {}, {}", it.location(), it.loss)));
        self.notes.extend(backup.data_only.then(|| format!("{}.", model::backup::DATA_ONLY)));
        self.backup = Some(backup.state);
    }

    fn add_services(&mut self, all: &[ServiceHealth]) {
        let mut services = Services { count: all.len(), down: 0, degraded: 0 };
        for it in all.iter().filter(|it| it.instances_passing < it.instance_count) {
            let (count, severity) = match it.instances_healthy {
                0 => (&mut services.down, Critical),
                _ => (&mut services.degraded, Warning),
            };
            *count += 1;
            let cause = it.failing_check.as_ref().map(|check| {
                let (since, reason) = (since(check), reason(check));
                format!("; {} on {} since {since}: {reason}", check.check_id, check.node)
            });
            let (name, healthy, total) = (&it.name, it.instances_healthy, it.instance_count);
            let message =
                format!("{name} has {healthy}/{total} healthy{}", cause.unwrap_or_default());
            self.problems.push(severity.finding("health", message));
        }
        self.services = Some(services);
    }

    /// Adds the capacity. Call it after the doctor's findings, which say more.
    fn add_capacity(&mut self, capacity: &Capacity) {
        let fullness = Fullness {
            used_bytes: capacity.used_bytes,
            limit_bytes: capacity.limit.as_ref().map(|limit| limit.bytes),
            percent: capacity.percent,
        };
        let severity = match capacity.state.as_str() {
            "critical" => Some(Critical),
            "warning" => Some(Warning),
            _ => None,
        };
        let is_reported = |severity| {
            let mut problems = self.problems.iter();
            problems
                .any(|problem| problem.check == Finding::CAPACITY && problem.severity <= severity)
        };
        if let Some(severity) = severity
            && !is_reported(severity)
        {
            let finding = severity.finding(Finding::CAPACITY, fullness.describe());
            self.problems.push(finding.remedy("See `consul doctor` and `consul kv usage`"));
        }
        self.capacity = Some(fullness);
    }

    fn add_findings(&mut self, mut findings: Vec<Finding>) {
        let notes = findings.extract_if(.., |it| {
            it.check == Finding::SCOPE || (it.check == Finding::UPGRADE && it.severity == Info)
        });
        self.notes.extend(notes.map(|it| format!("{}. {}.", it.message, it.remedy)));
        // The doctor repeats the verdict on backups.
        findings
            .retain(|it| it.severity != Info && (it.check != "backup" || self.backup.is_none()));
        let (unchecked, found): (Vec<_>, Vec<_>) =
            findings.into_iter().partition(|it| it.severity == Unchecked);
        self.problems.extend(found);
        // One cause, such as an outage, hides many facts. One line is enough to say so.
        let checks = BTreeSet::from_iter(unchecked.iter().map(|it| it.check.as_str()));
        if !checks.is_empty() {
            let message = format!(
                "these checks could not examine everything: {}",
                few(&Vec::from_iter(checks))
            );
            self.problems.push(Unchecked.finding("doctor", message).remedy("See `consul doctor`"));
        }
    }

    /// Returns the label and the text of each part.
    pub fn summary(&self) -> [(&'static str, String); 6] {
        let leader = self.leader.as_deref().map(|address| match &self.servers {
            _ if address.is_empty() => "none".to_owned(),
            Some(it) if !it.leader_name.is_empty() => format!("{} ({address})", it.leader_name),
            _ => address.to_owned(),
        });
        let tolerance = (self.servers.as_ref())
            .map(|it| format!("{} (voters: {})", it.failure_tolerance, it.voters));
        let releases = self.releases.as_ref().map(|all| {
            let all = Vec::from_iter(all.iter().map(Release::describe));
            few(&Vec::from_iter(all.iter().map(String::as_str)))
        });
        let backup = self.backup.as_deref().map(|state| match state {
            "none" => "none; start one with `consul snapshot configure`".to_owned(),
            state => state.to_owned(),
        });
        let services = (self.services.as_ref())
            .map(|it| format!("{} ({} down, {} degraded)", it.count, it.down, it.degraded));
        [
            ("Leader", leader),
            ("Failure tolerance", tolerance),
            ("Releases", releases),
            ("Backup", backup),
            ("Services", services),
            ("Capacity", self.capacity.as_ref().map(Fullness::describe)),
        ]
        .map(|(label, text)| (label, text.unwrap_or_else(|| "unknown".to_owned())))
    }

    /// Removes the problem of each failing service, for a reader that lists those itself. There may be thousands.
    pub fn omit_services(&mut self) {
        self.problems.retain(|it| it.check != "health" || it.severity == Unchecked);
    }
}

impl Fullness {
    fn describe(&self) -> String {
        let used = mebibytes(self.used_bytes);
        match self.percent.zip(self.limit_bytes) {
            Some((percent, limit)) => format!("{percent} % used ({used} of {})", mebibytes(limit)),
            None => format!("unknown ({used} used)"),
        }
    }
}

impl Release {
    fn describe(&self) -> String {
        let Self { release, consul_version, servers, clients, failed_servers } = self;
        let servers = match (servers, failed_servers) {
            (0, 1..) => format!("{failed_servers} failed"),
            _ => servers.to_string(),
        };
        let unnamed = || format!("HashiCorp's or too old, as Consul {consul_version}");
        let name = release.clone().unwrap_or_else(unnamed);
        format!("{name} (servers: {servers}, clients: {clients})")
    }
}
