//! Who loads the servers: a sample of their requests by token, by machine and by endpoint.

use std::collections::BTreeMap;
use std::ops::AddAssign;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use uuid::Uuid;

use crate::{Access, Permissions, Resource, Text};

/// The length of a sample that names none.
pub const DURATION_DEFAULT: Duration = Duration::from_secs(5);

/// The longest sample. A call between members may take twice as long.
pub const DURATION_MAX: Duration = Duration::from_secs(30);

/// A request for a sample.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Request {
    /// How long the servers count.
    pub duration: Duration,
    /// Whether only the receiving server counts, for another one that adds up the samples.
    pub is_part: bool,
}

/// What the servers have counted.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Sample {
    /// How long they have counted.
    pub duration: Duration,
    /// The servers that were asked, by name.
    pub servers: Vec<Server>,
    /// The load by token.
    pub tokens: Table<Caller>,
    /// The descriptions of these tokens, if the caller may read them.
    pub descriptions: BTreeMap<Uuid, Text>,
    /// The load by the address of the client.
    pub machines: Table<String>,
    /// The load by the kind of request and its subject.
    pub endpoints: Table<Endpoint>,
}

/// A server that was asked for a sample.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Server {
    /// The name of its node.
    pub name: String,
    /// Why the sample lacks its requests.
    pub error: Option<String>,
}

/// The token of a request.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Caller {
    /// The request needs no token, or ACLs are disabled.
    Nobody,
    /// The server doesn't know the token.
    Unknown,
    /// The token with this accessor.
    Token(Uuid),
}

/// A kind of request with its subject.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Endpoint {
    /// The name of the request, such as `KvGet`.
    pub request: String,
    /// What it is about.
    pub subject: Subject,
}

/// What a request is about. Whole keys, and the ids of other objects, may be secrets.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Subject {
    /// Neither a folder nor a service.
    Other,
    /// The first folder of its key, with the slash.
    Folder(Text),
    /// A service.
    Service(Text),
    /// A folder or a service that the caller may not read.
    Hidden,
}

impl Subject {
    /// Returns the subject as a caller with these permissions sees it.
    #[must_use]
    pub fn visible_to(self, permissions: &Permissions) -> Self {
        let is_visible = match &self {
            Self::Folder(folder) => permissions.allows_some(Resource::Key, folder, Access::Read),
            Self::Service(name) => permissions.allows(Resource::Service, name, Access::Read),
            Self::Other | Self::Hidden => true,
        };
        if is_visible { self } else { Self::Hidden }
    }
}

/// What some requests have cost.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Load {
    /// Their number.
    pub requests: u64,
    /// Those that their token didn't allow.
    pub denied: u64,
    /// Those that were refused for the load or for the capacity.
    pub refused: u64,
    /// Their CPU time.
    pub cpu: Duration,
    /// The bytes by which the applied writes have grown the state.
    pub growth_bytes: i64,
}

impl AddAssign for Load {
    fn add_assign(&mut self, other: Self) {
        self.requests = self.requests.saturating_add(other.requests);
        self.denied = self.denied.saturating_add(other.denied);
        self.refused = self.refused.saturating_add(other.refused);
        self.cpu = self.cpu.saturating_add(other.cpu);
        self.growth_bytes = self.growth_bytes.saturating_add(other.growth_bytes);
    }
}

impl Load {
    fn measures(&self) -> [f64; 3] {
        [self.requests as f64, self.cpu.as_secs_f64(), self.growth_bytes.max(0) as f64]
    }
}

/// The load by some key.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Table<K> {
    /// The rows. A key may repeat until [`Table::rank`].
    pub rows: Vec<(K, Load)>,
    /// The sum of all that has no row.
    pub others: Load,
}

impl<K> Default for Table<K> {
    fn default() -> Self {
        Self { rows: Vec::new(), others: Load::default() }
    }
}

impl<K: Ord> Table<K> {
    /// Adds the table of another server.
    pub fn append(&mut self, other: Self) {
        self.rows.extend(other.rows);
        self.others += other.others;
    }

    /// Adds up the rows of each key, puts the heaviest first, and keeps `rows_max` of them.
    ///
    /// The weight is the sum of a row's shares of all requests, all CPU time and all growth. So a writer of a few large
    /// values is not lost among many readers.
    pub fn rank(&mut self, rows_max: usize) {
        let mut sums = BTreeMap::<K, Load>::new();
        for (key, load) in self.rows.drain(..) {
            *sums.entry(key).or_default() += load;
        }
        let mut totals = [f64::MIN_POSITIVE; 3];
        for load in sums.values().chain([&self.others]) {
            for (total, measure) in totals.iter_mut().zip(load.measures()) {
                *total += measure;
            }
        }
        let weight = |load: &Load| -> f64 {
            load.measures().into_iter().zip(totals).map(|(measure, total)| measure / total).sum()
        };
        self.rows.extend(sums.into_iter().filter(|(_, load)| *load != Load::default()));
        self.rows.sort_by(|(_, one), (_, other)| weight(other).total_cmp(&weight(one)));
        for (_, load) in self.rows.drain(rows_max.min(self.rows.len())..) {
            self.others += load;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_heaviest_in_any_measure_keep_their_rows() {
        let load = |requests, cpu_ms, growth_bytes| Load {
            requests,
            cpu: Duration::from_millis(cpu_ms),
            growth_bytes,
            ..Load::default()
        };
        let rows = vec![
            ("quiet", load(9, 9, 0)),
            ("poller", load(500, 10, 0)),
            ("writer", load(1, 1, 9000)),
            ("deleter", load(1, 1, -9000)),
        ];
        let mut table = Table { rows, others: load(1, 0, 0) };
        let rows = vec![("poller", load(400, 10, 0)), ("lister", load(2, 100, 0))];
        table.append(Table { rows, others: load(2, 0, 0) });
        table.rank(3);
        let rows = vec![
            ("poller", load(900, 20, 0)),
            ("writer", load(1, 1, 9000)),
            ("lister", load(2, 100, 0)),
        ];
        assert_eq!(table, Table { rows, others: load(13, 10, -9000) });
    }
}
