//! `consul exec`. `docs/internals/event-protocol.md` describes the protocol between the command and the agents.

#[cfg(test)]
mod tests;

use std::collections::{BTreeSet, VecDeque};
use std::fmt::Write as _;
use std::future::pending;
use std::io::Read as _;
use std::pin::pin;
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use base64_simd::STANDARD;
use client::{
    Client, KvPut, NewEvent, NewSession, PutCondition, QueryOptions, SessionBehavior, Wait,
    WriteOptions,
};
use serde::Serialize;
use serde_json::json;
use tokio::time::{Instant, sleep, timeout};

use crate::console::Console;
use crate::events::{self, check_filters, filters, locate_agent};
use crate::flags::{Argument, GoTime, Parsed, Syntax, flags};
use crate::http::remote_session::bind_to_server;
use crate::outcome::{FAILED, Failure, OK, Status};
use crate::{http, output};

flags! {
    /// Flags of `exec`.
    struct ExecFlags {
        /// Prefix of the keys for the job and its output.
        prefix: String as "key" = "_rexec",
        /// Join the words of COMMAND and pass them to the shell. With false, the first is a program, the others its arguments.
        shell: bool = true,
        /// Time without results after which the command ends; doubled while a node is still executing.
        wait: GoTime as "duration" = "2s",
        /// Time to let the job replicate to all servers before nodes are notified.
        wait_repl: GoTime as "duration" = "200ms",
        /// Print each step and each acknowledgement.
        verbose: bool,
    }
}

pub(super) const SYNTAX: Syntax = Syntax {
    name: "exec",
    arguments: &[Argument::program("[COMMAND... | -]")],
    summary: "Execute a command on Consul nodes",
    about: "Execute a command on all nodes of a datacenter, or on those that match the filters, and print its output. \
            The arguments are joined by blanks and passed to the shell of each node. With -, a script is read from \
            standard input instead.\n\n\
            Only nodes with \"disable_remote_exec\": false in their configuration execute commands. Their number isn't \
            known in advance, so this command ends when no result has arrived for the time of -wait. The exit status is \
            2 if the command failed on a node or didn't finish in time. With -format=json, each result of a node is \
            a line of JSON.",
    example: "consul exec -service=web uptime",
    flags: &[events::FILTERS, ExecFlags::TABLE, output::FORMAT, http::DATACENTER, http::AGENT],
};

/// Name of the event that notifies agents of a job.
const EVENT: &str = "_rexec";

/// TTL of the session that holds the job's keys, and the interval at which the command renews it.
const SESSION_TTL: Duration = Duration::from_secs(15);
const RENEW_INTERVAL: Duration = Duration::from_secs(5);

/// Maximum size of a script to read. The agent rejects scripts that don't fit into a value.
const SCRIPT_MAX: u64 = 1 << 20;

/// Delay before the next poll if the agent responds to a blocking query without a change.
const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// Exit status if the command failed on a node.
const REMOTE_FAILED: Status = Status(2);

/// A command to execute, and the nodes to execute it on.
struct Job {
    client: Client,
    body: Vec<u8>,
    event: NewEvent,
    prefix: String,
    datacenter: String,
    wait: Duration,
    replication_wait: Duration,
    is_verbose: bool,
    is_json: bool,
}

/// The job in the format that agents read.
#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct JobSpec {
    #[serde(skip_serializing_if = "String::is_empty")]
    command: String,
    /// A program and its arguments, which take precedence over `command`.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    args: Vec<String>,
    /// In base64.
    #[serde(skip_serializing_if = "String::is_empty")]
    script: String,
    /// In nanoseconds.
    wait: u64,
}

/// Payload of the event: where agents find the job.
#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct EventPayload<'a> {
    prefix: &'a str,
    session: &'a str,
}

