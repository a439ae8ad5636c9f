//! `consul lock`: keys and sessions, output, and the fate of the child.

use std::io::{BufRead as _, BufReader, Seek as _, Write as _};
use std::process::{Child, Command, Stdio};
use std::time::Instant;

use rustix::process::{Pid, Signal, kill_process};
use serde_json::{Value, json};

use crate::process::{Agent, TIMEOUT};

/// A running `consul lock`. Killed when dropped.
struct Running {
    child: Child,
    out: std::io::Lines<BufReader<std::process::ChildStdout>>,
    errors: std::fs::File,
}

/// Exit status and remaining output of a command.
#[derive(Debug, PartialEq, Eq)]
struct Ended {
    status: Option<i32>,
    /// The remaining lines of standard output, and then those of standard error.
    out: Vec<String>,
}

impl Running {
    /// Starts `consul lock` with these arguments.
    fn start(agent: &Agent, words: &[&str]) -> Self {
        Self::start_by(crate::process::program(), agent, words)
    }

    fn start_by(mut program: Command, agent: &Agent, words: &[&str]) -> Self {
        let errors = tempfile::tempfile().unwrap();
        let mut child = program
            .arg("lock")
            .arg(format!("-http-addr={}", agent.address))
            .args(words)
            .env("SHELL", "/bin/sh")
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(errors.try_clone().unwrap())
            .spawn()
            .unwrap();
        let out = BufReader::new(child.stdout.take().unwrap()).lines();
        Self { child, out, errors }
    }

    /// Returns the next line that the command or its child prints.
    fn line(&mut self) -> String {
        self.out.next().unwrap().unwrap()
    }

    fn prints(&mut self, line: &str) {
        assert_eq!(self.line(), line);
    }

    fn signal(&self, signal: Signal) {
        kill_process(Pid::from_child(&self.child), signal).unwrap();
    }

    /// Waits for the command to exit.
    fn ended(mut self) -> Ended {
        // Close standard input, in case the child waits for that.
        drop(self.child.stdin.take());
        let mut out: Vec<String> = self.out.by_ref().map(Result::unwrap).collect();
        let status = self.child.wait().unwrap().code();
        self.errors.rewind().unwrap();
        out.extend(BufReader::new(&self.errors).lines().map(Result::unwrap));
        Ended { status, out }
    }
}

