//! Fetches the parts of the archive. A part that fails is noted; only a failure to write the archive ends the capture.

use std::fs::File;
use std::io::{self, Seek};
use std::time::Duration;

use anyhow::{Context as _, Result, anyhow, bail, ensure};
use client::{Client, Consistency, QueryOptions};
use futures::future::join_all;
use tokio::time::{Instant, sleep_until, timeout, timeout_at};

use super::Plan;
use super::archive::Archive;
use super::profile::Profile;
use super::scrub::{self, Scrubber};
use super::stacks::Stacks;
use crate::http;
use crate::output::to_json;

/// Longer than servers hold a request while there is no leader, so that their error arrives.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(15);

/// The longest sample of the profile, and so the most that an interrupt loses.
const SAMPLE_MAX: Duration = Duration::from_secs(5);

const LOG_BYTES_MAX: usize = 32 << 20;

/// The document that HashiCorp's agents lack.
const CONFIGURATION: &str = "configuration.json";

type Parameters = &'static [(&'static str, &'static str)];

/// Part, file, path and parameters of the JSON documents.
const DOCUMENTS: [(&str, &str, &str, Parameters); 9] = [
    ("agent", "agent.json", "/v1/agent/self", &[]),
    ("agent", CONFIGURATION, "/v1/agent/configuration", &[]),
    ("agent", "services.json", "/v1/agent/services", &[]),
    ("agent", "checks.json", "/v1/agent/checks", &[]),
    ("doctor", "doctor.json", "/v1/agent/doctor", &[("sample", "1s")]),
    ("host", "host.json", "/v1/agent/host", &[]),
    ("members", "members.json", "/v1/agent/members", &[]),
    ("members", "members-wan.json", "/v1/agent/members", &[("wan", "1")]),
    ("raft", "raft.json", "/v1/operator/raft/configuration", &[("stale", "")]),
];

/// Captures the planned parts, or as much as has arrived before a signal.
pub(super) async fn all(
    client: &Client,
    plan: &Plan,
    archive: &mut Archive,
    scrubber: &mut Scrubber,
) -> io::Result<()> {
    let (mut log, mut profile, mut stacks) = (Vec::new(), Profile::default(), Stacks::default());
    let steps = async {
        documents(client, plan, archive).await?;
        let (written, followed, sampled) = tokio::join!(
            metrics(client, plan, archive, &mut profile),
            follow_log(client, plan, &mut log),
            sample_stacks(client, plan, &mut stacks)
        );
        written?;
        if let Err(error) = followed {
            archive.fail("consul.log", error);
        }
        if let Err(error) = sampled {
            archive.fail("profile.folded", error);
        }
        // The snapshot comes last, so that its cost is not in the profile.
        if plan.has("state") {
            match redacted_state(client).await {
                Ok(mut file) => archive.add("state.snap", file.metadata()?.len(), &mut file)?,
                Err(error) => archive.fail("state.snap", error),
            }
        }
        io::Result::Ok(())
    };
    let steps = Box::pin(steps);
    match http::interruptible(async { Ok(steps.await) }).await {
        Ok(written) => written?,
        Err(signal) => archive.fail("the rest", format!("{signal:#}")),
    }
    if !log.is_empty() {
        archive.add_text("consul.log", &scrubber.log(&String::from_utf8_lossy(&log)))?;
    }
    let report: String = [stacks.report(), profile.report()].into_iter().flatten().collect();
    for (name, text) in [("profile.txt", report), ("profile.folded", stacks.folded())] {
        if !text.is_empty() {
            archive.add_text(name, &text)?;
        }
    }
    Ok(())
}

async fn with_timeout<T>(request: impl Future<Output = Result<T, client::Error>>) -> Result<T> {
    let response = timeout(REQUEST_TIMEOUT, request).await;
    Ok(response.with_context(|| format!("no response within {REQUEST_TIMEOUT:?}"))??)
}

fn is_unknown_endpoint(error: &anyhow::Error) -> bool {
    matches!(error.downcast_ref(), Some(client::Error::Unexpected { code: 404, .. }))
}

