//! Tests of a single server whose files vanish from a real disk while it runs.

use std::fs;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use consensus::disk::{Keep, Scope, Surroundings};
use consensus::sim::ListMachine;
use consensus::{Config, Consensus, Disk, NoTransport, ProposeError, RealDisk, Space};

const TIMEOUT: Duration = Duration::from_secs(60);

fn keep(name: &str) -> Keep {
    match name {
        "key" => Keep::Always,
        "token" => Keep::WithOthers,
        _ => Keep::Never,
    }
}

/// Creates a data directory with small files around the log.
fn data_dir(parent: &Path) -> PathBuf {
    let data = parent.join("lib/data");
    fs::create_dir_all(data.join("identity")).unwrap();
    for name in ["identity/key", "token", "other"] {
        fs::write(data.join(name), name).unwrap();
    }
    data
}

fn open(data: &Path) -> RealDisk {
    let around = Surroundings::open(data, keep, &[("identity", keep)], &[]).unwrap();
    let disk = RealDisk::open(&data.join("raft")).unwrap();
    disk.keeping(|name| !consensus::is_unread(name), Some(around)).unwrap()
}

/// Starts a leader whose segments hold a few dozen commands.
async fn start(data: &Path) -> (Consensus, ListMachine) {
    let config = Config {
        id: 7,
        first_segment_bytes: 32 << 10,
        segment_bytes: 32 << 10,
        ..Config::default()
    };
    let (me, machine) = (config.peer(7), ListMachine::new());
    let (disk, state) = (Arc::new(open(data)), Box::new(machine.clone()));
    let server = Consensus::start(config, disk, state, Arc::new(NoTransport)).await.unwrap();
    if !server.initialized().await {
        server.bootstrap(vec![me]).await.unwrap();
    }
    server.leadership().wait_for(|it| it.is_leader).await.unwrap();
    server.read_barrier().await.unwrap();
    (server, machine)
}

async fn write(server: &Consensus, count: usize) {
    for _ in 0..count {
        server.propose(Bytes::from(vec![1; 1000])).await.unwrap();
    }
}

async fn until(is_so: impl Fn() -> bool) {
    let mut ticks = tokio::time::interval(Duration::from_millis(10));
    let wait = async {
        while !is_so() {
            ticks.tick().await;
        }
    };
    tokio::time::timeout(TIMEOUT, wait).await.unwrap();
}

fn copy(from: &Path, to: &Path) {
    fs::create_dir_all(to).unwrap();
    for entry in fs::read_dir(from).unwrap().map(Result::unwrap) {
        let (from, to) = (entry.path(), to.join(entry.file_name()));
        if from.is_dir() {
            copy(&from, &to);
        } else if !consensus::is_unread(from.to_str().unwrap().rsplit('/').next().unwrap()) {
            fs::copy(from, to).unwrap();
        }
    }
}

/// Returns the number of commands that a start would have after a crash at this moment.
async fn commands_after_a_crash(data: &Path) -> usize {
    let other = tempfile::tempdir().unwrap();
    copy(data, other.path());
    assert_eq!(fs::read(other.path().join("identity/key")).unwrap(), b"identity/key");
    let (server, machine) = start(other.path()).await;
    server.shutdown().await;
    machine.commands().len()
}

fn remove_from_log(data: &Path, prefix: &str) {
    let entries = fs::read_dir(data.join("raft")).unwrap().map(Result::unwrap);
    let mut matching = entries.filter(|it| it.file_name().to_str().unwrap().starts_with(prefix));
    fs::remove_file(matching.next().unwrap().path()).unwrap();
}

/// Moves a directory away, and puts another in its place.
fn exchange(data: &Path, other: &Path) {
    fs::rename(data, data.with_extension("moved")).unwrap();
    fs::rename(other, data).unwrap();
}

