//! Remote execution: runs the jobs of `consul exec`.
//!
//! A job, its output and its exit code are keys below `<prefix>/<session>/`, as described in the
//! documentation of user events. All of them are written with a lock of the requester's session. So
//! nothing more can be written once that session has ended.
//!
//! Anyone who may write those keys and fire the event can run programs on each participating node.
//! A node therefore takes part only if its configuration enables it.

use std::fs::{self, OpenOptions, Permissions};
use std::io::{self, Write};
use std::os::unix::fs::{OpenOptionsExt, PermissionsExt};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use base64_simd::STANDARD;
use futures::future::BoxFuture;
use model::{Command, CommandResponse, Error, KvGet, KvOp, KvVerb, Text};
use rpc::{Cluster, Consistency, ReadOptions, WriteOptions};
use serde::Deserialize;
use tokio::io::AsyncReadExt;
use tokio::net::unix::pipe;
use tokio::time::{Instant, sleep, sleep_until};

use crate::SharedToken;
use crate::process::{self, LINGER, ProcessGroup};

/// The user event that starts a job.
pub(crate) const EVENT: &str = "_rexec";

/// The number of concurrent jobs. Further ones are not acknowledged.
const JOBS_MAX: usize = 16;

/// The size of an output chunk, which is the value of one key.
const CHUNK_SIZE: usize = 4 << 10;

/// How long the program must be silent before a partial chunk is written.
const FLUSH_DELAY: Duration = Duration::from_millis(500);

/// The limits of the heartbeat interval. Each heartbeat is an entry of the Raft log.
const HEARTBEAT_MIN: Duration = Duration::from_millis(100);
const HEARTBEAT_MAX: Duration = Duration::from_secs(60 * 60);

/// The limit for the output of one job. All servers store it, so an endless program must not fill
/// them.
const OUTPUT_MAX: usize = 16 << 20;

/// The number of attempts to write a key, and the delay after a failure.
const ATTEMPTS: u32 = 3;
const RETRY_DELAY: Duration = Duration::from_secs(1);

/// The exit code if the program could not be started, or its output could not be written.
const EXIT_NOT_RUN: i32 = 255;

/// The exit code if the program ended without one, for example by a signal.
const EXIT_UNKNOWN: i32 = 1;

/// The configuration of remote execution.
#[derive(Clone)]
pub struct RemoteExecConfig {
    /// Whether this node runs jobs. Default: no.
    pub enabled: bool,
    /// The node's name.
    pub node: Text,
    /// The agent's ACL token, for reading jobs and writing output.
    pub token: SharedToken,
    /// The shell that runs commands. Default: `/bin/sh`.
    pub shell: String,
    /// The directory for scripts while they run. Default: the system's directory for temporary
    /// files.
    pub script_dir: PathBuf,
}

impl Default for RemoteExecConfig {
    fn default() -> Self {
        Self {
            enabled: false,
            node: Text::default(),
            token: SharedToken::default(),
            shell: "/bin/sh".to_owned(),
            script_dir: std::env::temp_dir(),
        }
    }
}

/// Omits the token.
impl std::fmt::Debug for RemoteExecConfig {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("RemoteExecConfig")
            .field("enabled", &self.enabled)
            .field("node", &self.node)
            .field("shell", &self.shell)
            .field("script_dir", &self.script_dir)
            .finish_non_exhaustive()
    }
}

/// Runs the jobs of `consul exec`.
#[derive(Debug, Clone)]
pub struct RemoteExec {
    config: Arc<RemoteExecConfig>,
    cluster: Cluster,
}

impl RemoteExec {
    /// Creates a runner that reads jobs from this cluster.
    pub fn new(config: RemoteExecConfig, cluster: Cluster) -> Self {
        Self { config: Arc::new(config), cluster }
    }

