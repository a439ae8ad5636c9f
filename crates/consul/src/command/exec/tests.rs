use locks::Mutex;

use super::*;
use crate::testing::mock_agent::{MockAgent, MockResponse, ReceivedRequest};
use crate::testing::{Output, consul};

const SELF: &str = r#"{"Config":{"NodeName":"n1","Datacenter":"dc1"}}"#;

/// Headers of the responses to successive polls.
const INDEXES: [&[(&str, &str)]; 4] = [
    &[("X-Consul-Index", "10")],
    &[("X-Consul-Index", "11")],
    &[("X-Consul-Index", "12")],
    &[("X-Consul-Index", "13")],
];

/// Keys and values that exist at each poll; the last entry holds for all later polls.
type KeyPolls = &'static [&'static [(&'static str, &'static str)]];

/// A mock agent with these keys below `_rexec/s/`. It rejects the request with the given line, if any.
fn agent(looks: KeyPolls, rejection: Option<(&'static str, u16, &'static str)>) -> MockAgent {
    let looked = Mutex::new(0);
    MockAgent::tcp(move |received| {
        let line = received.line.as_str();
        if let Some((refused, status, text)) = rejection
            && line == refused
        {
            return MockResponse::status(status, text);
        }
        if line == "GET /v1/agent/self" {
            return MockResponse::ok(SELF);
        }
        if line.starts_with("PUT /v1/session/create") {
            return MockResponse::ok(r#"{"ID":"s"}"#);
        }
        if line.starts_with("PUT /v1/event/fire/_rexec") {
            return MockResponse::ok(r#"{"ID":"e"}"#);
        }
        if line.starts_with("GET /v1/health/service/consul") {
            return MockResponse::ok(
                r#"[{"Node":{"Node":"far1"},"Service":{"Service":"consul"},"Checks":null}]"#,
            );
        }
        if line.starts_with("GET /v1/kv/_rexec/s/?keys=") {
            let mut looked = looked.lock();
            let at = usize::min(*looked, looks.len() - 1);
            *looked += 1;
            let mut keys = vec!["_rexec/s/job".to_owned()];
            keys.extend(looks[at].iter().map(|(key, _)| format!("_rexec/s/{key}")));
            return MockResponse {
                headers: INDEXES[at],
                ..MockResponse::ok(serde_json::to_vec(&keys).unwrap())
            };
        }
        if let Some(key) = line.strip_prefix("GET /v1/kv/_rexec/s/") {
            let key = key.split('?').next().unwrap();
            let found = looks.iter().flat_map(|look| look.iter()).find(|(known, _)| *known == key);
            let value = STANDARD.encode_to_string(found.unwrap().1);
            return MockResponse::ok(format!(r#"[{{"Key":"_rexec/s/{key}","Value":"{value}"}}]"#));
        }
        MockResponse::ok("true")
    })
}

/// Runs the command against this agent, with a short -wait since no further results will arrive.
fn exec(agent: &MockAgent, arguments: &[&str]) -> (Output, Vec<ReceivedRequest>) {
    let address = format!("-http-addr={}", agent.address);
    let line = [&["exec", &address, "-wait=300ms", "-wait-repl=0s"], arguments].concat();
    let printed = consul(&line, b"#!/bin/sh\nuptime\n", &[]);
    (printed, agent.requests())
}

/// Returns the request lines without `GET`: the number of polls depends on timing.
fn changes(received: &[ReceivedRequest]) -> Vec<&str> {
    let lines = received.iter().map(|received| received.line.as_str());
    lines.filter(|line| !line.starts_with("GET ")).collect()
}

const TWO_NODES: KeyPolls = &[
    &[],
    &[("srv1/ack", ""), ("srv1/out/00000", "hello\n")],
    &[
        ("srv1/ack", ""),
        ("srv1/exit", "0"),
        ("srv1/out/00000", "hello\n"),
        ("srv2/ack", ""),
        ("srv2/out/00000", ""),
        ("srv2/out/00001", "a\n\n  b  \n\n"),
    ],
    &[("srv2/exit", "0"), ("srv2/out/00001", "")],
];

#[test]
fn prints_output_and_exit_codes() {
    let agent = agent(TWO_NODES, None);
    let (printed, received) = exec(&agent, &["echo", "hello", "-n"]);
    // Only the end of each chunk is trimmed, as in Consul 0.7.1.
    let expected = [
        "    srv1: hello",
        "    srv1:",
        "==> srv1: finished with exit code 0",
        "    srv2: a",
        "    srv2: ",
        "    srv2:   b  ",
        "    srv2: ",
        "    srv2:",
        "==> srv2: finished with exit code 0",
        "2 / 2 node(s) completed / acknowledged",
        "",
    ]
    .join("\n");
    let expected = expected.as_str();
    assert_eq!((printed.status, printed.stdout.as_str()), (0, expected));
    assert_eq!(printed.stderr, "");
    let expected = [
        "PUT /v1/session/create",
        "PUT /v1/kv/_rexec/s/job?acquire=s",
        "PUT /v1/event/fire/_rexec",
        "PUT /v1/session/destroy/s",
        "DELETE /v1/kv/_rexec/s/?recurse=",
    ];
    assert_eq!(changes(&received), expected);
    let body = |line: &str| {
        let received = received.iter().find(|received| received.line.starts_with(line)).unwrap();
        String::from_utf8(received.body.clone()).unwrap()
    };
    assert_eq!(
        body("PUT /v1/session/create"),
        r#"{"Name":"Remote Exec","Behavior":"delete","TTL":"15s"}"#
    );
    assert_eq!(body("PUT /v1/kv/"), r#"{"Command":"echo hello -n","Wait":300000000}"#);
    assert_eq!(body("PUT /v1/event/"), r#"{"Prefix":"_rexec","Session":"s"}"#);
}

#[test]
fn verbose_output() {
    let agent = agent(TWO_NODES, None);
    let (printed, _) = exec(&agent, &["-verbose", "true"]);
    let mut lines: Vec<&str> = printed.stdout.lines().collect();
    let took = lines.pop().unwrap();
    assert!(took.starts_with("Completed in ") && took.ends_with(" seconds"), "{took}");
    let expected = [
        "Created remote execution session: s",
        "Uploaded remote execution spec",
        "Fired remote execution event: e",
        "==> srv1: acknowledged",
    ];
    assert_eq!(lines[..4], expected);
    for line in ["==> srv2: acknowledged", "==> srv2: heartbeat received"] {
        assert!(lines.contains(&line), "{line}");
    }
    assert_eq!(printed.status, 0);
}

#[test]
fn filters_go_into_the_event_and_a_script_into_the_job() {
    let agent = agent(&[&[]], None);
    let flags = ["-node=^n1$", "-service=web", "-tag=v1", "-"];
    let (printed, received) = exec(&agent, &flags);
    assert_eq!(
        (printed.status, printed.stdout.as_str()),
        (0, "0 / 0 node(s) completed / acknowledged\n")
    );
    // The hint about the usual reason goes to standard error, apart from the output that scripts read.
    assert!(printed.stderr.contains("\"disable_remote_exec\": false"), "{}", printed.stderr);
    let fired = received.iter().find(|received| received.line.starts_with("PUT /v1/event"));
    assert_eq!(fired.unwrap().line, "PUT /v1/event/fire/_rexec?node=%5En1%24&service=web&tag=v1");
    let job = received.iter().find(|received| received.line.starts_with("PUT /v1/kv/"));
    assert_eq!(job.unwrap().body, br#"{"Script":"IyEvYmluL3NoCnVwdGltZQo=","Wait":300000000}"#);
}

#[test]
fn the_exit_status_is_2_if_a_node_failed() {
    const CASES: [(KeyPolls, &str, &str); 3] = [
        (
            &[&[("a/ack", ""), ("a/exit", "0"), ("b/ack", ""), ("b/exit", "3")]],
            "==> a: finished with exit code 0\n==> b: finished with exit code 3\n2 / 2 node(s) completed / acknowledged\n",
            "",
        ),
        (&[&[("a/ack", "")]], "0 / 1 node(s) completed / acknowledged\n", ""),
        (
            &[&[("a/ack", ""), ("a/exit", "x"), ("a/what", "")]],
            "0 / 1 node(s) completed / acknowledged\n",
            "Failed to parse exit code: invalid digit found in string\nUnknown key \"_rexec/s/a/what\", ignoring.\n",
        ),
    ];
    for (looks, output, errors) in CASES {
        let agent = agent(looks, None);
        let (printed, _) = exec(&agent, &["true"]);
        assert_eq!((printed.stdout.as_str(), printed.status), (output, 2));
        assert_eq!(printed.stderr, errors);
    }
}

#[test]
fn in_another_datacenter_the_session_is_bound_to_a_server() {
    let agent = agent(&[&[("a/ack", ""), ("a/exit", "0")]], None);
    let (printed, received) =
        exec(&agent, &["-datacenter=dc2", "-prefix=/_rexec/", "-verbose", "true"]);
    assert_eq!(printed.status, 0, "{}", printed.stdout);
    let begins = "Remote exec in foreign datacenter, using Session TTL\nBinding session to remote node far1@dc2\n";
    assert!(printed.stdout.starts_with(begins), "{}", printed.stdout);
    for received in &received[1..] {
        assert!(received.line.contains("dc=dc2"), "{}", received.line);
    }
    let session =
        received.iter().find(|received| received.line.starts_with("PUT /v1/session/create"));
    assert_eq!(
        String::from_utf8(session.unwrap().body.clone()).unwrap(),
        r#"{"Name":"Remote Exec via n1@dc1","Node":"far1","Checks":[],"Behavior":"delete","TTL":"15s"}"#
    );

    let agent = self::agent(&[&[]], None);
    let (printed, received) = exec(&agent, &["-datacenter=dc1", "true"]);
    assert_eq!(printed.status, 0);
    assert!(!received.iter().any(|received| received.line.contains("/health/")));
}

#[test]
fn reports_rejected_requests_and_cleans_up() {
    for (line, output, cleared) in [
        ("GET /v1/agent/self", "Error querying Consul agent: no\n", 0),
        ("PUT /v1/session/create", "Failed to create session: no\n", 0),
        ("PUT /v1/kv/_rexec/s/job?acquire=s", "Failed to create job file: no\n", 2),
        ("PUT /v1/event/fire/_rexec", "Failed to fire event: no\n", 2),
        ("GET /v1/kv/_rexec/s/?keys=", "Failed to read results: no\n", 2),
    ] {
        let agent = agent(&[&[]], Some((line, 500, "no")));
        let (printed, received) = exec(&agent, &["true"]);
        assert_eq!((printed.status, printed.error()), (1, output), "{line}");
        let ends = changes(&received).into_iter();
        let ends = ends.filter(|line| line.contains("/destroy/") || line.starts_with("DELETE "));
        assert_eq!(ends.count(), cleared, "{line}");
    }
    let agent = agent(&[&[]], Some(("PUT /v1/kv/_rexec/s/job?acquire=s", 200, "false")));
    let (printed, _) = exec(&agent, &["true"]);
    let expected = "Failed to create job file: failed to acquire key _rexec/s/job\n";
    assert_eq!((printed.status, printed.error()), (1, expected));
}

#[test]
fn keeps_polling_if_a_blocking_query_gets_503() {
    const POLL: &str = "GET /v1/kv/_rexec/s/?keys=";
    const BLOCKING: &str = "GET /v1/kv/_rexec/s/?keys=&index=10&wait=300ms";
    const KEYS: KeyPolls = &[&[("a/ack", "")], &[("a/ack", ""), ("a/exit", "0")]];
    let agent = agent(KEYS, Some((BLOCKING, 503, "too many connections")));
    let (printed, received) = exec(&agent, &["true"]);
    let expected = "==> a: finished with exit code 0\n1 / 1 node(s) completed / acknowledged\n";
    assert_eq!((printed.status, printed.stdout.as_str()), (0, expected));
    let lines = received.iter().map(|received| received.line.as_str());
    let polls: Vec<&str> = lines.filter(|line| line.starts_with(POLL)).take(3).collect();
    assert_eq!(polls, [POLL, BLOCKING, POLL]);
}

#[test]
fn invalid_arguments_send_no_request() {
    for (arguments, begins) in [
        (&[][..], "Must specify a command to execute\n"),
        (
            &["-node=(", "true"],
            "Failed to compile node filter regexp: error parsing regexp: missing closing ): `(`\n",
        ),
        (&["-tag=v1", "true"], "Cannot provide tag filter without service filter.\n"),
    ] {
        let agent = agent(&[&[]], None);
        let (printed, received) = exec(&agent, arguments);
        assert_eq!((printed.status, received.len()), (1, 0), "{arguments:?}");
        assert!(printed.error().starts_with(begins), "{}", printed.error());
    }
    // Standard input is empty.
    let printed = consul(&["exec", "-"], b"", &[]);
    assert_eq!(printed.status, 1);
    assert!(printed.error().starts_with("Must specify a command to execute\n"));
}

#[test]
fn without_a_shell_the_words_stay_apart_on_every_agent() {
    let agent = agent(&[&[]], None);
    let (_, received) = exec(&agent, &["-shell=false", "touch", "it's $1"]);
    let job = received.iter().find(|received| received.line.starts_with("PUT /v1/kv/")).unwrap();
    let job: serde_json::Value = serde_json::from_slice(&job.body).unwrap();
    assert_eq!(job["Args"], serde_json::json!(["touch", "it's $1"]));
    assert_eq!(job["Command"], r"'touch' 'it'\''s $1'");
    assert_eq!(exec(&agent, &["-shell=false", "-"]).0.status, 1);
}
