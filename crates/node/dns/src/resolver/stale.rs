//! Keeps a copy of each answer, serves it while no server answers, and corrects old data by this agent's own checks.
//!
//! Old data has three sources: a copy, a subscription that has lost the servers, and a server that has lost its leader.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};
use std::time::Duration;

use model::{Endpoint, Error, Text};

use super::reads::Scope;
use super::{INSTANCES_MAX, Resolver};
use crate::answer::{self, Query};
use crate::contact::is_outage;
use crate::copies::{Answer, Key, Selection, Wanted, millis, unix_millis};
use crate::found::Found;
use crate::lookup::Lookup;

/// The further instances that are read in place of those that this agent's own checks have removed.
const SPARE_INSTANCES: usize = 64;

/// What the reads of one lookup have found out about the age of their data.
#[derive(Debug, Default)]
pub(super) struct Age {
    /// The greatest age in milliseconds; 0 if all was fresh.
    millis: AtomicU64,
    /// Whether a subscription lacked the name when it lost the servers. Then no copy is true any more.
    is_absent: AtomicBool,
}

impl Age {
    /// Records that data is old.
    pub(super) fn note(&self, age: Duration) {
        self.millis.fetch_max(millis(age).max(1), Relaxed);
    }

    pub(super) fn note_absence(&self) {
        self.is_absent.store(true, Relaxed);
    }

    fn get(&self) -> Option<Duration> {
        Some(Duration::from_millis(self.millis.load(Relaxed))).filter(|it| !it.is_zero())
    }
}

/// The result of a lookup.
pub(super) struct Outcome {
    /// `None` if the name doesn't exist.
    pub(super) found: Option<Arc<Found>>,
    pub(super) is_stale: bool,
}

/// A lookup of a name that can have a copy.
#[derive(Clone, Copy)]
struct Asked<'a> {
    query: Query<'a>,
    lookup: &'a Lookup,
    key: &'a Key,
    selection: Selection,
    scope: Scope<'a>,
}

impl Resolver {
    /// Returns what a name stands for: from the servers, or else from its copy.
    pub(super) async fn find_or_copy(
        &self,
        query: Query<'_>,
        lookup: &Lookup,
        scope: Scope<'_>,
    ) -> Result<Outcome, Error> {
        let Some(key) = Key::of(lookup, &self.zone.datacenter) else {
            return Ok(Outcome { found: None, is_stale: false });
        };
        let record_type = answer::service_record_type(query.record_type);
        let selection = Selection { record_type, limit: self.limit(query) };
        let (age, token) = (Age::default(), self.copies.token());
        let scope = Scope { age: Some(&age), ..scope };
        let asked = Asked { query, lookup, key: &key, selection, scope };
        let (found, age) = match self.find(query, lookup, selection, scope).await {
            Ok(found) => {
                let (found, age) = (found.map(Arc::new), age.get());
                self.record(&asked, &token, found.as_ref(), age);
                match (found, age) {
                    (found, None) => return Ok(Outcome { found, is_stale: false }),
                    (None, Some(age)) => (None, age),
                    // Boxed, so that the futures of fresh answers don't grow.
                    (Some(found), Some(age)) => {
                        (Some(Box::pin(self.correct(asked, found)).await?), age)
                    }
                }
            }
            Err(error) if is_outage(&error) && !age.is_absent.load(Relaxed) => {
                let (found, age) = self.copy(&asked).ok_or(error)?;
                (Some(Arc::new(found)), age)
            }
            Err(error) => {
                if *error.kind() == Error::AclNotFound && key.proves_token() {
                    self.copies.clear();
                }
                self.copies.record(&key, &token, None, false);
                return Err(error);
            }
        };
        self.copies.note_stale(&key, age);
        Ok(Outcome { found, is_stale: true })
    }

    /// Makes an answer of the servers the copy of its name.
    fn record(
        &self,
        asked: &Asked<'_>,
        token: &Text,
        found: Option<&Arc<Found>>,
        age: Option<Duration>,
    ) {
        let answer = found.filter(|_| self.copy_age_max.is_some()).map(|found| Answer {
            found: Arc::clone(found),
            selection: asked.selection,
            prefer_wan: self.source(datacenter_of(found, asked.key)).prefer_wan,
            time: unix_millis().saturating_sub(age.map_or(0, millis)),
        });
        if answer.is_some() {
            self.copies.host().note_answer();
        }
        self.copies.record(asked.key, token, answer, age.is_none());
    }

    /// Returns the copy of a name, and its age.
    fn copy(&self, asked: &Asked<'_>) -> Option<(Found, Duration)> {
        let is_served = |found: &Found, it: &Endpoint| self.is_served(asked.key, found, it);
        let wanted =
            Wanted { selection: asked.selection, seed: self.next_seed(), is_served: &is_served };
        self.copies.find(asked.key, wanted, self.copy_age_max?)
    }

    /// Removes the instances from old data that this agent knows better.
    async fn correct(&self, asked: Asked<'_>, mut found: Arc<Found>) -> Result<Arc<Found>, Error> {
        let Asked { query, lookup, key, selection, scope } = asked;
        if found.endpoints().iter().all(|it| self.is_served(key, &found, it)) {
            return Ok(found);
        }
        if (selection.limit..INSTANCES_MAX).contains(&found.endpoints().len()) {
            let more = Selection { limit: selection.limit + SPARE_INSTANCES, ..selection };
            if let Ok(Some(more)) = self.find(query, lookup, more, scope).await {
                found = Arc::new(more);
            }
        }
        let served = found.endpoints().iter().filter(|it| self.is_served(key, &found, it));
        let served = Vec::from_iter(served.take(selection.limit.max(1)).cloned());
        if served.is_empty() {
            // Others may have become healthy meanwhile, so this is no proof of an absence.
            return Err(Error::Unavailable("the known instances have failed".to_owned()));
        }
        Ok(Arc::new(found.with_endpoints(served)))
    }

    /// Whether an instance in old data may be served. Gossip has no say, since an agent that is cut off sees all others fail.
    fn is_served(&self, key: &Key, found: &Found, endpoint: &Endpoint) -> bool {
        let is_own = endpoint.node.name.eq_ignore_ascii_case(&self.source.node)
            && datacenter_of(found, key)
                .is_none_or(|it| it.eq_ignore_ascii_case(&self.zone.datacenter));
        // A prepared query has a setting of its own, which its result doesn't tell.
        let only_passing = self.only_passing && matches!(found, Found::Service(_));
        !is_own || self.copies.host().serves(&endpoint.service, key.tag.as_ref(), only_passing)
    }
}

/// Returns the datacenter from which an answer has come, if it is named.
fn datacenter_of<'a>(found: &'a Found, key: &'a Key) -> Option<&'a Text> {
    match found {
        Found::Query(result) => Some(&result.datacenter),
        Found::Node(_) | Found::Service(_) | Found::EmptyNonTerminal => key.datacenter.as_ref(),
    }
}
