//! User events and remote execution between a server and a client agent.

use std::io::{BufRead as _, BufReader, Read as _, Write as _};
use std::path::Path;
use std::process::{Command, Stdio};
use std::thread;

use rustix::process::{Pid, Signal, kill_process};
use serde_json::{Value, json};

use crate::process::{Agent, TIMEOUT};
use harness::{wait_for, wait_for_child, wait_until};

/// Long enough for a busy machine to send the next result.
const WAIT_FLAG: &str = "-wait=5s";

/// Exit status and output of a command.
#[derive(Debug, PartialEq, Eq)]
struct Ended {
    status: Option<i32>,
    out: String,
    errors: String,
}

fn command(agent: &Agent, words: &[&str]) -> Command {
    let mut command = crate::process::program();
    command
        .arg(words[0])
        .arg(format!("-http-addr={}", agent.address))
        .args(&words[1..])
        .env("SHELL", "/bin/sh")
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped());
    command
}

/// Runs `consul` with these arguments and this agent.
fn consul(agent: &Agent, words: &[&str], input: &[u8]) -> Ended {
    let mut child = command(agent, words).spawn().unwrap();
    child.stdin.take().unwrap().write_all(input).unwrap();
    let output = child.wait_with_output().unwrap();
    Ended {
        status: output.status.code(),
        out: String::from_utf8(output.stdout).unwrap(),
        errors: String::from_utf8(output.stderr).unwrap(),
    }
}

/// Writes a configuration file and returns the flag that loads it.
fn configured(dir: &Path, configuration: &Value) -> [String; 1] {
    let config_dir = dir.join("conf");
    std::fs::create_dir_all(&config_dir).unwrap();
    std::fs::write(config_dir.join("more.json"), configuration.to_string()).unwrap();
    [format!("-config-dir={}", config_dir.display())]
}

/// Starts a server without remote execution, and a client agent with remote execution and a service.
fn pair(one: &Path, two: &Path) -> (Agent, Agent) {
    let server = Agent::start(one);
    let client = start_two(two, &server);
    (server, client)
}

fn start_two(dir: &Path, server: &Agent) -> Agent {
    let configuration = json!({
        "service": {"id": "web-1", "name": "frontend", "tags": ["v1"]},
        "disable_remote_exec": false,
    });
    let [flag] = configured(dir, &configuration);
    Agent::start_client(dir, "two", server, &[&flag])
}

/// Returns the names of events.
fn names(list: &Value) -> Vec<String> {
    let events = list.as_array().unwrap().iter();
    events.map(|event| event["Name"].as_str().unwrap().to_owned()).collect()
}

/// Waits until the agent lists these events.
fn shows(agent: &Agent, expected: &[&str]) -> Value {
    agent
        .wait_for_response("/v1/event/list", &format!("shows {expected:?}"), |response| {
            response.status == 200 && names(&response.json()) == expected
        })
        .json()
}

#[test]
fn events_reach_the_selected_agents() {
    let (one, two) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    let (server, client) = pair(one.path(), two.path());
    shows(&server, &[]);

    // A blocking query returns when the event arrives.
    let waiting = thread::scope(|scope| {
        let waiting =
            scope.spawn(|| client.request("GET", "/v1/event/list?index=1&name=deploy", b"").json());
        let fired =
            consul(&client, &["event", "-name=deploy", "-service=^web", "-tag=v", "v2"], b"");
        assert_eq!((fired.status, fired.errors.as_str()), (Some(0), ""));
        (waiting.join().unwrap(), fired.out)
    });
    let (list, fired) = waiting;
    let event = &list[0];
    assert_eq!(fired, format!("Event ID: {}\n", event["ID"].as_str().unwrap()));
    assert_eq!(
        (&event["Payload"], &event["ServiceFilter"], &event["Version"]),
        (&json!("djI="), &json!("^web"), &json!(1))
    );
    assert!(event["LTime"].as_u64().unwrap() > 0, "{event}");

    // This event is for all agents. Once the server has it, the previous one can't arrive there any more.
    let largest = vec![b'x'; 430];
    server.request_ok("PUT", "/v1/event/fire/large", &largest);
    let refused = client.request("PUT", "/v1/event/fire/large", &vec![b'x'; 450]);
    assert_eq!(refused.status, 500);
    assert!(
        refused.text().ends_with("user event exceeds limit of 512 bytes"),
        "{}",
        refused.text()
    );
    shows(&server, &["large"]);
    let all = shows(&client, &["deploy", "large"]);
    let refused = consul(&client, &["event", "-name=x", "-datacenter=nowhere"], b"");
    let reason =
        "Error firing event: Unexpected response code: 500 (rpc error: No path to datacenter)\n";
    assert_eq!((refused.status, refused.errors.as_str()), (Some(1), reason));

    // A restarted agent doesn't receive old events again.
    let file = two.path().join("data/serf/local.snapshot");
    let newest = all[1]["LTime"].as_u64().unwrap();
    wait_for("the snapshot has the clock of the last event", || {
        let known = std::fs::read_to_string(&file).unwrap_or_default();
        let clocks = known.lines().filter_map(|line| line.strip_prefix("event-clock: "));
        clocks.filter_map(|clock| clock.parse::<u64>().ok()).any(|clock| clock > newest)
    });
    client.kill();
    let client = start_two(two.path(), &server);
    server.request_ok("PUT", "/v1/event/fire/later", b"");
    shows(&client, &["later"]);
    shows(&server, &["large", "later"]);
}

