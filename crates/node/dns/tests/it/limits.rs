//! Limits on the size of answers, and the random selection of instances.

use std::collections::BTreeMap;

use dns::Config;
use hickory_proto::rr::RecordType;

use crate::catalog::Catalog;
use crate::client::{TestServer, check};

/// A catalog with one service on `count` nodes.
fn catalog_with_instances(count: usize) -> Catalog {
    let catalog = Catalog::default();
    for n in 0..count {
        let node = format!("a-node-with-a-name-{n:04}");
        catalog.node(&node, &format!("10.1.{}.{}", n / 256, n % 256));
        catalog.service(&node, "web", "", 8000);
    }
    catalog
}

#[tokio::test]
async fn udp_answers_are_limited_in_count_and_size() {
    let catalog = catalog_with_instances(60);
    catalog.query("longer", "web", "", "");
    for (answers, truncate, question, expected, is_truncated) in [
        (3, false, "web.service.consul A", 3, false),
        (3, true, "web.service.consul A", 3, true),
        (8, false, "web.service.consul A", 8, false),
        (100, true, "web.service.consul A", 8, true),
        (0, false, "web.service.consul A", 0, false),
        // 8 of them take 1,092 bytes without compression
        (8, true, "web.service.consul SRV", 3, true),
        (8, false, "web.service.consul SRV", 3, false),
        // With EDNS, 48 bytes are no records, and each of these takes 76.
        (8, true, "web.service.consul SRV edns=700", 8, true),
        (3, false, "web.service.consul SRV edns=4096", 53, false),
        (8, false, "web.service.consul SRV edns=100", 3, false),
        (3, false, "web.service.consul A tcp", 60, false),
        (3, true, "web.service.consul SRV tcp", 60, false),
    ] {
        let config =
            Config { udp_answer_limit: answers, enable_truncate: truncate, ..Config::default() };
        let server = TestServer::new(&catalog, config);
        // The same limits apply to prepared queries.
        let executed = question.replace("web.service", "longer.query");
        let (executed, _) = server.answer(&executed).await;
        let (answer, length) = server.answer(question).await;
        assert_eq!(executed.answers.len(), expected, "{question}");
        assert_eq!(executed.metadata.truncation, is_truncated, "{question}");
        let case = format!("{question} {answers} {truncate}");
        assert_eq!(answer.answers.len(), expected, "{case}");
        assert_eq!(answer.metadata.truncation, is_truncated, "{case}");
        if question.contains("SRV") {
            assert_eq!(answer.additionals.len(), expected, "{case}");
        }
        if !question.contains("tcp") {
            let accepted = question.split_once("edns=").map_or(0, |it| it.1.parse().unwrap());
            assert!(length <= accepted.max(512), "{case}");
        }
        // An empty answer that is not truncated has the SOA record as its authority.
        assert_eq!(answer.authorities.len(), usize::from(expected == 0), "{case}");
        server.stop().await;
    }
}

#[tokio::test]
async fn edns_lifts_the_answer_limit() {
    let config = Config { enable_truncate: true, ..Config::default() };
    let server = TestServer::new(&catalog_with_instances(100), config);
    // Header, question and OPT record take 47 bytes, an A record 16, and an SRV record with its address 76.
    for (question, expected) in [
        ("A", 3),
        ("A edns=512", 3),
        ("A edns=1232", 74),
        ("A edns=4096", 100),
        ("SRV edns=1232", 15),
        ("SRV edns=65535", 53),
    ] {
        let (answer, _) = server.answer(&format!("web.service.consul {question}")).await;
        let found = (answer.answers.len(), answer.metadata.truncation);
        assert_eq!(found, (expected, expected < 100), "{question}");
        assert_eq!(answer.additionals.len(), if question.contains("SRV") { expected } else { 0 });
    }
    server.stop().await;
}

#[tokio::test]
async fn answer_at_the_limit_is_not_truncated() {
    let config = Config { enable_truncate: true, ..Config::default() };
    let server = TestServer::new(&catalog_with_instances(3), config);
    let (answer, _) = server.answer("web.service.consul A").await;
    assert_eq!(answer.answers.len(), 3);
    assert!(!answer.metadata.truncation);
    server.stop().await;
}

#[tokio::test]
async fn compression_can_be_switched_off() {
    let catalog = catalog_with_instances(3);
    let mut lengths = Vec::new();
    for disable_compression in [false, true] {
        let config = Config { disable_compression, ..Config::default() };
        let server = TestServer::new(&catalog, config);
        lengths.push(server.answer("web.service.consul A").await.1);
        server.stop().await;
    }
    // A two-byte pointer replaces each of three 20-byte owner names.
    assert_eq!(lengths, [12 + 24 + 3 * 16, 12 + 24 + 3 * 34]);
}

#[tokio::test]
async fn tcp_answers_are_truncated_at_the_maximum_message_size() {
    let server = TestServer::new(&catalog_with_instances(3000), Config::default());
    let (answer, length) = server.answer("web.service.consul A tcp").await;
    assert_eq!((answer.answers.len(), answer.metadata.truncation), (3000, false));
    assert!(length < 65_536);
    let (answer, length) = server.answer("web.service.consul SRV tcp").await;
    assert!(length < 65_536);
    assert!(answer.answers.len() > 500, "{}", answer.answers.len());
    assert!(answer.metadata.truncation);
    server.stop().await;
}

