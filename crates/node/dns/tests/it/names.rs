//! The answers for each form of name and each record type.

use std::collections::BTreeMap;
use std::time::Duration;

use dns::{Config, Listener};
use model::{QueryExecute, ReadRequest, Text};
use rpc::Consistency;

use crate::catalog::Catalog;
use crate::client::{TestServer, check};

fn catalog() -> Catalog {
    let catalog = Catalog::default();
    catalog
        .node("foo", "10.0.0.1")
        .node("Dotted.Node", "10.0.0.2")
        .node("six", "2001:db8::6")
        .node_with("far", "10.0.0.9", Some("198.51.100.9"))
        .node("named", "db.example.com")
        .node("inner", "foo.node.consul")
        .node("circle", "circle.node.consul")
        .node("s1", "10.0.0.101");
    catalog
        .service("foo", "web,v1,a.b", "", 80)
        .service("six", "web6", "", 80)
        .service("foo", "other,udp", "10.0.0.77", 81)
        .service("foo", "other6", "2001:db8::77", 82)
        .service("far", "remote", "", 90)
        .service("foo", "hosted", "www.example.com", 83)
        .service("named", "onnamed", "", 84)
        .service("inner", "oninner", "", 85)
        .service_with_status("critical", "foo", "sick", "", 86)
        .service_with_status("warning", "foo", "weak", "", 87)
        .service("s1", "consul", "", 8300);
    catalog
}

#[tokio::test]
async fn nodes() {
    let server = TestServer::new(
        &catalog(),
        Config { node_ttl: Duration::from_secs(7), ..Config::default() },
    );
    let transcript = "
        ? foo.node.consul A
        noerror qr aa rd
        foo.node.consul. 7 A 10.0.0.1

        ? FOO.Node.DC1.Consul A
        noerror qr aa rd
        FOO.Node.DC1.Consul. 7 A 10.0.0.1

        ? foo.node.consul ANY
        noerror qr aa rd
        foo.node.consul. 7 A 10.0.0.1

        ? foo.node.consul AAAA
        ? six.node.consul A
        ? foo.node.consul TXT
        ? foo.node.consul SRV
        ? named.node.consul CNAME
        noerror qr aa rd

        ? six.node.consul AAAA
        noerror qr aa rd
        six.node.consul. 7 AAAA 2001:db8::6

        ? dotted.node.node.consul A
        noerror qr aa rd
        dotted.node.node.consul. 7 A 10.0.0.2

        ? node.node.consul A
        ? node.node.consul AAAA
        ? node.node.dc1.consul ANY
        noerror qr aa rd
        authority consul. 0 SOA ns.consul. hostmaster.consul. <now> 3600 600 86400 0

        ? nobody.node.consul A
        ? nobody.node.consul TXT
        ? ode.node.consul A
        nxdomain qr aa rd
        authority consul. 0 SOA ns.consul. hostmaster.consul. <now> 3600 600 86400 0

        ? nobody.node.consul SOA
        noerror qr aa rd
        authority consul. 0 SOA ns.consul. hostmaster.consul. <now> 3600 600 86400 0

        ? foo.node.dc9.consul A
        servfail qr aa rd

        ? named.node.consul A
        noerror qr aa rd
        named.node.consul. 7 CNAME db.example.com.

        ? inner.node.consul A
        ? inner.node.consul ANY
        noerror qr aa rd
        inner.node.consul. 7 CNAME foo.node.consul.
        foo.node.consul. 7 A 10.0.0.1

        ? inner.node.consul AAAA
        noerror qr aa rd
        inner.node.consul. 7 CNAME foo.node.consul.

        ? foo.node.consul A tcp
        noerror qr aa rd
        foo.node.consul. 7 A 10.0.0.1
    ";
    check(&server, transcript).await;
    // A CNAME loop terminates.
    let (answer, _) = server.answer("circle.node.consul A tcp").await;
    assert_eq!(answer.answers.len(), 1, "{answer}");
    server.stop().await;
}

