//! The settings of the DNS interface.

use std::collections::BTreeMap;
use std::fmt;
use std::net::SocketAddr;
use std::time::Duration;

use model::Text;

/// Settings of the DNS interface.
#[derive(Clone, PartialEq, Eq)]
pub struct Config {
    /// The domain of the catalog, in lower case and with its final dot. Default: `consul.`.
    pub domain: String,
    /// The agent's datacenter; names without a datacenter refer to it.
    pub datacenter: Text,
    /// The agent's node name.
    pub node: Text,
    /// The ACL token for reads from the catalog, since DNS requests carry none. Default: empty, the anonymous token.
    pub token: Text,
    /// The name servers for names outside the domain, in the order in which they are tried. Default: none.
    pub recursors: Vec<SocketAddr>,
    /// How long to wait for each recursor. Default: 2 s.
    pub recursor_timeout: Duration,
    /// Whether servers other than the leader may answer, with data that may be stale. Default: true.
    pub allow_stale: bool,
    /// How long ago such a server may have heard from the leader. If it is longer, the read is repeated on the leader. Default: 10 years.
    pub max_stale: Duration,
    /// The TTL of answers about nodes. Default: 0.
    pub node_ttl: Duration,
    /// The TTL of answers about services, by service name in lower case; `*` applies to all others. Default: 0.
    pub service_ttl: BTreeMap<String, Duration>,
    /// Whether UDP answers from which records were left out have the TC bit. Default: false.
    pub enable_truncate: bool,
    /// The largest number of answer records over UDP; values above 8 count as 8. Default: 3.
    pub udp_answer_limit: usize,
    /// Whether instances with checks in the warning state are left out, as critical ones always are. Default: false.
    pub only_passing: bool,
    /// Whether names in answers are left uncompressed. Default: false.
    pub disable_compression: bool,
    /// Whether nodes in other datacenters are returned with their WAN address. Default: false.
    pub translate_wan_addrs: bool,
    /// The seed for shuffling answers. Any number.
    pub seed: u64,
}

impl Default for Config {
    fn default() -> Self {
        Self {
            domain: "consul.".to_owned(),
            datacenter: Text::from("dc1"),
            node: Text::default(),
            token: Text::default(),
            recursors: Vec::new(),
            recursor_timeout: Duration::from_secs(2),
            allow_stale: true,
            max_stale: Duration::from_secs(87_600 * 60 * 60),
            node_ttl: Duration::ZERO,
            service_ttl: BTreeMap::new(),
            enable_truncate: false,
            udp_answer_limit: 3,
            only_passing: false,
            disable_compression: false,
            translate_wan_addrs: false,
            seed: 0,
        }
    }
}

/// Leaves out the token, since debug output ends up in logs.
impl fmt::Debug for Config {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Config")
            .field("domain", &self.domain)
            .field("datacenter", &self.datacenter)
            .field("recursors", &self.recursors)
            .finish_non_exhaustive()
    }
}
