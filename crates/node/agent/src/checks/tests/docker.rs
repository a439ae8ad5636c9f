use std::path::Path;
use std::process::{Command, Stdio};
use std::sync::atomic::{AtomicUsize, Ordering};

use fakes::http::{Ending, MockServer, Request, Response};
use rcgen::{BasicConstraints, CertificateParams, IsCa, Issuer, KeyPair};
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::server::WebPkiClientVerifier;
use tokio_rustls::TlsAcceptor;

use super::*;

/// The timeout for engines that stop responding.
const SHORT: Duration = Duration::from_secs(1);

fn docker(container: &str, script: Script, timeout: Duration) -> CheckKind {
    CheckKind::Docker {
        container: container.to_owned(),
        shell: String::new(),
        script,
        timing: timing(timeout),
    }
}

fn at(engine: DockerHost) -> Config {
    Config { docker_host: engine, ..Config::default() }
}

fn json(status: &str, body: &str) -> Response {
    Response::raw(format!(
        "HTTP/1.1 {status}\r\nContent-Type: application/json\r\nContent-Length: {}\r\n\r\n{body}",
        body.len()
    ))
}

/// A frame of the output stream.
fn frame(stream: u8, text: &[u8]) -> Vec<u8> {
    let mut frame = vec![stream, 0, 0, 0];
    frame.extend_from_slice(&u32::try_from(text.len()).unwrap().to_be_bytes());
    frame.extend_from_slice(text);
    frame
}

fn output(frames: &[Vec<u8>]) -> Vec<u8> {
    let mut stream =
        b"HTTP/1.1 200 OK\r\nContent-Type: application/vnd.docker.raw-stream\r\n\r\n".to_vec();
    stream.extend(frames.concat());
    stream
}

