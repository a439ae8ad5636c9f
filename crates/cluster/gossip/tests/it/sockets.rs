//! Real sockets on loopback.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use gossip::{Config, Event, Gossip, Sockets, Status, Timing};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::time::timeout;

async fn start(name: &str, seed: u64) -> (Gossip, SocketAddr) {
    let any = SocketAddr::from(([127, 0, 0, 1], 0));
    let sockets = Sockets::bind(any).await.unwrap();
    let address = sockets.local_addr();
    let config = Config { timing: Timing::local(), seed, ..Config::new(name, any, "lan:dc1") };
    let gossip = Gossip::start(config, Arc::new(sockets)).await.unwrap();
    (gossip, address)
}

#[tokio::test]
async fn three_on_loopback_join_notice_a_crash_and_leave() {
    let (one, address) = start("one", 1).await;
    let (two, _) = start("two", 2).await;
    let (three, _) = start("three", 3).await;
    let mut events = one.subscribe();
    for member in [&two, &three] {
        let joined = member.join(&[address], false).await;
        assert_eq!(joined.reached, 1, "{joined:?}");
        assert!(one.member(&member.local().name).is_some(), "both sides know of a join at once");
    }
    // A crash, as far as the others can see.
    two.shutdown().await;
    three.leave().await;
    three.shutdown().await;
    let mut crashed = false;
    let mut left = false;
    let failure_event = async {
        while !(crashed && left) {
            match events.next().await {
                Some(Event::Failed(member)) => crashed |= member.name == "two",
                Some(Event::Left(member)) => left |= member.name == "three",
                Some(_) => {}
                None => panic!("the events ended"),
            }
        }
    };
    timeout(Duration::from_secs(30), failure_event).await.unwrap();
    assert_eq!(one.member("two").unwrap().status, Status::Failed);
    assert_eq!(one.member("three").unwrap().status, Status::Left);
    let refused = one.join(&[two.local().address], false).await;
    assert_eq!(refused.reached, 0);
    one.shutdown().await;
}

/// Longer than any step here takes, shorter than the idle timeout of a connection.
const SOON: Duration = Duration::from_secs(4);

#[tokio::test]
async fn idle_connections_do_not_block_others() {
    let (one, address) = start("one", 1).await;
    let (two, _) = start("two", 2).await;
    let mut silent = Vec::new();
    for _ in 0..200 {
        silent.push(TcpStream::connect(address).await.unwrap());
    }
    let joined = two.join(&[address], false).await;
    assert_eq!(joined.reached, 1, "{joined:?}");
    drop(silent);
    two.shutdown().await;
    one.shutdown().await;
}

#[tokio::test]
async fn unfinished_requests_share_a_memory_budget() {
    let (one, address) = start("one", 1).await;
    let mut streams = Vec::new();
    for _ in 0..5 {
        let mut stream = TcpStream::connect(address).await.unwrap();
        // The header of an encrypted request of 15 MiB.
        stream.write_all(&[10, 0, 0xf0, 0, 0]).await.unwrap();
        let part = vec![0; 9 << 20];
        stream.write_all(&part).await.unwrap();
        streams.push(stream);
    }
    // The oldest connection was evicted.
    let gone = timeout(SOON, streams[0].read_u8()).await.unwrap();
    assert!(gone.is_err());
    let (two, _) = start("two", 2).await;
    assert_eq!(two.join(&[address], false).await.reached, 1);
    two.shutdown().await;
    one.shutdown().await;
}

#[tokio::test]
async fn a_wildcard_exchanges_datagrams_with_both_families() {
    use gossip::{Incoming, Network as _, PoolKind};
    use platform::sockets::Families;

    let any = SocketAddr::from(([0, 0, 0, 0], 0));
    let sockets = Sockets::bind_for(PoolKind::Lan, any, Families::Both).unwrap();
    for peer in ["127.0.0.1:0", "[::1]:0"] {
        let Ok(peer) = tokio::net::UdpSocket::bind(peer).await else {
            println!("skipped: {peer} can't be had here");
            continue;
        };
        let address = peer.local_addr().unwrap();
        peer.send_to(b"ping", (address.ip(), sockets.local_addr().port())).await.unwrap();
        let Incoming::Datagram { from, bytes } = sockets.receive().await else {
            panic!("not a datagram");
        };
        assert_eq!(from, address);
        sockets.send(from, bytes);
        let echo = timeout(Duration::from_secs(30), peer.recv(&mut [0; 8])).await;
        assert_eq!(echo.unwrap().unwrap(), 4);
    }
}