impl Drop for Running {
    fn drop(&mut self) {
        // This fails if the command has exited already.
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

fn ends(agent: &Agent, words: &[&str]) -> (Option<i32>, Vec<String>) {
    let Ended { status, out } = Running::start(agent, words).ended();
    (status, out)
}

fn lines(lines: &[&str]) -> Vec<String> {
    lines.iter().map(|&line| line.to_owned()).collect()
}

/// Returns the entry of a key; null if the key doesn't exist.
fn key(agent: &Agent, key: &str) -> Value {
    let path = format!("/v1/kv/{key}");
    agent.request("GET", &path, b"").json()[0].clone()
}

fn sessions(agent: &Agent) -> Vec<Value> {
    let all = agent.request("GET", "/v1/session/list", b"").json();
    all.as_array().unwrap().clone()
}

/// Waits until a key is locked and returns its session.
fn wait_for_holder(agent: &Agent, path: &str) -> String {
    let path = format!("/v1/kv/{path}");
    let response = agent.wait_for_response(&path, "is locked", |response| {
        response.json()[0]["Session"].is_string()
    });
    response.json()[0]["Session"].as_str().unwrap().to_owned()
}

#[test]
fn a_child_runs_under_the_lock() {
    let dir = tempfile::tempdir().unwrap();
    let agent = Agent::start(dir.path());
    let mut running = Running::start(
        &agent,
        &[
            "-verbose",
            "-pass-stdin",
            "/p/",
            "echo held=$CONSUL_LOCK_HELD;",
            "read",
            "line;",
            "echo $line",
        ],
    );
    let child = "echo held=$CONSUL_LOCK_HELD; read line; echo $line";
    running.prints("Setting up lock at path: p/.lock");
    running.prints("Attempting lock acquisition");
    running.prints(&format!("Starting handler '{child}'"));
    running.prints("Stdin passed to handler process");
    running.prints("held=true");

    let pair = key(&agent, "p/.lock");
    let session = &sessions(&agent)[0];
    assert_eq!(pair["Session"], session["ID"]);
    assert_eq!(pair["Flags"], json!(3_304_740_253_564_472_344_u64));
    assert_eq!((&pair["Value"], &pair["LockIndex"]), (&json!(null), &json!(1)));
    assert_eq!(session["Name"], json!(format!("Consul lock for '{child}' at 'p'")));
    assert_eq!(session["Node"], "one");
    assert_eq!(session["Checks"], json!(["serfHealth"]));
    assert_eq!((&session["TTL"], &session["Behavior"]), (&json!("15s"), &json!("release")));
    assert_eq!(session["LockDelay"], json!(15_000_000_000_u64));

    // Other instances wait or give up.
    let refused = "Shutdown triggered or timeout during lock acquisition";
    assert_eq!(ends(&agent, &["-timeout=30ms", "p", "echo never"]), (Some(1), lines(&[refused])));
    let conflict = "Lock acquisition failed: Existing key does not match semaphore use";
    assert_eq!(ends(&agent, &["-n=2", "p", "echo never"]), (Some(1), lines(&[conflict])));
    let mut next = Running::start(&agent, &["-name=next", "-verbose", "p", "echo mine"]);
    next.prints("Setting up lock at path: p/.lock");
    agent.wait_for_body("/v1/session/list", r#""Name":"next""#);

    let mut input = running.child.stdin.take().unwrap();
    input.write_all(b"go on\n").unwrap();
    running.prints("go on");
    running.prints("Child terminated, releasing lock");
    let Ended { status, out } = running.ended();
    assert_eq!(status, Some(0));
    assert!(out == ["Cleanup succeeded"] || out == ["Cleanup aborted, lock in use"], "{out:?}");
    let Ended { status, out } = next.ended();
    assert_eq!(status, Some(0));
    assert!(out.contains(&"mine".to_owned()), "{out:?}");
    assert_eq!(key(&agent, "p/.lock"), json!(null));
    assert_eq!(sessions(&agent), [json!(null); 0]);
}

#[test]
fn some_children_run_under_a_semaphore() {
    let dir = tempfile::tempdir().unwrap();
    let agent = Agent::start(dir.path());
    let start = || {
        let mut running =
            Running::start(&agent, &["-n=2", "-pass-stdin", "s", "echo in; read x || :"]);
        running.prints("in");
        running
    };
    let (one, two) = (start(), start());
    let flags = json!(16_210_313_421_097_356_768_u64);
    let coordination = key(&agent, "s/.lock");
    assert_eq!(coordination["Flags"], flags);
    let mut ids: Vec<String> = Vec::new();
    for session in sessions(&agent) {
        assert_eq!(session["Behavior"], "delete");
        ids.push(session["ID"].as_str().unwrap().to_owned());
        let contender = key(&agent, &format!("s/{}", ids.last().unwrap()));
        assert_eq!((&contender["Flags"], &contender["Session"]), (&flags, &session["ID"]));
    }
    ids.sort_unstable();
    let value = format!(r#"{{"Limit":2,"Holders":{{"{}":true,"{}":true}}}}"#, ids[0], ids[1]);
    let raw = agent.request_ok("GET", "/v1/kv/s/.lock?raw", b"");
    assert_eq!(String::from_utf8(raw).unwrap(), value);

    let refused = "Shutdown triggered or timeout during lock acquisition";
    assert_eq!(
        ends(&agent, &["-n=2", "-try=30ms", "s", "echo never"]),
        (Some(1), lines(&[refused]))
    );
    let conflict = "Lock acquisition failed: semaphore limit conflict (lock: 2, local: 3)";
    assert_eq!(ends(&agent, &["-n=3", "s", "echo never"]), (Some(1), lines(&[conflict])));
    let conflict = "Lock acquisition failed: Existing key does not match lock use";
    assert_eq!(ends(&agent, &["s", "echo never"]), (Some(1), lines(&[conflict])));

    for running in [one, two] {
        assert_eq!(running.ended(), Ended { status: Some(0), out: Vec::new() });
    }
    assert_eq!(agent.request("GET", "/v1/kv/s?recurse", b"").status, 404);
    assert_eq!(sessions(&agent), [json!(null); 0]);
}

#[test]
fn a_lost_lock_terminates_the_child() {
    let dir = tempfile::tempdir().unwrap();
    let agent = Agent::start(dir.path());
    for flag in ["-n=1", "-n=2"] {
        let words = [
            flag,
            "-verbose",
            "p",
            // The shell would report the end of its `sleep`.
            "exec 2>&-; trap 'echo bye; exit 3' TERM; echo in; while :; do read x || sleep 0.01; done",
        ];
        let mut running = Running::start(&agent, &words);
        while running.line() != "in" {}
        let id = sessions(&agent)[0]["ID"].as_str().unwrap().to_owned();
        agent.request_ok("PUT", &format!("/v1/session/destroy/{id}"), b"");
        running.prints("Lock lost, killing child");
        assert!(running.line().starts_with("Terminating child pid "));
        running.prints("bye");
        running.prints("Child terminated");
        let ended = running.ended();
        let out = lines(&["Cleanup succeeded", "The lock was lost; stopping the child"]);
        assert_eq!(ended, Ended { status: Some(2), out });
    }
}

#[test]
fn a_signal_terminates_the_child_and_releases_the_lock() {
    let dir = tempfile::tempdir().unwrap();
    let agent = Agent::start(dir.path());
    for signal in [Signal::TERM, Signal::INT] {
        let mut running = Running::start(&agent, &["p", "echo in; exec sleep 600"]);
        running.prints("in");
        // A waiting instance exits too, without starting its child.
        let waiting = Running::start(&agent, &["-name=waiting", "p", "echo never"]);
        agent.wait_for_body("/v1/session/list", r#""Name":"waiting""#);
        waiting.signal(signal);
        let refused = "Shutdown triggered or timeout during lock acquisition";
        let ended = waiting.ended();
        assert_eq!(ended, Ended { status: Some(1), out: lines(&[refused]) });

        running.signal(signal);
        assert_eq!(running.ended(), Ended { status: Some(0), out: Vec::new() });
        assert_eq!(key(&agent, "p/.lock"), json!(null));
        assert_eq!(sessions(&agent), [json!(null); 0]);
    }
}

#[test]
fn a_child_that_ignores_sigterm_is_killed() {
    let dir = tempfile::tempdir().unwrap();
    let agent = Agent::start(dir.path());
    let stubborn = "trap '' TERM; echo in; while :; do read x || sleep 0.01; done";
    let mut running = Running::start(&agent, &["-verbose", "p", stubborn]);
    while running.line() != "in" {}
    let signaled = Instant::now();
    running.signal(Signal::TERM);
    running.prints("Shutdown triggered, killing child");
    let pid = running.line();
    let pid = pid.strip_prefix("Terminating child pid ").unwrap().to_owned();
    // The lock is held as long as the child is running.
    wait_for_holder(&agent, "p/.lock");
    running.prints("Child did not exit after grace period of 5s");
    assert!(signaled.elapsed().as_secs() >= 5 && signaled.elapsed() < TIMEOUT);
    running.prints(&format!("Killing child pid {pid}"));
    assert_eq!(running.ended(), Ended { status: Some(2), out: lines(&["Cleanup succeeded"]) });
    assert_eq!(key(&agent, "p/.lock"), json!(null));
}

/// Returns whether a process is running; a zombie isn't.
fn is_alive(process: &str) -> bool {
    let stat = std::fs::read_to_string(format!("/proc/{process}/stat")).unwrap_or_default();
    stat.rsplit_once(") ").is_some_and(|(_, state)| !state.starts_with(['Z', 'X']))
}

/// Waits until a process has exited.
fn ends_soon(process: &str) {
    harness::wait_for(&format!("process {process} ends"), || !is_alive(process));
}

#[test]
fn all_descendants_end_with_the_command() {
    let dir = tempfile::tempdir().unwrap();
    let agent = Agent::start(dir.path());
    // A child with a foreground process, a background process, one in another session, and a daemon.
    let child = "\
        (setsid sh -c 'echo daemon $$; exec sleep 600 >/dev/null 2>&1' &); \
        setsid sh -c 'echo $$; exec sleep 600' & \
        sh -c 'echo $$; exec sleep 600' & \
        echo $$; sh -c 'echo $$; sleep 600; :'; :";
    for signal in [
        Signal::HUP,
        Signal::QUIT,
        Signal::TERM,
        // The command can't handle these.
        Signal::KILL,
        Signal::USR1,
    ] {
        let mut running = Running::start(&agent, &["p", child]);
        let lines: Vec<String> = (0..5).map(|_| running.line()).collect();
        let (daemons, others): (Vec<&str>, Vec<&str>) =
            lines.iter().map(String::as_str).partition(|line| line.starts_with("daemon "));
        running.signal(signal);
        let is_orderly = !matches!(signal, Signal::KILL | Signal::USR1);
        let ended = running.ended();
        assert_eq!(ended.status, is_orderly.then_some(0), "{signal:?}");
        for process in others {
            // The lock is released only after all of them have exited.
            assert!(!is_orderly || !is_alive(process), "{signal:?}: {process}");
            ends_soon(process);
        }
        let daemon = daemons[0].trim_start_matches("daemon ");
        assert!(is_alive(daemon), "{signal:?}");
        let daemon = Pid::from_raw(daemon.parse().unwrap()).unwrap();
        kill_process(daemon, Signal::KILL).unwrap();
        if !is_orderly {
            // Otherwise the next round would wait for the session to expire.
            let id = wait_for_holder(&agent, "p/.lock");
            agent.request_ok("PUT", &format!("/v1/session/destroy/{id}"), b"");
            agent.request_ok("DELETE", "/v1/kv/p/.lock", b"");
        }
    }
}

#[test]
fn an_ignored_sighup_stays_ignored() {
    let dir = tempfile::tempdir().unwrap();
    let agent = Agent::start(dir.path());
    let mut command = harness::command("sh");
    // Like nohup.
    command.args(["-c", "trap '' HUP; exec \"$0\" \"$@\""]);
    command.arg(env!("CARGO_BIN_EXE_consul"));
    let words = ["-pass-stdin", "p", "echo in; read line; echo $line"];
    let mut running = Running::start_by(command, &agent, &words);
    running.prints("in");
    running.signal(Signal::HUP);
    let mut input = running.child.stdin.take().unwrap();
    input.write_all(b"still here\n").unwrap();
    running.prints("still here");
    assert_eq!(running.ended().status, Some(0));
}

#[test]
fn exit_statuses() {
    let dir = tempfile::tempdir().unwrap();
    let agent = Agent::start(dir.path());
    let failed = ["Error running handler: exit status 3", "exit status 3"];
    let by =
        |signal| [format!("Error running handler: signal: {signal}"), format!("signal: {signal}")];
    let (terminated, killed) = (by("terminated"), by("killed"));
    let terminated = terminated.each_ref().map(String::as_str);
    let killed = killed.each_ref().map(String::as_str);
    for (words, status, printed) in [
        (&["p", "exit 3"][..], 2, &failed[..]),
        (&["-child-exit-code=false", "p", "exit 3"], 0, &failed),
        (&["-child-exit-code", "p", "exit 3"], 2, &failed),
        (&["p", "kill -TERM $$"], 2, &terminated),
        (&["p", "kill -KILL $$"], 2, &killed),
        (&["-child-exit-code", "p", "exit 0"], 0, &[]),
        (&["-shell=false", "-timeout=0s", "p", "printf", "%s\n", "$a b", "-v"], 0, &["$a b", "-v"]),
        (&["-try=10s", "p/q", "read line;", "echo \"[$line]\""], 0, &["[]"]),
    ] {
        assert_eq!(ends(&agent, words), (Some(status), lines(printed)), "{words:?}");
    }
    // Without an agent the command fails at once.
    let address = agent.address;
    agent.kill();
    let output = crate::process::program()
        .args(["lock", &format!("-http-addr={address}"), "p", "echo never"])
        .output()
        .unwrap();
    assert_eq!(output.status.code(), Some(1));
    assert_eq!(
        String::from_utf8_lossy(&output.stderr),
        format!(
            "Error querying Consul agent: Get http://{address}/v1/agent/self: dial tcp {address}: connect: connection refused\n\
             No agent listens there. Start one, for a trial with 'consul agent -dev', or name a running one with \
             -http-addr or CONSUL_HTTP_ADDR\n"
        )
    );
}

#[cfg(target_os = "linux")]
#[test]
fn the_allocator_neither_asks_for_huge_pages_nor_forbids_them_to_the_child() {
    if !std::path::Path::new("/sys/kernel/mm/transparent_hugepage").exists() {
        return testkit::skip("this system has no transparent huge pages");
    }
    let dir = tempfile::tempdir().unwrap();
    let agent = Agent::start(dir.path());
    // proc_pid_smaps(5): the flag `hg` marks memory for which huge pages were asked.
    let child =
        "grep THP_enabled /proc/self/status; grep -c '^VmFlags:.* hg' /proc/$PPID/smaps; true";
    assert_eq!(ends(&agent, &["p", child]), (Some(0), lines(&["THP_enabled:\t1", "0"])));

    let mut program = crate::process::program();
    program.env("MIMALLOC_ALLOW_THP", "0");
    let forbidden = Running::start_by(program, &agent, &["p", child]).ended();
    assert_eq!(forbidden.out, ["THP_enabled:\t0", "0"]);
}
