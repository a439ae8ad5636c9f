//! Watches, in the configuration of a running agent and from the command line.

use std::io::{ErrorKind, Read as _, Write as _};
use std::net::TcpListener;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Output, Stdio};
use std::sync::mpsc;
use std::thread::JoinHandle;
use std::time::Instant;

use rustix::fs::{Mode, OFlags};
use rustix::process::{Pid, Signal, kill_process};
use serde_json::{Value, json};

use crate::process::{Agent, TIMEOUT};

/// Writes a configuration file with these watches and returns its name.
fn configure(dir: &Path, watches: &Value) -> String {
    let file = dir.join("watches.json");
    std::fs::write(&file, json!({ "watches": watches }).to_string()).unwrap();
    file.display().to_string()
}

/// Waits until the file contains this text.
fn wait_for_content(file: &Path, text: &str, agent: &Agent) {
    harness::wait_until(TIMEOUT, &format!("{} contains {text:?}", file.display()), || {
        let content = std::fs::read_to_string(file).unwrap_or_default();
        content.contains(text).then_some(()).ok_or_else(|| format!("{content:?}\n{}", agent.log()))
    });
}

/// A mock of an HTTP handler.
struct WebhookServer {
    url: String,
    requests: mpsc::Receiver<String>,
    _thread: JoinHandle<()>,
}

impl WebhookServer {
    fn open() -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let url = format!("http://{}/hook", listener.local_addr().unwrap());
        let (sender, requests) = mpsc::channel();
        // The thread ends with the process.
        let thread = std::thread::spawn(move || {
            while let Ok((mut stream, _)) = listener.accept() {
                let (mut request, mut buffer) = (Vec::new(), [0; 4096]);
                // Each body is a line ending in LF, and the headers end in CRLF.
                while !request.ends_with(b"\n") || request.ends_with(b"\r\n") {
                    match stream.read(&mut buffer) {
                        Ok(0) | Err(_) => break,
                        Ok(size) => request.extend_from_slice(&buffer[..size]),
                    }
                }
                let response = b"HTTP/1.1 200 OK\r\ncontent-length: 6\r\n\r\nthanks";
                let _ = stream.write_all(response);
                if sender.send(String::from_utf8(request).unwrap()).is_err() {
                    break;
                }
            }
        });
        Self { url, requests, _thread: thread }
    }

    /// Waits for the next request and returns it.
    fn next_request(&self) -> String {
        self.requests.recv_timeout(TIMEOUT).unwrap()
    }
}

