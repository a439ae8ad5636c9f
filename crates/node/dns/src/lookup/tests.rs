use super::*;

fn lookup(name: &str) -> Lookup {
    lookup_in(name, "consul.")
}

fn lookup_in(name: &str, domain: &str) -> Lookup {
    let name = Name::parse(name.as_bytes()).unwrap();
    parse(&name, &Name::parse(domain.as_bytes()).unwrap())
}

fn node(name: &str, datacenter: &str) -> Lookup {
    Lookup::Node {
        name: Text::from(name),
        datacenter: (!datacenter.is_empty()).then(|| Text::from(datacenter)),
    }
}

fn service(tag: &str, name: &str, datacenter: &str) -> Lookup {
    let non_empty = |text: &str| (!text.is_empty()).then(|| Text::from(text));
    Lookup::Service {
        name: Text::from(name),
        tag: non_empty(tag),
        port: None,
        datacenter: non_empty(datacenter),
    }
}

fn at_port(name: &str, mut service: Lookup) -> Lookup {
    if let Lookup::Service { port, .. } = &mut service {
        *port = Some(Text::from(name));
    }
    service
}

fn query(name: &str, datacenter: Option<&str>) -> Lookup {
    Lookup::PreparedQuery { name: Text::from(name), datacenter: datacenter.map(Text::from) }
}

fn address(text: &str) -> Lookup {
    Lookup::Address(text.parse().unwrap())
}

fn reverse(text: &str) -> Lookup {
    Lookup::Reverse(Some(text.parse().unwrap()))
}

fn empty_non_terminal(datacenter: &str) -> Lookup {
    Lookup::EmptyNonTerminal {
        datacenter: (!datacenter.is_empty()).then(|| Text::from(datacenter)),
    }
}

fn network(address: &str, length: u32) -> Lookup {
    Lookup::ReverseNetwork(Network { address: address.parse().unwrap(), length })
}

#[test]
fn names_in_the_domain_and_reverse_names() {
    let ipv6_digits = "20010db8000000000000000000000001";
    let ipv6_reverse = "1.0.0.0.0.0.0.0.0.0.0.0.0.0.0.0.0.0.0.0.0.0.0.0.8.B.d.0.1.0.0.2.ip6.arpa";
    for (name, expected) in [
        // nodes
        ("foo.node.consul", node("foo", "")),
        ("FOO.Node.Consul", node("foo", "")),
        ("foo.node.dc1.consul", node("foo", "dc1")),
        ("a.b.c.node.dc1.consul", node("a.b.c", "dc1")),
        ("foo.node.dc1.extra.consul", Lookup::NoSuchName),
        ("node.consul", empty_non_terminal("")),
        ("node.dc1.consul", empty_non_terminal("dc1")),
        // a node whose name is a keyword: the rightmost keyword counts
        ("service.node.consul", node("service", "")),
        ("node.service.consul", service("", "node", "")),
        ("foo.node.service.consul", service("foo", "node", "")),
        // services
        ("web.service.consul", service("", "web", "")),
        ("Web.SERVICE.dc2.consul", service("", "web", "dc2")),
        ("web.service.dc1.extra.consul", Lookup::NoSuchName),
        ("v1.web.service.consul", service("v1", "web", "")),
        ("a.B.web.service.dc2.consul", service("a.b", "web", "dc2")),
        ("service.consul", empty_non_terminal("")),
        // RFC 2782
        ("_web._tcp.service.consul", service("", "web", "")),
        ("_Web._TCP.service.dc2.consul", service("", "web", "dc2")),
        ("_web._udp.service.consul", service("udp", "web", "")),
        ("_web._v1.service.consul", service("v1", "web", "")),
        ("_web._.service.consul", service("", "web", "")),
        ("_._tcp.service.consul", Lookup::NoSuchName),
        ("_web.service.consul", service("", "_web", "")),
        ("_web.tcp.service.consul", service("_web", "tcp", "")),
        ("x._web._tcp.service.consul", service("x._web", "_tcp", "")),
        ("_web._tcp.consul", service("", "web", "")),
        ("_web._v1.dc2.consul", service("v1", "web", "dc2")),
        ("_web._tcp.dc2.dc.consul", service("", "web", "dc2")),
        ("_ldap._tcp.example.com.consul", Lookup::NoSuchName),
        // labelled locations
        ("web.service.dc2.dc.consul", service("", "web", "dc2")),
        ("web.service.dc.consul", service("", "web", "dc")),
        ("web.service.ns.dc.consul", service("", "web", "ns")),
        ("dc2.dc.consul", empty_non_terminal("dc2")),
        ("dc.consul", empty_non_terminal("")),
        // the service mesh and Consul Enterprise
        ("web.connect.consul", Lookup::NoSuchName),
        ("web.virtual.dc1.consul", Lookup::NoSuchName),
        ("web.ingress.consul", Lookup::NoSuchName),
        ("web.service.other.peer.consul", Lookup::NoSuchName),
        ("web.service.group.sg.consul", Lookup::NoSuchName),
        ("web.service.default.ns.dc1.dc.consul", Lookup::NoSuchName),
        ("foo.node.dc1.dc.default.ap.consul", Lookup::NoSuchName),
        // prepared queries
        ("nearest.query.consul", query("nearest", None)),
        ("A.b.query.dc1.consul", query("a.b", Some("dc1"))),
        ("_a.b._tcp.query.consul", query("a.b", None)),
        ("_a.query.consul", query("_a", None)),
        ("query.consul", empty_non_terminal("")),
        // addresses
        ("0a000001.addr.consul", address("10.0.0.1")),
        ("0A0000fF.addr.dc1.consul", address("10.0.0.255")),
        (&format!("{ipv6_digits}.addr.consul"), address("2001:db8::1")),
        ("0a00000g.addr.consul", Lookup::NoSuchName),
        (&format!("{}.addr.consul", "x".repeat(32)), Lookup::NoSuchName),
        ("0a0000.addr.consul", Lookup::NoSuchName),
        ("0a00000100.addr.consul", Lookup::NoSuchName),
        ("x.0a000001.addr.consul", Lookup::NoSuchName),
        ("addr.consul", empty_non_terminal("")),
        ("addr.DC1.consul", empty_non_terminal("dc1")),
        // the domain itself, and names that can't exist
        ("consul", Lookup::Apex),
        ("Consul", Lookup::Apex),
        ("foo.bar.consul", Lookup::NoSuchName),
        // perhaps a datacenter
        ("foo.consul", empty_non_terminal("foo")),
        // outside the domain
        ("example.com", Lookup::External),
        ("", Lookup::External),
        ("xconsul", Lookup::External),
        ("consul.example.com", Lookup::External),
        // reverse names
        ("4.3.2.1.in-addr.arpa", reverse("1.2.3.4")),
        ("4.3.2.1.IN-ADDR.ARPA", reverse("1.2.3.4")),
        ("04.3.2.1.in-addr.arpa", Lookup::Reverse(None)),
        ("+4.3.2.1.in-addr.arpa", Lookup::Reverse(None)),
        ("256.3.2.1.in-addr.arpa", Lookup::Reverse(None)),
        ("3.2.1.in-addr.arpa", network("1.2.3.0", 24)),
        ("10.in-addr.arpa", network("10.0.0.0", 8)),
        ("in-addr.arpa", Lookup::Reverse(None)),
        ("x.1.in-addr.arpa", Lookup::Reverse(None)),
        ("5.4.3.2.1.in-addr.arpa", Lookup::Reverse(None)),
        (ipv6_reverse, reverse("2001:db8::1")),
        (&ipv6_reverse[2..], network("2001:db8::", 124)),
        ("1.0.0.2.ip6.arpa", network("2001::", 16)),
        ("2.ip6.arpa", network("2000::", 4)),
        ("10.ip6.arpa", Lookup::Reverse(None)),
        ("arpa", Lookup::Reverse(None)),
        ("example.arpa", Lookup::Reverse(None)),
    ] {
        assert_eq!(lookup(name), expected, "{name}");
    }
}

