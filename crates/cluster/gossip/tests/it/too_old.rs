//! Agents of releases before 0.4.0 are refused and named. Recordings of released agents play their part.

use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use gossip::sim::Net;
use gossip::{Config, Gossip, Incoming, Keyring, Network, Sockets};
use testkit::Log;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tokio::time::sleep;

use crate::pool::simulate;

const OWN: SocketAddr = SocketAddr::new(IpAddr::V4(Ipv4Addr::LOCALHOST), 8301);
const OTHER: SocketAddr = SocketAddr::new(IpAddr::V4(Ipv4Addr::new(127, 0, 0, 2)), 8301);
const SECOND: Duration = Duration::from_secs(1);

const REFUSAL: &str = "agent 'web2' at 127.0.0.2:8301 runs release 0.3.2 or older, which can't \
                       gossip with this release; upgrade it to 0.5.0 first";

/// The request for a record, to which the recorded agents have answered.
const QUESTION: &[u8] = b"g\x01\x00\x03lan\xf1R\x88\xaa\x08\x00\x00";

fn recorded(name: &str) -> Bytes {
    let mut lines = include_str!("too_old.txt").lines();
    let hex = lines.find_map(|it| it.strip_prefix(name)).unwrap().trim();
    (0..hex.len()).step_by(2).map(|at| u8::from_str_radix(&hex[at..at + 2], 16).unwrap()).collect()
}

fn keyring() -> Keyring {
    Keyring::in_memory(vec![(0..16).collect()]).unwrap()
}

/// Starts a member, and returns it with the network of the other agent.
async fn start(keyring: Option<Keyring>, other: SocketAddr) -> (Gossip, Arc<dyn Network>) {
    let (net, config) = (Net::new(0), Config { keyring, ..Config::new("web1", OWN, "lan") });
    (Gossip::start(config, net.endpoint(OWN)).await.unwrap(), net.endpoint(other))
}

async fn datagram(network: &dyn Network) -> Bytes {
    let Incoming::Datagram { bytes, .. } = network.receive().await else { panic!("a request") };
    bytes
}

#[tokio::test]
async fn a_join_is_refused_and_only_an_agent_without_serf_is_named() {
    // The recording, the label and encryption here; the refusals, foreign and unreadable packets.
    for (name, label, is_sealed, expected) in [
        ("0.0.0.plain.join", "lan", false, (1, 0, 0)),
        ("0.3.2.plain.join", "lan", false, (1, 0, 0)),
        ("0.3.2.sealed.join", "lan", true, (1, 0, 0)),
        ("0.4.0.plain.join", "lan", false, (0, 0, 0)),
        ("0.5.0.plain.join", "lan", false, (0, 0, 0)),
        ("0.5.0.sealed.join", "lan", true, (0, 0, 0)),
        ("0.3.2.plain.join", "wan", false, (0, 1, 0)),
        ("0.3.2.plain.join", "lan", true, (0, 0, 1)),
        ("0.3.2.sealed.join", "lan", false, (0, 0, 1)),
    ] {
        let log = Log::begin("gossip");
        let sockets = Sockets::bind(SocketAddr::new(OWN.ip(), 0)).await.unwrap();
        let address = sockets.local_addr();
        let config =
            Config { keyring: is_sealed.then(keyring), ..Config::new("web1", address, label) };
        let member = Gossip::start(config, Arc::new(sockets)).await.unwrap();
        let mut stream = TcpStream::connect(address).await.unwrap();
        stream.write_all(&recorded(name)).await.unwrap();
        assert_eq!(stream.read(&mut [0]).await.unwrap(), 0, "{name}");
        member.shutdown().await;
        let stats = member.stats();
        let seen = (log.count(REFUSAL), stats.foreign_packets, stats.unreadable_packets);
        assert_eq!((seen, stats.members), (expected, 1), "{name}, {label}, {is_sealed}");
    }
}

#[test]
fn the_sender_of_a_ping_is_asked_and_named_once_a_minute() {
    for (answer, from, refusals) in [
        ("0.0.0.plain.answer", OTHER, 2),
        ("0.3.2.plain.answer", OTHER, 2),
        ("0.4.0.plain.answer", OTHER, 0),
        ("0.5.0.plain.answer", OTHER, 0),
        // A record that another agent passes on may be outdated.
        ("0.3.2.plain.answer", SocketAddr::new(OTHER.ip(), 1), 0),
    ] {
        simulate(async {
            let log = Log::begin("gossip");
            let (member, other) = start(None, from).await;
            for _ in 0..90 {
                other.send(OWN, recorded("0.3.2.plain.ping"));
                assert_eq!(datagram(&*other).await, QUESTION);
                other.send(OWN, recorded(answer));
                sleep(SECOND).await;
            }
            assert_eq!((log.count(REFUSAL), member.members_count()), (refusals, 1), "{answer}");
        });
    }
}

#[test]
fn the_question_is_encrypted_in_a_pool_with_keys() {
    simulate(async {
        let (_member, other) = start(Some(keyring()), OTHER).await;
        let ping = recorded("0.3.2.sealed.ping");
        other.send(OWN, ping.clone());
        let question = datagram(&*other).await;
        let (header, sealed) = question.split_at(7);
        assert!(ping.starts_with(header) && question.len() < ping.len());
        assert_eq!(keyring().open(header, sealed).unwrap(), [8, 0, 0]);
    });
}

#[test]
fn the_error_of_a_join_names_an_agent_that_is_too_old() {
    for (answer, to, expected) in [
        (Some("0.3.2.plain.answer"), OTHER, REFUSAL),
        // It has several addresses.
        (Some("0.3.2.plain.answer"), SocketAddr::new(OTHER.ip(), 1), REFUSAL),
        (Some("0.5.0.plain.answer"), OTHER, "connection reset"),
        (None, OTHER, "connection reset"),
    ] {
        simulate(async {
            let log = Log::begin("gossip");
            let (member, other) = start(None, to).await;
            let agent = async {
                // It closes a connection that it can't read.
                drop(other.receive().await);
                assert_eq!(datagram(&*other).await, QUESTION);
                answer.into_iter().for_each(|it| other.send(OWN, recorded(it)));
            };
            let addresses = [to];
            let (report, ()) = tokio::join!(member.join(&addresses, false), agent);
            assert_eq!(report.failures, [(to, expected.to_owned())], "{answer:?}");
            assert_eq!(log.count(REFUSAL), usize::from(expected == REFUSAL));
        });
    }
}
