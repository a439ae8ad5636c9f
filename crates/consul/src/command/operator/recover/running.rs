//! `consul operator recover` at a running server: shows its plan, asks, starts it, and waits for the result.

use std::time::Duration;

use anyhow::{Context as _, Result, anyhow, bail, ensure};
use client::bodies::agent::Readiness;
use client::bodies::recovery::{RecoveryPlan, RecoveryRequest};
use client::{Client, Error, WriteOptions};
use serde_json::json;
use snapshots::seal::ExposeSecret as _;
use tokio::time::{Instant, sleep, timeout};
use wording::{labeled, printable};

use crate::backups::source::IdentityFiles;
use crate::console::Console;
use crate::flags::{GoTime, Parsed, flags};
use crate::input::question;
use crate::outcome::{Failure, OK, Status};
use crate::{http, output};

/// The time between two questions whether the server is ready, and for the answer to each.
const POLL_INTERVAL: Duration = Duration::from_millis(200);
const POLL_TIMEOUT: Duration = Duration::from_secs(5);

flags! {
    /// Flags of the recovery at a running server.
    pub(super) struct RunningFlags {
        /// Only show the plan.
        dry_run: bool,
        /// File with the recovery key, for an encrypted store or an empty server; - for standard input.
        identity: Vec<String> as "file",
        /// How long to wait until the server serves.
        wait: GoTime as "time" = "10m",
        /// Recover without asking.
        yes: bool,
    }
}

pub(super) fn run(parsed: &Parsed, console: &mut Console<'_>) -> Result<Status, Failure> {
    let flags = RunningFlags::read(parsed);
    let wait = flags.wait.to_std().ok_or_else(|| Failure::usage("-wait must not be negative."))?;
    let client = http::client(parsed, console)?;
    let identity = read_identity(flags.identity, &client, console)?;
    let mut request = RecoveryRequest { plan: String::new(), identity };
    // The server answers only when a heartbeat that may be due has stayed away.
    console.eprintln(
        "Examining the servers and the stores. Right after a loss, this may take a minute...",
    );
    if !flags.yes && !flags.dry_run && !question::can_ask(console) {
        console.eprintln("Without a terminal and without -yes, this only shows the plan.");
    }
    let plan = http::block_on(ask_for_plan(&client, &request))?;
    if plan.has_leader {
        report_leader(&plan, parsed, console);
        return Ok(OK);
    }

    output::with_instructions(parsed, console, |console| super::plan::print(&plan, console));
    let possible = require_possible(&plan, &request);
    if flags.dry_run || possible.is_err() {
        output::conclude(parsed, console, &json!({"Plan": plan, "Recovered": false}));
        possible?;
        return Ok(OK);
    }
    if !flags.yes {
        require_consent(console)?;
    }

    request.plan.clone_from(&plan.id);
    let started = http::block_on(start(&client, &request, console))?;
    if let Some(current) = started.filter(|current| current.has_leader) {
        report_leader(&current, parsed, console);
        return Ok(OK);
    }
    console.eprintln("Waiting until the cluster has a leader...");
    http::block_on(wait_until_ready(&client, wait))?;
    let text = "The cluster is recovered, and this server serves. See 'consul status'.";
    output::report(parsed, console, text, &json!({"Plan": plan, "Recovered": true}));
    Ok(OK)
}

/// Returns the text of the keys in the files; empty without files. It has nothing else of them.
fn read_identity(files: Vec<String>, client: &Client, console: &mut Console<'_>) -> Result<String> {
    let files = IdentityFiles { files, is_input_taken: false };
    let Some(identities) = files.load(console)? else { return Ok(String::new()) };
    ensure!(
        client.is_confidential(),
        labeled!(
            "the recovery key is sent only to a loopback address, to a unix socket, or over HTTPS with a verified \
             certificate. Run this command on the server, or change -http-addr"
        )
    );
    Ok(identities.to_file(jiff::Timestamp::now()).expose_secret().to_owned())
}

async fn ask_for_plan(client: &Client, request: &RecoveryRequest) -> Result<RecoveryPlan> {
    match client.recover(request, &WriteOptions::default()).await {
        Err(Error::Unexpected { code: 404, .. }) => Err(labeled!(
            "the agent is HashiCorp's or of a release before 0.8.0; stop the server, and use -data-dir"
        )),
        response => response.map_err(explain).context("Error planning the recovery"),
    }
}

/// Returns a server's refusal as its bare text.
fn explain(error: Error) -> anyhow::Error {
    match error {
        Error::Unexpected { code: 400 | 409 | 503, body } => anyhow!(printable(body.trim())),
        error => error.into(),
    }
}

fn report_leader(plan: &RecoveryPlan, parsed: &Parsed, console: &mut Console<'_>) {
    let text = "The cluster has a leader, so there is nothing to recover.";
    output::report(parsed, console, text, &json!({"Plan": plan, "Recovered": false}));
}

fn require_possible(plan: &RecoveryPlan, request: &RecoveryRequest) -> Result<()> {
    if plan.needs_identity && request.identity.is_empty() {
        bail!(labeled!("the recovery needs the recovery key; name its file with -identity"));
    }
    if plan.needs_identity {
        bail!(labeled!("no key in -identity opens the backup; nothing was changed"));
    }
    if plan.id.is_empty() {
        bail!(labeled!("no recovery is possible now; nothing was changed"));
    }
    Ok(())
}

fn require_consent(console: &mut Console<'_>) -> Result<()> {
    if !question::can_ask(console) {
        bail!(labeled!(
            "there is no terminal to ask, so nothing was changed; to recover, add -yes"
        ));
    }
    let text = "Recover? Answer no if the lost servers may only be cut off.";
    ensure!(question::is_affirmed(text, console)?, "Nothing was changed");
    Ok(())
}

/// Sends the id of the plan. Returns `None` if the response is lost, as when the server has already restarted.
async fn start(
    client: &Client,
    request: &RecoveryRequest,
    console: &mut Console<'_>,
) -> Result<Option<RecoveryPlan>> {
    let current = match client.recover(request, &WriteOptions::default()).await {
        Err(error @ (Error::Request { .. } | Error::Body(_))) => {
            console.eprintln(format_args!(
                "Warning: it is unknown whether the recovery has begun: {error}"
            ));
            return Ok(None);
        }
        response => response.map_err(explain).context("Error starting the recovery")?,
    };
    if !current.has_leader && current.id != request.plan {
        bail!(labeled!(
            "the plan has changed, so nothing was done; repeat this command: {}",
            printable(&current.decision)
        ));
    }
    Ok(Some(current))
}

/// The server restarts meanwhile, so no failure of a request ends the wait.
async fn wait_until_ready(client: &Client, wait: Duration) -> Result<()> {
    let began = Instant::now();
    loop {
        let reason = match timeout(POLL_TIMEOUT, client.document("/v1/agent/ready", &[])).await {
            Ok(Ok(_)) => return Ok(()),
            Ok(Err(Error::Unexpected { code: 503, body })) => {
                // A server without a cluster may answer with plain text.
                let readiness = serde_json::from_str::<Readiness>(&body);
                readiness.map_or(body, |readiness| readiness.reason)
            }
            Ok(Err(error)) => error.to_string(),
            Err(_) => format!("no response within {POLL_TIMEOUT:?}"),
        };
        if began.elapsed() >= wait {
            bail!(labeled!(
                "the server doesn't serve after {wait:?}: {}\nThe recovery may still go on. See its log, and 'consul status'",
                printable(reason.trim())
            ));
        }
        sleep(POLL_INTERVAL).await;
    }
}