#[test]
fn remote_exec_runs_where_it_is_enabled() {
    let (one, two) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    let (server, _client) = pair(one.path(), two.path());
    let done = |lines: &[&str]| lines.iter().flat_map(|line| [line, "\n"]).collect::<String>();

    // Printed by one call, so that the output arrives in one chunk.
    let line = ["exec", WAIT_FLAG, "printf", "'hello\\nthere\\n';", "exit", "3"];
    let ended = consul(&server, &line, b"");
    let expected = done(&[
        "    two: hello",
        "    two: there",
        "    two:",
        "==> two: finished with exit code 3",
        "1 / 1 node(s) completed / acknowledged",
    ]);
    assert_eq!((ended.status, ended.out), (Some(2), expected));
    assert_eq!(ended.errors, "");

    let script = b"#!/bin/sh\ntest -x \"$0\" && echo script\n";
    let ended = consul(&server, &["exec", WAIT_FLAG, "-service=web", "-tag=v1", "-"], script);
    let expected = done(&[
        "    two: script",
        "    two:",
        "==> two: finished with exit code 0",
        "1 / 1 node(s) completed / acknowledged",
    ]);
    assert_eq!((ended.status, ended.out), (Some(0), expected));

    let ended = consul(&server, &["exec", "-node=one", "true"], b"");
    let expected = "0 / 0 node(s) completed / acknowledged\n";
    assert_eq!((ended.status, ended.out.as_str()), (Some(0), expected));
    assert!(ended.errors.contains("\"disable_remote_exec\": false"), "{}", ended.errors);
    server.wait_for_log("ignoring a remote exec event");

    // The event isn't listed, and no key or session remains.
    shows(&server, &[]);
    assert_eq!(server.request("GET", "/v1/kv/_rexec?keys", b"").status, 404);
    assert_eq!(server.request("GET", "/v1/session/list", b"").text(), "[]");
}

#[test]
fn interrupted_remote_exec_cleans_up() {
    let (one, two) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    let (server, client) = pair(one.path(), two.path());
    let note = two.path().join("pid");
    let line = format!("echo $$ > {0}.new; mv {0}.new {0}; exec sleep 1000", note.display());
    let mut child = command(&server, &["exec", "-verbose", &line]).spawn().unwrap();
    let mut out = BufReader::new(child.stdout.take().unwrap());
    let mut read = String::new();
    while !read.contains("==> two: acknowledged\n") {
        assert!(out.read_line(&mut read).unwrap() > 0, "{read}");
    }
    kill_process(Pid::from_child(&child), Signal::INT).unwrap();
    assert_eq!(wait_for_child(&mut child, TIMEOUT).unwrap().code(), Some(1));
    out.read_to_string(&mut read).unwrap();
    assert!(!read.contains("completed / acknowledged"), "{read}");
    server.wait_for_response("/v1/session/list", "shows no session", |response| {
        response.text() == "[]"
    });
    server.wait_for_response("/v1/kv/_rexec?keys", "shows no keys", |response| {
        response.status == 404
    });

    // The remote command keeps running until its agent stops.
    let (pid, _) = wait_until(TIMEOUT, "the command has started", || {
        std::fs::read_to_string(&note).map(|text| text.trim().to_owned())
    });
    let is_running = || {
        let stat = std::fs::read_to_string(format!("/proc/{pid}/stat")).unwrap_or_default();
        stat.contains("(sleep) S") || stat.contains("(sh) S")
    };
    client.signal(Signal::TERM);
    client.wait_for_exit();
    wait_for("the command has ended", || !is_running());
}