    /// Returns the job that an event requests, or `None` (with a log line) if it is not run.
    /// `running` is the number of running jobs.
    pub(crate) fn start_job(
        &self,
        payload: &[u8],
        running: usize,
    ) -> Option<BoxFuture<'static, ()>> {
        if !self.config.enabled {
            tracing::info!("ignoring a remote exec event: disable_remote_exec is set");
            return None;
        }
        let event = match ExecEvent::parse(payload) {
            Ok(call) => call,
            Err(error) => {
                tracing::warn!("ignoring a remote exec event: {error}");
                return None;
            }
        };
        if running >= JOBS_MAX {
            tracing::warn!("ignoring a remote exec event: {running} jobs are running already");
            return None;
        }
        let job = Job {
            exec: self.clone(),
            key_prefix: event.key_prefix(),
            session: event.session,
            bytes_written: 0,
            next_chunk: 0,
        };
        Some(Box::pin(job.run()))
    }
}

/// The payload of the event.
#[derive(Debug, Deserialize)]
#[serde(rename_all = "PascalCase")]
struct ExecEvent {
    prefix: String,
    session: String,
}

impl ExecEvent {
    fn parse(payload: &[u8]) -> Result<Self, serde_json::Error> {
        serde_json::from_slice(payload)
    }

    /// The common prefix of the job's keys.
    fn key_prefix(&self) -> String {
        let parts = self.prefix.split('/').chain([&*self.session]);
        let parts: Vec<&str> = parts.filter(|part| !part.is_empty()).collect();
        parts.join("/")
    }
}

/// The job as the requester encodes it.
#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
struct JobJson {
    command: Option<String>,
    /// A program and its arguments, which take precedence over `command`.
    args: Option<Vec<String>>,
    /// Encoded in base64.
    script: Option<String>,
    /// In nanoseconds.
    wait: i64,
}

/// A validated job.
#[derive(Debug, PartialEq, Eq)]
struct JobSpec {
    program: Program,
    /// The delay after the last output until a heartbeat is written.
    heartbeat: Duration,
}

#[derive(Debug, PartialEq, Eq)]
enum Program {
    Command(String),
    Script(Vec<u8>),
    /// A program that runs without a shell, and its arguments.
    Direct(String, Vec<String>),
}

