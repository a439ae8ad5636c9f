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
        let own =
            Identity { name: name.to_owned(), address, tags: tags.clone(), server_name: None };
        match search::find_twin(&own, &mut observer(), known, ready(targets)).await {
            Found::Twin(member) => Some(member.address),
            Found::Nothing => None,
            Found::Silent(address) => panic!("{address} is silent"),
        }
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
            _ = senior_twin(&original, observer(), DEADLINE, None) => panic!("the original yields: {name}, {tag}"),
            twin = tokio::time::timeout(DEADLINE, senior_twin(&copy, observer(), Duration::ZERO, None)) => {
                assert_eq!(twin.expect("the copy yields").address, original.local().address);
            }
        }
    }
}

#[tokio::test]
async fn an_original_that_only_others_reach_is_not_taken_for_gone() {
    let peer = start("peer", (NODE_ID_TAG, "other"), Duration::ZERO).await;
    // It advertises a port that accepts connections and never responds, as behind a firewall.
    let firewall = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let hidden = firewall.local_addr().unwrap();
    let tags = BTreeMap::from([(NODE_ID_TAG.to_owned(), "one".to_owned())]);
    let config = Config { tags: tags.clone(), ..Config::new("s1", hidden, "lan") };
    let sockets = Sockets::bind(([127, 0, 0, 1], 0).into()).await.unwrap();
    let original = Gossip::start(config, Arc::new(sockets)).await.unwrap();
    let peers = vec![peer.local().address];
    assert_eq!(original.join(&peers, false).await.reached, 1);

    let address = SocketAddr::from(([127, 0, 0, 2], 1));
    let own = Identity { name: "s1".to_owned(), address, tags, server_name: None };
    let found = search::find_twin(&own, &mut observer(), peers, ready(Vec::new())).await;
    std::assert_matches!(found, Found::Silent(silent) if silent == hidden);
}

#[tokio::test]
async fn a_server_believes_no_twin_without_a_servers_certificate() {
    let authority = testkit::Authority::new();
    let files = authority.sign("server", &["server.dc1.consul"]);
    let tls = Tls::load(tls::Config {
        ca_file: Some(authority.ca_file()),
        cert_file: Some(files.certificate),
        key_file: Some(files.key),
        verify_server_hostname: true,
        ..tls::Config::default()
    });
    let dialer = rpc::Dialer {
        tls: Some(tls.unwrap()),
        datacenter: "dc1".to_owned(),
        timeout: RESPONSE_TIMEOUT,
        source: None,
    };
    let forger = start("s1", (NODE_ID_TAG, "one"), DEADLINE).await.local();
    let address = SocketAddr::from(([127, 0, 0, 2], 1));
    let server_name = ServerNameCheck::of_stranger(&dialer);
    let own = Identity { name: "s1".to_owned(), address, tags: forger.tags.clone(), server_name };
    let found =
        search::find_twin(&own, &mut observer(), vec![forger.address], ready(Vec::new())).await;
    std::assert_matches!(found, Found::Nothing);
}
