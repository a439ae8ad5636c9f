//! `consul doctor`.

use std::path::Path;
use std::time::Duration;

use anyhow::{Context as _, Result, bail};
use client::{Client, Error};
use config::Host;
use doctor::Finding;
use doctor::Severity::{Critical, Info, Unchecked, Warning};
use examiner::examine_files;
use wording::labeled;

use crate::console::Console;
use crate::flags::{GoTime, Parsed, Syntax, flags};
use crate::outcome::{Failure, OK, Status};
use crate::{http, output, startup};

flags! {
    /// Flags of `doctor`.
    struct DoctorFlags {
        /// Data directory of a stopped agent.
        data_dir: String as "path",
        /// How long to measure the cost of watches and clients; 0s skips that.
        sample: GoTime as "duration" = "2s",
    }
}

pub(super) const SYNTAX: Syntax = Syntax {
    name: "doctor",
    arguments: &[],
    summary: "Find out what is wrong with an agent or its cluster",
    about: "Examine a running agent and its servers, and print one finding a line, worst first, with what to do. \
            With a configuration or -data-dir, examine these files instead, without changing them. Exit with 0 if \
            nothing is wrong, 1 for warnings, 2 for critical findings, and 3 if the agent or the data directory \
            could not be examined.",
    example: "consul doctor\n\
              consul doctor -config-dir=/etc/consul.d -data-dir=/var/lib/consul",
    flags: &[output::FORMAT, DoctorFlags::TABLE, startup::FILES, http::AGENT],
};

/// Exit statuses, as those of Nagios plugins.
const EXIT_WARNING: Status = Status(1);
const EXIT_CRITICAL: Status = Status(2);
const EXIT_UNKNOWN: Status = Status(3);

/// The time for the agent's response. Resolving the token may wait 7 s for a leader.
const TIMEOUT: Duration = Duration::from_secs(20);

/// The longest sample that agents accept.
const SAMPLE_MAX: Duration = Duration::from_secs(5 * 60);

pub(super) fn run(parsed: &Parsed, console: &mut Console<'_>) -> Result<Status, Failure> {
    let mut findings = examine(parsed, console)?;
    findings.sort_by_key(|it| it.severity);
    output::print(parsed, console, &findings, |console| {
        for finding in &findings {
            console.println(telemetry::escape::line(&finding.to_string()));
        }
    })?;
    let is_unread = findings.iter().any(|it| it.severity == Unchecked && it.check == "data-dir");
    Ok(match findings.iter().map(|it| it.severity).find(|it| *it != Unchecked) {
        Some(Critical) => EXIT_CRITICAL,
        Some(Warning) => EXIT_WARNING,
        Some(Info) if !is_unread => OK,
        Some(Info | Unchecked) | None => EXIT_UNKNOWN,
    })
}

fn examine(parsed: &Parsed, console: &mut Console<'_>) -> Result<Vec<Finding>> {
    let flags = DoctorFlags::read(parsed);
    output::wants_json(parsed)?;
    if let Some(argument) = parsed.arguments.first() {
        bail!("Unexpected argument {argument:?}: use -config-dir or -data-dir");
    }
    let mut arguments = startup::file_arguments(parsed)?;
    let has_config = !arguments.sources.is_empty() || !arguments.hcl.is_empty();
    let data_dir = Some(flags.data_dir.as_str()).filter(|it| !it.is_empty());
    if !has_config && data_dir.is_none() {
        let client = http::client(parsed, console)?;
        let sample = flags.sample.to_std().filter(|it| *it <= SAMPLE_MAX);
        let sample = sample.context("-sample must be between 0s and 5m")?;
        return http::block_on(async { Ok(ask_agent(&client, sample).await) });
    }
    if let Some(dir) = data_dir {
        arguments.flags.set_text("data_dir", dir).map_err(|error| labeled!("{error}"))?;
    }
    let loaded = has_config.then(|| config::load(arguments, &Host::detect()));
    let settings = loaded.as_ref().and_then(|it| it.as_ref().ok());
    let data_dir = settings.and_then(|it| it.node.data_dir.as_deref()).or(data_dir.map(Path::new));
    let mut findings =
        http::block_on(async { Ok(Box::pin(examine_files(data_dir, settings)).await) })?;
    let has_tls_error =
        findings.iter().any(|it| it.severity == Critical && it.check == "certificate");
    findings.push(match &loaded {
        None => Unchecked.finding("config", "settings and certificates").remedy("Add -config-dir"),
        Some(Ok(_)) if has_tls_error => {
            Info.finding("config", "apart from TLS, the settings are valid")
        }
        Some(Ok(settings)) if !settings.server.enabled => Info
            .finding("config", "the settings are valid for a client agent, so no log was read")
            .remedy("If the agent gets -server as a flag, add -hcl=server=true"),
        Some(Ok(_)) => Info.finding("config", "the settings are valid"),
        Some(Err(error)) => Critical
            .finding("config", error.to_string())
            .remedy("Correct the configuration; pass the agent's flags with -data-dir and -hcl"),
    });
    findings.push(
        Unchecked
            .finding("agent", "leader, ports, clocks, services and limits")
            .remedy("Run `consul doctor` without files while the agent runs"),
    );
    Ok(findings)
}

async fn ask_agent(client: &Client, sample: Duration) -> Vec<Finding> {
    let limit = TIMEOUT + sample;
    let finding = match tokio::time::timeout(limit, client.agent_doctor_sampled(sample)).await {
        Ok(Ok(findings)) => return findings,
        Ok(Err(Error::Unexpected { code: 404, .. })) => Unchecked
            .finding("agent", "the agent lacks /v1/agent/doctor")
            .remedy("Ask an agent that isn't HashiCorp's"),
        Ok(Err(error @ Error::Unexpected { code: 403, .. })) => {
            Unchecked.finding("agent", error.plain_text()).remedy(
                "Use a token that may read the agent; during an outage, use acl.tokens.agent_recovery or read the agent's log",
            )
        }
        Ok(Err(error)) => Critical.finding("agent", error.plain_text()).remedy(
            "Check -http-addr; if the agent does not start, run `consul doctor -config-dir=DIR -data-dir=DIR`",
        ),
        Err(_) => Critical
            .finding("agent", format!("no response within {limit:?}"))
            .remedy("Check whether its process is paused, or its machine overloaded"),
    };
    // Without a server no token can be resolved.
    let leader = tokio::time::timeout(TIMEOUT, client.status_leader()).await;
    let no_server = leader.ok().and_then(|it| status::no_server(&it.err()?.into()));
    vec![no_server.inspect(|_| _ = client.acl_notices().take()).unwrap_or(finding)]
}
