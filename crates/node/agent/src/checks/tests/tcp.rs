use tokio::net::TcpListener;

use super::*;

fn tcp(address: &str, timeout: Duration) -> CheckKind {
    CheckKind::Tcp { address: address.to_owned(), tls: None, timing: timing(timeout) }
}

#[tokio::test]
async fn successful_and_failed_connections() {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    let (closed, _held) = closed_port();
    let port = address.port();
    let cases = [
        (format!("127.0.0.1:{port}"), None),
        // The name has addresses of both families, one of which refuses the connection.
        (format!("localhost:{port}"), None),
        (format!(":{port}"), None),
        (closed.to_string(), Some("connection refused")),
        (format!("[::1]:{}", closed.port()), Some("")),
        ("127.0.0.1".to_owned(), Some("missing port in address 127.0.0.1")),
        ("127.0.0.1:http".to_owned(), Some("not a port number in address 127.0.0.1:http")),
        ("::1:80".to_owned(), Some("too many colons in address ::1:80")),
        ("no.such.name.invalid:80".to_owned(), Some("")),
        ("a b\0c:80".to_owned(), Some("")),
        (format!("{}:80", "x".repeat(100_000)), Some("")),
    ];
    for (address, error) in cases {
        let result = run_check(&tcp(&address, Duration::ZERO), &Config::default()).await;
        let output = String::from_utf8(result.output).unwrap();
        match error {
            None => {
                assert_eq!(output, format!("TCP connect {address}: Success"));
                assert_eq!(result.status, Status::Passing);
            }
            Some(error) => {
                assert!(output.starts_with("dial tcp ") && output.ends_with(error), "{output}");
                assert_eq!(result.status, Status::Critical);
            }
        }
    }
}

#[tokio::test]
async fn the_other_family_is_tried_too() {
    fn both(_: &str, port: u16) -> std::io::Result<Vec<SocketAddr>> {
        // The first address is unassigned: connections to it fail at once or time out.
        let addresses: [std::net::IpAddr; 2] =
            ["100::1", "127.0.0.1"].map(|address| address.parse().unwrap());
        Ok(addresses.map(|address| (address, port).into()).to_vec())
    }
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let port = listener.local_addr().unwrap().port();
    let config = config_with_resolver(both);
    let result = run_check(&tcp(&format!("both:{port}"), Duration::ZERO), &config).await;
    assert_eq!(result.status, Status::Passing, "{result:?}");
}

#[tokio::test]
async fn slow_name_lookup_times_out() {
    fn slow(_: &str, _: u16) -> std::io::Result<Vec<SocketAddr>> {
        std::thread::park_timeout(Duration::from_secs(2));
        Ok(Vec::new())
    }
    let config = config_with_resolver(slow);
    let result = run_check(&tcp("slow:80", Duration::from_millis(100)), &config).await;
    assert_eq!(result.output, b"dial tcp slow:80: no connection within 100ms");
    assert_eq!(result.status, Status::Critical);
}
