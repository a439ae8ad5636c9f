//! Aliases, both address families, metadata and client subnets.

use std::sync::Arc;

use dns::Config;
use hickory_proto::rr::RData;
use model::{ReadRequest, TextMap};

use crate::catalog::Catalog;
use crate::client::{TestServer, check};

fn map(pairs: &[(&str, &str)]) -> TextMap {
    pairs.iter().map(|(key, value)| ((*key).into(), (*value).into())).collect()
}

#[tokio::test]
async fn a_name_has_addresses_or_one_alias() {
    let catalog = Catalog::default();
    catalog.node("a", "a.test").node("b", "a.test").node("n", "10.0.0.1");
    catalog.service("a", "db", "", 1).service("n", "db", "b.test", 2).service("n", "db", "", 3);
    catalog.service("a", "same", "", 1).service("b", "same", "", 1);
    catalog.service("n", "own", "Own.service.consul", 1);
    let server = TestServer::new(&catalog, Config::default());
    let transcript = "
        ? db.service.consul A
        ? db.service.consul ANY
        noerror qr aa rd
        db.service.consul. 0 A 10.0.0.1

        ? db.service.consul AAAA
        ? db.service.consul CNAME
        noerror qr aa rd
        db.service.consul. 0 CNAME a.test.

        ? same.service.consul SRV
        noerror qr aa rd
        same.service.consul. 0 SRV 1 1 1 a.test.

        ? own.service.consul A
        noerror qr aa rd
        own.service.consul. 0 A 10.0.0.1
    ";
    check(&server, transcript).await;
    server.stop().await;
}

#[tokio::test]
async fn a_tag_wins_over_the_address_of_its_family() {
    let catalog = Catalog::default();
    let tagged = map(&[("lan_ipv4", "10.0.0.1"), ("lan_ipv6", "fd00::1")]);
    catalog.node("n", "10.0.0.2").edit_node(|node| node.tagged_addresses = Some(tagged));
    catalog.service("n", "web", "", 80);
    let server = TestServer::new(&catalog, Config::default());
    let transcript = "
        ? n.node.consul A
        noerror qr aa rd
        n.node.consul. 0 A 10.0.0.1

        ? _web._tcp.consul SRV
        noerror qr aa rd
        _web._tcp.consul. 0 SRV 1 1 80 n.node.dc1.consul.
        additional n.node.dc1.consul. 0 A 10.0.0.1
        additional n.node.dc1.consul. 0 AAAA fd00::1
    ";
    check(&server, transcript).await;
    server.stop().await;
}

#[tokio::test]
async fn an_encoded_target_has_the_family_of_the_registered_address() {
    let ipv6 = "fd000000000000000000000000000002";
    for (address, tag, tagged, digits) in
        [("10.0.0.2", "lan_ipv6", "fd00::2", "0a000002"), ("fd00::2", "lan_ipv4", "10.0.0.2", ipv6)]
    {
        let catalog = Catalog::default();
        let tagged = model::ServiceAddress { address: tagged.into(), port: 80 };
        catalog.node("n", "10.0.0.1").service("n", "web", address, 80);
        let addresses = [(tag.into(), tagged)].into();
        Arc::make_mut(&mut catalog.state().instances[0].0.service).set_tagged_addresses(addresses);
        let server = TestServer::new(&catalog, Config::default());
        let answer = server.ask("web.service.consul SRV").await;
        assert!(answer.contains(&format!("SRV 1 1 80 {digits}.addr.dc1.consul.")), "{answer}");
        server.stop().await;
    }
}

#[tokio::test]
async fn tagged_addresses_give_both_families() {
    let catalog = Catalog::default();
    let tagged = map(&[("lan_ipv6", "fd00::1"), ("wan", "192.0.2.1"), ("wan_ipv6", "fd00::2")]);
    catalog.node("n", "10.0.0.1").edit_node(|node| node.tagged_addresses = Some(tagged));
    catalog.service("n", "web", "", 80).service("n", "own", "10.0.0.1", 80);
    let config = Config { translate_wan_addrs: true, ..Config::default() };
    let server = TestServer::new(&catalog, config);
    let transcript = "
        ? n.node.consul ANY
        noerror qr aa rd
        n.node.consul. 0 A 10.0.0.1
        n.node.consul. 0 AAAA fd00::1

        ? web.service.consul AAAA
        noerror qr aa rd
        web.service.consul. 0 AAAA fd00::1

        ? web.service.dc2.dc.consul AAAA
        noerror qr aa rd
        web.service.dc2.dc.consul. 0 AAAA fd00::2

        ? _web._tcp.consul SRV
        noerror qr aa rd
        _web._tcp.consul. 0 SRV 1 1 80 n.node.dc1.consul.
        additional n.node.dc1.consul. 0 A 10.0.0.1
        additional n.node.dc1.consul. 0 AAAA fd00::1

        ? own.service.consul SRV
        noerror qr aa rd
        own.service.consul. 0 SRV 1 1 80 0a000001.addr.dc1.consul.
        additional 0a000001.addr.dc1.consul. 0 A 10.0.0.1
    ";
    check(&server, transcript).await;
    server.stop().await;
}

