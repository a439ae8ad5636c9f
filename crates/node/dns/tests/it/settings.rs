//! Settings of later releases: a second domain, SOA times, TTLs by prefix, limits and reloads.

use std::time::Duration;

use dns::{Config, Listener, SoaTimes};
use locks::watch;
use model::Text;

use crate::catalog::Catalog;
use crate::client::{TestServer, check};

#[tokio::test]
async fn answers_stay_in_the_domain_of_the_question() {
    let catalog = Catalog::default();
    catalog.node("n", "10.0.0.1").service("n", "web", "", 80);
    let ttls = [("*", 1), ("w*", 2), ("we*", 3), ("webs*", 4)];
    let config = Config {
        alt_domain: Some("alt.consul.".to_owned()),
        soa: SoaTimes { refresh: 1, retry: 2, expire: 3, min_ttl: 4 },
        service_ttl: ttls.map(|(name, ttl)| (name.to_owned(), Duration::from_secs(ttl))).into(),
        ..Config::default()
    };
    let server = TestServer::new(&catalog, config);
    for domain in ["consul", "alt.consul"] {
        let transcript = format!(
            "? web.service.{domain} SRV
             noerror qr aa rd
             web.service.{domain}. 3 SRV 1 1 80 n.node.dc1.{domain}.
             additional n.node.dc1.{domain}. 3 A 10.0.0.1

             ? db.service.{domain} A
             nxdomain qr aa rd
             authority {domain}. 4 SOA ns.{domain}. hostmaster.{domain}. <now> 1 2 3 4"
        );
        check(&server, &transcript).await;
    }
    server.stop().await;
}

#[tokio::test]
async fn the_limit_on_addresses_also_holds_over_tcp() {
    let catalog = Catalog::default();
    for (node, address) in [("a", "10.0.0.1"), ("b", "10.0.0.2")] {
        catalog.node(node, address).service(node, "web", "", 80);
    }
    let server = TestServer::new(&catalog, Config { a_record_limit: Some(1), ..Config::default() });
    for (question, count) in [("A", 1), ("A tcp", 1), ("SRV tcp", 2)] {
        let (message, _) = server.answer(&format!("web.service.consul {question}")).await;
        assert_eq!(message.answers.len(), count, "{question}");
    }
    server.stop().await;
}

#[tokio::test]
async fn the_zone_names_its_servers_and_its_limits() {
    let catalog = Catalog::default();
    catalog.node("s", "10.0.0.1").service("s", "consul", "", 8300);
    let node_ttl = Duration::from_secs(5);
    let server = TestServer::new(&catalog, Config { node_ttl, ..Config::default() });
    let transcript = "
        ? consul SOA
        noerror qr aa rd
        consul. 0 SOA ns.consul. hostmaster.consul. <now> 3600 600 86400 0
        authority consul. 5 NS s.node.dc1.consul.
        additional s.node.dc1.consul. 5 A 10.0.0.1

        ? s.node.dc1.extra.consul A
        ? 0a00.addr.consul A
        nxdomain qr aa rd
        authority consul. 0 SOA ns.consul. hostmaster.consul. <now> 3600 600 86400 0

        ? example.com A
        refused qr rd
    ";
    check(&server, transcript).await;
    server.stop().await;
}

#[tokio::test]
async fn new_settings_apply_while_the_server_runs() {
    let catalog = Catalog::default();
    catalog.node("n", "10.0.0.1");
    let (config, receiver) = watch::channel(Config::default());
    let listener = Listener::bind("127.0.0.1:0".parse().unwrap()).unwrap();
    let server = TestServer::start(listener, |listener, stopped| {
        listener.serve_reloading(
            receiver,
            std::sync::Arc::new(Text::default),
            catalog.cluster(),
            stopped,
        )
    });
    assert!(server.ask("n.node.consul A").await.contains(" 0 A"));
    config.send_modify(|config| config.node_ttl = Duration::from_secs(9));
    for question in ["n.node.consul A", "n.node.consul A tcp"] {
        assert!(server.ask(question).await.contains(" 9 A"));
    }
    server.stop().await;
}
