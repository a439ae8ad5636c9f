//! Imports of keys that a signal interrupts.

use std::io::{Read as _, Write as _};
use std::process::{Child, Stdio};

use fakes::http::{MockServer, Response};
use harness::{TIMEOUT, retry, wait_for_child};
use rustix::process::{Pid, Signal, kill_process};
use serde_json::json;

use crate::process::program;

/// Starts an import of 100 keys with names of this length, at an agent that confirms only the first transaction.
fn start_import(length: usize) -> (MockServer, Child) {
    let agent = MockServer::start_counting(|_, earlier| {
        if earlier == 0 { Response::status(200, "{}") } else { Response::never() }
    });
    let mut command = program();
    command.args(["kv", "import", &format!("-http-addr={}", agent.address()), "-"]);
    command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
    let mut child = command.spawn().unwrap();
    let keys = (0..100).map(|number| format!("{number:0length$}"));
    let entries = Vec::from_iter(keys.map(|key| json!({"key": key, "value": ""})));
    child.stdin.take().unwrap().write_all(json!(entries).to_string().as_bytes()).unwrap();
    (agent, child)
}

#[test]
fn an_interrupted_import_counts_what_is_written_and_what_may_be() {
    let (agent, mut child) = start_import(3);
    let second = || agent.requests().into_iter().nth(1).ok_or("no second request");
    retry(TIMEOUT, "the agent has the second transaction", second).unwrap();
    kill_process(Pid::from_child(&child), Signal::INT).unwrap();
    assert_eq!(wait_for_child(&mut child, TIMEOUT).unwrap().code(), Some(1));
    let error = std::io::read_to_string(child.stderr.take().unwrap()).unwrap();
    let expected = "Interrupted\n64 of 100 keys were written, and perhaps the next 36 by";
    assert!(error.contains(expected), "{error}");
}

#[test]
fn an_import_whose_output_nobody_reads_ends_at_a_signal() {
    // The lines of the first transaction are more than the pipe holds.
    let (_agent, mut child) = start_import(2000);
    child.stdout.as_mut().unwrap().read_exact(&mut [0]).unwrap();
    kill_process(Pid::from_child(&child), Signal::INT).unwrap();
    assert_eq!(wait_for_child(&mut child, TIMEOUT).unwrap().code(), Some(1));
}
