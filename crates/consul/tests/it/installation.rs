//! An installation as the guides for a current Consul describe it: three servers and a client with
//! services, in HCL, with TLS, ACLs and a gossip key.

use std::fs;
use std::net::Ipv4Addr;
use std::path::Path;

use testkit::Authority;

use crate::dns_client::{A, query_udp};
use crate::ports::free_ports;
use crate::process::Agent;

const TOKEN: &str = "11111111-2222-4333-8444-555555555555";

/// Returns a loopback address that no other test process uses.
fn address(host: u8) -> Ipv4Addr {
    let [.., high, low] = std::process::id().to_be_bytes();
    Ipv4Addr::new(127, high, low, 200 + host)
}

/// Installs the guide's files, and one more with the name, addresses and ports of this host.
fn start(dir: &Path, host: u8, authority: &Authority, ports: [u16; 6]) -> Agent {
    let (role, text) = match host {
        1..=3 => ("server", include_str!("installation/server.hcl")),
        _ => ("client", include_str!("installation/client.hcl")),
    };
    let [http, https, dns, rpc, lan, wan] = ports;
    let (own, second) = (address(host), address(host + 10));
    let servers = [1, 2, 3].map(|host| address(host).to_string());
    let local = format!(
        r#"node_name = "{role}-{host}"
           bind_addr = "{own}"
           advertise_addr_ipv4 = "{own}"
           client_addr = "{own} {second}"
           retry_join = {servers:?}
           ports {{ http = {http}, https = {https}, dns = {dns}, server = {rpc}, serf_lan = {lan}, serf_wan = {wan} }}"#
    );
    let pair = authority.sign(role, &[&format!("{role}.dc1.consul"), &second.to_string()]);
    let read = |path| fs::read_to_string(path).unwrap();
    for (name, text) in [
        ("consul.d/consul.hcl", include_str!("installation/consul.hcl")),
        ("consul.d/role.hcl", text),
        ("consul.d/host.hcl", &local),
        ("certs/consul-agent-ca.pem", &read(authority.ca_file())),
        ("certs/agent.pem", &read(pair.certificate)),
        ("certs/agent-key.pem", &read(pair.key)),
    ] {
        fs::create_dir_all(dir.join(name).parent().unwrap()).unwrap();
        fs::write(dir.join(name), text).unwrap();
    }
    let agent = Agent::spawn_configured(dir, own, [http, rpc, dns]);
    agent.wait_for_log("Gossip encrypt: true, RPC-TLS: true, TLS-Incoming: true");
    agent
}

#[test]
fn the_configuration_of_a_current_guide_starts_unchanged() {
    let (dir, authority) = (tempfile::tempdir().unwrap(), Authority::new());
    let ports @ [_, https, dns, ..] = free_ports::<6>();
    let [server, _second, _third, client] = [1_u8, 2, 3, 4]
        .map(|host| start(&dir.path().join(host.to_string()), host, &authority, ports));

    for (service, text) in [("web", r#""team":"shop""#), ("db", "lan_ipv4"), ("consul", "server-3")]
    {
        server.wait_for_body(&format!("/v1/health/service/{service}?passing&token={TOKEN}"), text);
    }
    assert_eq!(client.request("PUT", "/v1/kv/a", b"").status, 403);
    client.wait_for_log("are ignored: connect, ports.grpc_tls");
    for (host, name) in [(4, "web.service.consul"), (14, "db.service.example.internal")] {
        let response = query_udp((address(host), dns).into(), name, A, |it| it.rcode == 0);
        assert_eq!(response.records, [(A, address(4).octets().to_vec())]);
    }

    // HTTPS needs no client certificate, although calls between members do.
    let put = crate::process::program()
        .env_clear()
        .args(["kv", "put", "-token", TOKEN, "-ca-file"])
        .arg(authority.ca_file())
        .args([&format!("-http-addr=https://{}:{https}", address(14)), "a", "b"])
        .output()
        .unwrap();
    assert!(put.status.success(), "{put:?}");
}
