//! Members on loopback, of which some have one identity.

use std::future::ready;
use std::sync::Arc;

use gossip::{Config, Sockets};

use super::*;

const DEADLINE: Duration = Duration::from_secs(60);

async fn start(name: &str, tag: (&str, &str), head_start: Duration) -> Gossip {
    let sockets = Sockets::bind(([127, 0, 0, 1], 0).into()).await.unwrap();
    let config = Config {
        tags: BTreeMap::from([(tag.0.to_owned(), tag.1.to_owned())]),
        identity_tag: Some(NODE_ID_TAG),
        head_start,
        ..Config::new(name, sockets.local_addr(), "lan")
    };
    Gossip::start(config, Arc::new(sockets)).await.unwrap()
}

fn observer() -> Observer {
    Observer::new(&Config::new("", ([127, 0, 0, 1], 0).into(), "lan"))
}

#[tokio::test]
async fn a_start_finds_a_running_original_but_not_a_stopped_one() {
    let peer = start("peer", (NODE_ID_TAG, "other"), Duration::ZERO).await;
    let original = start("web", (NODE_ID_TAG, "one"), Duration::ZERO).await;
    let Member { address, tags, .. } = original.local();
    let peers = vec![peer.local().address];
    assert_eq!(original.join(&peers, false).await.reached, 1);
    let find = async |name: &str, address, known, targets| {
        let own = Identity { name: name.to_owned(), address, tags: tags.clone() };
        let twin = search::find_twin(&own, &mut observer(), known, ready(targets)).await;
        twin.map(|member| member.address)
    };
    let elsewhere = SocketAddr::from(([127, 0, 0, 2], 1));
    for (name, known, targets) in [
        ("web", peers.clone(), Vec::new()),
        ("renamed", peers.clone(), Vec::new()),
        ("web", vec![address], Vec::new()),
        ("web", Vec::new(), peers.clone()),
    ] {
        assert_eq!(find(name, elsewhere, known, targets).await, Some(address), "{name}");
    }
    assert_eq!(find("web", address, peers.clone(), Vec::new()).await, None);
    assert_eq!(peer.members_count(), 2);

    original.shutdown().await;
    assert_eq!(find("web", elsewhere, peers, Vec::new()).await, None);
}

#[tokio::test]
async fn of_two_that_meet_later_the_junior_yields() {
    for (name, tag) in [
        ("web", NODE_ID_TAG),
        ("renamed", NODE_ID_TAG),
        ("renamed", server::RAFT_ID_TAG),
        ("web", revocation::TAG),
    ] {
        let peer = start("peer", (NODE_ID_TAG, "other"), Duration::ZERO).await;
        let original = start("web", (tag, "one"), DEADLINE).await;
        let copy = start(name, (tag, "one"), Duration::ZERO).await;
        for member in [&original, &copy] {
            member.join(&[peer.local().address], false).await;
        }
        tokio::select! {
            biased;
            _ = senior_twin(&original, observer(), DEADLINE) => panic!("the original yields: {name}, {tag}"),
            twin = senior_twin(&copy, observer(), Duration::ZERO) => {
                assert_eq!(twin.address, original.local().address);
            }
            () = tokio::time::sleep(DEADLINE) => panic!("the copy stays: {name}, {tag}"),
        }
    }
}
