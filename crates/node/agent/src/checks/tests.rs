//! Tests each kind of check against servers and programs that work, fail, or misbehave.

mod docker;
mod expectations;
mod http;
mod http2;
mod http_request;
mod odd_servers;
mod script;
mod tcp;
mod udp;

use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use tokio::sync::mpsc;
use tokio::time::{Instant, interval, timeout};

use super::*;
use crate::definition::{Script, TlsOptions};

/// The timeout of a test step.
const DEADLINE: Duration = Duration::from_secs(60);

/// A timing with an interval that does not limit the timeout.
fn timing(timeout: Duration) -> Timing {
    Timing { interval: Duration::from_secs(3600), timeout }
}

/// Runs a check once.
async fn run_check(kind: &CheckKind, config: &Config) -> ProbeResult {
    let (_, probe) = new_probe(kind, config).unwrap();
    let result = timeout(DEADLINE, probe.check()).await;
    result.expect("a verdict")
}

/// Polls `found` until it returns a value, since the end of other processes causes no event.
async fn wait_for<T>(what: &str, mut found: impl FnMut() -> Option<T>) -> T {
    let waiting = async {
        let mut tries = interval(Duration::from_millis(5));
        loop {
            tries.tick().await;
            if let Some(found) = found() {
                return found;
            }
        }
    };
    let waited = timeout(DEADLINE, waiting).await;
    waited.unwrap_or_else(|_| panic!("no {what}"))
}

/// An address that refuses connections. The socket reserves its port.
fn closed_port() -> (SocketAddr, tokio::net::TcpSocket) {
    let socket = tokio::net::TcpSocket::new_v4().unwrap();
    socket.bind(([127, 0, 0, 1], 0).into()).unwrap();
    (socket.local_addr().unwrap(), socket)
}

/// A check that fails without I/O, so that it works with a paused clock.
fn failing_check(interval: Duration) -> CheckKind {
    CheckKind::Tcp {
        address: "nowhere".to_owned(),
        tls: None,
        timing: Timing { interval, timeout: Duration::ZERO },
    }
}

#[tokio::test(start_paused = true)]
async fn next_probe_starts_one_interval_after_a_result() {
    let second = Duration::from_secs(1);
    let cases = [
        // (interval, random, first, then)
        (10 * second, 0, Duration::ZERO, 10 * second),
        (10 * second, 1 << 63, 5 * second, 10 * second),
        (second / 10, 1 << 63, second / 2, second),
        (Duration::ZERO, 0, Duration::ZERO, second),
    ];
    for (interval, random, first, then) in cases {
        let (sender, mut reports) = mpsc::channel(1);
        let begin = Instant::now();
        let kind = failing_check(interval);
        let runner = start("c".into(), 7, &kind, &Config::default(), sender, random);
        for n in 0..3 {
            let report = reports.recv().await.unwrap();
            assert_eq!(report.id, "c");
            assert_eq!(report.generation, 7);
            assert_eq!(report.status, Status::Critical);
            assert_eq!(report.output, "dial tcp missing port in address nowhere");
            let due = first + then * n;
            let off = begin.elapsed().abs_diff(due);
            assert!(off <= 5 * Duration::from_millis(1), "{off:?} off {due:?}");
        }
        drop(runner);
        assert!(reports.recv().await.is_none());
    }
}

#[tokio::test(start_paused = true)]
async fn report_size_is_bounded() {
    let (sender, mut reports) = mpsc::channel(1);
    let kind =
        CheckKind::Tcp { address: "x".repeat(500_000), tls: None, timing: timing(Duration::ZERO) };
    let _runner = start("c".into(), 0, &kind, &Config::default(), sender, 0);
    let output = reports.recv().await.unwrap().output.to_string();
    assert!(output.starts_with("dial tcp missing port in address xxx"));
    assert!(output.ends_with(" ... (captured 4096 of 500033 bytes)"));
    assert!(output.len() < 4200);
}

#[tokio::test(start_paused = true)]
async fn full_report_queue_delays_the_next_probe() {
    let (sender, mut reports) = mpsc::channel(1);
    let kind = failing_check(Duration::from_secs(1));
    let _runner = start("c".into(), 0, &kind, &Config::default(), sender, 0);
    tokio::time::advance(Duration::from_secs(3600)).await;
    // One report is in the channel and one in the runner; no more may arrive at once.
    let begin = Instant::now();
    for _ in 0..3 {
        reports.recv().await.unwrap();
    }
    assert!(begin.elapsed() >= Duration::from_secs(1));
}

