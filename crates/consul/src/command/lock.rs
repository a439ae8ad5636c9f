//! `consul lock`.

use std::os::unix::process::ExitStatusExt as _;
use std::pin::pin;
use std::process::ExitStatus;
use std::time::Duration;

use anyhow::{Context as _, Result, anyhow, bail};
use client::{
    Cleanup, Client, Error, HeldLock, HeldSlot, Lock, LockError, LockOptions, NewSession,
    Semaphore, SemaphoreOptions,
};
use gocompat::GoDuration;
use tokio::signal::unix::SignalKind;
use tokio::time::timeout;

use crate::child::{self, Child, Stdin};
use crate::console::Console;
use crate::flags::{Argument, GoTime, Parsed, Syntax, flags};
use crate::http::remote_session::bind_to_server;
use crate::http::{self, long_running};
use crate::outcome::{Failure, OK, Status};

flags! {
    /// Flags of `lock`.
    struct LockFlags {
        /// Maximum number of holders; it must be the same for all instances with this prefix.
        n: i64 as "count" = 1,
        /// Name of the session. Defaults to a text with CHILD and PREFIX.
        name: String as "text",
        /// Pass standard input to the child.
        pass_stdin: bool,
        /// Give up if the lock can't be acquired in this time, for example 10s; 0s waits forever.
        timeout: Option<GoTime> as "time",
        /// Former name of -timeout.
        try_: String as "time",
        /// Join the words of CHILD and pass them to the shell. With false, the first is a program, the others its arguments.
        shell: bool = true,
        /// Number of failed checks of the lock in a row, a second apart, before it counts as lost.
        monitor_retry: i64 as "count" = 3,
        /// Exit with 2 if the child exits with another status than 0. With false, its status is ignored.
        child_exit_code: bool = true,
        /// Print each step.
        verbose: bool,
    }
}

pub(super) const SYNTAX: Syntax = Syntax {
    name: "lock",
    arguments: &[Argument::word("PREFIX"), Argument::program("CHILD...")],
    summary: "Execute a command holding a lock",
    about: "Acquire the lock at PREFIX/.lock, run CHILD in a shell, and release the lock when CHILD exits. Other \
            instances with the same PREFIX wait until the lock is free. With -n, use a semaphore with that many holders \
            instead.\n\n\
            If the lock is lost or this command is interrupted, CHILD and its descendants receive SIGTERM, and SIGKILL \
            5 s later; daemons that CHILD has detached keep running. The same happens if this command is killed. The \
            environment of CHILD contains CONSUL_LOCK_HELD=true.\n\n\
            The exit status is 2 if CHILD fails or loses the lock, and 1 if the lock can't be acquired. An end by the \
            signal that has interrupted this command is no failure.",
    example: "consul lock service/backup ./backup.sh\nconsul lock -n=5 -timeout=10s service/import \"./import.sh --all\"",
    flags: &[LockFlags::TABLE, http::AGENT, long_running::LOGIN, http::DATACENTER],
};

/// Name of the lock's key below the prefix.
const KEY: &str = ".lock";

/// Time between SIGTERM and SIGKILL for a child.
const GRACE: Duration = Duration::from_secs(5);

/// Exit status for a failed child.
const CHILD_FAILED: Status = Status(2);

/// The parsed command line.
struct LockCommand {
    prefix: String,
    /// Empty for the agent's own datacenter.
    datacenter: String,
    command_line: String,
    limit: u64,
    session_name: String,
    /// Maximum time to wait for the lock.
    try_timeout: Option<Duration>,
    monitor_retries: u32,
    input: Stdin,
    /// The program to run, which is the shell unless `-shell=false` is given.
    program: String,
    arguments: Vec<String>,
    report_child_status: bool,
    is_verbose: bool,
}

/// The lock to acquire: a semaphore if it can have several holders.
enum LockOrSemaphore {
    Lock(Lock),
    Semaphore(Semaphore),
}

/// A held lock or semaphore slot.
enum Held {
    Lock(HeldLock),
    Slot(HeldSlot),
}

/// Reasons to stop waiting for the child.
enum StopCause {
    /// Contains the message, unless the child has succeeded.
    ChildExited(Option<String>),
    Signal(SignalKind),
    LockLost,
}