pub(super) fn run(parsed: &Parsed, console: &mut Console<'_>) -> Result<Status, Failure> {
    let flags = ExecFlags::read(parsed);
    let mut command = parsed.arguments.join(" ");
    let mut script = Vec::new();
    let args = if flags.shell { Vec::new() } else { parsed.arguments.clone() };
    if !flags.shell {
        if command == "-" {
            return Err(Failure::usage("A script on standard input needs -shell=true"));
        }
        // Consul 0.7.1 ignores `Args`, and would report the success of an empty command.
        let quoted = args.iter().map(|word| wire::shell::literal(word));
        command = quoted.collect::<Vec<_>>().join(" ");
    } else if command == "-" {
        command.clear();
        let mut input = (&mut *console.stdin).take(SCRIPT_MAX);
        input.read_to_end(&mut script).context("Failed to read stdin")?;
    }
    if command.is_empty() && script.is_empty() {
        return Err(Failure::usage("Must specify a command to execute"));
    }
    check_filters(parsed).map_err(Failure::usage)?;
    let client = http::client(parsed, console)?;
    let wait = flags.wait.to_std().unwrap_or_default();
    let spec = JobSpec {
        command,
        args,
        script: STANDARD.encode_to_string(script),
        wait: u64::try_from(wait.as_nanos()).unwrap_or(u64::MAX),
    };
    let body = serde_json::to_vec(&spec).context("Failed to create job spec")?;
    // Normalized as agents do it, so that both use the same keys.
    let prefix: Vec<&str> = flags.prefix.split('/').collect();
    let prefix = prefix.into_iter().filter(|part| !part.is_empty());
    let job = Job {
        client,
        body,
        event: filters(parsed),
        prefix: prefix.collect::<Vec<_>>().join("/"),
        datacenter: http::datacenter(parsed),
        wait,
        replication_wait: flags.wait_repl.to_std().unwrap_or_default(),
        is_verbose: flags.verbose,
        is_json: output::json_is_chosen(parsed),
    };
    Ok(http::block_on(job.run(console))?)
}

impl Job {
    async fn run(&self, console: &mut Console<'_>) -> Result<Status> {
        let (node, datacenter) = locate_agent(&self.client).await?;
        let session = self.session(&node, &datacenter, console).await;
        let session = session.context("Failed to create session")?;
        self.log_verbose(console, format_args!("Created remote execution session: {session}"));
        // The session and the keys are removed below, however this ends.
        let mut stopped = pin!(http::until_signal(pending::<Result<()>>()));
        let mut renewing = pin!(self.renew(&session));
        let done = tokio::select! {
            biased;
            _ = &mut stopped => Ok(FAILED),
            () = &mut renewing => Ok(FAILED),
            done = self.execute(&session, console) => done,
        };
        self.clean_up(&session, console).await;
        done
    }

    /// Creates the session that holds the job's keys; the keys are deleted with it.
    async fn session(
        &self,
        node: &str,
        datacenter: &str,
        console: &mut Console<'_>,
    ) -> Result<String> {
        let mut session = NewSession {
            name: "Remote Exec".to_owned(),
            behavior: SessionBehavior::Delete,
            ttl: Some(SESSION_TTL),
            ..NewSession::default()
        };
        if !self.datacenter.is_empty() && self.datacenter != datacenter {
            self.log_verbose(console, "Remote exec in foreign datacenter, using Session TTL");
            bind_to_server(&mut session, &self.client, &self.datacenter).await?;
            self.log_verbose(
                console,
                format_args!("Binding session to remote node {}@{}", session.node, self.datacenter),
            );
            session.name = format!("Remote Exec via {node}@{datacenter}");
        }
        let options = self.write_options();
        Ok(self.client.session_create(&session, &options).await?)
    }

    /// Renews the session at intervals. Returns when the session has expired.
    async fn renew(&self, session: &str) {
        let options = self.write_options();
        loop {
            sleep(RENEW_INTERVAL).await;
            // Ignore errors: there are two more attempts before the session expires.
            if let Ok(None) = self.client.session_renew(session, &options).await {
                return;
            }
        }
    }

