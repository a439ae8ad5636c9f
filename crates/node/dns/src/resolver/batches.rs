//! Lets the equal lookups of a service in one burst of requests share a read from the servers.
//!
//! The read is sent after all of its requests have arrived, so no answer is older than it would be otherwise. It selects
//! enough instances for all of them, and each request draws its own from those.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use futures::channel::oneshot;
use locks::Mutex;
use model::{Error, ServiceEndpoints, ServiceLookup, Shuffle};
use rpc::WithMeta;

/// The most instances that a read selects for several requests, unless one request needs more.
const SELECTED_MAX: usize = 128;

/// The response to a lookup.
type Found = WithMeta<ServiceEndpoints>;

/// The end of a channel to a request that waits for another one's read.
type Waiter = oneshot::Sender<Result<Arc<Found>, Error>>;

/// The lookups of one resolver in its own datacenter.
#[derive(Debug, Default)]
pub(super) struct Batches {
    /// The number of reads that wait for their response. A server answers its own reads at once, and so never batches.
    in_flight: AtomicUsize,
    /// The lookups that are sent at the end of this burst, without their seeds, each with the requests that have joined it.
    open: Mutex<Vec<(ServiceLookup, Vec<Waiter>)>>,
}

impl Batches {
    /// Answers a lookup by calling `read`, or from the read of an equal lookup.
    pub(super) async fn look_up<F: Future<Output = Result<Found, Error>>>(
        &self,
        mut lookup: ServiceLookup,
        read: impl FnOnce(ServiceLookup) -> F,
    ) -> Result<Found, Error> {
        let (limit, mut waiters) = (lookup.limit, Vec::new());
        if self.in_flight.load(Ordering::Relaxed) > 0 {
            match self.join(&lookup) {
                Role::Waits(shared) => {
                    // A request that ends before its read leaves the others to read for themselves.
                    if let Ok(shared) = shared.await {
                        return shared.map(|found| draw(&found, &lookup));
                    }
                }
                Role::Reads(batch) => {
                    tokio::task::yield_now().await;
                    waiters = batch.close();
                }
            }
        }
        let _in_flight = InFlight::new(&self.in_flight);
        let total = limit.saturating_mul(waiters.len() + 1).min(SELECTED_MAX.max(limit));
        let found = read(ServiceLookup { limit: total, ..lookup.clone() }).await;
        if waiters.is_empty() {
            return found;
        }
        let shared = found.map(Arc::new);
        for waiter in waiters {
            // The request may have ended.
            let _ = waiter.send(shared.clone());
        }
        // The server has used this seed.
        lookup.seed = !lookup.seed;
        shared.map(|found| draw(&found, &lookup))
    }

    fn join(&self, lookup: &ServiceLookup) -> Role<'_> {
        let key = ServiceLookup { seed: 0, ..lookup.clone() };
        let mut open = self.open.lock();
        if let Some((_, waiters)) = open.iter_mut().find(|(other, _)| *other == key) {
            let (waiter, shared) = oneshot::channel();
            waiters.push(waiter);
            return Role::Waits(shared);
        }
        open.push((key.clone(), Vec::new()));
        Role::Reads(OpenBatch { batches: self, key: Some(key) })
    }
}

/// What a request does in its batch.
enum Role<'a> {
    Reads(OpenBatch<'a>),
    Waits(oneshot::Receiver<Result<Arc<Found>, Error>>),
}

/// A batch that further requests may join, until it is closed or dropped.
struct OpenBatch<'a> {
    batches: &'a Batches,
    key: Option<ServiceLookup>,
}

impl OpenBatch<'_> {
    fn close(mut self) -> Vec<Waiter> {
        self.remove().unwrap_or_default()
    }

    fn remove(&mut self) -> Option<Vec<Waiter>> {
        let key = self.key.take()?;
        let mut open = self.batches.open.lock();
        let at = open.iter().position(|(other, _)| *other == key)?;
        Some(open.swap_remove(at).1)
    }
}

impl Drop for OpenBatch<'_> {
    fn drop(&mut self) {
        self.remove();
    }
}

/// Counts a read for as long as it lives.
struct InFlight<'a>(&'a AtomicUsize);

impl<'a> InFlight<'a> {
    fn new(count: &'a AtomicUsize) -> Self {
        count.fetch_add(1, Ordering::Relaxed);
        Self(count)
    }
}

impl Drop for InFlight<'_> {
    fn drop(&mut self) {
        self.0.fetch_sub(1, Ordering::Relaxed);
    }
}

/// Selects the instances of one request from those of its batch.
fn draw(found: &Found, lookup: &ServiceLookup) -> Found {
    let ServiceEndpoints { has_healthy, ref endpoints, has_names_below } = found.response;
    let order = Shuffle::new(endpoints.len(), lookup.seed);
    let candidates = order.map(|at| endpoints[at].as_candidate());
    let drawn = lookup.select(candidates);
    let response = ServiceEndpoints { has_healthy, has_names_below, ..drawn };
    WithMeta { response, meta: found.meta }
}
