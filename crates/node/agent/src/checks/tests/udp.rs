use tokio::net::UdpSocket;

use super::*;

async fn probe(address: SocketAddr, timeout: Duration) -> ProbeResult {
    let kind = CheckKind::Udp { address: address.to_string(), timing: timing(timeout) };
    run_check(&kind, &Config::default()).await
}

#[tokio::test]
async fn only_a_refused_port_is_critical() {
    let socket = UdpSocket::bind("127.0.0.1:0").await.unwrap();
    let address = socket.local_addr().unwrap();
    let success = ProbeResult::passing(format!("UDP connect {address}: Success"));
    let respond = async {
        let (_, peer) = socket.recv_from(&mut [0]).await.unwrap();
        socket.send_to(b"hello", peer).await.unwrap();
    };
    assert_eq!(tokio::join!(probe(address, 2 * DEADLINE), respond).0, success);
    assert_eq!(probe(address, Duration::from_millis(50)).await, success);

    // A connected socket keeps its port, and refuses all other senders.
    socket.connect(address).await.unwrap();
    let refused = ProbeResult::critical(format!("dial udp {address}: connection refused"));
    assert_eq!(probe(address, DEADLINE).await, refused);
}