pub(super) fn run(parsed: &Parsed, console: &mut Console<'_>) -> Result<Status, Failure> {
    let command = LockCommand::read(parsed, console).map_err(Failure::usage)?;
    let client = long_running::client(parsed, console)?;
    Ok(long_running::block_on(&client, console, async |console| {
        command.execute(&client, console).await
    })?)
}

impl LockCommand {
    fn read(parsed: &Parsed, console: &Console<'_>) -> Result<Self> {
        let flags = LockFlags::read(parsed);
        let limit = u64::try_from(flags.n).unwrap_or(0);
        if limit == 0 {
            bail!("Lock holder limit must be positive");
        }
        let [prefix, program, arguments @ ..] = parsed.arguments.as_slice() else {
            bail!("Key prefix and child command must be specified");
        };
        let prefix = clean_path(prefix.strip_prefix('/').unwrap_or(prefix));
        let line = parsed.arguments[1..].join(" ");
        let (program, arguments) = if flags.shell {
            (child::shell(console), vec!["-c".to_owned(), line.clone()])
        } else {
            (program.clone(), arguments.to_vec())
        };
        let session_name = match flags.name.as_str() {
            "" => format!("Consul lock for '{line}' at '{prefix}'"),
            name => name.to_owned(),
        };
        let try_timeout = match (&flags.timeout, flags.try_.as_str()) {
            (Some(time), _) => {
                Some(time.to_std().context("Timeout must be positive")?).filter(|it| !it.is_zero())
            }
            (None, "") => None,
            (None, text) => Some(try_time(text)?),
        };
        let monitor_retries = u32::try_from(flags.monitor_retry)
            .map_err(|_| anyhow!("Number for 'monitor-retry' must be >= 0"))?;
        let input = if flags.pass_stdin { Stdin::Inherit } else { Stdin::Null };
        Ok(Self {
            prefix,
            datacenter: http::datacenter(parsed),
            command_line: line,
            limit,
            session_name,
            try_timeout,
            monitor_retries,
            input,
            program,
            arguments,
            report_child_status: flags.child_exit_code,
            is_verbose: flags.verbose,
        })
    }

    /// Acquires the lock, runs the child, releases the lock, and returns the exit status.
    async fn execute(&self, client: &Client, console: &mut Console<'_>) -> Result<Status> {
        // Signals that the terminal sends for Ctrl-C and Ctrl-\, and when it is closed.
        let stop = http::stop_signal(&[SignalKind::hangup(), SignalKind::quit()])?;
        let mut stop = pin!(stop);
        let contest = self.create_lock(client, console).await?;
        self.log_verbose(console, "Attempting lock acquisition");
        let stopped = async {
            let _ = stop.as_mut().await;
        };
        let held =
            contest.acquire(stopped, self.try_timeout).await.context("Lock acquisition failed")?;
        let held = held.context("Shutdown triggered or timeout during lock acquisition")?;
        let is_content = self.run_child(&held, stop, console).await;
        held.release().await.context("Lock release failed")?;
        match contest.clean_up().await {
            Ok(Cleanup::Removed | Cleanup::Absent) => {
                self.log_verbose(console, "Cleanup succeeded")
            }
            Err(LockError::InUse(_)) => self.log_verbose(console, "Cleanup aborted, lock in use"),
            Err(error) => return Err(error).context("Lock cleanup failed"),
        }
        Ok(if is_content || !self.report_child_status { OK } else { CHILD_FAILED })
    }

    /// Returns whether the lock may be in another datacenter than the agent.
    async fn is_remote(&self, client: &Client) -> Result<bool> {
        let local = match client.agent_node_and_datacenter().await {
            Ok((_, datacenter)) => Some(datacenter),
            Err(error @ (Error::Request { .. } | Error::Body(_) | Error::Login { .. })) => {
                return Err(error).context(http::QUERY_ERROR);
            }
            // A token without read access to the agent may still acquire locks.
            Err(_) => None,
        };
        Ok(!self.datacenter.is_empty() && local.as_ref() != Some(&self.datacenter))
    }