/// A fake engine. The name of a container selects its behaviour, and its exec instances have the
/// same name.
fn engine(received: &Request) -> Response {
    let parts: Vec<_> = received.target.split('/').skip(1).collect();
    match (received.method.as_str(), parts[..].as_ref()) {
        ("POST", ["containers", name, "exec"]) => match *name {
            "missing" => json("404 Not Found", r#"{"message":"No such container: missing"}"#),
            "paused" => json("409 Conflict", r#"{"message":"container paused is paused"}"#),
            "terse" => json("500 Internal Server Error", "no JSON"),
            "flood.refusal" => {
                Response::raw("HTTP/1.1 500 No\r\n\r\n").then(Ending::Flood(&[b'z'; 4096]))
            }
            "silent" => Response::never(),
            "gone" => Response::raw(""),
            "nonsense" => json("201 Created", "[]"),
            "path" => json("201 Created", r#"{"Id":"../containers"}"#),
            "flood.create" => {
                Response::raw("HTTP/1.1 201 Created\r\n\r\n").then(Ending::Flood(&[b' '; 4096]))
            }
            name => json("201 Created", &format!(r#"{{"Id":"{name}","Warnings":[]}}"#)),
        },
        ("POST", ["exec", name, "start"]) => match *name {
            "no.start" => json("409 Conflict", r#"{"message":"not running"}"#),
            "silent.start" => Response::raw(output(&[frame(1, b"so far")])).then(Ending::Silence),
            "gone.start" => Response::raw(""),
            "half" => {
                let mut stream = output(&[frame(1, b"whole"), frame(2, b"half of it")]);
                stream.truncate(stream.len() - 6);
                Response::raw(stream)
            }
            "garbled" => Response::raw(output(&[b"plain text".to_vec()])),
            "boast" => Response::raw(output(&[vec![1, 0, 0, 0, 255, 255, 255, 255]]))
                .then(Ending::Flood(&[b'z'; 4096])),
            "quiet" => Response::raw(output(&[])),
            "many" => {
                let frames: Vec<_> = (0..1000).map(|_| frame(1, b"0123456789")).collect();
                Response::raw(output(&frames))
            }
            _ => {
                // Frame headers and payloads are split.
                let stream = output(&[frame(1, b"out "), frame(2, b""), frame(2, b"err")]);
                Response::raw(stream).in_pieces(5)
            }
        },
        ("GET", ["exec", name, "json"]) => match *name {
            "fails" => json("200 OK", r#"{"ExitCode":1,"Running":false}"#),
            "breaks" => json("200 OK", r#"{"ExitCode":127,"Running":false}"#),
            "no.inspect" => json("404 Not Found", r#"{"message":"No such exec instance"}"#),
            "no.code" => json("200 OK", r#"{"ExitCode":null,"Running":false}"#),
            "runs" => json("200 OK", r#"{"ExitCode":0,"Running":true}"#),
            "odd" => json("200 OK", r#"{"ExitCode":"0"}"#),
            _ => json("200 OK", r#"{"ID":"x","ExitCode":0,"Running":false,"Pid":7}"#),
        },
        _ => json("400 Bad Request", r#"{"message":"page not found"}"#),
    }
}

#[tokio::test]
async fn containers_of_all_kinds() {
    use Status::{Critical, Passing, Warning};
    let directory = tempfile::tempdir().unwrap();
    let socket = directory.path().join("docker.sock");
    let _engine = MockServer::start_unix(&socket, engine);
    let config = at(DockerHost::Socket(socket));
    let many = format!("Captured 4096 of 10000 bytes\n...\n456789{}", "0123456789".repeat(409));
    let zs = "z".repeat(4096);
    let flood = format!("Unable to create Exec, error: API error (500): {zs}");
    let create = "Unable to create Exec, error: ";
    let start = "Unable to start Exec: ";
    let inspect = "Unable to inspect Exec: ";
    let with = |begin: &str, end: &str| format!("{begin}{end}");
    let cases = [
        ("fine", Passing, "out err".to_owned()),
        ("fails", Warning, "out err".to_owned()),
        ("breaks", Critical, "out err".to_owned()),
        ("quiet", Passing, String::new()),
        ("many", Passing, many),
        ("half", Passing, "wholehalf".to_owned()),
        ("missing", Critical, with(create, "No such container: missing")),
        ("paused", Critical, with(create, "API error (409): container paused is paused")),
        ("terse", Critical, with(create, "API error (500): no JSON")),
        ("flood.refusal", Critical, flood),
        ("gone", Critical, with(create, "connection closed before message completed")),
        (
            "nonsense",
            Critical,
            with(
                create,
                "invalid response from the engine: invalid length 0, expected struct Created with 1 element at line 1 column 2",
            ),
        ),
        ("path", Critical, with(create, "invalid id in the engine's response")),
        ("flood.create", Critical, with(create, "the engine's response is too large")),
        ("../images", Critical, with(create, "No such container: ../images")),
        ("", Critical, with(create, "No such container: ")),
        ("no.start", Critical, with(start, "API error (409): not running")),
        ("gone.start", Critical, with(start, "connection closed before message completed")),
        ("garbled", Critical, with(start, "invalid output stream from the engine")),
        ("no.inspect", Critical, with(inspect, "API error (404): No such exec instance")),
        ("no.code", Critical, with(inspect, "missing exit code in the engine's response")),
        (
            "odd",
            Critical,
            with(
                inspect,
                "invalid response from the engine: invalid type: string \"0\", expected i64 at line 1 column 15",
            ),
        ),
    ];
    for (container, status, output) in cases {
        let result = run_check(&docker(container, line("x"), Duration::ZERO), &config).await;
        assert_eq!(String::from_utf8(result.output).unwrap(), output);
        assert_eq!(result.status, status, "{container}");
    }
}

#[tokio::test]
async fn slow_engine_times_out() {
    let directory = tempfile::tempdir().unwrap();
    let socket = directory.path().join("docker.sock");
    let _engine = MockServer::start_unix(&socket, engine);
    let config = at(DockerHost::Socket(socket));
    for (container, output) in [
        ("silent", "Timed out after 1s; the program in the container keeps running"),
        ("silent.start", "so far\nTimed out after 1s; the program in the container keeps running"),
        ("runs", "out err\nTimed out after 1s; the program in the container keeps running"),
    ] {
        let result = run_check(&docker(container, line("x"), SHORT), &config).await;
        assert_eq!(String::from_utf8(result.output).unwrap(), output);
        assert_eq!(result.status, Status::Critical);
    }
    let result = run_check(&docker("boast", line("x"), SHORT), &config).await;
    let text = String::from_utf8(result.output).unwrap();
    assert!(text.starts_with("Captured 4096 of "), "{text}");
    assert!(
        text.ends_with("z\nTimed out after 1s; the program in the container keeps running"),
        "{text}"
    );
}

#[tokio::test]
async fn a_program_may_end_after_its_output() {
    let inspections = AtomicUsize::new(0);
    let directory = tempfile::tempdir().unwrap();
    let socket = directory.path().join("docker.sock");
    let engine = MockServer::start_unix(&socket, move |request| {
        if request.line().ends_with("/json") && inspections.fetch_add(1, Ordering::Relaxed) < 3 {
            return json("200 OK", r#"{"ExitCode":null,"Running":true}"#);
        }
        engine(request)
    });
    let config = at(DockerHost::Socket(socket));
    let result = run_check(&docker("fails", line("x"), Duration::ZERO), &config).await;
    assert_eq!(result.status, Status::Warning);
    let lines: Vec<_> = engine.requests().iter().map(Request::line).collect();
    assert_eq!(lines[..2], ["POST /containers/fails/exec", "POST /exec/fails/start"]);
    assert_eq!(lines[2..], ["GET /exec/fails/json"; 4]);
}

#[tokio::test]
async fn requests_to_the_engine() {
    let engine = MockServer::start(engine);
    let config = Config::new(|name| match name {
        "DOCKER_HOST" => Some(format!("tcp://{}", engine.address())),
        "SHELL" => Some("/bin/agents".to_owned()),
        _ => None,
    });
    let of_its_own = CheckKind::Docker {
        container: "fine".to_owned(),
        shell: "/bin/own".to_owned(),
        script: line("a \"b\""),
        timing: timing(Duration::ZERO),
    };
    for (kind, command) in [
        (of_its_own, r#"["/bin/own","-c","a \"b\""]"#),
        (docker("fine", line("x y"), Duration::ZERO), r#"["/bin/agents","-c","x y"]"#),
        (docker("fine", list(&["x", "y z"]), Duration::ZERO), r#"["x","y z"]"#),
    ] {
        let result = run_check(&kind, &config).await;
        assert_eq!(result.status, Status::Passing, "{result:?}");
        let received = engine.requests();
        let [create, start, _] = &received[received.len() - 3..] else {
            panic!("{received:?}");
        };
        let body: serde_json::Value = serde_json::from_str(create.text()).unwrap();
        assert_eq!(body["Cmd"].to_string(), command);
        assert_eq!(
            [&body["AttachStdin"], &body["AttachStdout"], &body["AttachStderr"], &body["Tty"]],
            [false, true, true, false]
        );
        let body: serde_json::Value = serde_json::from_str(start.text()).unwrap();
        assert_eq!([&body["Detach"], &body["Tty"]], [false, false]);
    }
}

#[tokio::test]
async fn unreachable_engine_is_critical() {
    let directory = tempfile::tempdir().unwrap();
    let missing = directory.path().join("docker.sock");
    let (closed, _held) = closed_port();
    for (engine, error) in [
        (
            DockerHost::Socket(missing.clone()),
            format!("dial unix {}: No such file or directory (os error 2)", missing.display()),
        ),
        (DockerHost::Tcp(closed.to_string()), format!("dial tcp {closed}: connection refused")),
        (
            DockerHost::Tls(MockServer::start(engine).address().to_string(), "/no/where".into()),
            "/no/where/key.pem: No such file or directory (os error 2)".to_owned(),
        ),
        (DockerHost::Invalid("why not".to_owned()), "why not".to_owned()),
    ] {
        let result = run_check(&docker("fine", line("x"), Duration::ZERO), &at(engine)).await;
        let text = String::from_utf8(result.output).unwrap();
        assert_eq!(text, format!("Unable to create Exec, error: {error}"));
        assert_eq!(result.status, Status::Critical);
    }
}

/// Creates a certificate authority with certificates for both sides, and writes the client's files
/// to `directory`.
fn certified(directory: &Path) -> TlsAcceptor {
    let key = KeyPair::generate().unwrap();
    let mut params = CertificateParams::new(Vec::new()).unwrap();
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    let authority = params.self_signed(&key).unwrap();
    let issuer = Issuer::new(params, key);
    let signed = || {
        let key = KeyPair::generate().unwrap();
        let params = CertificateParams::new(["127.0.0.1".to_owned()]).unwrap();
        (params.signed_by(&key, &issuer).unwrap(), key)
    };
    let (client, client_key) = signed();
    for (name, text) in [
        ("ca.pem", authority.pem()),
        ("cert.pem", client.pem()),
        ("key.pem", client_key.serialize_pem()),
    ] {
        std::fs::write(directory.join(name), text).unwrap();
    }
    let (server, server_key) = signed();
    let mut roots = rustls::RootCertStore::empty();
    roots.add(authority.der().clone()).unwrap();
    let verifier = WebPkiClientVerifier::builder_with_provider(Arc::new(roots), ::tls::provider())
        .build()
        .unwrap();
    let config = rustls::ServerConfig::builder_with_provider(::tls::provider())
        .with_safe_default_protocol_versions()
        .unwrap()
        .with_client_cert_verifier(verifier)
        .with_single_cert(
            vec![CertificateDer::from(server)],
            PrivateKeyDer::try_from(server_key.serialize_der()).unwrap(),
        )
        .unwrap();
    TlsAcceptor::from(Arc::new(config))
}

#[tokio::test]
async fn engines_with_certificates() {
    let ours = tempfile::tempdir().unwrap();
    let engine = MockServer::start_tls(certified(ours.path()), engine);
    let config =
        |directory: &Path| at(DockerHost::Tls(engine.address().to_string(), directory.to_owned()));
    let kind = docker("fine", line("x"), Duration::ZERO);
    let result = run_check(&kind, &config(ours.path())).await;
    assert_eq!(result.status, Status::Passing, "{result:?}");

    // The same files as PowerShell writes them.
    for name in ["ca.pem", "cert.pem", "key.pem"] {
        let path = ours.path().join(name);
        let text = format!("\u{feff}{}", std::fs::read_to_string(&path).unwrap());
        let wide: Vec<u8> =
            text.replace('\n', "\r\n").encode_utf16().flat_map(u16::to_le_bytes).collect();
        std::fs::write(path, wide).unwrap();
    }
    let result = run_check(&kind, &config(ours.path())).await;
    assert_eq!(result.status, Status::Passing, "{result:?}");

    // With certificates of another authority, the handshake fails on both sides.
    let others = tempfile::tempdir().unwrap();
    let _ = certified(others.path());
    let result = run_check(&kind, &config(others.path())).await;
    let text = String::from_utf8(result.output).unwrap();
    assert!(text.contains("invalid peer certificate"), "{text}");
}

/// Runs the `docker` command.
fn client(arguments: &[&str]) -> Option<String> {
    let mut command = Command::new("docker");
    let done = command.args(arguments).stdin(Stdio::null()).output().ok()?;
    let text = String::from_utf8(done.stdout).ok()?;
    done.status.success().then(|| text.trim().to_owned())
}

/// Tests against a real engine. Skipped if there is none, or if the busybox image cannot be loaded.
#[tokio::test]
async fn a_real_engine() {
    if client(&["info"]).is_none() {
        println!("skipped: `docker info` fails, so there is no engine to ask");
        return;
    }
    let listed = client(&["images", "-q", "busybox"]).filter(|images| !images.is_empty());
    if listed.is_none() && client(&["pull", "-q", "busybox"]).is_none() {
        println!("skipped: there is no image of busybox, and it can't be fetched");
        return;
    }
    let run = ["run", "-d", "--rm", "busybox", "sleep", "300"];
    let Some(container) = client(&run) else {
        println!("skipped: the engine doesn't run containers here");
        return;
    };
    let config =
        Config { shell: "/bin/sh".to_owned(), ..Config::new(|name| std::env::var(name).ok()) };
    let mut results = Vec::new();
    for script in [line("echo out; echo err >&2; exit 1"), list(&["echo", "$HOME"])] {
        results.push(run_check(&docker(&container, script, Duration::ZERO), &config).await);
    }
    client(&["kill", &container]);
    assert_eq!(results[0].status, Status::Warning, "{results:?}");
    assert!(results[0].output.windows(3).any(|part| part == b"err"));
    assert_eq!(results[1].status, Status::Passing);
    assert_eq!(results[1].output, b"$HOME\n");
}
