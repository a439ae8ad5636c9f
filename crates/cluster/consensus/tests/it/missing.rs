//! Tests of data directories with missing files, as after a clean-up or a partial or live backup.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use consensus::sim::{ListMachine, Storage, Trace};
use consensus::{Config, Consensus, Disk, NoTransport, Peer, Remedy, StartError};

const MANIFEST: &str = "manifest";

/// Bytes of a command, so that a few fill a segment.
const LENGTH: usize = 1000;

fn run<T>(life: impl Future<Output = T>) -> T {
    let runtime =
        tokio::runtime::Builder::new_current_thread().enable_time().start_paused(true).build();
    runtime.unwrap().block_on(life)
}

fn config() -> Config {
    Config {
        first_segment_bytes: 8 << 10,
        segment_bytes: 8 << 10,
        trailing_entries: 0,
        ..Config::default()
    }
}

fn peer(id: u64) -> Peer {
    Peer { id, address: format!("10.0.0.{id}:1"), name: format!("server-{id}") }
}

async fn start(storage: &Storage) -> Result<(Consensus, ListMachine), StartError> {
    let machine = ListMachine::new();
    let consensus = Consensus::start(
        config(),
        Arc::new(storage.attach()),
        Box::new(machine.clone()),
        Arc::new(NoTransport),
    )
    .await?;
    Ok((consensus, machine))
}

/// Starts a single server, and returns it once it leads.
async fn lead(storage: &Storage) -> (Consensus, ListMachine) {
    let (consensus, machine) = start(storage).await.unwrap();
    if !consensus.initialized().await {
        consensus.bootstrap(vec![peer(1)]).await.unwrap();
    }
    let mut leadership = consensus.leadership();
    leadership.wait_for(|now| now.is_leader).await.unwrap();
    (consensus, machine)
}

/// Writes commands, with a checkpoint after each `every`th.
async fn write(storage: &Storage, count: usize, every: usize) {
    let (consensus, _) = lead(storage).await;
    for number in 1..=count {
        let command = Bytes::from(vec![7; LENGTH]);
        consensus.propose(command).await.unwrap();
        if number % every == 0 {
            consensus.checkpoint().await.unwrap();
        }
    }
    consensus.shutdown().await;
}

/// Returns how many commands a server has after starting from this storage.
fn held(storage: &Storage) -> usize {
    run(async {
        let (consensus, machine) = lead(storage).await;
        consensus.read_barrier().await.unwrap();
        let held = machine.commands().len();
        consensus.shutdown().await;
        held
    })
}

/// Returns the file that a failed start reports as missing.
fn missing(storage: &Storage) -> String {
    let refused = run(async { start(storage).await.map(drop) });
    match refused {
        Err(error @ StartError::Missing { .. }) => {
            let text = error.to_string();
            assert!(text.contains("restore the backup with 'consul setup restore'"), "{text}");
            assert!(["empty", "join", "new member"].iter().all(|it| !text.contains(it)), "{text}");
            let StartError::Missing { file, .. } = error else { unreachable!() };
            assert!(text.contains(&format!("disk/{file} is missing")), "{text}");
            file
        }
        other => panic!("{other:?}"),
    }
}

fn storage() -> Storage {
    let storage = Storage::new("disk", 1, Trace::begin());
    storage.set_sync_delay_max(Duration::ZERO);
    storage
}

fn checkpoints(storage: &Storage) -> Vec<String> {
    let names = storage.attach().list().unwrap();
    let is_checkpoint = |name: &String| name.starts_with("checkpoint-");
    names.into_iter().filter(is_checkpoint).collect()
}

const NEVER: usize = usize::MAX;