    /// Writes the job, notifies the agents and prints their results.
    async fn execute(&self, session: &str, console: &mut Console<'_>) -> Result<Status> {
        const NO_FILE: &str = "Failed to create job file";
        const NOT_FIRED: &str = "Failed to fire event";

        let keys = self.keys(session);
        let put = KvPut {
            key: format!("{keys}job"),
            value: self.body.clone().into(),
            flags: 0,
            condition: PutCondition::Acquire(session.to_owned()),
        };
        let is_written = self.client.kv_put(&put, &self.write_options()).await.context(NO_FILE)?;
        ensure!(is_written, "{NO_FILE}: failed to acquire key {}", put.key);
        self.log_verbose(console, "Uploaded remote execution spec");
        sleep(self.replication_wait).await;

        let call = EventPayload { prefix: &self.prefix, session };
        let payload = serde_json::to_vec(&call).context(NOT_FIRED)?;
        let event =
            NewEvent { name: EVENT.to_owned(), payload: payload.into(), ..self.event.clone() };
        let fired = self.client.event_fire(&event, &self.write_options()).await;
        let id = fired.context(NOT_FIRED)?;
        self.log_verbose(console, format_args!("Fired remote execution event: {id}"));
        self.collect_results(keys, console).await
    }

    /// Prints the results of the nodes until none has arrived for a while.
    async fn collect_results(&self, keys: String, console: &mut Console<'_>) -> Result<Status> {
        let started = Instant::now();
        let mut results = Results::new(self, keys);
        let (mut acknowledged, mut completed, mut failed) = (0_u64, 0_u64, false);
        loop {
            let quiet =
                if acknowledged > completed { self.wait.saturating_mul(2) } else { self.wait };
            let Ok(result) = timeout(quiet, results.next()).await else {
                break;
            };
            let (name, event) = result.context("Failed to read results")?;
            // The name comes from a key, which anyone with write access can choose.
            let node = console.escape(&name).into_owned();
            match event {
                NodeEvent::Acknowledged => {
                    acknowledged += 1;
                    self.log_verbose(console, prefix_lines("==>", &node, "acknowledged"));
                }
                NodeEvent::Heartbeat => {
                    self.log_verbose(console, prefix_lines("==>", &node, "heartbeat received"));
                }
                NodeEvent::Output(text) if self.is_json => {
                    console.println(json!({"Node": name, "Output": text}))
                }
                NodeEvent::Output(text) => {
                    // A pipe gets the program's bytes. A failed write shows in the exit status.
                    let _ = console.write((prefix_lines("   ", &node, &text) + "\n").as_bytes());
                }
                NodeEvent::Exit(code) => {
                    completed += 1;
                    failed |= code != 0;
                    let text = format!("finished with exit code {code}");
                    let json = json!({"Node": name, "ExitCode": code});
                    self.print(console, prefix_lines("==>", &node, &text), &json);
                }
                NodeEvent::Unexpected(error) => console.eprintln(error),
            }
        }
        let text = format!("{completed} / {acknowledged} node(s) completed / acknowledged");
        self.print(console, text, &json!({"Completed": completed, "Acknowledged": acknowledged}));
        self.log_verbose(
            console,
            format_args!("Completed in {:.2} seconds", started.elapsed().as_secs_f64()),
        );
        if acknowledged == 0 {
            console.eprintln(
                "no node acknowledged the job: remote exec is disabled by default; set \"disable_remote_exec\": false \
                 in the agents' configuration (with ACLs, their acl_token needs write access to the job's keys)",
            );
        }
        Ok(if failed || completed < acknowledged { REMOTE_FAILED } else { OK })
    }

    /// Destroys the session and deletes the remaining keys of the job.
    async fn clean_up(&self, session: &str, console: &mut Console<'_>) {
        let options = self.write_options();
        if let Err(error) = self.client.session_destroy(session, &options).await {
            console.eprintln(format_args!("Failed to destroy session: {error}"));
        }
        let keys = self.keys(session);
        if let Err(error) = self.client.kv_delete_tree(&keys, &options).await {
            console.eprintln(format_args!("Failed to destroy job data: {error}"));
        }
    }

    /// Returns the prefix of all keys of this job.
    fn keys(&self, session: &str) -> String {
        match &*self.prefix {
            "" => format!("{session}/"),
            prefix => format!("{prefix}/{session}/"),
        }
    }

    fn query_options(&self) -> QueryOptions {
        QueryOptions { datacenter: self.datacenter.clone(), ..QueryOptions::default() }
    }

    fn write_options(&self) -> WriteOptions {
        WriteOptions { datacenter: self.datacenter.clone(), ..WriteOptions::default() }
    }