#[test]
fn named_ports() {
    let web = |datacenter| service("", "web", datacenter);
    for (name, expected) in [
        ("web.service.Admin.PORT.consul", at_port("admin", web(""))),
        ("v1.web.service.admin.port.dc2.consul", at_port("admin", service("v1", "web", "dc2"))),
        ("web.service.admin.port.dc2.dc.consul", at_port("admin", web("dc2"))),
        ("_web._tcp.service.admin.port.consul", at_port("admin", web(""))),
        ("_web._tcp.admin.port.consul", at_port("admin", web(""))),
        // ports and datacenters whose names are keywords
        ("web.service.query.port.consul", at_port("query", web(""))),
        ("web.service.service.port.consul", at_port("service", web(""))),
        ("web.service.port.port.consul", at_port("port", web(""))),
        ("web.service.port.consul", web("port")),
        ("web.service.port.dc.consul", web("port")),
        // the ends of these names
        ("service.admin.port.consul", empty_non_terminal("")),
        ("admin.port.dc2.consul", empty_non_terminal("dc2")),
        ("port.consul", empty_non_terminal("")),
        ("port.dc2.dc.consul", empty_non_terminal("dc2")),
        ("port.dc.consul", empty_non_terminal("")),
        ("service.query.port.consul", empty_non_terminal("")),
        ("query.port.consul", empty_non_terminal("")),
        // only services have ports
        ("foo.node.admin.port.consul", Lookup::NoSuchName),
        ("nearest.query.admin.port.consul", Lookup::NoSuchName),
        ("web.service.a.b.port.consul", Lookup::NoSuchName),
    ] {
        assert_eq!(lookup(name), expected, "{name}");
    }
}

#[test]
fn other_domains() {
    for (name, domain, expected) in [
        ("web.service.my.test", "my.test.", service("", "web", "")),
        ("web.service.MY.Test", "my.test.", service("", "web", "")),
        ("my.test", "my.test.", Lookup::Apex),
        ("web.service.test", "my.test.", Lookup::External),
        ("web.service.consul", "my.test.", Lookup::External),
        // a domain within `arpa` takes precedence
        ("web.service.10.in-addr.arpa", "10.in-addr.arpa.", service("", "web", "")),
        ("1.0.0.10.in-addr.arpa", ".", reverse("10.0.0.1")),
        ("web.service", ".", service("", "web", "")),
        (".", ".", Lookup::Apex),
    ] {
        assert_eq!(lookup_in(name, domain), expected, "{name} in {domain}");
    }
}
