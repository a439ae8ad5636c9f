//! Names in other datacenters.

use std::sync::Arc;
use std::time::Duration;

use dns::Config;
use futures::future::join_all;
use model::{Endpoint, Service, ServiceAddress, Weights};

use crate::catalog::Catalog;
use crate::client::TestServer;

#[tokio::test(start_paused = true)]
async fn only_reads_that_may_leave_the_datacenter_have_a_deadline() {
    // The paused clock jumps to the next timer while a datagram is in flight. This one keeps the jumps small.
    tokio::spawn(async {
        let mut ticks = tokio::time::interval(Duration::from_millis(1));
        loop {
            ticks.tick().await;
        }
    });
    let catalog = Catalog::default();
    catalog.node("n", "10.0.0.1").service("n", "web", "", 80).query("far", "web", "0s", "dc2");
    // Each name takes two reads, because the first result is too stale. They share the deadline.
    catalog.state().latency = Duration::from_millis(850);
    catalog.state().last_contact = Duration::from_secs(2);
    let config = Config { max_stale: Duration::from_secs(1), ..Config::default() };
    let server = TestServer::new(&catalog, config);
    let cases = [
        ("web.service.dc2.consul A", "servfail"),
        ("n.node.dc2.consul A", "servfail"),
        ("far.query.consul A", "servfail"),
        ("web.service.dc1.consul A", "noerror"),
        ("web.service.consul A", "noerror"),
    ];
    let answers = join_all(cases.map(|(question, _)| server.ask(question))).await;
    for ((question, code), answer) in cases.iter().zip(answers) {
        assert!(answer.starts_with(code), "{question}: {answer}");
    }
    server.stop().await;
}

#[tokio::test]
async fn services_have_their_weight_and_wan_address() {
    let catalog = Catalog::default();
    let node = Arc::clone(&catalog.node("n", "10.0.0.1").state().nodes[0]);
    let mut service = Service { name: "web".into(), port: 80, ..Service::default() };
    let wan = ServiceAddress { address: "198.51.100.7".into(), port: 443 };
    service.set_weights(Weights { passing: 10, warning: 3 });
    service.set_tagged_addresses([("wan".into(), wan)].into());
    catalog.state().instances.push((Endpoint::new(node, Arc::new(service), true), "passing"));
    let server =
        TestServer::new(&catalog, Config { translate_wan_addrs: true, ..Config::default() });
    for (question, record) in [
        ("web.service.consul SRV", "SRV 1 10 80 n.node.dc1.consul."),
        ("web.service.dc2.consul SRV", "SRV 1 10 443 c6336407.addr.dc2.consul."),
        ("web.service.dc2.consul A", "A 198.51.100.7"),
    ] {
        let answer = server.ask(question).await;
        assert!(answer.contains(record), "{question}: {answer}");
    }
    server.stop().await;
}