#[tokio::test]
async fn services() {
    let ttl = [("web", 5), ("*", 9), ("Weak", 11)];
    let ttl = ttl.map(|(name, seconds)| (name.to_owned(), Duration::from_secs(seconds)));
    let server = TestServer::new(
        &catalog(),
        Config { service_ttl: BTreeMap::from(ttl), ..Config::default() },
    );
    let transcript = "
        ? web.service.consul A
        noerror qr aa rd
        web.service.consul. 5 A 10.0.0.1

        ? wEb.SERVICE.consul A
        noerror qr aa rd
        wEb.SERVICE.consul. 5 A 10.0.0.1

        ? v1.web.service.dc1.consul A
        noerror qr aa rd
        v1.web.service.dc1.consul. 5 A 10.0.0.1

        ? A.B.web.service.consul A
        noerror qr aa rd
        A.B.web.service.consul. 5 A 10.0.0.1

        ? b.web.service.consul A
        ? _tcp.service.consul A
        ? _v1.service.dc1.consul AAAA
        noerror qr aa rd
        authority consul. 0 SOA ns.consul. hostmaster.consul. <now> 3600 600 86400 0

        ? c.web.service.consul A
        ? 1.web.service.consul A
        ? sick.service.consul A
        ? missing.service.consul SRV
        ? any.query.consul A
        nxdomain qr aa rd
        authority consul. 0 SOA ns.consul. hostmaster.consul. <now> 3600 600 86400 0

        ? web.service.consul ANY
        noerror qr aa rd
        web.service.consul. 5 A 10.0.0.1

        ? web.service.consul AAAA
        ? web.service.consul TXT
        ? web.service.consul CNAME
        noerror qr aa rd
        authority consul. 0 SOA ns.consul. hostmaster.consul. <now> 3600 600 86400 0

        ? web.service.consul SOA
        noerror qr aa rd
        authority consul. 0 SOA ns.consul. hostmaster.consul. <now> 3600 600 86400 0

        ? web6.service.consul AAAA
        noerror qr aa rd
        web6.service.consul. 9 AAAA 2001:db8::6

        ? weak.service.consul A
        noerror qr aa rd
        weak.service.consul. 9 A 10.0.0.1

        ? hosted.service.consul A
        noerror qr aa rd
        hosted.service.consul. 9 CNAME www.example.com.

        ? hosted.service.consul CNAME
        noerror qr aa rd
        hosted.service.consul. 9 CNAME www.example.com.

        ? web.service.dc9.consul A
        servfail qr aa rd
    ";
    check(&server, transcript).await;
    server.stop().await;
}

#[tokio::test]
async fn srv_records() {
    let server = TestServer::new(&catalog(), Config::default());
    let transcript = "
        ? web.service.consul SRV
        noerror qr aa rd
        web.service.consul. 0 SRV 1 1 80 foo.node.dc1.consul.
        additional foo.node.dc1.consul. 0 A 10.0.0.1

        ? _web._tcp.service.consul SRV
        noerror qr aa rd
        _web._tcp.service.consul. 0 SRV 1 1 80 foo.node.dc1.consul.
        additional foo.node.dc1.consul. 0 A 10.0.0.1

        ? _web._v1.service.consul A
        noerror qr aa rd
        _web._v1.service.consul. 0 A 10.0.0.1

        ? _web._udp.service.consul SRV
        nxdomain qr aa rd
        authority consul. 0 SOA ns.consul. hostmaster.consul. <now> 3600 600 86400 0

        ? _other._udp.service.consul SRV
        noerror qr aa rd
        _other._udp.service.consul. 0 SRV 1 1 81 0a00004d.addr.dc1.consul.
        additional 0a00004d.addr.dc1.consul. 0 A 10.0.0.77

        ? other6.service.dc2.consul SRV
        noerror qr aa rd
        other6.service.dc2.consul. 0 SRV 1 1 82 20010db8000000000000000000000077.addr.dc2.consul.
        additional 20010db8000000000000000000000077.addr.dc2.consul. 0 AAAA 2001:db8::77

        ? hosted.service.consul SRV
        noerror qr aa rd
        hosted.service.consul. 0 SRV 1 1 83 www.example.com.

        ? onnamed.service.consul SRV
        noerror qr aa rd
        onnamed.service.consul. 0 SRV 1 1 84 db.example.com.

        ? oninner.service.consul SRV
        noerror qr aa rd
        oninner.service.consul. 0 SRV 1 1 85 foo.node.consul.
        additional foo.node.consul. 0 A 10.0.0.1
    ";
    check(&server, transcript).await;
    server.stop().await;
}

