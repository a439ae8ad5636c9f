//! The last answers for one name, and the choice among them.
//!
//! The servers select instances for one record type, and only as many as fit. So a name has several answers: three addresses
//! for one client must not replace the whole list that a load balancer has got over TCP.

use std::collections::BTreeSet;
use std::mem::discriminant;
use std::net::IpAddr;
use std::sync::Arc;

use model::{DualStack, Endpoint, RecordType, Shuffle};
use serde::{Deserialize, Serialize};

use crate::found::{Found, endpoint_size};

/// The most answers for one name.
const ANSWERS_MAX: usize = 8;

/// The largest answer, in bytes of memory. A larger one loses instances.
pub(super) const ANSWER_BYTES_MAX: usize = 8 << 20;

/// How long a name or an answer counts as in use, in milliseconds.
pub(super) const RECENT: u64 = 10 * 60 * 1000;

/// What a lookup asks the servers to select.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Selection {
    #[serde(rename = "1")]
    pub(crate) record_type: RecordType,
    /// The most instances.
    #[serde(rename = "2")]
    pub(crate) limit: usize,
}

/// An answer of the servers.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct Answer {
    #[serde(rename = "1")]
    pub(crate) found: Arc<Found>,
    #[serde(rename = "2")]
    pub(crate) selection: Selection,
    /// Whether the instances were selected by their WAN addresses.
    #[serde(rename = "3")]
    pub(crate) prefer_wan: bool,
    /// When it was true, in milliseconds since 1970.
    #[serde(rename = "4")]
    pub(crate) time: u64,
}

/// What a lookup asks of the copies.
#[derive(Clone, Copy)]
pub(crate) struct Wanted<'a> {
    pub(crate) selection: Selection,
    /// The seed of the order of a service's instances.
    pub(crate) seed: u64,
    /// Whether an instance of this answer may be served.
    pub(crate) is_served: &'a dyn Fn(&Found, &Endpoint) -> bool,
}

impl Answer {
    /// Whether it has all instances with records of its type.
    fn is_complete(&self) -> bool {
        self.found.instances().is_none_or(|it| it.endpoints.len() < self.selection.limit)
    }

    /// Whether it has all that the servers would have selected.
    fn covers(&self, other: Selection) -> bool {
        let Selection { record_type, limit } = self.selection;
        if self.found.instances().is_none() {
            true
        } else if record_type == other.record_type {
            limit >= other.limit || self.is_complete()
        } else {
            record_type == RecordType::Srv && self.is_complete()
        }
    }

    fn addresses<'a>(&self, endpoint: &'a Endpoint) -> DualStack<'a> {
        DualStack::of_instance(&endpoint.node, &endpoint.service, self.prefer_wan)
    }

    /// Whether an instance has records of this type.
    fn suits(&self, endpoint: &Endpoint, record_type: RecordType) -> bool {
        let addresses = self.addresses(endpoint);
        addresses.ips(record_type).next().is_some() || addresses.host_for(record_type).is_some()
    }

    /// Returns all addresses of its type that were healthy, if it has all.
    fn all_ips(&self) -> Option<(RecordType, BTreeSet<IpAddr>)> {
        let record_type = self.selection.record_type;
        let ips = self.found.endpoints().iter().flat_map(|it| self.addresses(it).ips(record_type));
        self.is_complete().then(|| (record_type, ips.collect()))
    }

    /// Removes instances from the end until it has at most [`ANSWER_BYTES_MAX`].
    fn trim(&mut self) {
        let mut size = 0;
        let fitting = self.found.endpoints().iter().take_while(|it| {
            size += endpoint_size(it);
            size <= ANSWER_BYTES_MAX
        });
        let fitting = Vec::from_iter(fitting.cloned());
        self.selection.limit = fitting.len();
        self.found = Arc::new(self.found.with_endpoints(fitting));
    }
}

/// The answers for one name with their sizes, oldest first.
#[derive(Debug, Clone, Default)]
pub(super) struct Answers(Vec<(Answer, usize)>);

impl Answers {
    pub(super) fn iter(&self) -> impl Iterator<Item = &Answer> {
        self.0.iter().map(|(answer, _)| answer)
    }

    /// Estimates their memory, in bytes.
    pub(super) fn size(&self) -> usize {
        self.0.iter().map(|(_, size)| size_of::<Answer>() + size).sum()
    }

    /// Returns the time of the last answer; `None` without any.
    pub(super) fn time(&self) -> Option<u64> {
        self.0.last().map(|(answer, _)| answer.time)
    }

    pub(super) fn retain(&mut self, is_kept: impl Fn(&Answer) -> bool) {
        self.0.retain(|(answer, _)| is_kept(answer));
    }

    /// Adds the latest answer, and removes those that it replaces or that are no longer asked for.
    pub(super) fn add(&mut self, mut new: Answer) {
        // A busy name is measured once a second, since that reads what no response needs.
        let alike = self.0.iter().find(|(old, _)| {
            (old.selection, old.time / 1000, old.found.endpoints().len())
                == (new.selection, new.time / 1000, new.found.endpoints().len())
        });
        let mut size = alike.map_or_else(|| new.found.size(), |(_, size)| *size);
        if size > ANSWER_BYTES_MAX {
            new.trim();
            size = new.found.size();
        }
        self.retain(|old| {
            discriminant(&*old.found) == discriminant(&*new.found)
                && !new.covers(old.selection)
                && old.time.abs_diff(new.time) <= RECENT
        });
        if self.0.len() == ANSWERS_MAX {
            self.0.remove(0);
        }
        self.0.reserve_exact(1);
        self.0.push((new, size));
    }

    /// Returns what answers a lookup best, and its time; `None` if no instance is left, or none is known for the type.
    pub(super) fn choose(&self, wanted: Wanted<'_>) -> Option<(Found, u64)> {
        let Selection { record_type, limit } = wanted.selection;
        let mut ranked = Vec::from_iter(self.iter().enumerate());
        ranked.sort_by_key(|(at, it)| {
            (it.covers(wanted.selection), it.selection.record_type == record_type, *at)
        });
        ranked.into_iter().rev().find_map(|(at, answer)| {
            let all = answer.found.endpoints();
            if !all.iter().any(|it| answer.suits(it, record_type)) {
                let is_known = answer.covers(wanted.selection) || record_type == RecordType::Other;
                return is_known.then(|| (answer.found.with_endpoints(Vec::new()), answer.time));
            }
            let later = Vec::from_iter(self.iter().skip(at + 1).filter_map(Answer::all_ips));
            let is_gone = |endpoint: &Endpoint| {
                let addresses = answer.addresses(endpoint);
                let lacks = |(kind, ips): &(RecordType, BTreeSet<IpAddr>)| {
                    addresses.ips(*kind).any(|ip| !ips.contains(&ip))
                };
                later.iter().any(lacks)
            };
            // A prepared query may have sorted its instances by distance.
            let is_sorted = matches!(*answer.found, Found::Query(_));
            let order = Shuffle::new(all.len(), wanted.seed).enumerate();
            let ordered = order.map(|(next, random)| &all[if is_sorted { next } else { random }]);
            let served = ordered.filter(|it| {
                answer.suits(it, record_type)
                    && !is_gone(it)
                    && (wanted.is_served)(&answer.found, it)
            });
            let served = Vec::from_iter(served.take(limit.max(1)).cloned());
            (!served.is_empty()).then(|| (answer.found.with_endpoints(served), answer.time))
        })
    }
}