    async fn create_lock(
        &self,
        client: &Client,
        console: &mut Console<'_>,
    ) -> Result<LockOrSemaphore> {
        const RETRY_TIME: Duration = Duration::from_secs(1);
        let is_remote = self.is_remote(client).await?;
        let session = async |defaults: NewSession| {
            let mut session = NewSession { name: self.session_name.clone(), ..defaults };
            if is_remote {
                bind_to_server(&mut session, client, &self.datacenter).await?;
            }
            anyhow::Ok(session)
        };
        if self.limit == 1 {
            let key = join_path(&self.prefix, KEY);
            self.log_verbose(console, format_args!("Setting up lock at path: {key}"));
            let mut options = LockOptions::new(key);
            options.new_session = session(options.new_session).await?;
            options.datacenter.clone_from(&self.datacenter);
            options.monitor_retries = self.monitor_retries;
            options.monitor_retry_time = RETRY_TIME;
            Ok(LockOrSemaphore::Lock(Lock::new(client, options)))
        } else {
            self.log_verbose(
                console,
                format_args!(
                    "Setting up semaphore (limit {}) at prefix: {}",
                    self.limit, self.prefix
                ),
            );
            let mut options = SemaphoreOptions::new(&self.prefix, self.limit);
            options.new_session = session(options.new_session).await?;
            options.datacenter.clone_from(&self.datacenter);
            options.monitor_retries = self.monitor_retries;
            options.monitor_retry_time = RETRY_TIME;
            Ok(LockOrSemaphore::Semaphore(Semaphore::new(client, options)))
        }
    }

    /// Runs the child until it exits or the lock is lost, and returns whether it succeeded.
    ///
    /// The child has exited when this returns.
    async fn run_child(
        &self,
        held: &Held,
        mut stop: std::pin::Pin<&mut (impl Future<Output = SignalKind> + Send)>,
        console: &mut Console<'_>,
    ) -> bool {
        // Check again for a signal or a lost lock before starting the child.
        let signaled = tokio::select! {
            biased;
            _ = stop.as_mut() => true,
            () = std::future::ready(()) => false,
        };
        if signaled || !held.is_held() {
            console.eprintln(if signaled {
                "Shutdown triggered during lock acquisition"
            } else {
                "Lock lost during lock acquisition"
            });
            return false;
        }
        self.log_verbose(console, format_args!("Starting handler '{}'", self.command_line));
        if self.input == Stdin::Inherit {
            self.log_verbose(console, "Stdin passed to handler process");
        }
        let variables = [("CONSUL_LOCK_HELD", "true".to_owned())];
        let started =
            Child::start_supervised(&self.program, &self.arguments, &variables, self.input.clone());
        let mut child = match started {
            Ok(child) => child,
            Err(error) => return self.failed(console, &format!("Error starting handler: {error}")),
        };
        let end = tokio::select! {
            biased;
            signal = stop.as_mut() => StopCause::Signal(signal),
            () = held.lost() => StopCause::LockLost,
            status = child.wait() => {
                StopCause::ChildExited(status.map_or_else(|it| Some(it.to_string()), child::exit_error))
            }
        };
        match end {
            StopCause::ChildExited(None) => {
                self.log_verbose(console, "Child terminated, releasing lock");
                true
            }
            StopCause::ChildExited(Some(error)) => {
                self.failed(console, &error);
                self.log_verbose(console, "Child terminated, releasing lock");
                false
            }
            StopCause::Signal(signal) => {
                self.log_verbose(console, "Shutdown triggered, killing child");
                let status = self.terminate_child(&mut child, console).await;
                status.is_some_and(|status| is_orderly_stop(status, signal))
            }
            StopCause::LockLost => {
                console.eprintln("The lock was lost; stopping the child");
                self.log_verbose(console, "Lock lost, killing child");
                // Its work was cut short, even if it exits with 0.
                self.terminate_child(&mut child, console).await;
                false
            }
        }
    }