#[tokio::test]
async fn address_lookups_and_other_names() {
    let server = TestServer::new(
        &catalog(),
        Config { node_ttl: Duration::from_secs(3), ..Config::default() },
    );
    let transcript = "
        ? 0a000001.addr.consul A
        noerror qr aa rd
        0a000001.addr.consul. 3 A 10.0.0.1

        ? 0a000001.addr.dc1.consul ANY
        noerror qr aa rd
        0a000001.addr.dc1.consul. 3 A 10.0.0.1

        ? 20010DB8000000000000000000000001.addr.consul AAAA
        ? 20010DB8000000000000000000000001.addr.consul ANY
        noerror qr aa rd
        20010DB8000000000000000000000001.addr.consul. 3 AAAA 2001:db8::1

        ? 0a000001.addr.consul AAAA
        ? 0a000001.addr.dc1.consul TXT
        ? 0a000001.addr.consul SRV
        ? 0a000001.addr.consul CNAME
        ? 0a000001.addr.consul SOA
        ? 20010db8000000000000000000000001.addr.consul A
        ? 20010db8000000000000000000000001.addr.consul TXT
        noerror qr aa rd
        authority consul. 0 SOA ns.consul. hostmaster.consul. <now> 3600 600 86400 0

        ? consul A
        ? consul AAAA
        ? consul TXT
        ? service.consul A
        ? node.consul NS
        ? query.consul AAAA
        ? addr.consul A
        ? dc1.consul A
        ? DC1.consul SOA
        ? DC2.consul A
        ? service.dc2.consul A
        ? service.dc1.consul A
        ? node.dc1.consul ANY
        noerror qr aa rd
        authority consul. 0 SOA ns.consul. hostmaster.consul. <now> 3600 600 86400 0

        ? 0a00.addr.consul A
        ? 0a00000g.addr.consul A
        ? dc9.consul A
        ? node.dc9.consul A
        ? ns.consul A
        ? foo.bar.consul A
        nxdomain qr aa rd
        authority consul. 0 SOA ns.consul. hostmaster.consul. <now> 3600 600 86400 0

        ? consul ANY
        noerror qr aa rd
        consul. 0 SOA ns.consul. hostmaster.consul. <now> 3600 600 86400 0
        consul. 3 NS s1.node.dc1.consul.
        additional s1.node.dc1.consul. 3 A 10.0.0.101

        ? Consul SOA
        noerror qr aa rd
        Consul. 0 SOA ns.consul. hostmaster.consul. <now> 3600 600 86400 0
        authority Consul. 3 NS s1.node.dc1.consul.
        additional s1.node.dc1.consul. 3 A 10.0.0.101

        ? consul NS
        noerror qr aa rd
        consul. 3 NS s1.node.dc1.consul.
        additional s1.node.dc1.consul. 3 A 10.0.0.101

        ? foo.bar.consul SOA
        nxdomain qr aa rd
        authority consul. 0 SOA ns.consul. hostmaster.consul. <now> 3600 600 86400 0

        ? 1.0.0.10.in-addr.arpa PTR
        noerror qr aa rd
        1.0.0.10.in-addr.arpa. 0 PTR foo.node.dc1.consul.

        ? 2.0.0.10.IN-ADDR.arpa A
        noerror qr aa rd
        2.0.0.10.IN-ADDR.arpa. 0 PTR Dotted.Node.node.dc1.consul.

        ? 6.0.0.0.0.0.0.0.0.0.0.0.0.0.0.0.0.0.0.0.0.0.0.0.8.b.d.0.1.0.0.2.ip6.arpa PTR
        noerror qr aa rd
        6.0.0.0.0.0.0.0.0.0.0.0.0.0.0.0.0.0.0.0.0.0.0.0.8.b.d.0.1.0.0.2.ip6.arpa. 0 PTR six.node.dc1.consul.

        ? 77.0.0.10.in-addr.arpa PTR
        noerror qr aa rd
        77.0.0.10.in-addr.arpa. 0 PTR other.service.dc1.consul.

        ? consul AXFR tcp
        notimp qr aa rd

        ? 7.0.0.0.0.0.0.0.0.0.0.0.0.0.0.0.0.0.0.0.0.0.0.8.b.d.0.1.0.0.2.ip6.arpa NS
        ? 10.in-addr.arpa NS
        ? 0.0.10.in-addr.arpa A
        ? 8.b.d.0.1.0.0.2.ip6.arpa A
        noerror qr aa rd

        ? 9.9.9.9.in-addr.arpa PTR
        ? 9.9.in-addr.arpa PTR
        ? in-addr.arpa NS
        servfail qr rd ra

        ? example.com A
        refused qr rd

        ? foo.node.consul A edns=4096
        noerror qr aa rd edns=1232
        foo.node.consul. 3 A 10.0.0.1

        ? foo.node.consul A edns=512 do
        noerror qr aa rd
        foo.node.consul. 3 A 10.0.0.1

        ? foo.node.consul A edns=512 do version=1
        badsig qr rd edns=1232 do

        ? foo.node.consul A edns=1232 version=1
        badsig qr rd edns=1232
    ";
    check(&server, transcript).await;
    server.stop().await;
}

