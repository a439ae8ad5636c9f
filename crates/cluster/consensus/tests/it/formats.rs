//! Files of a later release are rejected with their name, and left unchanged.

use std::sync::Arc;

use bytes::Bytes;
use consensus::sim::{ListMachine, Storage, Trace};
use consensus::{Config, Consensus, Disk, NoTransport, Peer, StartError};

async fn start(storage: &Storage) -> Result<Consensus, StartError> {
    Consensus::start(
        Config::default(),
        Arc::new(storage.attach()),
        Box::new(ListMachine::new()),
        Arc::new(NoTransport),
    )
    .await
}

async fn fill(storage: &Storage) {
    let consensus = start(storage).await.unwrap();
    let me =
        Peer { id: consensus.id(), address: String::from("10.0.0.1:1"), name: String::from("one") };
    consensus.bootstrap(vec![me]).await.unwrap();
    let mut leadership = consensus.leadership();
    leadership.wait_for(|now| now.is_leader).await.unwrap();
    consensus.propose(Bytes::from_static(b"x")).await.unwrap();
    consensus.checkpoint().await.unwrap();
    consensus.shutdown().await;
}

#[tokio::test(start_paused = true)]
async fn files_of_a_later_format_are_rejected() {
    let storage = Storage::new("disk", 1, Trace::begin());
    fill(&storage).await;
    let names = storage.attach().list().unwrap();
    assert!(names.len() >= 5, "{names:?}");
    // The reserve has no content, and so no format.
    for name in names.iter().filter(|name| *name != "reserve.tmp") {
        let later = storage.fork();
        // Format 1 becomes format 9.
        assert!(later.damage(name, 7, b'1' ^ b'9'));
        match start(&later).await {
            Err(error @ StartError::NewerFormat { .. }) => {
                let text = error.to_string();
                let expected = format!("disk/{name} has format 9, and this release knows format ");
                assert!(text.contains(&expected), "{text}");
                assert!(text.contains("start that release again"), "{text}");
            }
            other => panic!("{name}: {other:?}"),
        }
        assert_eq!(later.attach().list().unwrap(), names);
        // The release that wrote the directory can still use it.
        assert!(later.damage(name, 7, b'1' ^ b'9'));
        start(&later).await.unwrap().shutdown().await;
    }
}
