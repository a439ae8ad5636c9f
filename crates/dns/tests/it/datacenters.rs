//! Names in other datacenters.

use std::time::Duration;

use dns::Config;
use futures::future::join_all;

use crate::catalog::Catalog;
use crate::client::TestServer;

#[tokio::test]
async fn only_reads_that_may_leave_the_datacenter_have_a_deadline() {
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