#[test]
fn a_missing_segment_is_reported() {
    let whole = storage();
    run(write(&whole, 40, NEVER));
    let segments = whole.segments();
    assert!(segments.len() > 4, "{segments:?}");
    for name in &segments {
        let storage = whole.fork();
        assert!(storage.remove_file(name));
        let file = missing(&storage);
        assert!(file.starts_with(name), "{file} instead of {name}");
        // The failed start created no substitute, so putting the file back repairs the directory.
        storage.write(name, &whole.read(name).unwrap());
        assert_eq!(held(&storage), 40);
    }
    for kept in 0..segments.len() - 1 {
        let storage = whole.fork();
        for name in &segments[kept..] {
            storage.remove_file(name);
        }
        let first = if kept == 0 { segments.len() - 1 } else { kept };
        assert_eq!(missing(&storage), segments[first]);
    }
}

#[test]
fn an_empty_segment_is_damage() {
    let whole = storage();
    run(write(&whole, 40, NEVER));
    for name in whole.segments() {
        let storage = whole.fork();
        storage.write(&name, b"");
        match run(async { start(&storage).await.map(drop) }) {
            Err(StartError::Damaged { file, .. }) => assert_eq!(file, name),
            other => panic!("{name}: {other:?}"),
        }
    }
}

#[test]
fn a_missing_log_after_a_checkpoint_is_reported() {
    let whole = storage();
    run(write(&whole, 40, 15));
    let (segments, checkpoints) = (whole.segments(), checkpoints(&whole));
    assert_eq!(checkpoints.len(), 2);
    for has_manifest in [true, false] {
        let storage = whole.fork();
        if !has_manifest {
            storage.remove_file(MANIFEST);
        }
        for name in &segments {
            storage.remove_file(name);
        }
        let expected = if has_manifest { &segments[segments.len() - 1] } else { "log-*" };
        assert_eq!(missing(&storage), expected);
    }
    // One missing checkpoint is tolerated like a damaged one. Two are not, once the log before them is purged.
    for name in &checkpoints {
        let storage = whole.fork();
        storage.remove_file(name);
        assert_eq!(held(&storage), 40, "without {name}");
    }
    let storage = whole.fork();
    for name in &checkpoints {
        storage.remove_file(name);
    }
    let file = missing(&storage);
    assert!(file.contains("the checkpoint that replaced it"), "{file}");
}

#[test]
fn a_missing_identity_or_vote_is_reported() {
    let whole = storage();
    run(write(&whole, 40, 15));
    for name in ["identity", "vote"] {
        for others_are_there in [true, false] {
            let storage = whole.fork();
            storage.remove_file(name);
            if !others_are_there {
                // The remaining files still show that a log existed.
                for segment in storage.segments() {
                    storage.remove_file(&segment);
                }
                storage.remove_file(MANIFEST);
            }
            assert_eq!(missing(&storage), name);
        }
    }
    // The vote alone shows that a log existed, but not where it ended.
    let storage = whole.fork();
    for name in storage.attach().list().unwrap() {
        if name != "vote" && name != "identity" {
            storage.remove_file(&name);
        }
    }
    assert_eq!(missing(&storage), "log-*");
}

#[test]
fn the_remedy_depends_on_what_the_files_say_about_peers() {
    for (voters, lost, expected) in [
        (1, &["vote"][..], Remedy::Backup),
        (3, &["vote"], Remedy::Peers),
        (3, &["identity"], Remedy::Peers),
        // A new member's log may end where another server was alone.
        (1, &["identity"], Remedy::Either),
        (1, &["vote", "log-0000000000000001"], Remedy::Either),
        (3, &["vote", "log-0000000000000001"], Remedy::Either),
    ] {
        let error = run(async {
            let storage = Storage::new("disk", 1, Trace::begin());
            let (consensus, _) = start(&storage).await.unwrap();
            consensus.bootstrap((1..=voters).map(peer).collect()).await.unwrap();
            consensus.shutdown().await;
            lost.iter().for_each(|name| consensus::Disk::remove(&storage.attach(), name).unwrap());
            start(&storage).await.map(drop).unwrap_err()
        });
        let is_expected = matches!(error, StartError::Missing { remedy, .. } if remedy == expected);
        assert!(is_expected, "{voters} voters without {lost:?}: {error}");
    }
}