    fn print(&self, console: &mut Console<'_>, text: String, json: &serde_json::Value) {
        console.println(if self.is_json { json.to_string() } else { text });
    }

    fn log_verbose(&self, console: &mut Console<'_>, line: impl std::fmt::Display) {
        if self.is_verbose && self.is_json {
            console.eprintln(line);
        } else if self.is_verbose {
            console.println(line);
        }
    }
}

/// A result that a node has written.
#[derive(Debug, PartialEq, Eq)]
enum NodeEvent {
    Acknowledged,
    Heartbeat,
    Output(String),
    Exit(i64),
    /// A key that is unreadable or of an unknown form; contains the message to print.
    Unexpected(String),
}

/// The stream of results: each key below the job's prefix, once.
struct Results<'a> {
    job: &'a Job,
    /// The prefix of the keys.
    keys: String,
    index: u64,
    seen: BTreeSet<String>,
    /// New keys, in order.
    queue: VecDeque<String>,
}

impl<'a> Results<'a> {
    fn new(job: &'a Job, keys: String) -> Self {
        Self { job, keys, index: 0, seen: BTreeSet::new(), queue: VecDeque::new() }
    }

    /// Waits for the next result and returns it with the name of its node.
    async fn next(&mut self) -> Result<(String, NodeEvent), client::Error> {
        loop {
            while let Some(key) = self.queue.pop_front() {
                if let Some(result) = self.read_key(&key).await {
                    return Ok(result);
                }
            }
            let wait = Wait { index: self.index, time: self.job.wait };
            let options =
                QueryOptions { wait: (self.index > 0).then_some(wait), ..self.job.query_options() };
            let response = match self.job.client.kv_keys(&self.keys, "", &options).await {
                // An agent at its connection limit refuses blocking queries. The job runs already, so poll instead.
                Err(client::Error::Unexpected { code: 503, .. }) if self.index > 0 => {
                    self.index = 0;
                    sleep(POLL_INTERVAL).await;
                    continue;
                }
                result => result?,
            };
            if response.meta.index == self.index {
                sleep(POLL_INTERVAL).await;
                continue;
            }
            self.index = response.meta.index;
            for key in response.value {
                if self.seen.insert(key.clone()) {
                    self.queue.push_back(key);
                }
            }
        }
    }

    /// Reads the result in a key; `None` for the job itself and for deleted keys.
    async fn read_key(&self, key: &str) -> Option<(String, NodeEvent)> {
        let name = key.strip_prefix(&self.keys)?;
        if name == "job" {
            return None;
        }
        if let Some(node) = name.strip_suffix("/ack") {
            return Some((node.to_owned(), NodeEvent::Acknowledged));
        }
        let is_exit = name.strip_suffix("/exit");
        let is_output = name.rsplit_once("/out/").map(|(node, _)| node);
        let Some(node) = is_exit.or(is_output) else {
            let line = format!("Unknown key {key:?}, ignoring.");
            return Some((String::new(), NodeEvent::Unexpected(line)));
        };
        let options = self.job.query_options();
        let response = self.job.client.kv_get(key, &options).await;
        let value = match response {
            Ok(response) => response.value?.value,
            Err(error) => {
                let line = format!("Failed to read key {key:?}: {error}");
                return Some((node.to_owned(), NodeEvent::Unexpected(line)));
            }
        };
        let text = String::from_utf8_lossy(&value);
        let event = match is_exit {
            Some(_) => match text.parse() {
                Ok(code) => NodeEvent::Exit(code),
                Err(error) => NodeEvent::Unexpected(format!("Failed to parse exit code: {error}")),
            },
            None if value.is_empty() => NodeEvent::Heartbeat,
            None => NodeEvent::Output(text.into_owned()),
        };
        Some((node.to_owned(), event))
    }
}

/// Prefixes each line with the name of its node and trims trailing blanks, as Consul 0.7.1 does.
fn prefix_lines(arrow: &str, node: &str, text: &str) -> String {
    let mut out = String::new();
    for line in text.split('\n') {
        let _ = writeln!(out, "{arrow} {node}: {line}");
    }
    out.truncate(out.trim_end().len());
    out
}
