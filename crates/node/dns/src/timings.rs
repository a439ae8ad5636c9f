//! The metrics of the time that a query takes.

use metrics::{Histogram, histogram};

/// The types of queries with a label of their own, by number (IANA, "Resource Record (RR) TYPEs").
const TYPES: [(u16, &str); 11] = [
    (1, "A"),
    (28, "AAAA"),
    (33, "SRV"),
    (12, "PTR"),
    (16, "TXT"),
    (255, "ANY"),
    (2, "NS"),
    (5, "CNAME"),
    (6, "SOA"),
    (15, "MX"),
    (65, "HTTPS"),
];

/// The timers of one node.
#[derive(Debug)]
pub(crate) struct Timings {
    domain: Histogram,
    reverse: Histogram,
    /// In the order of [`TYPES`].
    by_type: [Histogram; TYPES.len()],
    other_type: Histogram,
}

impl Timings {
    pub(crate) fn new(node: &str) -> Self {
        let node = || node.to_owned();
        let of_type =
            |name: &'static str| histogram!("consul.dns.query", "node" => node(), "type" => name);
        Self {
            domain: histogram!("consul.dns.domain_query", "node" => node()),
            reverse: histogram!("consul.dns.ptr_query", "node" => node()),
            by_type: TYPES.map(|(_, name)| of_type(name)),
            other_type: of_type("other"),
        }
    }

    /// Records a query in the agent's domain, for the type with this number.
    pub(crate) fn record_domain(&self, code: u16, milliseconds: f64) {
        self.domain.record(milliseconds);
        self.of_type(code).record(milliseconds);
    }

    /// Records a query for a reverse name.
    pub(crate) fn record_reverse(&self, code: u16, milliseconds: f64) {
        self.reverse.record(milliseconds);
        self.of_type(code).record(milliseconds);
    }

    fn of_type(&self, code: u16) -> &Histogram {
        TYPES.iter().position(|it| it.0 == code).map_or(&self.other_type, |at| &self.by_type[at])
    }
}
