//! Addresses of cloud metadata services, which hand out credentials to any process on a machine.
//! HTTP checks must not read them.
//!
//! The output of a check is readable in the catalog, and a check may be registered over the HTTP
//! API. The block list consists of all link-local addresses, which most clouds use, and of
//! [`METADATA`].

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

/// Metadata services whose address is not link-local, with the cloud's own page about each.
///
/// Link-local addresses need no line here: 169.254.169.254 and fe80::a9fe:a9fe (AWS, Azure, Google Cloud, Oracle Cloud, OpenStack,
/// DigitalOcean and others), 169.254.170.2 and 169.254.170.23 (containers and pods on AWS), 169.254.42.42 (Scaleway),
/// 169.254.0.23 (Tencent Cloud).
const METADATA: [(&str, IpAddr); 11] = [
    // Elastic Compute Service, "Instance metadata"
    ("Alibaba Cloud", v4([100, 100, 100, 200])),
    ("Alibaba Cloud", v6([0xfd00, 0x100, 0, 0, 0, 0, 0x100, 0x200])),
    // docs.aws.amazon.com/AWSEC2/latest/UserGuide/instancedata-data-retrieval.html
    ("AWS", v6([0xfd00, 0xec2, 0, 0, 0, 0, 0, 0x254])),
    // docs.aws.amazon.com/eks/latest/userguide/pod-id-how-it-works.html
    ("AWS", v6([0xfd00, 0xec2, 0, 0, 0, 0, 0, 0x23])),
    // learn.microsoft.com/azure/virtual-network/what-is-ip-address-168-63-129-16
    ("Azure", v4([168, 63, 129, 16])),
    // cloud.google.com/compute/docs/metadata/querying-metadata
    ("Google Cloud", v6([0xfd20, 0xce, 0, 0, 0, 0, 0, 0x254])),
    // docs.oracle.com/en-us/iaas/Content/Compute/Tasks/gettingmetadata.htm
    ("Oracle Cloud", v6([0xfd00, 0xc1, 0, 0, 0, 0, 0xa9fe, 0xa9fe])),
    // Compute Cloud Service (Classic), "Retrieving Instance Metadata"
    ("Oracle Cloud", v4([192, 0, 0, 192])),
    // techdocs.akamai.com/cloud-computing/docs/metadata-service-api
    ("Akamai", v6([0xfd00, 0xa9fe, 0xa9fe, 0, 0, 0, 0, 1])),
    // the metadata client of Scaleway's SDK
    ("Scaleway", v6([0xfd00, 0x42, 0, 0, 0, 0, 0, 0x42])),
    // Elastic Compute Service, "Instance metadata"
    ("Volcengine", v4([100, 96, 0, 96])),
];

const fn v4([a, b, c, d]: [u8; 4]) -> IpAddr {
    IpAddr::V4(Ipv4Addr::new(a, b, c, d))
}

const fn v6([a, b, c, d, e, f, g, h]: [u16; 8]) -> IpAddr {
    IpAddr::V6(Ipv6Addr::new(a, b, c, d, e, f, g, h))
}

/// Returns why HTTP checks must not connect to `address`, such as `link-local`; `None` if they may.
/// Considers all encodings of an IPv4 address in IPv6.
pub(super) fn block_reason(address: IpAddr) -> Option<String> {
    let is_link_local = match address {
        IpAddr::V4(address) => address.is_link_local(),
        IpAddr::V6(address) => address.is_unicast_link_local(),
    };
    if is_link_local {
        return Some("link-local".to_owned());
    }
    let listed = METADATA.iter().find(|(_, listed)| *listed == address);
    if let Some((cloud, _)) = listed {
        return Some(format!("the metadata service of {cloud}"));
    }
    match address {
        IpAddr::V4(_) => None,
        IpAddr::V6(address) => block_reason(IpAddr::V4(embedded_ipv4(address)?)),
    }
}

/// Returns the IPv4 address that is embedded in an IPv6 address: IPv4-mapped, its deprecated
/// predecessors, and the prefixes of NAT64 and 6to4.
fn embedded_ipv4(address: Ipv6Addr) -> Option<Ipv4Addr> {
    let embedded = match address.segments() {
        [0, 0, 0, 0, 0, 0xffff | 0, high, low]
        | [0, 0, 0, 0, 0xffff, 0, high, low]
        | [0x64, 0xff9b, 0 | 1, .., high, low]
        | [0x2002, high, low, ..] => Some((high, low)),
        _ => None,
    };
    let (high, low) = embedded?;
    let [a, b] = high.to_be_bytes();
    let [c, d] = low.to_be_bytes();
    Some(Ipv4Addr::new(a, b, c, d))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn refused(address: &str) -> Option<String> {
        block_reason(address.parse().unwrap())
    }

    #[test]
    fn link_local_in_every_spelling() {
        for address in [
            "169.254.0.0",
            "169.254.169.254",
            "169.254.170.2",
            "169.254.170.23",
            "169.254.255.255",
            "::ffff:169.254.169.254",
            "::169.254.169.254",
            "::ffff:0:169.254.169.254",
            "64:ff9b::169.254.169.254",
            "64:ff9b:1::169.254.169.254",
            "2002:a9fe:a9fe::1",
            "fe80::1",
            "fe80::a9fe:a9fe",
            "febf:ffff::1",
        ] {
            assert_eq!(refused(address).as_deref(), Some("link-local"), "{address}");
        }
    }

    #[test]
    fn metadata_services_elsewhere() {
        for (address, cloud) in [
            ("100.100.100.200", "Alibaba Cloud"),
            ("::ffff:100.100.100.200", "Alibaba Cloud"),
            ("64:ff9b::100.100.100.200", "Alibaba Cloud"),
            ("fd00:100::100:200", "Alibaba Cloud"),
            ("168.63.129.16", "Azure"),
            ("192.0.0.192", "Oracle Cloud"),
            ("fd00:c1::a9fe:a9fe", "Oracle Cloud"),
            ("fd00:ec2::254", "AWS"),
            ("fd00:ec2::23", "AWS"),
            ("fd20:ce::254", "Google Cloud"),
            ("fd00:a9fe:a9fe::1", "Akamai"),
            ("fd00:42::42", "Scaleway"),
            ("100.96.0.96", "Volcengine"),
        ] {
            let what = format!("the metadata service of {cloud}");
            assert_eq!(refused(address), Some(what), "{address}");
        }
    }

    #[test]
    fn other_addresses_are_allowed() {
        for address in [
            "127.0.0.1",
            "169.253.255.255",
            "169.255.0.0",
            "10.0.0.1",
            "100.100.100.199",
            "100.64.0.1",
            "168.63.129.17",
            "::1",
            "::",
            "::ffff:127.0.0.1",
            "fec0::1",
            "fe00::1",
            "fd00:ec2::253",
            "2001:db8::a9fe:a9fe",
        ] {
            assert_eq!(refused(address), None, "{address}");
        }
    }
}