#[test]
fn changes_invoke_programs_and_http_handlers() {
    let dir = tempfile::tempdir().unwrap();
    let (line, list) = (dir.path().join("line"), dir.path().join("list"));
    let webhook = WebhookServer::open();
    let watches = json!([
        {"type": "key", "key": "k", "handler": format!("cat >> {}; echo handled; exit 3", line.display())},
        {"type": "service", "service": "web", "args": ["tee", "-a", list.display().to_string()]},
        {"type": "key", "key": "k", "handler_type": "http",
         "http_handler_config": {"path": webhook.url, "method": "PUT", "header": {"X-Key": ["secret"]}}},
    ]);
    let file = configure(dir.path(), &watches);
    let flags = ["-log-level=debug", "-config-file", &file];
    let agent = Agent::start_as(dir.path(), "one", &flags);

    wait_for_content(&line, "null\n", &agent);
    wait_for_content(&list, "[]\n", &agent);
    let first = webhook.next_request();
    assert!(first.starts_with("PUT /hook HTTP/1.1\r\n"), "{first}");
    for head in ["x-key: secret\r\n", "x-consul-index: ", "content-type: application/json\r\n"] {
        assert!(first.contains(head), "{first}");
    }
    assert!(first.ends_with("\r\n\r\nnull\n"), "{first}");

    // Other changes don't invoke a handler.
    agent.request_ok("PUT", "/v1/kv/other", b"x");
    agent.request_ok("PUT", "/v1/kv/k", b"5");
    wait_for_content(&line, r#""Value":"NQ==","Session":""}"#, &agent);
    let second = webhook.next_request();
    assert!(second.contains(r#"{"Key":"k","CreateIndex":"#), "{second}");
    let service = br#"{"Name": "web", "Port": 80, "Tags": ["<a>"]}"#;
    agent.request_ok("PUT", "/v1/agent/service/register", service);
    wait_for_content(&list, r#""Tags":["\u003ca\u003e"]"#, &agent);
    agent.request_ok("DELETE", "/v1/kv/k", b"");
    assert!(webhook.next_request().ends_with("\r\n\r\nnull\n"));
    let shown = format!("'cat >> {}; echo handled; exit 3'", line.display());
    agent.wait_for_log(&format!("[DEBUG] agent: watch handler {shown} output: handled\\n\n"));
    agent.wait_for_log(&format!(
        "[ERR] agent: Failed to invoke watch handler {shown}: exit status 3\n"
    ));
    agent.wait_for_log(&format!("[DEBUG] agent: watch handler '{}' output: thanks\n", webhook.url));
    assert!(!agent.log().contains("secret"), "{}", agent.log());
}

#[test]
fn a_reload_restarts_the_watches() {
    let dir = tempfile::tempdir().unwrap();
    let file = |name: &str| dir.path().join(name);
    let (old, new, kept) = (file("old"), file("new"), file("kept"));
    let write = |to: &PathBuf| json!({"type": "key", "key": "k", "handler": format!("cat >> {}", to.display())});
    let configuration = configure(dir.path(), &json!([write(&old), write(&kept)]));
    let agent = Agent::start_as(dir.path(), "one", &["-config-file", &configuration]);
    wait_for_content(&old, "null\n", &agent);
    wait_for_content(&kept, "null\n", &agent);

    configure(dir.path(), &json!([{"type": "moon", "handler": "true"}]));
    let response = agent.request("PUT", "/v1/agent/reload", b"");
    assert_eq!(response.status, 500);
    assert!(response.text().contains("Unsupported watch type: moon"), "{}", response.text());
    agent.request_ok("PUT", "/v1/kv/k", b"5");
    wait_for_content(&old, r#""Value":"NQ==""#, &agent);
    wait_for_content(&kept, r#""Value":"NQ==""#, &agent);

    configure(dir.path(), &json!([write(&kept), write(&new)]));
    agent.request_ok("PUT", "/v1/agent/reload", b"");
    wait_for_content(&new, r#""Value":"NQ==""#, &agent);
    let before = std::fs::read_to_string(&old).unwrap();
    agent.request_ok("PUT", "/v1/kv/k", b"6");
    wait_for_content(&new, r#""Value":"Ng==""#, &agent);
    wait_for_content(&kept, r#""Value":"Ng==""#, &agent);
    assert_eq!(std::fs::read_to_string(&old).unwrap(), before);
    let kept = std::fs::read_to_string(&kept).unwrap();
    // The initial value, a change, the value at the reload, and another change.
    assert_eq!(kept.lines().count(), 4, "{kept}");
}

#[test]
fn a_reload_repeats_no_event() {
    let dir = tempfile::tempdir().unwrap();
    let handled = dir.path().join("handled");
    let handler = format!("cat >> {}", handled.display());
    let watch =
        |token| json!([{"type": "event", "name": "deploy", "token": token, "handler": handler}]);
    let configuration = configure(dir.path(), &watch("first"));
    let agent = Agent::start_as(dir.path(), "one", &["-config-file", &configuration]);
    wait_for_content(&handled, "[]\n", &agent);
    let payloads = [("1", "MQ==", "first"), ("2", "Mg==", "second"), ("3", "Mw==", "second")];
    for (payload, encoded, token) in payloads {
        agent.request_ok("PUT", "/v1/event/fire/deploy", payload.as_bytes());
        wait_for_content(&handled, encoded, &agent);
        configure(dir.path(), &watch(token));
        agent.request_ok("PUT", "/v1/agent/reload", b"");
    }
    let handled = std::fs::read_to_string(&handled).unwrap();
    assert_eq!(
        payloads.map(|(_, encoded, _)| handled.matches(encoded).count()),
        [1; 3],
        "{handled}"
    );
    assert_eq!(handled.lines().count(), 4, "{handled}");
}

#[test]
fn handlers_neither_overlap_nor_outlive_the_agent() {
    let dir = tempfile::tempdir().unwrap();
    let pipe = dir.path().join("pipe");
    assert!(Command::new("mkfifo").arg(&pipe).status().unwrap().success());
    let opened = rustix::fs::open(&pipe, OFlags::RDONLY | OFlags::NONBLOCK, Mode::empty());
    let mut output = std::fs::File::from(opened.unwrap());
    let mut received = String::new();
    // Reads until this number of handlers has started, or until all have exited.
    let mut read_until = |started: Option<usize>, agent: Option<&Agent>| {
        let deadline = Instant::now() + TIMEOUT;
        let mut buffer = [0; 4096];
        while started.is_none_or(|started| received.matches("started\n").count() < started) {
            match output.read(&mut buffer) {
                Ok(0) if started.is_none() => break,
                Ok(size) => received.push_str(std::str::from_utf8(&buffer[..size]).unwrap()),
                Err(error) => assert_eq!(error.kind(), ErrorKind::WouldBlock),
            }
            assert!(
                Instant::now() < deadline,
                "{received}\n{}",
                agent.map(Agent::log).unwrap_or_default()
            );
            std::thread::park_timeout(std::time::Duration::from_millis(2));
        }
        received.clone()
    };
    // The shell and its child keep the pipe open until they exit.
    let line = format!("exec > {}; echo started; sleep 100000; true", pipe.display());
    let watches = json!([{"type": "key", "key": "k", "handler": line}]);
    let configuration = configure(dir.path(), &watches);
    let agent = Agent::start_as(dir.path(), "one", &["-config-file", &configuration]);
    read_until(Some(1), Some(&agent));
    // Neither a change nor a reload starts a second handler while the first is running.
    agent.request_ok("PUT", "/v1/kv/k", b"5");
    agent.request_ok("PUT", "/v1/agent/reload", b"");
    agent.request_ok("PUT", "/v1/kv/k", b"6");
    agent.signal(Signal::TERM);
    let (status, log) = agent.wait_for_exit();
    assert_eq!(status, Some(1), "{log}");
    assert_eq!(read_until(None, None), "started\n", "{log}");
}

#[test]
fn an_invalid_watch_prevents_the_start() {
    let dir = tempfile::tempdir().unwrap();
    let cases = [
        (
            json!([{"type": "key", "key": "k", "token": "secret"}]),
            "==> Failed to setup watch handler ({\"key\":\"k\",\"token\":\"<hidden>\",\"type\":\"key\"}): Must provide watch handler",
        ),
        (
            json!([{"type": "key", "handler": "true"}]),
            "==> Failed to parse watch ({\"handler\":\"true\",\"type\":\"key\"}): Must specify a single key to watch",
        ),
    ];
    for (watches, printed) in cases {
        let configuration = configure(dir.path(), &watches);
        let output = crate::process::program()
            .args(["agent", "-dev", "-config-file", &configuration])
            .output()
            .unwrap();
        assert_eq!(output.status.code(), Some(1));
        let location = format!("(watches[0] in {configuration}, line 1)");
        assert_eq!(String::from_utf8_lossy(&output.stderr), format!("{printed} {location}\n"));
    }
}

/// Starts `consul watch` with this agent.
fn watch(agent: &Agent, arguments: &[&str]) -> Child {
    crate::process::program()
        .arg("watch")
        .args(arguments)
        .env("CONSUL_HTTP_ADDR", agent.address.to_string())
        .stdin(Stdio::null())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()
        .unwrap()
}

fn printed(output: &Output) -> (Option<i32>, String, String) {
    let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
    (output.status.code(), text(&output.stdout), text(&output.stderr))
}

#[test]
fn the_log_names_each_watch_from_which_acls_hide_results() {
    let dir = tempfile::tempdir().unwrap();
    let (file, seen) = (dir.path().join("acl.json"), dir.path().join("seen"));
    let config = json!({
        "acl_datacenter": "dc1", "acl_default_policy": "deny", "acl_master_token": "root",
        "watches": [
            {"type": "service", "service": "web", "args": ["true"]},
            {"type": "keyprefix", "prefix": "app/", "token": "anonymous", "args": ["true"]},
            {"type": "services", "token": "root", "handler": format!("cat > {}", seen.display())},
        ],
    });
    std::fs::write(&file, config.to_string()).unwrap();
    let flags = ["-bootstrap", &format!("-config-file={}", file.display())];
    let agent = Agent::start_without_leader(dir.path(), "one", &flags);
    wait_for_content(&seen, "consul", &agent);
    for line in ["Watch (service web) has no token", "Watch (keyprefix app/) gets only the results"]
    {
        harness::wait_until(TIMEOUT, line, || {
            agent.log().contains(line).then_some(()).ok_or_else(|| agent.log())
        });
    }
    assert!(!agent.log().contains("Watch (services)"), "{}", agent.log());
}

#[test]
fn a_prefix_of_which_the_token_may_read_nothing_is_an_error_and_no_value() {
    let dir = tempfile::tempdir().unwrap();
    let acl = r#"-hcl=acl { enabled = true default_policy = "deny" tokens { master = "root" default = "root" } }"#;
    let agent = Agent::start_without_leader(dir.path(), "one", &["-bootstrap", acl]);
    let token = json!({"ID": "part", "Rules": r#"key "app/public/" { policy = "read" }"#});
    harness::wait_until(TIMEOUT, "a leader", || {
        let done = watch(&agent, &["-type=services"]).wait_with_output().unwrap();
        done.status.success().then_some(()).ok_or_else(|| agent.log())
    });
    agent.request_ok("PUT", "/v1/acl/create", token.to_string().as_bytes());
    agent.request_ok("PUT", "/v1/kv/app/private/a", b"1");
    let once = |prefix| {
        let flags = ["-type=keyprefix", prefix, "-token=part"];
        printed(&watch(&agent, &flags).wait_with_output().unwrap())
    };
    let (status, output, errors) = once("-prefix=app/private/");
    assert_eq!((status, output.as_str()), (Some(1), ""));
    assert!(errors.contains("Permission denied"), "{errors}");
    // The part that it may read is really empty.
    let (status, output, _) = once("-prefix=app/");
    assert_eq!((status, output.as_str()), (Some(0), "null\n"));
}

#[test]
fn the_command_prints_the_value_or_runs_a_program() {
    let dir = tempfile::tempdir().unwrap();
    let agent = Agent::start(dir.path());
    let once = watch(&agent, &["-type=services"]).wait_with_output().unwrap();
    let services = "{\n    \"consul\": []\n}\n".to_owned();
    assert_eq!(printed(&once), (Some(0), services, String::new()));

    let values = dir.path().join("values");
    // The value is written last, so that the signal can't arrive before the index is printed.
    let line = format!("echo $CONSUL_INDEX; cat >> {}", values.display());
    let watching = watch(&agent, &["-type=key", "-key=k", &line]);
    wait_for_content(&values, "null\n", &agent);
    agent.request_ok("PUT", "/v1/kv/k", b"5");
    wait_for_content(&values, r#""Value":"NQ=="#, &agent);
    kill_process(Pid::from_child(&watching), Signal::INT).unwrap();
    let (status, output, errors) = printed(&watching.wait_with_output().unwrap());
    assert_eq!((status, errors.as_str()), (Some(0), ""));
    let indexes: Vec<u64> = output.lines().map(|line| line.parse().unwrap()).collect();
    assert_eq!(indexes.len(), 2);
    assert!(indexes[0] < indexes[1], "{indexes:?}");

    // A signal stops the running program too.
    let line = format!("echo on >> {}; exec sleep 100000", values.display());
    let watching = watch(&agent, &["-type=nodes", &line]);
    wait_for_content(&values, "on\n", &agent);
    kill_process(Pid::from_child(&watching), Signal::TERM).unwrap();
    let (status, _, errors) = printed(&watching.wait_with_output().unwrap());
    assert_eq!((status, errors.as_str()), (Some(0), ""));

    let failing = watch(&agent, &["-type=key", "-key=k", "exit", "4"]);
    let failed = "Error executing handler: exit status 4\n".to_owned();
    assert_eq!(printed(&failing.wait_with_output().unwrap()), (Some(1), String::new(), failed));
}

#[test]
fn the_command_finds_keys_with_a_leading_slash() {
    let dir = tempfile::tempdir().unwrap();
    let agent = Agent::start(dir.path());
    agent.request_ok("PUT", "/v1/kv/conf/a", b"5");
    let result = |arguments: &[&str]| -> Value {
        let (status, output, errors) =
            printed(&watch(&agent, arguments).wait_with_output().unwrap());
        assert_eq!(status, Some(0), "{output}{errors}");
        serde_json::from_str(&output).unwrap()
    };
    let entry = result(&["-type=key", "-key", "/conf/a"]);
    assert_eq!(entry["Key"], "conf/a");
    assert_eq!(entry["Value"], "NQ==");
    assert_eq!(result(&["-type=keyprefix", "-prefix", "/conf/"]), json!([entry]));
}