    /// Terminates the child, kills what is left of it after the grace period, and returns its own status.
    async fn terminate_child(
        &self,
        child: &mut Child,
        console: &mut Console<'_>,
    ) -> Option<ExitStatus> {
        if let Some(id) = child.id() {
            self.log_verbose(console, format_args!("Terminating child pid {id}"));
        }
        child.terminate();
        if let Ok(status) = timeout(GRACE, child.wait()).await {
            self.log_verbose(console, "Child terminated");
            return status.ok();
        }
        self.log_verbose(
            console,
            format_args!("Child did not exit after grace period of {}s", GRACE.as_secs()),
        );
        if let Some(id) = child.id() {
            self.log_verbose(console, format_args!("Killing child pid {id}"));
        }
        child.kill();
        // SIGKILL can't be ignored, so this returns soon.
        child.wait().await.ok()
    }

    /// Prints the child's exit error twice, as Consul 0.7.1 does.
    fn failed(&self, console: &mut Console<'_>, reason: &str) -> bool {
        console.eprintln(format_args!("Error running handler: {reason}"));
        console.eprintln(reason);
        false
    }

    fn log_verbose(&self, console: &mut Console<'_>, what: impl std::fmt::Display) {
        if self.is_verbose {
            console.println(what);
            let _ = console.stdout.flush();
        }
    }
}

impl LockOrSemaphore {
    async fn acquire(
        &self,
        stop: impl Future<Output = ()> + Send,
        try_timeout: Option<Duration>,
    ) -> Result<Option<Held>, LockError> {
        Ok(match self {
            Self::Lock(lock) => lock.acquire_unless(stop, try_timeout).await?.map(Held::Lock),
            Self::Semaphore(semaphore) => {
                let slot = semaphore.acquire_unless(stop, try_timeout).await?;
                slot.map(Held::Slot)
            }
        })
    }

    async fn clean_up(&self) -> Result<Cleanup, LockError> {
        match self {
            Self::Lock(lock) => lock.clean_up().await,
            Self::Semaphore(semaphore) => semaphore.clean_up().await,
        }
    }
}

impl Held {
    fn is_held(&self) -> bool {
        match self {
            Self::Lock(lock) => lock.is_held(),
            Self::Slot(slot) => slot.is_held(),
        }
    }

    async fn lost(&self) {
        let _ = match self {
            Self::Lock(lock) => lock.lost().await,
            Self::Slot(slot) => slot.lost().await,
        };
    }

    async fn release(self) -> Result<bool, LockError> {
        match self {
            Self::Lock(lock) => lock.release().await,
            Self::Slot(slot) => slot.release().await,
        }
    }
}

/// Returns whether a child has ended as it was told to, after this command has received a signal.
///
/// The command sends SIGTERM, and a terminal sends its own signal to the child as well. Shells and the JVM report an end by a
/// signal as the status 128 plus its number.
fn is_orderly_stop(status: ExitStatus, received: SignalKind) -> bool {
    let signals = [SignalKind::terminate().as_raw_value(), received.as_raw_value()];
    let is_cause = |signal| status.signal() == Some(signal) || status.code() == Some(128 + signal);
    status.success() || signals.into_iter().any(is_cause)
}

fn try_time(text: &str) -> Result<Duration> {
    let time = GoDuration::parse_with_days(text)
        .map_err(|error| anyhow!("Error parsing try timeout: {error}"))?;
    match u64::try_from(time.0) {
        Ok(nanoseconds) if nanoseconds > 0 => Ok(Duration::from_nanos(nanoseconds)),
        _ => Err(anyhow!("Try timeout must be positive")),
    }
}

/// Cleans a prefix like Go's `path.Join`, which Consul 0.7.1 uses: no repeated or trailing slashes, no `.` and `..`.
fn clean_path(prefix: &str) -> String {
    let is_rooted = prefix.starts_with('/');
    let mut parts: Vec<&str> = Vec::new();
    for part in prefix.split('/') {
        match part {
            "" | "." => {}
            ".." if parts.last().is_some_and(|last| *last != "..") => drop(parts.pop()),
            ".." if is_rooted => {}
            part => parts.push(part),
        }
    }
    let root = if is_rooted { "/" } else { "" };
    format!("{root}{}", parts.join("/"))
}

