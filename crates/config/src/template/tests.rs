use nix::net::if_::InterfaceFlags;

use super::*;

fn machine() -> Host {
    let interface = |name, address: &str, prefix_length| Interface {
        prefix_length,
        ..Interface::new(name, address.parse().unwrap())
    };
    let interfaces = vec![
        interface("lo", "127.0.0.1", 8),
        interface("eth0", "10.1.2.3", 24),
        Interface { has_default_route: true, ..interface("eth1", "192.168.0.7", 24) },
        // A bridge without containers is up, but not running.
        Interface { flags: InterfaceFlags::IFF_UP, ..interface("docker0", "172.17.0.1", 16) },
        Interface { flags: InterfaceFlags::empty(), ..interface("old0", "10.9.9.9", 8) },
        interface("wan0", "8.8.8.8", 32),
        interface("eth0", "fd00::1", 64),
    ];
    Host { interfaces, ..Host::default() }
}

#[test]
fn pipelines_select_addresses() {
    for (pipeline, expected) in [
        ("GetPrivateInterfaces", "192.168.0.7 172.17.0.1 10.1.2.3 fd00::1"),
        ("GetPublicInterfaces", "8.8.8.8"),
        ("GetDefaultInterfaces", "192.168.0.7"),
        (r#"GetPrivateInterfaces | include "network" "10.0.0.0/8""#, "10.1.2.3"),
        (
            r#"GetAllInterfaces | include "name" "^eth\\d" | include "flags" "forwardable|up""#,
            "10.1.2.3 192.168.0.7 fd00::1",
        ),
        ("GetAllInterfaces|exclude `rfc` `1918|4193`|exclude `flag` `loopback`", "8.8.8.8"),
        ("GetAllInterfaces | include `type` `IPv6`", "fd00::1"),
        ("GetAllInterfaces | include `size` `8` | exclude `address` `^127`", "10.9.9.9"),
        ("GetAllInterfaces | sort `type,-address` | offset 1 | limit 2", "172.17.0.1 127.0.0.1"),
        ("GetPrivateInterfaces | sort `name` | unique `name` | offset -2", "10.1.2.3 192.168.0.7"),
    ] {
        let run = |last| expand(&format!("{{{{ {pipeline} | {last} }}}}"), &machine()).unwrap();
        assert_eq!(run(r#"join "address" " ""#), expected, "{pipeline}");
        assert_eq!(run(r#"attr "address""#), expected.split(' ').next().unwrap(), "{pipeline}");
    }
}

#[test]
fn text_stays_and_unsupported_parts_are_named() {
    for (text, expected) in [
        (
            "::1 {{ GetInterfaceIP `docker0` }} {{GetInterfaceIP `^wan`}}",
            Ok("::1 172.17.0.1 8.8.8.8"),
        ),
        (" {{- GetPrivateIP -}} :8301", Ok("10.1.2.3:8301")),
        ("{{ GetAllInterfaces | math `address` `+1` }}", Err("'math address +1' is not supported")),
        ("{{ range GetAllInterfaces }}", Err("'range GetAllInterfaces' is not supported")),
        ("{{ GetAllInterfaces | include `flags` `up|odd` }}", Err("'flag odd' is not supported")),
        ("{{ GetAllInterfaces | include `network` `10/8` }}", Err("\"10/8\" is not a network")),
        ("{{ GetInterfaceIP `eth0 }}", Err("unterminated string")),
        ("{{ GetPrivateIP", Err("missing }}")),
    ] {
        let expanded = expand(text, &machine()).map_err(|error| error.to_string());
        assert_eq!(expanded.as_deref().map_err(String::as_str), expected, "{text}");
    }
}