#[tokio::test]
async fn prepared_queries() {
    let catalog = catalog();
    catalog
        .query("geo.web", "web", "", "")
        .query("kept", "Weak", "1m30s", "")
        .query("spelled", "Weak", "", "")
        .query("loud", "WEB", "", "")
        .query("far", "remote", "0s", "dc2")
        .query("ill", "sick", "10s", "")
        .query("odd", "web", "who knows", "")
        .query("broken", "", "", "")
        .query("named", "hosted", "", "")
        .query("six", "web6", "", "");
    let ttl = [("web", 5), ("*", 9), ("Weak", 11)];
    let ttl = ttl.map(|(name, seconds)| (name.to_owned(), Duration::from_secs(seconds)));
    let server = TestServer::new(
        &catalog,
        Config {
            service_ttl: BTreeMap::from(ttl),
            translate_wan_addrs: true,
            // This has no effect: a prepared query has its own `OnlyPassing`.
            only_passing: true,
            node: Text::from("foo"),
            ..Config::default()
        },
    );
    let transcript = "
        ? geo.web.query.consul A
        noerror qr aa rd
        geo.web.query.consul. 5 A 10.0.0.1

        ? Geo.Web.Query.DC1.Consul A
        noerror qr aa rd
        Geo.Web.Query.DC1.Consul. 5 A 10.0.0.1

        ? geo.web.query.consul ANY
        noerror qr aa rd
        geo.web.query.consul. 5 A 10.0.0.1

        ? geo.web.query.consul SRV
        noerror qr aa rd
        geo.web.query.consul. 5 SRV 1 1 80 foo.node.dc1.consul.
        additional foo.node.dc1.consul. 5 A 10.0.0.1

        ? geo.web.query.consul AAAA
        ? geo.web.query.consul TXT
        noerror qr aa rd
        authority consul. 0 SOA ns.consul. hostmaster.consul. <now> 3600 600 86400 0

        ? six.query.consul AAAA
        noerror qr aa rd
        six.query.consul. 9 AAAA 2001:db8::6

        ? kept.query.consul A
        noerror qr aa rd
        kept.query.consul. 90 A 10.0.0.1

        ? spelled.query.consul A
        noerror qr aa rd
        spelled.query.consul. 11 A 10.0.0.1

        ? loud.query.consul A
        noerror qr aa rd
        loud.query.consul. 5 A 10.0.0.1

        ? odd.query.consul A
        noerror qr aa rd
        odd.query.consul. 0 A 10.0.0.1

        ? named.query.consul A
        noerror qr aa rd
        named.query.consul. 9 CNAME www.example.com.

        ? far.query.consul A
        noerror qr aa rd
        far.query.consul. 0 A 198.51.100.9

        ? far.query.consul SRV
        noerror qr aa rd
        far.query.consul. 0 SRV 1 1 90 c6336409.addr.dc2.consul.
        additional c6336409.addr.dc2.consul. 0 A 198.51.100.9

        ? _geo.web._tcp.query.consul A
        noerror qr aa rd
        _geo.web._tcp.query.consul. 5 A 10.0.0.1

        ? _tcp.query.consul A
        ? web._tcp.query.consul A
        ? web.query.consul A
        ? query.consul A
        noerror qr aa rd
        authority consul. 0 SOA ns.consul. hostmaster.consul. <now> 3600 600 86400 0

        ? ill.query.consul A
        ? nobody.query.consul A
        nxdomain qr aa rd
        authority consul. 0 SOA ns.consul. hostmaster.consul. <now> 3600 600 86400 0

        ? broken.query.consul A
        ? geo.web.query.dc9.consul A
        servfail qr aa rd
    ";
    check(&server, transcript).await;
    let requests = std::mem::take(&mut catalog.state().requests);
    for (question, options) in requests {
        let execution = match question {
            ReadRequest::QueryExecute(QueryExecute { options, .. }) => options,
            // The resolver checks whether an unknown name is a suffix of a query's name.
            ReadRequest::QueryList(_) => continue,
            _ => panic!("unexpected request: {question:?}"),
        };
        // The source is the agent's node. The servers compare the datacenters to decide whether to sort by distance from it.
        assert_eq!(execution.source.node, "foo");
        assert_eq!(execution.source.datacenter, "dc1");
        let datacenter = execution.datacenter.to_str_lossy();
        assert!(options.datacenter.is_empty() || *options.datacenter == *datacenter.as_bytes());
        assert_eq!(options.consistency, Consistency::Stale);
    }
    server.stop().await;
}

