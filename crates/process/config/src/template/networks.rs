//! The networks that templates select by the number of an RFC.
//!
//! The lists are those of `rfc.go` in go-sockaddr 1.0.2, also where they deviate from the RFC, as with `2001::/16`.

use std::collections::BTreeMap;
use std::sync::LazyLock;

use ipnet::IpNet;

/// The special-purpose networks, which templates call private.
pub(super) const SPECIAL: &str = "6890";

/// The number that go-sockaddr gives to the networks that routers don't forward.
pub(super) const NOT_FORWARDED: &str = "4294967295";

const DOCUMENTATION: &str = "192.0.2.0/24 198.51.100.0/24 203.0.113.0/24";
const PRIVATE: &str = "10.0.0.0/8 172.16.0.0/12 192.168.0.0/16";
const LOCAL: &str = "0.0.0.0/8 127.0.0.0/8 169.254.0.0/16 240.0.0.0/4";
const LOCAL_V6: &str = "::/128 ::1/128 ::ffff:0:0/96 fe80::/10";

const RFCS: &[(&str, &[&str])] = &[
    ("919", &["255.255.255.255/32"]),
    ("1112", &["224.0.0.0/4"]),
    ("1122", &["0.0.0.0/8 127.0.0.0/8"]),
    ("1918", &[PRIVATE]),
    ("2544", &["198.18.0.0/15"]),
    ("2765", &["::ffff:0:0/96"]),
    ("2928", &["2001::/16"]),
    ("3056", &["2002::/16"]),
    ("3068", &["192.88.99.0/24 2002:c058:6301::/120"]),
    ("3171", &["224.0.0.0/4"]),
    ("3330", &[PRIVATE, LOCAL, "192.0.2.0/24 192.88.99.0/24 198.18.0.0/15 224.0.0.0/4"]),
    ("3849", &["2001:db8::/32"]),
    ("3927", &["169.254.0.0/16"]),
    ("4038", &["::ffff:0:0/96"]),
    ("4193", &["fc00::/7"]),
    ("4291", &[LOCAL_V6, "::/96 fec0::/10 ff00::/8"]),
    ("4380", &["2001::/32"]),
    ("4773", &["2001::/23"]),
    ("4843", &["2001:10::/28"]),
    ("5180", &["2001:200::/48"]),
    ("5735", &[DOCUMENTATION, "198.18.0.0/15"]),
    ("5737", &[DOCUMENTATION]),
    ("6052", &["64:ff9b::/96"]),
    ("6333", &["192.0.0.0/29"]),
    ("6598", &["100.64.0.0/10"]),
    ("6666", &["100::/64"]),
    (
        SPECIAL,
        &[
            PRIVATE,
            LOCAL,
            LOCAL_V6,
            DOCUMENTATION,
            "100.64.0.0/10 192.0.0.0/24 192.88.99.0/24 198.18.0.0/15",
            "64:ff9b::/96 100::/64 2001::/16 2002::/16 fc00::/7",
        ],
    ),
    ("7335", &["192.0.0.0/29"]),
    (NOT_FORWARDED, &[LOCAL, LOCAL_V6, DOCUMENTATION, "192.0.0.0/24 2001:10::/28 2001:db8::/32"]),
];

/// Returns the networks of an RFC; `None` if it is not known.
pub(super) fn of_rfc(number: &str) -> Option<&'static [IpNet]> {
    static PARSED: LazyLock<BTreeMap<&str, Vec<IpNet>>> = LazyLock::new(|| {
        let parse = |lists: &[&str]| {
            let networks = lists.iter().flat_map(|list| list.split(' '));
            networks.map(|text| text.parse().expect("the table has networks")).collect()
        };
        RFCS.iter().map(|(number, lists)| (*number, parse(lists))).collect()
    });
    PARSED.get(number).map(Vec::as_slice)
}