fn join_path(prefix: &str, name: &str) -> String {
    if prefix.is_empty() || prefix.ends_with('/') {
        format!("{prefix}{name}")
    } else {
        format!("{prefix}/{name}")
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::consul;
    use crate::testing::mock_agent::{MockAgent, MockResponse};

    #[test]
    fn an_end_by_the_signal_that_was_passed_on_is_no_failure() {
        let (term, interrupt) = (SignalKind::terminate(), SignalKind::interrupt());
        let exited = |code: i32| ExitStatus::from_raw(code << 8);
        let signaled = ExitStatus::from_raw;
        for (status, received, is_orderly) in [
            (exited(0), term, true),
            (signaled(15), term, true),
            (exited(143), term, true),
            (signaled(15), interrupt, true),
            (signaled(2), interrupt, true),
            (exited(130), interrupt, true),
            (exited(130), term, false),
            (exited(7), term, false),
            (signaled(11), term, false),
        ] {
            assert_eq!(is_orderly_stop(status, received), is_orderly, "{status} {received:?}");
        }
    }

    #[test]
    fn invalid_arguments() {
        for (words, printed) in [
            (&["-n=0", "p", "c"][..], "Lock holder limit must be positive"),
            (&["-n=-1", "p", "c"], "Lock holder limit must be positive"),
            (&[], "Key prefix and child command must be specified"),
            (&["p"], "Key prefix and child command must be specified"),
            (&["-try=x", "p", "c"], "Error parsing try timeout: time: invalid duration x"),
            (&["-try=0s", "p", "c"], "Try timeout must be positive"),
            (&["-try=-1s", "p", "c"], "Try timeout must be positive"),
            (&["-timeout=-1s", "p", "c"], "Timeout must be positive"),
            (&["-monitor-retry=-1", "p", "c"], "Number for 'monitor-retry' must be >= 0"),
        ] {
            let printed = format!("{printed}\n");
            let output = consul(&[&["lock"], words].concat(), b"", &[]);
            assert_eq!(output.outcome(), (1, printed), "{words:?}");
        }
    }

    #[test]
    fn reports_rejected_sessions() {
        let mock = MockAgent::tcp(|_| MockResponse::status(403, "Permission denied"));
        let address = format!("-http-addr={}", mock.address);
        let output = consul(&["lock", &address, "p", "c"], b"", &[]);
        let reason = "Lock acquisition failed: failed to create session: Unexpected response code: 403 (Permission denied)\nNo ACL token was given, and access control denies or hides results: set CONSUL_HTTP_TOKEN, or use -token-file\n";
        assert_eq!((output.status, output.error()), (1, reason));
    }

    #[test]
    fn only_remote_sessions_are_bound_to_a_server() {
        let mock = MockAgent::tcp(|received| match received.line.split('?').next() {
            Some("GET /v1/agent/self") => {
                MockResponse::ok(r#"{"Config":{"NodeName":"n1","Datacenter":"dc1"}}"#)
            }
            Some("GET /v1/health/service/consul") if received.line.contains("dc=dc2") => {
                MockResponse::ok(r#"[{"Node":{"Node":"far1"}}]"#)
            }
            _ => MockResponse::status(403, "Permission denied"),
        });
        let address = format!("-http-addr={}", mock.address);
        for (limit, datacenter, is_bound) in
            [("-n=1", "dc2", true), ("-n=2", "dc2", true), ("-n=1", "dc1", false)]
        {
            consul(&["lock", &address, limit, "-datacenter", datacenter, "p", "c"], b"", &[]);
            let create = mock.requests().pop().unwrap();
            assert_eq!(create.line, format!("PUT /v1/session/create?dc={datacenter}"));
            let body = String::from_utf8_lossy(&create.body);
            assert_eq!(body.contains(r#""Node":"far1","Checks":[]"#), is_bound, "{body}");
            assert!(body.contains(r#""TTL""#), "{body}");
        }
    }

    #[test]
    fn prefixes_are_cleaned() {
        for (prefix, key) in [
            ("p", "p/.lock"),
            ("p/", "p/.lock"),
            ("p//q/", "p/q/.lock"),
            ("p/./q/../r", "p/r/.lock"),
            ("../p", "../p/.lock"),
            ("", ".lock"),
            (".", ".lock"),
            ("/p", "/p/.lock"),
            ("/../p", "/p/.lock"),
            ("/", "/.lock"),
        ] {
            assert_eq!(join_path(&clean_path(prefix), KEY), key, "{prefix}");
        }
    }
}