#[tokio::test]
async fn custom_domain_and_wan_addresses() {
    let server = TestServer::new(
        &catalog(),
        Config { domain: "my.test.".to_owned(), translate_wan_addrs: true, ..Config::default() },
    );
    let transcript = "
        ? web.service.MY.Test A
        noerror qr aa rd
        web.service.MY.Test. 0 A 10.0.0.1

        ? web.service.consul A
        refused qr rd

        ? far.node.my.test A
        noerror qr aa rd
        far.node.my.test. 0 A 10.0.0.9

        ? far.node.dc1.my.test A
        noerror qr aa rd
        far.node.dc1.my.test. 0 A 10.0.0.9

        ? far.node.dc2.my.test A
        noerror qr aa rd
        far.node.dc2.my.test. 0 A 198.51.100.9

        ? remote.service.dc2.my.test A
        noerror qr aa rd
        remote.service.dc2.my.test. 0 A 198.51.100.9

        ? remote.service.dc2.my.test SRV
        noerror qr aa rd
        remote.service.dc2.my.test. 0 SRV 1 1 90 c6336409.addr.dc2.my.test.
        additional c6336409.addr.dc2.my.test. 0 A 198.51.100.9

        ? remote.service.my.test SRV
        noerror qr aa rd
        remote.service.my.test. 0 SRV 1 1 90 far.node.dc1.my.test.
        additional far.node.dc1.my.test. 0 A 10.0.0.9

        ? 9.0.0.10.in-addr.arpa PTR
        noerror qr aa rd
        9.0.0.10.in-addr.arpa. 0 PTR far.node.dc1.my.test.
    ";
    check(&server, transcript).await;
    server.stop().await;
}