#[tokio::test]
async fn metadata_becomes_txt_records() {
    let catalog = Catalog::default();
    let mut meta = map(&[("rack", "r1"), ("rfc1035-a", "plain"), ("rfc1035-b", "plain")]);
    meta.extend(map(&[("consul-version", "1.8.0"), ("consul-network-segment", "")]));
    catalog.node("n", "10.0.0.1").edit_node(|node| node.meta = meta).service("n", "web", "", 80);
    let server = TestServer::new(&catalog, Config::default());
    let transcript = "
        ? n.node.consul TXT
        noerror qr aa rd
        n.node.consul. 0 TXT consul-network-segment=
        n.node.consul. 0 TXT plain
        n.node.consul. 0 TXT rack=r1

        ? n.node.consul A
        noerror qr aa rd
        n.node.consul. 0 A 10.0.0.1
        additional n.node.consul. 0 TXT consul-network-segment=
        additional n.node.consul. 0 TXT plain
        additional n.node.consul. 0 TXT rack=r1

        ? web.service.consul SRV
        noerror qr aa rd
        web.service.consul. 0 SRV 1 1 80 n.node.dc1.consul.
        additional n.node.dc1.consul. 0 A 10.0.0.1
        additional n.node.dc1.consul. 0 TXT consul-network-segment=
        additional n.node.dc1.consul. 0 TXT plain
        additional n.node.dc1.consul. 0 TXT rack=r1
    ";
    check(&server, transcript).await;
    server.stop().await;

    let config = Config { additional_node_meta: false, ..Config::default() };
    let server = TestServer::new(&catalog, config);
    for (question, expected) in [("n.node A", 0), ("web.service SRV", 0), ("n.node ANY", 3)] {
        let answer = server.ask(&question.replace(' ', ".consul ")).await;
        assert_eq!(answer.matches("TXT").count(), expected, "{answer}");
    }
    server.stop().await;
}

#[tokio::test]
async fn long_metadata_is_split_and_displaces_no_address() {
    let catalog = Catalog::default();
    catalog.node("n", "10.0.0.1").edit_node(|node| node.meta = map(&[("k", &"x".repeat(512))]));
    let server = TestServer::new(catalog.service("n", "web", "", 80), Config::default());
    for (question, expected) in [
        ("n.node.consul A", (1, 0, false)),
        ("web.service.consul SRV", (1, 1, false)),
        ("web.service.consul SRV tcp", (1, 2, false)),
        ("n.node.consul TXT", (0, 0, true)),
    ] {
        let (answer, _) = server.answer(question).await;
        let found = (answer.answers.len(), answer.additionals.len(), answer.metadata.truncation);
        assert_eq!(found, expected, "{question}");
    }
    let (answer, _) = server.answer("n.node.consul TXT tcp").await;
    let RData::TXT(text) = &answer.answers[0].data else { panic!("{answer}") };
    assert_eq!(Vec::from_iter(text.txt_data.iter().map(|it| it.len())), [255, 255, 4]);
    server.stop().await;
}

#[tokio::test]
async fn only_prepared_queries_depend_on_the_client() {
    let catalog = Catalog::default();
    catalog.node("n", "10.0.0.1").service("n", "web", "", 80).query("q", "web", "", "");
    let server = TestServer::new(&catalog, Config::default());
    for (name, subnet, expected) in [
        ("web.service", "10.1.2.0/24", "10.1.2.0/24/0"),
        ("none.query", "10.1.2.0/24", "10.1.2.0/24/0"),
        ("q.query", "fd00:1::/33", "fd00:1::/33/33"),
    ] {
        let answer = server.ask(&format!("{name}.consul A edns=512 subnet={subnet}")).await;
        assert!(answer.contains(&format!(" subnet={expected}\n")), "{answer}");
    }
    server.ask("q.query.consul A").await;
    let requests = std::mem::take(&mut catalog.state().requests);
    let clients = requests.iter().filter_map(|(request, _)| match request {
        ReadRequest::QueryExecute(it) => Some(it.options.source.client?.to_string()),
        _ => None,
    });
    assert_eq!(Vec::from_iter(clients), ["10.1.2.0", "fd00:1::", "127.0.0.1"]);
    server.stop().await;
}