#[tokio::test]
async fn duplicate_answers_are_removed() {
    let catalog = Catalog::default();
    catalog.node("foo", "10.0.0.1").node("bar", "10.0.0.2");
    for port in [80, 81] {
        catalog.service("foo", "web", "", port);
        catalog.service("foo", "web", "", port);
    }
    catalog.service("bar", "web", "10.0.0.1", 80);
    let server = TestServer::new(&catalog, Config::default());
    let transcript = "
        ? web.service.consul A
        noerror qr aa rd
        web.service.consul. 0 A 10.0.0.1

        ? web.service.consul SRV tcp
        noerror qr aa rd
        web.service.consul. 0 SRV 1 1 80 foo.node.dc1.consul.
        web.service.consul. 0 SRV 1 1 81 foo.node.dc1.consul.
        web.service.consul. 0 SRV 1 1 80 0a000001.addr.dc1.consul.
        additional foo.node.dc1.consul. 0 A 10.0.0.1
        additional foo.node.dc1.consul. 0 A 10.0.0.1
        additional 0a000001.addr.dc1.consul. 0 A 10.0.0.1
    ";
    check(&server, transcript).await;
    server.stop().await;
}

#[tokio::test]
async fn additional_records_repeat_per_port_while_they_fit() {
    let catalog = Catalog::default();
    catalog.node("foo", "10.0.0.1");
    for port in 1..=1300 {
        catalog.service("foo", "many", "", port);
        if port <= 8 {
            catalog.service("foo", "web", "", port);
        }
    }
    let config = Config { udp_answer_limit: 8, ..Config::default() };
    let server = TestServer::new(&catalog, config);
    for (question, answers, additionals) in [
        ("web.service.consul SRV tcp", 8, 8),
        ("web.service.consul SRV edns=1232", 8, 8),
        // Header and question take 36 bytes, an answer 58, an additional record 34.
        ("web.service.consul SRV", 7, 1),
        // With EDNS, names count compressed: 48 bytes, 16 for the address, and 39 for each port.
        ("many.service.consul SRV edns=1232", 29, 1),
        // 65,535 bytes fit 43 per answer, but not another 16 per additional record.
        ("many.service.consul SRV tcp", 1300, 1),
    ] {
        let (answer, _) = server.answer(question).await;
        let counts = (answer.answers.len(), answer.additionals.len());
        assert_eq!(counts, (answers, additionals), "{question}");
        assert!(!answer.metadata.truncation, "{question}");
    }
    server.stop().await;
}

#[tokio::test]
async fn every_question_has_a_seed_of_its_own() {
    let catalog = catalog_with_instances(10);
    let server = TestServer::new(&catalog, Config::default());
    let mut seeds = BTreeMap::new();
    for _ in 0..20 {
        server.ask("web.service.consul A").await;
    }
    for (question, _) in std::mem::take(&mut catalog.state().requests) {
        let model::ReadRequest::ServiceLookup(lookup) = question else {
            panic!("expected only service lookups");
        };
        assert_eq!(lookup.limit, 3);
        seeds.insert(lookup.seed, ());
    }
    assert_eq!(seeds.len(), 20);
    server.stop().await;
}

#[tokio::test]
async fn aliases_do_not_take_the_place_of_the_address() {
    for length in [3, 8] {
        let catalog = Catalog::default();
        catalog.node("alias0", "10.0.0.1");
        for n in 1..=length {
            catalog.node(&format!("alias{n}"), &format!("alias{}.node.consul", n - 1));
        }
        catalog.service(&format!("alias{length}"), "db", "", 5432);
        let server = TestServer::new(&catalog, Config::default());
        let (answer, _) = server.answer("db.service.consul A").await;
        let kinds: Vec<RecordType> = answer.answers.iter().map(|it| it.record_type()).collect();
        assert_eq!(kinds, [vec![RecordType::CNAME; length], vec![RecordType::A]].concat());
        server.stop().await;
    }
}

#[tokio::test]
async fn instances_with_host_names_give_one_chain() {
    let catalog = Catalog::default();
    catalog.node("foo", "10.0.0.1");
    for n in 0..4 {
        let name = format!("alias{n}");
        catalog.node(&name, "foo.node.consul").service(
            &name,
            "web",
            &format!("alias{n}.node.consul"),
            80,
        );
    }
    let server = TestServer::new(&catalog, Config::default());
    let (answer, _) = server.answer("web.service.consul A").await;
    let kinds: Vec<RecordType> = answer.answers.iter().map(|it| it.record_type()).collect();
    assert_eq!(kinds, [RecordType::CNAME, RecordType::CNAME, RecordType::A]);
    server.stop().await;
}

/// Other systems deliver a datagram on the loopback interface only after `send` has returned.
#[cfg(target_os = "linux")]
#[tokio::test]
async fn the_runtime_has_a_turn_between_bursts_of_datagrams() {
    const QUERIES: usize = 100;
    const QUERY: &[u8] = b"\0\0\x01\0\0\x01\0\0\0\0\0\0\x03web\x07service\x06consul\0\0\x01\0\x01";
    let listener = dns::Listener::bind(([127, 0, 0, 1], 0).into()).unwrap();
    let server = TestServer::start(listener, |listener, stopped| {
        let cluster = catalog_with_instances(1).cluster();
        let mut serve = Box::pin(listener.serve(Config::default(), cluster, stopped));
        // Pending answers wake the task like this.
        std::future::poll_fn(move |context| {
            context.waker().wake_by_ref();
            serve.as_mut().poll(context)
        })
    });
    let client = std::net::UdpSocket::bind("127.0.0.1:0").unwrap();
    client.set_nonblocking(true).unwrap();
    for _ in 0..QUERIES {
        client.send_to(QUERY, server.address).unwrap();
    }
    let (mut answers, mut buffer) = (0, [0; 512]);
    while answers < QUERIES {
        tokio::task::yield_now().await;
        let in_this_turn = std::iter::from_fn(|| client.recv(&mut buffer).ok()).count();
        assert!(in_this_turn <= 64, "{in_this_turn} answers in one turn");
        answers += in_this_turn;
    }
    server.stop().await;
}