#[test]
fn an_outdated_vote_is_rejected() {
    let storage = storage();
    run(write(&storage, 3, NEVER));
    let vote = storage.read("vote").unwrap();
    run(write(&storage, 3, NEVER));
    storage.write("vote", &vote);
    let error = run(async { start(&storage).await.map(drop) }).unwrap_err();
    let text = error.to_string();
    assert!(text.contains("disk/vote") && text.contains("outdated copy"), "{text}");
    run(async {
        let disk = Arc::new(storage.attach());
        Consensus::recover(&config(), disk, vec![peer(1)]).await.unwrap();
    });
    assert_eq!(held(&storage), 6);
}

/// Imitates an earlier release, which creates and removes segments without updating the manifest.
fn earlier_release(storage: &Storage, count: usize, every: usize) {
    let manifest = storage.read(MANIFEST);
    run(write(storage, count, every));
    match manifest {
        Some(manifest) => storage.write(MANIFEST, &manifest),
        None => drop(storage.remove_file(MANIFEST)),
    }
}

#[test]
fn downgrades_and_upgrades_keep_the_directory_usable() {
    let storage = storage();
    earlier_release(&storage, 30, 12);
    assert_eq!(storage.read(MANIFEST), None);
    run(write(&storage, 30, 12));
    let first = storage.segments();
    // It drops all segments that the manifest has ever named.
    earlier_release(&storage, 60, 12);
    assert!(storage.segments().iter().all(|name| !first.contains(name)));
    assert_eq!(held(&storage.fork()), 120);
    // The next start corrects the manifest.
    assert_eq!(held(&storage), 120);
    let newest = storage.segments().pop().unwrap();
    assert!(storage.remove_newest_segment());
    assert_eq!(missing(&storage), newest);
}

#[test]
fn without_a_manifest_a_checkpoint_reveals_missing_segments() {
    let whole = storage();
    run(write(&whole, 30, 28));
    let through = whole.segments();
    let cut = || {
        let storage = whole.fork();
        storage.remove_file(MANIFEST);
        for name in &through[2..] {
            storage.remove_file(name);
        }
        storage
    };
    assert_eq!(missing(&cut()), through[2]);
    // A server with peers may have received the checkpoint from its leader, so it contacts the leader before it votes again.
    run(async {
        let disk = Arc::new(whole.attach());
        let voters = vec![peer(1), peer(2)];
        Consensus::recover(&config(), disk, voters).await.unwrap();
    });
    let storage = cut();
    storage.remove_file("recovered");
    run(async {
        let (consensus, machine) = start(&storage).await.unwrap();
        assert!(consensus.status().tail_lost);
        assert_eq!(machine.commands().len(), 28);
        consensus.shutdown().await;
        let (consensus, _) = start(&storage).await.unwrap();
        assert!(consensus.status().tail_lost, "until a leader has answered");
        consensus.shutdown().await;
    });
}

#[test]
fn recovery_accepts_missing_segments() {
    let whole = storage();
    run(write(&whole, 40, 15));
    let segments = whole.segments();
    for lost in [&segments[segments.len() - 1..], &segments[..]] {
        let storage = whole.fork();
        for name in lost {
            storage.remove_file(name);
        }
        missing(&storage);
        run(async {
            let disk = Arc::new(storage.attach());
            Consensus::recover(&config(), disk, vec![peer(1)]).await.unwrap();
        });
        let left = held(&storage);
        assert!((30..40).contains(&left), "{left}");
        run(write(&storage, 20, 15));
        assert_eq!(held(&storage), left + 20);
    }
}

#[test]
fn a_damaged_manifest_is_ignored() {
    let whole = storage();
    run(write(&whole, 40, NEVER));
    let good = whole.read(MANIFEST).unwrap();
    for at in 0..good.len() {
        let storage = whole.fork();
        if at % 2 == 0 {
            // The eighth byte is the format version.
            storage.damage(MANIFEST, at, 0x80);
        } else {
            storage.truncate(MANIFEST, at);
        }
        assert_eq!(held(&storage), 40, "byte {at}");
        assert_eq!(storage.read(MANIFEST).unwrap(), good);
    }
}
