use std::future::Future;
use std::pin::pin;

use model::{KvEntry, KvParts, ReadResponse};
use rpc::Meta;
use testkit::{FakeCluster, FakeResponse, ReceivedRequest};

use super::*;

const SESSION: &str = "b54fe110-7af5-cafc-d1fb-afc8ba432b1c";

/// The timeout of a test step.
const TIMEOUT: Duration = Duration::from_secs(60);

fn payload(prefix: &str) -> Vec<u8> {
    format!(r#"{{"Prefix":"{prefix}","Session":"{SESSION}"}}"#).into_bytes()
}

fn job(text: &str) -> FakeResponse {
    let entry =
        KvEntry::new(&KvParts { key: b"job", value: text.as_bytes(), ..KvParts::default() });
    FakeResponse::Read(ReadResponse::KvGet(Some(entry)), Meta::default())
}

fn exec(cluster: &FakeCluster) -> RemoteExec {
    let config = RemoteExecConfig {
        enabled: true,
        node: "n1".into(),
        token: "agent".into(),
        ..RemoteExecConfig::default()
    };
    RemoteExec::new(config, cluster.cluster())
}

/// A mock cluster with this job, which accepts all writes.
fn with_job(text: &str) -> FakeCluster {
    let cluster = FakeCluster::new();
    cluster.push_response(job(text));
    for _ in 0..1000 {
        cluster.push_response(FakeResponse::Write(CommandResponse::Applied(true)));
    }
    cluster
}

/// Returns the written keys, relative to the node's prefix, and their values.
fn written(received: Vec<ReceivedRequest>) -> Vec<(String, Vec<u8>)> {
    let writes = received.into_iter().filter_map(|received| match received {
        ReceivedRequest::Write(Command::Kv(op), options) => Some((op, options)),
        _ => None,
    });
    let writes = writes.map(|(op, options)| {
        assert_eq!(options.token, *"agent");
        assert_eq!(op.verb, KvVerb::Lock(SESSION.into()));
        let key = op.key.to_string();
        let key = key.strip_prefix(&format!("_rexec/{SESSION}/n1/"));
        (key.unwrap().to_owned(), op.value.to_vec())
    });
    writes.collect()
}

/// Runs a job to its end and returns what it wrote. Heartbeats are omitted, since they depend on
/// timing.
async fn run(exec: &RemoteExec, cluster: &FakeCluster) -> Vec<(String, String)> {
    let job = exec.start_job(&payload("_rexec"), 0).unwrap();
    tokio::time::timeout(TIMEOUT, job).await.unwrap();
    let all = written(cluster.take_requests()).into_iter();
    let all = all.filter(|(key, value)| !(key.starts_with("out/") && value.is_empty()));
    all.map(|(key, value)| (key, String::from_utf8_lossy(&value).into_owned())).collect()
}

/// Runs a future until the condition holds.
async fn until(future: impl Future<Output = ()>, mut condition: impl FnMut() -> bool) {
    let mut future = pin!(future);
    let deadline = Instant::now() + TIMEOUT;
    while !condition() {
        assert!(Instant::now() < deadline);
        tokio::select! {
            biased;
            () = &mut future => panic!("the future ended before the condition held"),
            () = sleep(Duration::from_millis(5)) => {}
        }
    }
}

#[tokio::test]
async fn args_run_without_a_shell() {
    let cluster =
        with_job(r#"{"Command":"false","Args":["printf","%s","$a b"],"Wait":60000000000}"#);
    let writes = run(&exec(&cluster), &cluster).await;
    let texts: Vec<&str> = writes.iter().map(|(_, text)| text.as_str()).collect();
    assert_eq!(texts, ["", "$a b", "0"]);
}

#[tokio::test]
async fn command_is_acknowledged_run_and_reported() {
    let wait = r#""Wait":2000000000"#;
    for (command, output, code) in [
        ("echo hello", "hello\n", "0"),
        ("echo out; echo err >&2; exit 3", "out\nerr\n", "3"),
        ("cat; printf end", "end", "0"),
        ("kill -9 $$", "", "1"),
        ("nowhere_to_be_found 2>/dev/null", "", "127"),
        ("", "", "0"),
    ] {
        let cluster = with_job(&format!(r#"{{"Command":"{command}",{wait}}}"#));
        let writes = run(&exec(&cluster), &cluster).await;
        // A busy machine may split the output.
        let chunks = writes.iter().filter(|(key, _)| key.starts_with("out/"));
        let all: String = chunks.map(|(_, text)| text.as_str()).collect();
        assert_eq!(all, output, "{command}");
        let (first, last) = (&writes[0], &writes[writes.len() - 1]);
        assert_eq!(*first, ("ack".to_owned(), String::new()), "{command}");
        assert_eq!(*last, ("exit".to_owned(), code.to_owned()), "{command}");
    }
}

#[tokio::test]
async fn output_is_written_in_chunks() {
    let cluster = with_job(r#"{"Command":"head -c 10000 /dev/zero","Wait":60000000000}"#);
    let job = exec(&cluster).start_job(&payload("_rexec"), 0).unwrap();
    job.await;
    let writes = written(cluster.take_requests());
    let mut sizes = writes.iter().map(|(key, value)| (key.as_str(), value.len()));
    assert_eq!(sizes.next(), Some(("ack", 0)));
    assert_eq!(sizes.next_back(), Some(("exit", 1)));
    let chunks: Vec<(&str, usize)> = sizes.collect();
    assert!(chunks.iter().all(|(_, size)| *size <= 4096), "{chunks:?}");
    assert_eq!(chunks.iter().map(|(_, size)| size).sum::<usize>(), 10_000);
    let keys: Vec<String> = (0..chunks.len()).map(|at| format!("out/{at:05x}")).collect();
    assert!(chunks.iter().map(|(key, _)| *key).eq(keys.iter().map(String::as_str)));
}

#[tokio::test]
async fn silent_program_causes_heartbeats() {
    let dir = tempfile::tempdir().unwrap();
    let gate = dir.path().join("gate");
    rustix::fs::mknodat(rustix::fs::CWD, &gate, rustix::fs::FileType::Fifo, 0o600.into(), 0)
        .unwrap();
    let text = format!(r#"{{"Command":"cat {}","Wait":1}}"#, gate.display());
    let cluster = with_job(&text);
    let job = exec(&cluster).start_job(&payload("_rexec"), 0).unwrap();
    let mut job = pin!(job);
    let mut writes = Vec::new();
    until(job.as_mut(), || {
        writes.extend(written(cluster.take_requests()));
        writes.len() > 2
    })
    .await;
    assert_eq!(writes[1], ("out/00000".to_owned(), Vec::new()));
    assert_eq!(writes[2], ("out/00001".to_owned(), Vec::new()));
    // Opened for reading and writing, so that it does not block.
    let mut gate = OpenOptions::new().read(true).write(true).open(&gate).unwrap();
    gate.write_all(b"open").unwrap();
    until(job.as_mut(), || {
        writes.extend(written(cluster.take_requests()));
        writes.iter().any(|(_, value)| value == b"open")
    })
    .await;
    drop(gate);
    tokio::time::timeout(TIMEOUT, job).await.unwrap();
    let last = written(cluster.take_requests()).pop();
    assert_eq!(last, Some(("exit".to_owned(), b"0".to_vec())));
}

#[tokio::test]
async fn a_script_is_a_file_while_it_runs() {
    let dir = tempfile::tempdir().unwrap();
    let directory = dir.path().join("it's here");
    fs::create_dir(&directory).unwrap();
    let script =
        STANDARD.encode_to_string("#!/bin/sh\nstat -c %a \"$0\"\ndirname \"$0\"\nexit 4\n");
    let cluster = with_job(&format!(r#"{{"Script":"{script}","Wait":60000000000}}"#));
    let config =
        RemoteExecConfig { script_dir: directory.clone(), ..(*exec(&cluster).config).clone() };
    let writes = run(&RemoteExec::new(config, cluster.cluster()), &cluster).await;
    let output: String = writes
        .iter()
        .filter(|(key, _)| key.starts_with("out/"))
        .map(|(_, value)| value.as_str())
        .collect();
    assert_eq!(output, format!("750\n{}\n", directory.display()));
    assert_eq!(writes.last(), Some(&("exit".to_owned(), "4".to_owned())));
    assert_eq!(fs::read_dir(&directory).unwrap().count(), 0);
}

#[tokio::test]
async fn spawn_failure_exits_with_255() {
    let dir = tempfile::tempdir().unwrap();
    let nowhere = dir.path().join("nowhere");
    for (job, shell) in [
        (r#"{"Command":"true","Wait":2000000000}"#, nowhere.display().to_string()),
        (r#"{"Script":"dHJ1ZQ==","Wait":2000000000}"#, "/bin/sh".to_owned()),
    ] {
        let cluster = with_job(job);
        let config = RemoteExecConfig {
            script_dir: nowhere.clone(),
            shell,
            ..(*exec(&cluster).config).clone()
        };
        let writes = run(&RemoteExec::new(config, cluster.cluster()), &cluster).await;
        let expected = [("ack", ""), ("exit", "255")];
        assert_eq!(writes, expected.map(|(key, value)| (key.to_owned(), value.to_owned())));
    }
}

#[tokio::test]
async fn program_outlives_its_session() {
    let dir = tempfile::tempdir().unwrap();
    let done = dir.path().join("done");
    let command = format!("head -c 100000 /dev/zero; touch {}", done.display());
    let cluster = FakeCluster::new();
    cluster.push_response(job(&format!(r#"{{"Command":"{command}","Wait":60000000000}}"#)));
    cluster.push_response(FakeResponse::Write(CommandResponse::Applied(true)));
    // The session is gone.
    cluster.push_response(FakeResponse::Write(CommandResponse::Applied(false)));
    cluster.push_response(FakeResponse::Write(CommandResponse::Applied(false)));
    let writes = run(&exec(&cluster), &cluster).await;
    let writes: Vec<(&str, usize)> =
        writes.iter().map(|(key, value)| (key.as_str(), value.len())).collect();
    assert_eq!(writes, [("ack", 0), ("out/00000", 4096), ("exit", 3)]);
    assert!(done.exists());
}

#[tokio::test(start_paused = true)]
async fn transient_write_errors_are_retried() {
    let work = r#"{"Command":"true","Wait":60000000000}"#;
    let unknown = || FakeResponse::Error(Error::OutcomeUnknown.into_remote());
    let cluster = FakeCluster::new();
    cluster.push_response(job(work));
    cluster.push_response(unknown());
    cluster.push_response(FakeResponse::Error(Error::NoLeader));
    cluster.push_response(FakeResponse::Error(Error::PermissionDenied));
    assert_eq!(run(&exec(&cluster), &cluster).await, vec![("ack".to_owned(), String::new()); 3]);
    cluster.push_response(job(work));
    for _ in 0..3 {
        cluster.push_response(unknown());
    }
    assert_eq!(run(&exec(&cluster), &cluster).await.len(), 3);
}

#[tokio::test]
async fn missing_job_is_read_again_from_the_leader() {
    let cluster = FakeCluster::new();
    cluster.push_response(FakeResponse::Read(ReadResponse::KvGet(None), Meta::default()));
    cluster.push_response(FakeResponse::Read(ReadResponse::KvGet(None), Meta::default()));
    exec(&cluster).start_job(&payload("/a//b/"), 0).unwrap().await;
    let received = cluster.take_requests();
    assert_eq!(received.len(), 2);
    for (received, expected) in received.into_iter().zip([Consistency::Stale, Consistency::Default])
    {
        let ReceivedRequest::Read(request, options) = received else {
            panic!("{received:?}");
        };
        let key = Text::from(format!("a/b/{SESSION}/job"));
        assert_eq!(request, KvGet { key }.into());
        assert_eq!((options.consistency, options.token), (expected, "agent".into()));
    }
}

#[tokio::test]
async fn dropping_a_job_kills_its_program() {
    let dir = tempfile::tempdir().unwrap();
    let pid_file = dir.path().join("pid");
    let command =
        format!("echo $$ > {0}.new; mv {0}.new {0}; sleep 1000 & sleep 1000", pid_file.display());
    let cluster = with_job(&format!(r#"{{"Command":"{command}","Wait":60000000000}}"#));
    let mut job = exec(&cluster).start_job(&payload("_rexec"), 0).unwrap();
    until(job.as_mut(), || pid_file.exists()).await;
    let group = fs::read_to_string(&pid_file).unwrap().trim().to_owned();
    let members = || {
        let all = fs::read_dir("/proc").unwrap().flatten();
        let stats = all.filter_map(|entry| fs::read_to_string(entry.path().join("stat")).ok());
        // The fields after the name in parentheses: state, parent, process group.
        let alive = stats.filter(|stat| {
            let fields = stat.rsplit(')').next().unwrap_or_default();
            let fields: Vec<&str> = fields.split_whitespace().collect();
            fields.get(2) == Some(&&*group) && fields.first() != Some(&"Z")
        });
        alive.count()
    };
    assert!(members() > 0);
    drop(job);
    until(std::future::pending(), || members() == 0).await;
}

#[test]
fn invalid_excess_and_disabled_jobs_are_ignored() {
    let cluster = FakeCluster::new();
    let ready = exec(&cluster);
    assert!(ready.start_job(&payload("_rexec"), JOBS_MAX - 1).is_some());
    assert!(ready.start_job(&payload("_rexec"), JOBS_MAX).is_none());
    for bad in [&b""[..], b"{}", b"null", b"[]", br#"{"Prefix":"_rexec"}"#, b"\xff"] {
        assert!(ready.start_job(bad, 0).is_none(), "{}", bad.escape_ascii());
    }
    let config = RemoteExecConfig { enabled: false, ..(*ready.config).clone() };
    let idle = RemoteExec::new(config, cluster.cluster());
    assert!(idle.start_job(&payload("_rexec"), 0).is_none());
    assert!(!RemoteExecConfig::default().enabled);
    assert!(!format!("{ready:?}").contains("agent"), "{ready:?}");
}

#[test]
fn reads_jobs() {
    let command =
        |text: &str, wait| JobSpec { program: Program::Command(text.to_owned()), heartbeat: wait };
    for (text, expected) in [
        (
            r#"{"Command":"uptime","Wait":2000000000}"#,
            Ok(command("uptime", Duration::from_secs(2))),
        ),
        (
            r#"{"Command":"uptime","Script":null,"Wait":0,"New":{}}"#,
            Ok(command("uptime", HEARTBEAT_MIN)),
        ),
        (r#"{"Wait":-5}"#, Ok(command("", HEARTBEAT_MIN))),
        (r#"{"Command":"x","Wait":9223372036854775807}"#, Ok(command("x", HEARTBEAT_MAX))),
        (
            r#"{"Script":"dHJ1ZQo=","Wait":100000000}"#,
            Ok(JobSpec { program: Program::Script(b"true\n".to_vec()), heartbeat: HEARTBEAT_MIN }),
        ),
        (r#"{"Script":"?"}"#, Err("the script is not base64".to_owned())),
    ] {
        assert_eq!(
            JobSpec::parse(text.as_bytes()).map_err(|error| error.to_string()),
            expected,
            "{text}"
        );
    }
    assert!(JobSpec::parse(b"").is_err());
}
