//! The expected addresses follow from the source of go-sockaddr 1.0.2.

use nix::net::if_::InterfaceFlags;

use super::*;
use crate::host::{DefaultRoute, Interface};

fn machine() -> Host {
    let interface = |name, network: &str| {
        let network: ipnet::IpNet = network.parse().unwrap();
        Interface { prefix_length: network.prefix_len(), ..Interface::new(name, network.addr()) }
    };
    let default_route = Some(DefaultRoute::Gateway);
    let interfaces = vec![
        interface("lo", "127.0.0.1/8"),
        interface("eth0", "169.254.1.1/16"),
        interface("eth0:1", "10.1.2.3/24"),
        interface("eth0", "fd00::1/64"),
        Interface { default_route, ..interface("eth1", "192.168.0.7/24") },
        // A bridge without containers is up, but not running.
        Interface { flags: InterfaceFlags::IFF_UP, ..interface("docker0", "172.17.0.1/16") },
        Interface { flags: InterfaceFlags::empty(), ..interface("old0", "10.9.9.9/8") },
        interface("wan0", "8.8.8.8/32"),
    ];
    Host { interfaces, ..Host::default() }
}

fn run(text: &str) -> String {
    expand(text, &machine()).unwrap_or_else(|error| error.to_string())
}

#[test]
fn pipelines_select_addresses() {
    for (pipeline, expected) in [
        ("GetPrivateInterfaces", "192.168.0.7 172.17.0.1 10.1.2.3 fd00::1"),
        ("GetPublicInterfaces", "8.8.8.8"),
        ("GetDefaultInterfaces", "192.168.0.7"),
        (r#"GetPrivateInterfaces | include "network" "10.0.0.0/8""#, "10.1.2.3"),
        (". | include `network` `172.16.0.0/12|10.1.0.0/16`", "172.17.0.1 10.1.2.3"),
        (
            r#". | include "name" "^eth\\d" | include "flags" "forwardable""#,
            "10.1.2.3 fd00::1 192.168.0.7",
        ),
        (
            ". | include `name` `^eth0$` | include `flags` `forwardable|up`",
            "169.254.1.1 10.1.2.3 fd00::1",
        ),
        (". | include `name` `eth0:1`", "10.1.2.3"),
        (". | include `flags` `link-local unicast|loopback`", "127.0.0.1 169.254.1.1"),
        (". | exclude `flags` `up`", "10.9.9.9"),
        (". | include `rfc` `3927|1122`", "169.254.1.1 127.0.0.1"),
        ("GetAllInterfaces | include `type` `IPv6` | include `port` `0`", "fd00::1"),
        (". | include `size` `8` | exclude `address` `^127`", "10.9.9.9"),
        (". | include `address` `8$` | exclude `address` `/`", "8.8.8.8"),
        (". | sort `type,-address` | offset 1 | limit 2", "172.17.0.1 169.254.1.1"),
        (". | sort `-size` | limit 1", "10.1.2.3"),
        (". | include `type` `ipv4` | sort `-private` | limit 1", "8.8.8.8"),
        ("GetPrivateInterfaces | sort `name` | unique `name` | offset -2", "10.1.2.3 192.168.0.7"),
        ("GetDefaultInterfaces | math `address` `+256`", "192.168.1.7"),
        ("GetDefaultInterfaces | math `address` `-8`", "192.167.255.255"),
        ("GetDefaultInterfaces | math `network` `+257`", "192.168.0.1"),
        ("GetDefaultInterfaces | math `mask` `12` | math `network` `-2`", "192.175.255.254"),
        (". | include `type` `ipv6` | math `network` `-1`", "fd00::ffff:ffff:ffff:ffff"),
    ] {
        let run = |last| run(&format!("{{{{ {pipeline} | {last} }}}}"));
        assert_eq!(run(r#"join "address" " ""#), expected, "{pipeline}");
        assert_eq!(run(r#"attr "address""#), expected.split(' ').next().unwrap(), "{pipeline}");
    }
}

#[test]
fn attributes() {
    for (name, expected) in [
        ("name", "eth1"),
        ("flags", "up|running"),
        ("string", "192.168.0.7/24"),
        ("Host", "192.168.0.7"),
        ("type", "IPv4"),
        ("port", "0"),
        ("netmask", "255.255.255.0"),
        ("mask_bits", "24"),
        ("network", "192.168.0.0"),
        ("first_usable", "192.168.0.1"),
        ("last_usable", "192.168.0.254"),
        ("broadcast", "192.168.0.255"),
        ("size", "256"),
        ("binary", "11000000101010000000000000000111"),
        ("hex", "c0a80007"),
        ("octets", "192 168 0 7"),
        ("uint32", "3232235527"),
        ("uint128", "'attribute uint128' is not supported"),
    ] {
        assert_eq!(run(&format!("{{{{ GetDefaultInterfaces | attr `{name}` }}}}")), expected);
    }
}

#[test]
fn functions_and_control_structures() {
    for (text, expected) in [
        (" {{- GetPrivateIP -}} :8301", "192.168.0.7:8301"),
        ("{{GetPrivateIPs}}", "10.9.9.9 172.17.0.1 10.1.2.3 192.168.0.7 fd00::1"),
        ("{{ GetPublicIP }} {{ GetPublicIPs }}{{/* a }} */}}", "8.8.8.8 8.8.8.8"),
        ("::1 {{ GetInterfaceIP `eth0` }} {{GetInterfaceIP '^wan'}}", "::1 10.1.2.3 8.8.8.8"),
        ("{{ GetInterfaceIPs eth0 }}", "169.254.1.1 10.1.2.3 fd00::1"),
        (r#"{{ "eth\d{1}" | GetInterfaceIP }}"#, "10.1.2.3"),
        ("{{ or (GetInterfaceIP `tun0`) GetPublicIP (index . 99) }}", "8.8.8.8"),
        (
            "{{ with $a := GetInterfaceIP `tun` }}{{ $a }}{{ else with GetPublicIP }}{{ . }}{{ end }}",
            "8.8.8.8",
        ),
        (
            "{{ if gt (len GetPublicInterfaces) 1 }}a{{ else if not false }}b{{ else }}c{{ end }}",
            "b",
        ),
        (
            "{{ range $i, $it := slice . 4 6 }}{{ $i }}{{ $it.Name }}={{ attr `address` . }} {{ end }}",
            "0eth1=192.168.0.7 1docker0=172.17.0.1 ",
        ),
        (
            "{{ $a := 1 }}{{ range . }}{{ if eq .Name `x` `lo` }}{{ $a = 2 }}{{ end }}{{ end }}{{ $a }}",
            "2",
        ),
        (
            r#"{{ printf "%s:%d" GetPublicIP 53 }} {{ print (index $ 0).Name 1 2 }}"#,
            "8.8.8.8:53 lo1 2",
        ),
    ] {
        assert_eq!(run(text), expected, "{text}");
    }
}

#[test]
fn networks_and_alternatives_are_those_of_go_sockaddr() {
    for (text, expected) in [
        ("{{ GetInterfaceIP `lo` }}", ""),
        ("{{ . | include `network` `10.1.2.0/25` | attr `address` }}", ""),
        (
            "{{ GetPrivateInterfaces | exclude `rfc` `1918|4193` | join `name` ` ` }}",
            "eth0 eth1 docker0 eth0",
        ),
    ] {
        assert_eq!(run(text), expected, "{text}");
    }
}

#[test]
fn errors_name_their_cause() {
    let endless = "{{ range $ }}".repeat(9) + &"{{ end }}".repeat(9);
    let doubled = format!("{{{{ . {} }}}}", "| include `type` `ip|ip` ".repeat(20));
    for (text, expected) in [
        ("{{ GetAll }}", "'GetAll' is not supported"),
        ("{{ define `a` }}", "'define' is not supported"),
        ("{{ GetInterfaceIP }}", "wrong arguments for 'GetInterfaceIP'"),
        ("{{ GetAllInterfaces }}", "the pipeline must end in"),
        ("{{ . | include `flags` `up|odd` }}", "'flag odd' is not supported"),
        ("{{ . | include `network` `10/8` }}", "\"10/8\" is not a network"),
        ("{{ . | math `address` `1` }}", "\"1\" is not a number with a sign"),
        ("{{ . | math `mask` `33` }}", "\"33\" is not a prefix length"),
        ("{{ (index . 0).MTU }}", "'field MTU' is not supported"),
        ("{{ $a }}", "\"$a\" is not a declared variable"),
        ("{{ range . }}", "missing end"),
        ("{{ (GetPrivateIP }}", "unbalanced parentheses"),
        ("{{ GetInterfaceIP `eth0 }}", "unterminated string"),
        ("{{ GetPrivateIP", "missing }}"),
        (&format!("{{{{ {} }}}}", "(".repeat(99)), "nested too deeply"),
        (&endless, "the template takes too many steps"),
        (&doubled, "the template takes too many steps"),
    ] {
        assert!(run(text).starts_with(expected), "{text}: {}", run(text));
    }
}
