//! Notifications to the service manager (`sd_notify`).

use std::os::linux::net::SocketAddrExt as _;
use std::os::unix::net::{SocketAddr, UnixDatagram};

use rustix::process::Signal;
use rustix::time::{ClockId, clock_gettime};

use crate::process::{Agent, TIMEOUT};

/// Returns the next message, except for watchdog pings and timeout extensions.
fn next(socket: &UnixDatagram) -> String {
    loop {
        let message = any(socket);
        if message != "WATCHDOG=1" && !message.starts_with("EXTEND_TIMEOUT_USEC=") {
            return message;
        }
    }
}

fn any(socket: &UnixDatagram) -> String {
    let mut buffer = [0; 4096];
    let length = socket.recv(&mut buffer).unwrap();
    String::from_utf8(buffer[..length].to_vec()).unwrap()
}

#[test]
fn notifies_the_service_manager() {
    let dir = tempfile::tempdir().unwrap();
    let place = dir.path().join("notify").display().to_string();
    let abstract_name = format!("consul-test-{}", std::process::id());
    for (place, address) in [
        (place.clone(), SocketAddr::from_pathname(&place).unwrap()),
        (format!("@{abstract_name}"), SocketAddr::from_abstract_name(&abstract_name).unwrap()),
    ] {
        let socket = UnixDatagram::bind_addr(&address).unwrap();
        socket.set_read_timeout(Some(TIMEOUT)).unwrap();
        let variables = [("NOTIFY_SOCKET", &*place), ("WATCHDOG_USEC", "20000")];
        let agent = Agent::start_with_env(dir.path(), &variables);
        let ready = "READY=1\nSTATUS=Serving one in dc1";
        assert_eq!(next(&socket), ready);

        let before = clock_gettime(ClockId::Monotonic).tv_sec;
        agent.signal(Signal::HUP);
        let reloading = next(&socket);
        let at = reloading
            .strip_prefix("RELOADING=1\nMONOTONIC_USEC=")
            .and_then(|rest| rest.lines().next()?.parse::<i64>().ok());
        assert!(at.unwrap() / 1_000_000 >= before, "{reloading}");
        assert_eq!(next(&socket), ready);

        // Watchdog pings continue.
        while any(&socket) != "WATCHDOG=1" {}
        agent.signal(Signal::TERM);
        assert_eq!(next(&socket), "STOPPING=1\nSTATUS=Stopping");
        agent.wait_for_exit();
    }
}

#[test]
fn an_outage_and_its_end_are_reported() {
    let dirs = [(); 2].map(|()| tempfile::tempdir().unwrap());
    let place = dirs[0].path().join("notify");
    let socket = UnixDatagram::bind(&place).unwrap();
    socket.set_read_timeout(Some(TIMEOUT)).unwrap();
    let client =
        Agent::start_lone_client(dirs[0].path(), &[("NOTIFY_SOCKET", place.to_str().unwrap())]);
    assert!(next(&socket).starts_with("READY=1"));
    assert_eq!(next(&socket), "STATUS=Serving client in dc1; no known server");
    let metrics = "/v1/agent/metrics?format=prometheus";
    client.wait_for_body(metrics, "\nconsul_client_known_servers 0");

    let server = Agent::start(dirs[1].path());
    let port = &server.request("GET", "/v1/agent/self", b"").json()["Config"]["Ports"]["SerfLan"];
    client.request_ok("PUT", &format!("/v1/agent/join/127.0.0.1:{port}"), b"");
    assert_eq!(next(&socket), "STATUS=Serving client in dc1");
    client.wait_for_body(metrics, "\nconsul_client_known_servers 1");
    client.wait_for_log("s with no known server");
}
