//! `consul debug`: one archive for a support ticket.

mod archive;
mod capture;
mod profile;
mod scrub;
mod stacks;
#[cfg(test)]
mod tests;

use std::time::Duration;

use anyhow::{Context as _, Result, anyhow, bail};
use serde_json::json;

use self::archive::Archive;
use self::scrub::Scrubber;
use crate::console::Console;
use crate::flags::{GoTime, Parsed, Syntax, flags};
use crate::outcome::{Failure, OK, Status};
use crate::{http, output};

flags! {
    /// Flags of `debug`.
    struct DebugFlags {
        /// How long to record.
        duration: GoTime as "duration" = "1m",
        /// Time between two samples of the metrics.
        interval: GoTime as "duration" = "10s",
        /// Name of the archive; .tar.gz is appended if missing. [default: consul-debug-TIME]
        output: String as "file",
        /// Write an archive. With false, write a directory of that name without .tar.gz.
        archive: bool = true,
        /// Capture only this part: agent, doctor, host, members, raft, metrics, pprof (the CPU profile, which metrics
        /// includes), logs or state.
        capture: Vec<String> as "part",
    }
}

pub(super) const SYNTAX: Syntax = Syntax {
    name: "debug",
    arguments: &[],
    summary: "Record an archive for a support ticket",
    about: "Record an agent's metrics and log, and archive them with its settings, the cluster's state, and a profile of CPU \
            time by endpoint, RPC, command and background task. Secrets are removed; names and addresses remain. An \
            interrupt ends the recording early. If a part fails, the others are still saved, and the exit status is 2.",
    example: "consul debug\nconsul debug -duration=5m -capture=metrics -capture=logs -output=ticket",
    flags: &[DebugFlags::TABLE, output::FORMAT, http::AGENT],
};

const PARTS: [&str; 9] =
    ["agent", "doctor", "host", "members", "raft", "metrics", "pprof", "logs", "state"];

/// The most intervals of a recording.
const INTERVALS_MAX: u32 = 1000;

/// Exit status if the archive lacks a part.
const INCOMPLETE: Status = Status(2);

/// What to record, and where to.
struct Plan {
    duration: Duration,
    interval: Duration,
    parts: Vec<String>,
    path: String,
    is_directory: bool,
}

impl Plan {
    fn from_flags(parsed: &Parsed) -> Result<Self> {
        let flags = DebugFlags::read(parsed);
        if !parsed.arguments.is_empty() {
            bail!("Too many arguments; name the archive with -output");
        }
        let positive = |name: &str, time: &GoTime| {
            let span = time.to_std().filter(|span| !span.is_zero());
            span.with_context(|| format!("-{name} must be positive"))
        };
        let duration = positive("duration", &flags.duration)?;
        let interval = positive("interval", &flags.interval)?;
        if duration / INTERVALS_MAX > interval {
            bail!("-duration is more than {INTERVALS_MAX} intervals; raise -interval");
        }
        // `cluster` is Consul's former name of `members`.
        let parts = flags.capture.into_iter();
        let parts: Vec<_> =
            parts.map(|it| if it == "cluster" { "members".into() } else { it }).collect();
        if let Some(part) = parts.iter().find(|part| !PARTS.contains(&part.as_str())) {
            bail!("Unknown part {part:?}: expected one of {}", PARTS.join(", "));
        }
        let name = match flags.output.as_str() {
            dir if dir.is_empty() || dir.ends_with('/') => {
                format!("{dir}consul-debug-{}", jiff::Timestamp::now().strftime("%Y%m%dT%H%M%SZ"))
            }
            name => name.strip_suffix(".tar.gz").unwrap_or(name).to_owned(),
        };
        let path = if flags.archive { name + ".tar.gz" } else { name };
        Ok(Self { duration, interval, parts, path, is_directory: !flags.archive })
    }

    fn has(&self, part: &str) -> bool {
        self.parts.is_empty() || self.parts.iter().any(|it| it == part)
    }
}

pub(super) fn run(parsed: &Parsed, console: &mut Console<'_>) -> Result<Status, Failure> {
    let plan = &Plan::from_flags(parsed).map_err(Failure::usage)?;
    let client = http::client(parsed, console)?;
    let mut scrubber = Scrubber::new(client.token().to_owned());
    let writing = |error| anyhow!("Error writing {}: {error}", plan.path);
    let mut archive = Archive::create(plan.path.as_ref(), plan.is_directory).map_err(writing)?;
    if ["metrics", "pprof", "logs"].iter().any(|part| plan.has(part)) {
        console.eprintln(format_args!("Recording for {}...", DebugFlags::read(parsed).duration.0));
    }
    http::block_on(async {
        Box::pin(capture::all(&client, plan, &mut archive, &mut scrubber)).await.map_err(writing)
    })?;
    for (name, cause) in &mut archive.failures {
        *cause = scrubber.line(cause);
        console.eprintln(format_args!("Failed to capture {name}: {cause}"));
    }
    if archive.is_empty() {
        return Err(Failure::new("Nothing was captured; check -http-addr and -token"));
    }
    let status = if archive.failures.is_empty() { OK } else { INCOMPLETE };
    archive.finish().map_err(writing)?;
    let json = json!({"Path": plan.path, "Complete": status == OK});
    output::report(parsed, console, format!("Saved debug archive: {}", plan.path), &json);
    Ok(status)
}