/// Why a job cannot be read.
#[derive(Debug, thiserror::Error)]
enum JobError {
    #[error(transparent)]
    Read(#[from] model::Error),
    #[error("the key does not exist, or the agent's token may not read it")]
    NotFound,
    #[error(transparent)]
    Json(#[from] serde_json::Error),
    #[error("the script is not base64")]
    Script,
}

impl JobSpec {
    fn parse(job: &[u8]) -> Result<Self, JobError> {
        let spec: JobJson = serde_json::from_slice(job)?;
        let script = spec.script.unwrap_or_default();
        let script = STANDARD.decode_to_vec(script.as_bytes());
        let script = script.map_err(|_| JobError::Script)?;
        let mut words = spec.args.unwrap_or_default().into_iter();
        let what = match words.next() {
            _ if !script.is_empty() => Program::Script(script),
            Some(program) => Program::Direct(program, words.collect()),
            None => Program::Command(spec.command.unwrap_or_default()),
        };
        let wait = Duration::from_nanos(u64::try_from(spec.wait).unwrap_or(0));
        Ok(Self { program: what, heartbeat: wait.clamp(HEARTBEAT_MIN, HEARTBEAT_MAX) })
    }
}

pub(crate) fn fuzz(payload: &[u8]) {
    if let Ok(call) = ExecEvent::parse(payload) {
        let _ = call.key_prefix();
    }
    let _ = JobSpec::parse(payload);
}

/// A key could not be written. The reason has been logged.
#[derive(Debug)]
struct WriteFailed;

/// A running job.
struct Job {
    exec: RemoteExec,
    /// The common prefix of the job's keys.
    key_prefix: String,
    session: String,
    /// The size of the output written so far.
    bytes_written: usize,
    /// The number of the next output chunk.
    next_chunk: u32,
}

impl Job {
    async fn run(mut self) {
        let work = match self.fetch().await {
            Ok(work) => work,
            Err(error) => {
                tracing::warn!("cannot read the remote exec job {}: {error}", self.key_prefix);
                return;
            }
        };
        tracing::info!("remote exec: running job {}", self.key_prefix);
        if self.write("ack", b"").await.is_err() {
            return;
        }
        let code = match self.start(&work.program).await {
            // The script file is deleted when the program has ended, or when this job is dropped.
            Ok((_script, group, output)) => self.follow(group, output, work.heartbeat).await,
            Err(error) => {
                tracing::warn!("remote exec: cannot start job {}: {error}", self.key_prefix);
                Some(EXIT_NOT_RUN)
            }
        };
        if let Some(code) = code {
            tracing::info!("remote exec: job {} exited with code {code}", self.key_prefix);
            let _ = self.write("exit", code.to_string().as_bytes()).await;
        }
    }

    /// Reads the job from any server, and from the leader if that server doesn't have it yet.
    async fn fetch(&self) -> Result<JobSpec, JobError> {
        for consistency in [Consistency::Stale, Consistency::Default] {
            let query = KvGet { key: Text::from(format!("{}/job", self.key_prefix)) };
            let options = ReadOptions {
                token: self.exec.config.token.get(),
                consistency,
                ..ReadOptions::default()
            };
            let answered = self.exec.cluster.read(query, options).await?;
            if let Some(entry) = answered.response {
                return JobSpec::parse(entry.value());
            }
        }
        Err(JobError::NotFound)
    }

    async fn start(
        &self,
        what: &Program,
    ) -> io::Result<(Option<ScriptFile>, ProcessGroup, pipe::Receiver)> {
        let (script, line) = match what {
            Program::Direct(program, arguments) => {
                let (group, output) = process::start(program, arguments).await?;
                return Ok((None, group, output));
            }
            Program::Command(line) => (None, line.clone()),
            Program::Script(text) => {
                let (directory, text) = (self.exec.config.script_dir.clone(), text.clone());
                let written =
                    tokio::task::spawn_blocking(move || ScriptFile::write(&directory, &text));
                let script = written.await.map_err(io::Error::other)??;
                let line = wire::shell::literal(&script.0.to_string_lossy());
                (Some(script), line)
            }
        };
        let (group, output) =
            process::start(&self.exec.config.shell, &["-c".to_owned(), line]).await?;
        Ok((script, group, output))
    }

    /// Writes the program's output until it ends, and returns the exit code; `None` if the exit
    /// code has already been written.
    async fn follow(
        &mut self,
        mut group: ProcessGroup,
        mut output: pipe::Receiver,
        wait: Duration,
    ) -> Option<i32> {
        let mut chunk = [0; CHUNK_SIZE];
        let mut filled = 0;
        let mut last_read = Instant::now();
        let mut last_written = last_read;
        let mut exit: Option<(i32, Instant)> = None;
        let mut is_open = true;
        loop {
            // Buffered output is flushed after a silence. Heartbeats are written only while the
            // program runs.
            let flush_at = (filled > 0).then(|| last_read + FLUSH_DELAY);
            let heartbeat_at = exit.is_none().then(|| last_written + wait);
            let linger_until = exit.map(|(_, at)| at + LINGER);
            let due = [flush_at, heartbeat_at, linger_until].into_iter().flatten().min();
            let due = due.unwrap_or(last_written + wait);
            let is_due = tokio::select! {
                biased;
                code = group.wait(), if exit.is_none() => {
                    exit = Some((code.unwrap_or(EXIT_UNKNOWN), Instant::now()));
                    false
                }
                () = sleep_until(due) => true,
                read = output.read(&mut chunk[filled..]), if is_open => {
                    match read {
                        Ok(0) | Err(_) => is_open = false,
                        Ok(size) => filled += size,
                    }
                    last_read = Instant::now();
                    false
                }
            };
            let is_over = match exit {
                Some((_, at)) => !is_open || at + LINGER <= Instant::now(),
                None => false,
            };
            let is_heartbeat_due = is_due && exit.is_none();
            if filled == CHUNK_SIZE || (filled > 0 && (is_due || is_over)) || is_heartbeat_due {
                let part = std::mem::take(&mut filled);
                if self.write_output(&chunk[..part]).await.is_err() {
                    // Reports the failure to the requester if possible. The program runs on, since
                    // killing it halfway could do harm.
                    let _ = self.write("exit", EXIT_NOT_RUN.to_string().as_bytes()).await;
                    process::discard(output);
                    group.wait().await;
                    return None;
                }
                last_written = Instant::now();
            }
            if is_over {
                if is_open {
                    process::discard(output);
                }
                return exit.map(|(code, _)| code);
            }
        }
    }

    /// Writes an output chunk, or a heartbeat if `part` is empty.
    async fn write_output(&mut self, part: &[u8]) -> Result<(), WriteFailed> {
        let before = self.bytes_written;
        self.bytes_written = before.saturating_add(part.len());
        let mut part = part.to_vec();
        if self.bytes_written > OUTPUT_MAX {
            // Output beyond the limit still counts as a heartbeat.
            part.clear();
            if before <= OUTPUT_MAX {
                let note = format!("\n[output beyond {} MiB is omitted]\n", OUTPUT_MAX >> 20);
                part = note.into_bytes();
            } else {
                // Limits the rate of heartbeats; the output is read and dropped at this pace.
                sleep(HEARTBEAT_MIN).await;
            }
        }
        let name = format!("out/{:05x}", self.next_chunk);
        self.next_chunk = self.next_chunk.saturating_add(1);
        self.write(&name, &part).await
    }

    /// Writes one of this node's keys, if the requester's session still exists.
    async fn write(&self, name: &str, value: &[u8]) -> Result<(), WriteFailed> {
        let key = format!("{}/{}/{name}", self.key_prefix, self.exec.config.node);
        let op = KvOp {
            verb: KvVerb::Lock(Text::from(&*self.session)),
            key: Text::from(&*key),
            value: Text::from(value),
            flags: 0,
        };
        let options =
            WriteOptions { token: self.exec.config.token.get(), ..WriteOptions::default() };
        let mut attempt = 1;
        loop {
            let command = Command::Kv(op.clone());
            let error = match self.exec.cluster.write(command, options.clone()).await {
                Ok(CommandResponse::Applied(true)) => return Ok(()),
                Ok(_) => "the session of the requester has ended".to_owned(),
                // Acquiring a lock twice for the same session has no further effect, so a retry is
                // safe.
                Err(error) if attempt < ATTEMPTS && is_transient(&error) => {
                    attempt += 1;
                    sleep(error.retry_after().unwrap_or(RETRY_DELAY)).await;
                    continue;
                }
                Err(error) => error.to_string(),
            };
            tracing::warn!("remote exec: cannot write {key}: {error}");
            return Err(WriteFailed);
        }
    }
}

/// Whether a retry may succeed.
fn is_transient(error: &Error) -> bool {
    match error.kind() {
        Error::NoLeader
        | Error::NoServers
        | Error::Restored
        | Error::NotServing(_)
        | Error::OutcomeUnknown
        | Error::Unavailable(_)
        | Error::Busy(_)
        | Error::Overloaded { .. }
        | Error::Unsupported(_) => true,
        Error::NoPath
        | Error::PermissionDenied
        | Error::PermissionDeniedBecause(_)
        | Error::AclNotFound
        | Error::NotFound(_)
        | Error::Invalid(_)
        | Error::Unenrolled(_)
        | Error::Conflict(_)
        | Error::Full(_)
        | Error::AclsDisabled
        | Error::Internal(_)
        | Error::Remote(_) => false,
    }
}

/// An executable script file, deleted when dropped.
#[derive(Debug)]
struct ScriptFile(PathBuf);

impl ScriptFile {
    fn write(directory: &Path, text: &[u8]) -> io::Result<Self> {
        let path = directory.join(format!("consul-exec-{:032x}", rand::random::<u128>()));
        // An existing file may be an attack.
        let mut file = OpenOptions::new().write(true).create_new(true).mode(0o700).open(&path)?;
        let script = Self(path);
        file.write_all(text)?;
        // Sets the mode independently of the umask.
        file.set_permissions(Permissions::from_mode(0o750))?;
        Ok(script)
    }
}

impl Drop for ScriptFile {
    fn drop(&mut self) {
        if let Err(error) = fs::remove_file(&self.0) {
            tracing::warn!("cannot delete the script {}: {error}", self.0.display());
        }
    }
}

#[cfg(test)]
mod tests;