/// Clients, like these connected sockets, accept answers only from the address that they queried.
#[tokio::test]
async fn answers_come_from_the_destination_address_of_the_request() {
    let catalog = catalog();
    for (bound, destinations) in [
        ("0.0.0.0:0", &["127.0.0.1", "127.0.0.2", "127.9.8.7"][..]),
        ("[::]:0", &["::1", "127.0.0.1", "127.0.0.2"]),
    ] {
        let Ok(listener) = Listener::bind(bound.parse().unwrap()) else {
            println!("skipped: {bound} can't be had here");
            continue;
        };
        let mut server = TestServer::with_listener(listener, &catalog, Config::default());
        for ip in destinations {
            server.address.set_ip(ip.parse().unwrap());
            for is_slow in [false, true] {
                catalog.state().is_slow = is_slow;
                let answer = server.ask("web.service.consul A").await;
                assert!(answer.contains("10.0.0.1"), "{bound} {ip}");
            }
        }
        server.stop().await;
    }
}

#[tokio::test]
async fn invalid_domain_falls_back_to_the_default() {
    let config = Config { domain: "no..domain.".to_owned(), ..Config::default() };
    let server = TestServer::new(&catalog(), config);
    let transcript = "
        ? example.com A
        refused qr rd

        ? foo.node.consul A
        noerror qr aa rd
        foo.node.consul. 0 A 10.0.0.1
    ";
    check(&server, transcript).await;
    server.stop().await;
}

#[tokio::test]
async fn only_passing_omits_instances_with_warnings() {
    let config = Config { only_passing: true, token: Text::from("secret"), ..Config::default() };
    let catalog = catalog();
    let server = TestServer::new(&catalog, config);
    let transcript = "
        ? weak.service.consul A
        nxdomain qr aa rd
        authority consul. 0 SOA ns.consul. hostmaster.consul. <now> 3600 600 86400 0
    ";
    check(&server, transcript).await;
    let requests = std::mem::take(&mut catalog.state().requests);
    assert!(requests.iter().all(|(_, options)| options.token == "secret"));
    server.stop().await;
}

#[tokio::test]
async fn reads_beyond_max_stale_are_repeated_on_the_leader() {
    let max_stale = Duration::from_secs(60);
    let stale = [Consistency::Stale];
    let both = [Consistency::Stale, Consistency::Default];
    for (allow_stale, last_contact, expected) in
        [(true, 0, &stale[..]), (true, 60, &stale), (true, 61, &both), (false, 0, &both[1..])]
    {
        let catalog = catalog();
        catalog.state().last_contact = Duration::from_secs(last_contact);
        let server =
            TestServer::new(&catalog, Config { allow_stale, max_stale, ..Config::default() });
        assert!(server.ask("web.service.consul A").await.contains("10.0.0.1"));
        let requests = std::mem::take(&mut catalog.state().requests);
        let requests: Vec<Consistency> = requests.iter().map(|(_, it)| it.consistency).collect();
        assert_eq!(requests, expected);
        server.stop().await;
    }
}

#[tokio::test]
async fn unavailable_servers_cause_servfail() {
    let catalog = catalog();
    catalog.state().is_down = true;
    let server = TestServer::new(&catalog, Config::default());
    let transcript = "
        ? web.service.consul A
        ? web.service.consul SOA
        ? foo.node.consul A
        servfail qr aa rd

        ? 1.0.0.10.in-addr.arpa PTR
        servfail qr rd ra

        ? 0a000001.addr.consul A
        noerror qr aa rd
        0a000001.addr.consul. 0 A 10.0.0.1
    ";
    check(&server, transcript).await;
    server.stop().await;
}

#[tokio::test]
async fn concurrent_pending_requests_are_answered() {
    let catalog = catalog();
    catalog.state().is_slow = true;
    let server = TestServer::new(&catalog, Config::default());
    let questions = (0..64).map(|_| server.ask("web.service.consul A"));
    for answer in futures::future::join_all(questions).await {
        assert!(answer.contains("10.0.0.1"));
    }
    server.stop().await;
}