#[tokio::test]
async fn ttl_checks_do_not_probe() {
    let (sender, mut reports) = mpsc::channel(1);
    let kind = CheckKind::Ttl(Duration::from_secs(1));
    let _runner = start("c".into(), 0, &kind, &Config::default(), sender, 0);
    assert!(reports.recv().await.is_none());
}

#[test]
fn probe_timeouts() {
    let second = Duration::from_secs(1);
    for (interval, timeout, network, script) in
        [(30, 0, 10, 30), (5, 0, 10, 30), (30, 20, 20, 20), (5, 6, 6, 6)]
    {
        let timing = Timing { interval: interval * second, timeout: timeout * second };
        assert_eq!(network_timeout(&timing), network * second, "{timing:?}");
        assert_eq!(script_timeout(&timing), script * second, "{timing:?}");
    }
}

#[test]
fn first_probe_starts_within_the_interval() {
    for whole in [Duration::from_secs(1), Duration::MAX / 2, Duration::ZERO] {
        assert_eq!(fraction(whole, 0), Duration::ZERO);
        assert!(fraction(whole, u64::MAX) <= whole);
    }
    assert!(fraction(Duration::from_secs(10), u64::MAX) < Duration::from_secs(10));
    assert!(fraction(Duration::from_secs(10), u64::MAX) > Duration::from_secs(9));
    // The longest possible interval.
    let _ = fraction(Duration::MAX, u64::MAX);
}

#[test]
fn the_environment_names_shell_and_engine() {
    let config = |pairs: &[(&str, &str)]| {
        let find = |name: &str| pairs.iter().find(|(key, _)| *key == name);
        Config::new(|name| find(name).map(|(_, value)| (*value).to_owned()))
    };
    assert_eq!(config(&[]).shell, "/bin/sh");
    assert_eq!(config(&[("SHELL", "")]).shell, "/bin/sh");
    assert_eq!(config(&[("SHELL", "/bin/bash")]).shell, "/bin/bash");
    let plain = |address: &str| DockerHost::Tcp(address.to_owned());
    let tls =
        |address: &str, directory: &str| DockerHost::Tls(address.to_owned(), directory.into());
    let cases: [(&[(&str, &str)], DockerHost); 9] = [
        (&[], DockerHost::Socket("/var/run/docker.sock".into())),
        (&[("DOCKER_HOST", "unix:///x/y.sock")], DockerHost::Socket("/x/y.sock".into())),
        (&[("DOCKER_HOST", "tcp://h:1")], plain("h:1")),
        (&[("DOCKER_HOST", "tcp://h/")], plain("h:2375")),
        (&[("DOCKER_HOST", "tcp://[::1]")], plain("[::1]:2375")),
        (
            &[("DOCKER_HOST", "tcp://h"), ("DOCKER_TLS_VERIFY", "1"), ("HOME", "/h")],
            tls("h:2376", "/h/.docker"),
        ),
        (
            &[("DOCKER_HOST", "https://h:1"), ("DOCKER_CERT_PATH", "/certs"), ("HOME", "/h")],
            tls("h:1", "/certs"),
        ),
        (
            &[("DOCKER_HOST", "ssh://h")],
            DockerHost::Invalid("DOCKER_HOST \"ssh://h\" has an unsupported protocol".to_owned()),
        ),
        (
            &[("DOCKER_HOST", "h:1")],
            DockerHost::Invalid("DOCKER_HOST \"h:1\" has no protocol".to_owned()),
        ),
    ];
    for (pairs, engine) in cases {
        assert_eq!(config(pairs).docker_host, engine);
    }
}

/// A configuration with this resolver, in which HTTP checks must not connect to 127.0.0.66.
///
/// That address stands for cloud metadata services, because no test may connect to a real one.
fn config_with_resolver(resolver: dial::LookupFn) -> Config {
    let names = dial::HostResolver::new(resolver, |address| {
        (address == IpAddr::from([127, 0, 0, 66])).then(|| "out of bounds".to_owned())
    });
    let tls = tls::TlsConfigs::default();
    Config { shared: Arc::new(Shared { resolver: names, tls }), ..Config::default() }
}

fn line(text: &str) -> Script {
    Script::Shell(text.to_owned())
}

fn list(arguments: &[&str]) -> Script {
    Script::Args(arguments.iter().map(|word| (*word).to_owned()).collect())
}
