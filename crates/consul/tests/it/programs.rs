//! Replays the requests of programs that were written for a current Consul, from `programs/*.txt`.
//!
//! | line | meaning |
//! | --- | --- |
//! | `METHOD PATH [BODY]` | a request; a `GET` is repeated until its response is as expected |
//! | `= STATUS [BODY]` | its response: JSON with the fields that the program reads, or a part of the text |
//! | `$NAME POINTER` | replaces `$NAME` in later lines with this part of the response (RFC 6901) |
//!
//! An indented line continues the previous one.

use std::path::Path;

use harness::http::Response;
use serde_json::Value;

use crate::process::Agent;

const ACL: &str = r#"-hcl=acl { enabled = true, default_policy = "allow", tokens { initial_management = "root", default = "root" } }"#;

/// Whether the values are equal, apart from further fields in `actual`. `"*"` is any non-empty string.
fn has_fields(actual: &Value, expected: &Value) -> bool {
    match (actual, expected) {
        (Value::Object(actual), Value::Object(expected)) => expected
            .iter()
            .all(|(name, value)| actual.get(name).is_some_and(|it| has_fields(it, value))),
        (Value::Array(actual), Value::Array(expected)) => {
            actual.len() == expected.len()
                && actual.iter().zip(expected).all(|(it, value)| has_fields(it, value))
        }
        (Value::String(actual), _) if expected == "*" => !actual.is_empty(),
        _ => actual == expected,
    }
}

fn first_word(text: &str) -> (&str, &str) {
    text.split_once(' ').unwrap_or((text, ""))
}

fn is_expected(response: &Response, expected: &str) -> bool {
    let (status, body) = first_word(expected);
    status.parse() == Ok(response.status)
        && match serde_json::from_str(body) {
            Ok(fields) => has_fields(&response.json(), &fields),
            Err(_) => response.text().contains(body),
        }
}

fn exchange(agent: &Agent, request: &str, expected: &str) -> Response {
    let (method, rest) = first_word(request);
    let (path, body) = first_word(rest);
    if method == "GET" {
        let what = format!("matches {expected}");
        return agent.wait_for_response(path, &what, |it| is_expected(it, expected));
    }
    let response = agent.request(method, path, body.as_bytes());
    let (status, text) = (response.status, response.text());
    assert!(
        is_expected(&response, expected),
        "{request}\nexpected {expected}\ngot {status} {text}"
    );
    response
}

fn replay(program: &str) {
    let file =
        Path::new(env!("CARGO_MANIFEST_DIR")).join(format!("tests/it/programs/{program}.txt"));
    let script = std::fs::read_to_string(file).unwrap().replace("\n  ", " ");
    let dir = tempfile::tempdir().unwrap();
    let agent = Agent::start_as(dir.path(), "one", &[ACL]);
    agent.wait_for_body("/v1/health/node/one", "serfHealth");
    let mut lines = script.lines().filter(|it| !it.is_empty() && !it.starts_with('#')).peekable();
    let mut variables: Vec<(&str, String)> = Vec::new();
    while let Some(request) = lines.next() {
        let expected = lines.next().and_then(|it| it.strip_prefix("= ")).expect("a response line");
        let [request, expected] = [request, expected].map(|line| {
            variables.iter().fold(line.to_owned(), |line, (name, value)| line.replace(name, value))
        });
        let response = exchange(&agent, &request, &expected);
        while let Some((name, pointer)) = lines.next_if(|it| it.starts_with('$')).map(first_word) {
            let value = response.json().pointer(pointer).expect(pointer).to_string();
            variables.push((name, value.trim_matches('"').to_owned()));
        }
    }
}

#[test]
fn consul_esm() {
    replay("consul_esm");
}

#[test]
fn discovery() {
    replay("discovery");
}

#[test]
fn nomad() {
    replay("nomad");
}

#[test]
fn python() {
    replay("python");
}

#[test]
fn rs_consul() {
    replay("rs_consul");
}

#[test]
fn spring_cloud() {
    replay("spring_cloud");
}

#[test]
fn terraform() {
    replay("terraform");
}

#[test]
fn vault() {
    replay("vault");
}
