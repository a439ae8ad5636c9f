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
    /// A second domain with the same names, in the same form. Default: none.
    pub alt_domain: Option<String>,
    /// The times in the SOA record.
    pub soa: SoaTimes,
    /// The agent's datacenter; names without a datacenter refer to it.
    pub datacenter: Text,
    /// The agent's node name.
    pub node: Text,
    /// The ACL token for reads from the catalog, since DNS requests carry none. Default: empty, the anonymous token.
    pub token: Text,
    /// The name servers for names outside the domain, in the order in which they are tried. Default: none.
    pub recursors: Vec<SocketAddr>,
    /// Whether each request tries the recursors in a random order instead. Default: false.
    pub shuffle_recursors: bool,
    /// How long to wait for each recursor. Default: 2 s.
    pub recursor_timeout: Duration,
    /// Whether servers other than the leader may answer, with data that may be stale. Default: true.
    pub allow_stale: bool,
    /// How long ago such a server may have heard from the leader. If it is longer, the read is repeated on the leader. Default: 10 years.
    pub max_stale: Duration,
    /// Whether services and nodes are looked up in the agent's subscriptions. Default: false.
    pub use_cache: bool,
    /// The age of a subscription from which a server has to answer. Default: any age is used.
    pub cache_max_age: Option<Duration>,
    /// The TTL of answers about nodes. Default: 0.
    pub node_ttl: Duration,
    /// The TTL of answers about services, by service name in lower case; a final `*` makes the name a prefix. Default: 0.
    pub service_ttl: BTreeMap<String, Duration>,
    /// Whether UDP answers from which records were left out have the TC bit. Default: false.
    pub enable_truncate: bool,
    /// The largest number of answer records over UDP without EDNS; values above 8 count as 8. Default: 3.
    pub udp_answer_limit: usize,
    /// The largest number of instances in answers other than SRV, also over TCP. Default: no limit.
    pub a_record_limit: Option<usize>,
    /// Whether instances with checks in the warning state are left out, as critical ones always are. Default: false.
    pub only_passing: bool,
    /// Whether names in answers are left uncompressed. Default: false.
    pub disable_compression: bool,
    /// Whether nodes in other datacenters are returned with their WAN address. Default: false.
    pub translate_wan_addrs: bool,
    /// Whether answers about nodes, and SRV answers, have the nodes' metadata as additional records. Default: true.
    pub additional_node_meta: bool,
    /// The seed for shuffling answers. Any number.
    pub seed: u64,
}

impl Default for Config {
    fn default() -> Self {
        Self {
            domain: "consul.".to_owned(),
            alt_domain: None,
            soa: SoaTimes::default(),
            shuffle_recursors: false,
            a_record_limit: None,
            datacenter: Text::from("dc1"),
            node: Text::default(),
            token: Text::default(),
            recursors: Vec::new(),
            recursor_timeout: Duration::from_secs(2),
            allow_stale: true,
            max_stale: Duration::from_secs(87_600 * 60 * 60),
            use_cache: false,
            cache_max_age: None,
            node_ttl: Duration::ZERO,
            service_ttl: BTreeMap::new(),
            enable_truncate: false,
            udp_answer_limit: 3,
            only_passing: false,
            disable_compression: false,
            translate_wan_addrs: false,
            additional_node_meta: true,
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

/// The times in the SOA record, in seconds (RFC 1035, section 3.3.13).
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct SoaTimes {
    /// The interval at which a secondary server refreshes the zone.
    pub refresh: u32,
    /// The delay after a failed refresh.
    pub retry: u32,
    /// How long a zone stays valid without a refresh.
    pub expire: u32,
    /// How long negative answers may be cached (RFC 2308, section 5).
    pub min_ttl: u32,
}

impl Default for SoaTimes {
    fn default() -> Self {
        Self { refresh: 3600, retry: 600, expire: 86_400, min_ttl: 0 }
    }
}
