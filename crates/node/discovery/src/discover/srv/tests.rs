use std::time::Duration;

use hickory_proto::rr::Record;
use hickory_proto::rr::rdata::{A, SRV};
use tokio::net::TcpListener;

use super::*;

fn name(text: &str) -> Name {
    Name::from_ascii(text).unwrap()
}

/// Answers for `_serf._tcp.example.test`, and with truncation over UDP for `_long._tcp.example.test`.
fn respond(request: &[u8], is_tcp: bool) -> Vec<u8> {
    let query = Message::from_vec(request).unwrap();
    let mut response = Message::response(query.metadata.id, OpCode::Query);
    let asked = query.queries[0].name.clone();
    response.queries = query.queries;
    match &asked.to_ascii()[..] {
        "_long._tcp.example.test." if !is_tcp => response.metadata.truncation = true,
        "_serf._tcp.example.test." | "_long._tcp.example.test." => {
            for (priority, port, target) in
                [(2, 9301, "b.test."), (1, 7301, "a.test."), (0, 1, ".")]
            {
                let data = RData::SRV(SRV::new(priority, 0, port, name(target)));
                response.answers.push(Record::from_rdata(asked.clone(), 0, data));
            }
            let address = RData::A(A::new(10, 0, 0, 1));
            response.additionals.push(Record::from_rdata(name("A.test."), 0, address));
        }
        "_broken._tcp.test." => response.metadata.response_code = ResponseCode::ServFail,
        _ => response.metadata.response_code = ResponseCode::NXDomain,
    }
    response.to_vec().unwrap()
}

/// Starts a name server on a port that is free for UDP and TCP.
async fn name_server() -> SocketAddr {
    let (tcp, udp) = loop {
        let tcp = TcpListener::bind("127.0.0.1:0").await.unwrap();
        if let Ok(udp) = UdpSocket::bind(tcp.local_addr().unwrap()).await {
            break (tcp, udp);
        }
    };
    let address = udp.local_addr().unwrap();
    tokio::spawn(async move {
        let mut buffer = [0; 512];
        while let Ok((length, from)) = udp.recv_from(&mut buffer).await {
            udp.send_to(b"noise", from).await.unwrap();
            udp.send_to(&respond(&buffer[..length], false), from).await.unwrap();
        }
    });
    tokio::spawn(async move {
        while let Ok((mut stream, _)) = tcp.accept().await {
            let mut request = vec![0; stream.read_u16().await.unwrap().into()];
            stream.read_exact(&mut request).await.unwrap();
            let response = respond(&request, true);
            stream.write_u16(response.len().try_into().unwrap()).await.unwrap();
            stream.write_all(&response).await.unwrap();
        }
    });
    address
}

async fn found(name: &str, resolver: &ResolvConf) -> String {
    match look_up(name, resolver).await {
        Ok(found) => {
            Vec::from_iter(found.into_iter().map(|it| it.or_port(1).to_string())).join(" ")
        }
        Err(error) => error.to_string(),
    }
}

#[tokio::test]
async fn targets_are_found_with_their_ports() {
    let servers = vec![name_server().await];
    let resolver = ResolvConf { servers, ..ResolvConf::parse("search other test") };
    for (name, expected) in [
        ("_serf._tcp.example.test", "10.0.0.1:7301 b.test:9301"),
        ("_serf._tcp.example", "10.0.0.1:7301 b.test:9301"),
        ("_long._tcp.example.test", "10.0.0.1:7301 b.test:9301"),
        ("_serf._tcp.example.", "cannot look up _serf._tcp.example.: there are no SRV records"),
        ("_broken._tcp.test", "responded: Server Failure"),
    ] {
        let found = found(name, &resolver).await;
        assert!(found.ends_with(expected), "{found}");
    }
}

#[tokio::test]
async fn a_silent_server_is_named() {
    let silent = UdpSocket::bind("127.0.0.1:0").await.unwrap();
    let (server, timeout) = (silent.local_addr().unwrap(), Duration::from_millis(5));
    let resolver = ResolvConf { servers: vec![server], timeout, ..ResolvConf::parse("") };
    assert_eq!(
        found("a.b", &resolver).await,
        format!("cannot look up a.b: {server} did not respond")
    );
}

#[test]
fn resolv_conf_gives_servers_and_candidates() {
    let text = "# nameserver 192.0.2.9\nnameserver 192.0.2.1\nnameserver ::1 ; local\ndomain old\n\
                search svc.local. local\noptions edns0 ndots:5 timeout:99 attempts:0";
    let resolver = ResolvConf::parse(text);
    assert_eq!(resolver.servers, ["192.0.2.1:53", "[::1]:53"].map(|it| it.parse().unwrap()));
    assert_eq!((resolver.timeout.as_secs(), resolver.attempts), (30, 1));
    assert_eq!(resolver.candidates("a.b"), ["a.b.svc.local.", "a.b.local.", "a.b."].map(name));
    assert_eq!(ResolvConf::parse("search c").candidates("a.b"), ["a.b.", "a.b.c."].map(name));
}