async fn documents(client: &Client, plan: &Plan, archive: &mut Archive) -> io::Result<()> {
    let planned = DOCUMENTS.into_iter().filter(|(part, ..)| plan.has(part));
    let requests = planned.map(|(_, name, path, parameters)| async move {
        (name, with_timeout(client.document(path, parameters)).await)
    });
    for (name, body) in join_all(requests).await {
        match body.and_then(|body| Ok(serde_json::from_slice(&body)?)) {
            Ok(mut value) => {
                scrub::json(&mut value);
                archive.add_text(name, &to_json(&value))?;
            }
            Err(error) if name == CONFIGURATION && is_unknown_endpoint(&error) => {}
            Err(error) => archive.fail(name, error),
        }
    }
    Ok(())
}

/// Samples the metrics at the start, after each interval, and at the end. Gives up only if the first sample fails.
async fn metrics(
    client: &Client,
    plan: &Plan,
    archive: &mut Archive,
    profile: &mut Profile,
) -> io::Result<()> {
    if !plan.has("metrics") {
        return Ok(());
    }
    let end = Instant::now() + plan.duration;
    for number in 0..=super::INTERVALS_MAX {
        let (name, now) = (format!("metrics/{number:04}.prom"), Instant::now());
        let body =
            with_timeout(client.document("/v1/agent/metrics", &[("format", "prometheus")])).await;
        match &body {
            Ok(body) => {
                let text = scrub::metrics(&String::from_utf8_lossy(body));
                profile.add(now, &text);
                archive.add_text(&name, &text)?;
            }
            Err(error) => archive.fail(&name, error),
        }
        if now >= end || (number == 0 && body.is_err()) {
            break;
        }
        sleep_until(end.min(now + plan.interval)).await;
    }
    Ok(())
}

async fn sample_stacks(client: &Client, plan: &Plan, stacks: &mut Stacks) -> Result<()> {
    let end = Instant::now() + plan.duration;
    while (plan.has("metrics") || plan.has("pprof")) && Instant::now() < end {
        let until = end.min(Instant::now() + SAMPLE_MAX);
        let sample = format!("{}us", (until - Instant::now()).as_micros());
        match with_timeout(client.document("/v1/agent/profile", &[("sample", &sample)])).await {
            Ok(body) => stacks.add(&String::from_utf8_lossy(&body)),
            // HashiCorp's agents have only the metrics.
            Err(error) if is_unknown_endpoint(&error) => break,
            Err(error) => return Err(error),
        }
        sleep_until(until).await;
    }
    Ok(())
}

async fn follow_log(client: &Client, plan: &Plan, log: &mut Vec<u8>) -> Result<()> {
    if !plan.has("logs") {
        return Ok(());
    }
    // At TRACE, libraries may log the content of messages.
    let mut stream = with_timeout(client.agent_monitor("DEBUG")).await?;
    let end = Instant::now() + plan.duration;
    while let Ok(chunk) = timeout_at(end, stream.next()).await {
        let Some(chunk) = chunk? else { bail!("the agent ended the log early") };
        ensure!(
            log.len() + chunk.len() <= LOG_BYTES_MAX,
            "truncated at {} MiB",
            LOG_BYTES_MAX >> 20
        );
        log.extend_from_slice(&chunk);
    }
    Ok(())
}

/// Redacts a snapshot while it arrives, so that its secrets reach no disk. A stale one needs no leader.
pub(super) async fn redacted_state(client: &Client) -> Result<File> {
    let options = QueryOptions { consistency: Consistency::Stale, ..QueryOptions::default() };
    let mut download = with_timeout(client.snapshot_save(&options)).await?;
    let mut redaction = snapshots::StreamVerifier::start(|reader| -> Result<File> {
        let mut file = tempfile::tempfile().map_err(temporary_file_error)?;
        match snapshots::redact(reader, &mut file) {
            Err(snapshots::RedactError::Write(error)) => return Err(temporary_file_error(error)),
            result => result?,
        };
        file.rewind()?;
        Ok(file)
    });
    while let Some(chunk) = with_timeout(download.chunk()).await? {
        if !redaction.feed(&chunk).await {
            break;
        }
    }
    redaction.finish().await
}

fn temporary_file_error(error: io::Error) -> anyhow::Error {
    let dir = std::env::temp_dir();
    anyhow!("cannot write a temporary file in {}: {error}; set TMPDIR", dir.display())
}
