//! Named ports.

use std::sync::Arc;

use dns::Config;
use model::{Endpoint, Service, ServiceAddress, ServicePort};

use crate::catalog::Catalog;
use crate::client::TestServer;

#[tokio::test]
async fn a_name_selects_the_instances_with_its_port() {
    let catalog = Catalog::default();
    catalog.node("a", "10.0.0.1").node("b", "10.0.0.2").service("b", "web", "", 80);
    let mut service = Service { name: "web".into(), ..Service::default() };
    let port = |name: &str, port, is_default| ServicePort { name: name.into(), port, is_default };
    service.set_ports(vec![port("http", 8080, true), port("Admin", 9090, false)]);
    let wan = ServiceAddress { address: "198.51.100.7".into(), port: 443 };
    service.set_tagged_addresses([("wan".into(), wan)].into());
    let node = Arc::clone(&catalog.state().nodes[0]);
    catalog.state().instances.push((Endpoint::new(node, Arc::new(service), true), "passing"));
    let server =
        TestServer::new(&catalog, Config { translate_wan_addrs: true, ..Config::default() });
    for (question, expected) in [
        ("web.service.consul SRV", "SRV 1 1 8080 a.node.dc1.consul."),
        ("web.service.admin.port.consul SRV", "SRV 1 1 9090 a.node.dc1.consul."),
        ("web.service.http.port.consul SRV", "SRV 1 1 8080 a.node.dc1.consul."),
        ("web.service.admin.port.consul A", "A 10.0.0.1"),
        ("web.service.admin.port.dc2.consul SRV", "SRV 1 1 9090 c6336407.addr.dc2.consul."),
        ("web.service.http.port.dc2.consul SRV", "SRV 1 1 443 c6336407.addr.dc2.consul."),
        ("web.service.other.port.consul SRV", "nxdomain"),
        ("admin.port.consul A", "noerror"),
    ] {
        let answer = server.ask(question).await;
        assert!(answer.contains(expected), "{question}: {answer}");
        assert_eq!(answer.contains("10.0.0.2"), !question.contains(".port."), "{answer}");
    }
    server.stop().await;
}
