//! Traces of real agents, as a collector receives them.

use std::io::{BufRead as _, BufReader, Read as _, Write as _};
use std::net::{TcpListener, TcpStream};
use std::sync::mpsc;

use rustix::process::Signal;
use serde_json::{Value, json};

use crate::process::{Agent, TIMEOUT};

const CALLER: &str = "00f067aa0ba902b7";

/// Starts a collector. Returns its URL and its spans, each with its `resource`.
fn collector() -> (String, mpsc::Receiver<Value>) {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let url = format!("http://{}", listener.local_addr().unwrap());
    let (sender, spans) = mpsc::channel();
    std::thread::spawn(move || {
        for stream in listener.incoming() {
            let mut stream = stream.unwrap();
            let export = &read_export(&stream)["resourceSpans"][0];
            for mut span in export["scopeSpans"][0]["spans"].as_array().unwrap().iter().cloned() {
                span["resource"] = export["resource"].clone();
                sender.send(span).unwrap();
            }
            stream.write_all(b"HTTP/1.1 200 OK\r\nContent-Length: 2\r\n\r\n{}").unwrap();
        }
    });
    (url, spans)
}

fn read_export(stream: &TcpStream) -> Value {
    let mut reader = BufReader::new(stream);
    let head: Vec<_> =
        (&mut reader).lines().map(Result::unwrap).take_while(|it| !it.is_empty()).collect();
    for line in ["POST /v1/traces HTTP/1.1", "content-type: application/json", "x-key: hunter2"] {
        assert!(head.iter().any(|it| it == line), "{head:?}");
    }
    let length = head.iter().find_map(|line| line.strip_prefix("content-length: ")).unwrap();
    serde_json::from_reader(reader.take(length.parse().unwrap())).unwrap()
}

/// Sends a request as a part of the trace with this id, and returns the status code.
fn send(agent: &Agent, request: &str, trace: u8) -> String {
    let mut stream = TcpStream::connect(agent.address).unwrap();
    stream.set_read_timeout(Some(TIMEOUT)).unwrap();
    let headers = format!("Host: localhost\r\nTraceparent: 00-{trace:032x}-{CALLER}-01");
    write!(stream, "{request} HTTP/1.1\r\n{headers}\r\nContent-Length: 7\r\n\r\nhunter2").unwrap();
    BufReader::new(stream).lines().next().unwrap().unwrap()[9..12].to_owned()
}

fn attribute<'a>(owner: &'a Value, key: &str) -> Option<&'a str> {
    let found = owner["attributes"].as_array()?.iter().find(|it| it["key"] == key)?;
    found["value"]["stringValue"].as_str()
}

/// Describes the spans of a trace from parent to child.
fn chain(spans: &[Value], trace: u8) -> Vec<String> {
    let id = format!("{trace:032x}");
    let child = |parent: &Value| {
        spans.iter().find(|it| it["traceId"] == id && it["parentSpanId"] == *parent)
    };
    let describe = |span: &Value| {
        let agent = attribute(&span["resource"], "service.instance.id").unwrap();
        let kinds = [(1, "internal"), (2, "server"), (3, "client")];
        let (_, kind) = kinds.into_iter().find(|(number, _)| span["kind"] == *number).unwrap();
        let error = attribute(span, "error.type").map(|error| format!(": {error}"));
        assert_eq!(span["status"]["code"] == 2, error.is_some());
        format!("{agent} {kind} {}{}", span["name"].as_str().unwrap(), error.unwrap_or_default())
    };
    std::iter::successors(child(&json!(CALLER)), |span| child(&span["spanId"]))
        .map(describe)
        .collect()
}

fn stop(agent: Agent) {
    assert!(!agent.request("GET", "/v1/agent/self", b"").text().contains("hunter2"));
    agent.signal(Signal::TERM);
    let (_, log) = agent.wait_for_exit();
    assert!(!log.contains("hunter2"), "{log}");
}

#[test]
fn a_trace_follows_a_request_through_the_members() {
    let (url, spans) = collector();
    let dirs = [(); 4].map(|()| tempfile::tempdir().unwrap());
    let file = dirs[0].path().join("traces.json");
    let telemetry = json!({"otlp_endpoint": url, "otlp_headers": {"X-Key": "hunter2"}, "trace_sample_ratio": 0});
    std::fs::write(&file, json!({"telemetry": telemetry, "leave_on_terminate": false}).to_string())
        .unwrap();
    let traced = format!("-config-file={}", file.display());
    let variables = [
        ("OTEL_EXPORTER_OTLP_ENDPOINT", url.as_str()),
        ("OTEL_EXPORTER_OTLP_HEADERS", "x-key=hunter2"),
        ("OTEL_TRACES_SAMPLER", "parentbased_always_off"),
    ];
    let leader = Agent::start_with_env(dirs[0].path(), &variables);
    let ports = &leader.request("GET", "/v1/agent/self", b"").json()["Config"]["Ports"];
    let [lan, wan] = ["SerfLan", "SerfWan"].map(|pool| format!("127.0.0.1:{}", ports[pool]));
    // This server exports nothing, and passes the context on.
    let relay = Agent::start_as(dirs[1].path(), "r", &["-datacenter=dc2", "-join-wan", &wan]);
    let client = Agent::start_client(dirs[2].path(), "c", &relay, &["-datacenter=dc2", &traced]);
    client.wait_for_body("/v1/kv/ready?dc=dc1", "ready");
    assert_eq!(send(&client, "PUT /v1/kv/hunter2?dc=dc1&token=hunter2", 1), "200");
    // The same envelope names the client.
    leader.wait_for_body("/v1/operator/limits", "127.0.0.1 on c.dc2");
    assert_eq!(send(&client, "GET /v1/catalog/nodes?dc=dc3", 2), "500");
    assert_eq!(send(&client, "hunter2 /v1/catalog/nodes", 4), "405");
    let follower = Agent::start_without_leader(dirs[3].path(), "f", &["-join", &lan, &traced]);
    follower.wait_for_body("/v1/kv/ready", "ready");
    assert_eq!(send(&follower, "GET /v1/kv/hunter2/absent", 3), "404");
    [follower, client, leader].into_iter().for_each(stop);

    let spans: Vec<_> = spans.try_iter().collect();
    let expected: [&[&str]; 4] = [
        &[
            "c.dc2 server PUT /v1/kv/*",
            "c.dc2 client consul.Write/Kv",
            "one.dc1 server consul.Write/Kv",
            "one.dc1 internal raft.commit",
        ],
        &[
            "c.dc2 server GET /v1/catalog/nodes: 500",
            "c.dc2 client consul.Read/CatalogNodes: no_path",
        ],
        &[
            "f.dc1 server GET /v1/kv/*",
            "f.dc1 client consul.Read/KvGet",
            "one.dc1 server consul.Read/KvGet",
        ],
        &["c.dc2 server HTTP /v1/catalog/nodes"],
    ];
    assert_eq!([1, 2, 3, 4].map(|trace| chain(&spans, trace)), expected);
    assert_eq!(spans.len(), expected.concat().len());
    assert!(!Value::from(spans).to_string().contains("hunter2"));
}