#[tokio::test]
async fn no_write_is_acknowledged_before_the_files_are_back() {
    type Loss = (&'static str, fn(&Path));
    let losses: [Loss; 11] = [
        ("all", |data| fs::remove_dir_all(data).unwrap()),
        ("moved", |data| fs::rename(data, data.with_extension("moved")).unwrap()),
        ("parent moved", |data| {
            let parent = data.parent().unwrap();
            fs::rename(parent, parent.with_extension("moved")).unwrap();
        }),
        ("older copy", |data| exchange(data, &data.with_extension("older"))),
        ("raft", |data| fs::remove_dir_all(data.join("raft")).unwrap()),
        ("segment", |data| remove_from_log(data, "log-")),
        ("checkpoint", |data| remove_from_log(data, "checkpoint-")),
        ("vote", |data| remove_from_log(data, "vote")),
        ("lock", |data| remove_from_log(data, "lock")),
        ("identity", |data| fs::remove_dir_all(data.join("identity")).unwrap()),
        ("key", |data| fs::remove_file(data.join("identity/key")).unwrap()),
    ];
    for (name, lose) in losses {
        let parent = tempfile::tempdir().unwrap();
        let data = data_dir(parent.path());
        let (server, _) = start(&data).await;
        write(&server, 5).await;
        copy(&data, &data.with_extension("older"));
        for _ in 0..2 {
            write(&server, 40).await;
            server.checkpoint().await.unwrap();
        }
        // The log before the older checkpoint is dropped in the background.
        until(|| !data.join("raft/log-0000000000000001").exists()).await;

        lose(&data);
        write(&server, 1).await;
        assert_eq!(commands_after_a_crash(&data).await, 86, "{name}");
        assert!(RealDisk::open(&data.join("raft")).unwrap().lock().is_err(), "{name}");
        assert!(data.join("token").exists(), "{name}");

        write(&server, 40).await;
        server.checkpoint().await.unwrap();
        server.shutdown().await;
        assert_eq!(commands_after_a_crash(&data).await, 126, "{name}");
    }
}

#[tokio::test]
async fn an_idle_or_stopping_server_writes_its_files_again() {
    let parent = tempfile::tempdir().unwrap();
    let data = data_dir(parent.path());
    let (server, _) = start(&data).await;
    write(&server, 3).await;
    fs::rename(&data, data.with_extension("first")).unwrap();
    tokio::time::timeout(TIMEOUT, server.files_rewritten()).await.unwrap();
    assert_eq!(commands_after_a_crash(&data).await, 3);
    fs::rename(&data, data.with_extension("second")).unwrap();
    server.shutdown().await;
    assert_eq!(commands_after_a_crash(&data).await, 3);
}

#[tokio::test]
async fn a_server_that_cannot_write_its_files_only_reads() {
    for is_in_use in [false, true] {
        let parent = tempfile::tempdir().unwrap();
        let data = data_dir(parent.path());
        let (server, _) = start(&data).await;
        write(&server, 3).await;
        let obstacle = data.with_extension("obstacle");
        if is_in_use { fs::create_dir(&obstacle) } else { fs::write(&obstacle, "") }.unwrap();
        let other_agent = fs::File::open(&obstacle).unwrap();
        other_agent.try_lock().unwrap();
        exchange(&data, &obstacle);

        let refused = server.propose(Bytes::from_static(b"unknown")).await;
        assert_eq!(refused.unwrap_err(), ProposeError::OutcomeUnknown);
        let cause = server.lost_files().unwrap();
        assert_eq!(cause.contains("another agent uses the directory"), is_in_use, "{cause}");
        assert!(server.require_space(Space::Short).is_err());
        server.read_barrier().await.unwrap();
        assert!(!data.join("raft").exists());

        fs::rename(&data, &obstacle).unwrap();
        until(|| server.space() == Space::Ample).await;
        assert_eq!(server.lost_files(), None);
        write(&server, 1).await;
        assert_eq!(commands_after_a_crash(&data).await, 5);
        server.shutdown().await;
    }
}

#[test]
fn a_disk_goes_on_with_the_copies() {
    let parent = tempfile::tempdir().unwrap();
    let data = data_dir(parent.path());
    let disk = open(&data);
    let [kept, unfinished] = ["a", "b.tmp"].map(|name| disk.create(name).unwrap());
    disk.create("removed").unwrap();
    disk.remove("removed").unwrap();
    kept.write_at(0, b"one").unwrap();
    unfinished.write_at(0, b"two").unwrap();

    fs::remove_dir_all(&data).unwrap();
    assert_eq!(disk.list().unwrap(), ["a"]);
    assert_eq!(disk.open("a").unwrap().len().unwrap(), 3);
    disk.rename("b.tmp", "b").unwrap();
    kept.write_at(3, b" more").unwrap();
    assert_eq!(fs::read(data.join("raft/a")).unwrap(), b"one more");
    assert_eq!(fs::read(data.join("raft/b")).unwrap(), b"two");
    assert_eq!(fs::read_dir(data.join("raft")).unwrap().count(), 2);
    assert!(!data.join("other").exists());
}

#[test]
fn small_files_may_be_replaced_and_some_removed() {
    let parent = tempfile::tempdir().unwrap();
    let data = data_dir(parent.path());
    let (disk, key) = (open(&data), data.join("identity/key"));
    fs::remove_file(data.join("token")).unwrap();
    fs::write(data.join("new"), "renewed").unwrap();
    fs::rename(data.join("new"), &key).unwrap();
    assert!(!disk.keep_files(Scope::WithSurroundings).unwrap());
    assert!(!data.join("token").exists());

    fs::remove_file(&key).unwrap();
    assert!(disk.keep_files(Scope::WithSurroundings).unwrap());
    assert_eq!(fs::read(&key).unwrap(), b"renewed");
}
