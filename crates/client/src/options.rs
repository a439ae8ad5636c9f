//! Options of calls, and the metadata of responses.

use std::fmt;
use std::time::Duration;

/// Options of a read.
#[derive(Clone, Default, PartialEq, Eq)]
pub struct QueryOptions {
    /// The datacenter to query; empty for the agent's own.
    pub datacenter: String,
    /// The token; empty for the client's.
    pub token: String,
    /// The consistency mode.
    pub consistency: Consistency,
    /// Makes it a blocking query.
    pub wait: Option<Wait>,
}

impl fmt::Debug for QueryOptions {
    /// Without the token.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("QueryOptions")
            .field("datacenter", &self.datacenter)
            .field("consistency", &self.consistency)
            .field("wait", &self.wait)
            .finish_non_exhaustive()
    }
}

/// The consistency mode of a read.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum Consistency {
    /// Read from the leader, without confirming its leadership. Stale only for an instant after a leader was deposed.
    #[default]
    Leader,
    /// Read from any server, however old its state is.
    Stale,
    /// Read from the leader after it has confirmed its leadership.
    Consistent,
}

/// The parameters of a blocking query.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Wait {
    /// Respond when the index is greater than this one.
    pub index: u64,
    /// Respond after this time in any case; servers limit it to 10 minutes.
    pub time: Duration,
}

/// Options of a write.
#[derive(Clone, Default, PartialEq, Eq)]
pub struct WriteOptions {
    /// The datacenter to write to; empty for the agent's own.
    pub datacenter: String,
    /// The token; empty for the client's.
    pub token: String,
}

impl fmt::Debug for WriteOptions {
    /// Without the token.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("WriteOptions").field("datacenter", &self.datacenter).finish_non_exhaustive()
    }
}

/// The value of a response, with its metadata.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Answer<T> {
    /// The value.
    pub value: T,
    /// The metadata from the headers.
    pub meta: Meta,
}

/// The metadata in the headers of a response.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Meta {
    /// The index to wait from.
    pub index: u64,
    /// Whether the responding server knew a leader.
    pub known_leader: bool,
    /// The time since that server last heard from its leader.
    pub last_contact: Duration,
    /// Whether access control may have hidden a part of the result.
    pub is_filtered: bool,
}

impl<T> Answer<T> {
    /// Converts the value and keeps the metadata.
    pub fn map<U>(self, convert: impl FnOnce(T) -> U) -> Answer<U> {
        Answer { value: convert(self.value), meta: self.meta }
    }
}

impl QueryOptions {
    pub(crate) fn parameters(&self) -> Vec<(&'static str, String)> {
        let mut parameters = datacenter(&self.datacenter);
        match self.consistency {
            Consistency::Leader => {}
            Consistency::Stale => parameters.push(("stale", String::new())),
            Consistency::Consistent => parameters.push(("consistent", String::new())),
        }
        if let Some(wait) = self.wait {
            parameters.push(("index", wait.index.to_string()));
            parameters.push(("wait", format!("{}ms", wait.time.as_millis())));
        }
        parameters
    }
}

impl WriteOptions {
    pub(crate) fn parameters(&self) -> Vec<(&'static str, String)> {
        datacenter(&self.datacenter)
    }
}

fn datacenter(name: &str) -> Vec<(&'static str, String)> {
    if name.is_empty() { Vec::new() } else { vec![("dc", name.to_owned())] }
}

impl Meta {
    pub(crate) fn from_headers(headers: &reqwest::header::HeaderMap) -> Self {
        let text = |name| headers.get(name).and_then(|value| value.to_str().ok());
        let number = |name| text(name).and_then(|text| text.parse().ok()).unwrap_or(0);
        Self {
            index: number("x-consul-index"),
            known_leader: text("x-consul-knownleader") == Some("true"),
            last_contact: Duration::from_millis(number("x-consul-lastcontact")),
            is_filtered: text("x-consul-results-filtered-by-acls") == Some("true"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Client, Config, Lock, LockOptions, Semaphore, SemaphoreOptions};

    #[test]
    fn tokens_are_not_shown() {
        let token = || "s3cret".to_owned();
        let config = Config { token: token(), ..Config::default() };
        let client = Client::new(config).unwrap();
        let mut lock = LockOptions::new("key");
        lock.token = token();
        let mut semaphore = SemaphoreOptions::new("prefix", 2);
        semaphore.token = token();
        let read = QueryOptions { token: token(), ..QueryOptions::default() };
        let write = WriteOptions { token: token(), ..WriteOptions::default() };
        for shown in [
            format!("{:?}", Lock::new(&client, lock)),
            format!("{:?}", Semaphore::new(&client, semaphore)),
            format!("{read:?} {write:?}"),
        ] {
            assert!(!shown.contains("s3cret"), "{shown}");
        }
    }
}
