//! The limit on the memory of request bodies.

use std::sync::{Arc, OnceLock};

use tokio::sync::{OwnedSemaphorePermit, Semaphore};

/// The largest body that never waits. The limit on connections bounds the memory of these.
const FREE_BYTES_MAX: usize = 1 << 10;

/// The largest body that waits only for other short ones.
pub(crate) const SHORT_BYTES_MAX: usize = 16 << 10;

/// Bounds the size of the bodies that are in memory at once. Further ones wait in their sockets. Clones share the limit.
#[derive(Debug, Clone)]
pub struct BodyBudget {
    /// One permit is one byte.
    short: Arc<Semaphore>,
    long: Arc<Semaphore>,
    bytes_max: u32,
}

/// The place of one body in a [`BodyBudget`]. It counts from its reading until this is dropped.
#[derive(Debug)]
pub struct BodyPermit {
    budget: BodyBudget,
    held: OnceLock<OwnedSemaphorePermit>,
}

impl BodyBudget {
    /// Creates a budget of so many bytes for bodies of up to 16 KiB, and as many for longer ones.
    pub fn new(bytes_max: u32) -> Self {
        let semaphore = || Arc::new(Semaphore::new(bytes_max as usize));
        Self { short: semaphore(), long: semaphore(), bytes_max }
    }

    /// Returns the permit for a body of this `Content-Length`; `None` if it needs none.
    pub(crate) fn permit(&self, length: Option<u64>) -> Option<Arc<BodyPermit>> {
        let is_free = length.is_some_and(|length| length <= FREE_BYTES_MAX as u64);
        (!is_free).then(|| Arc::new(BodyPermit { budget: self.clone(), held: OnceLock::new() }))
    }
}

impl BodyPermit {
    /// Waits until there is room for a body of this size, unless it has its room already.
    pub(crate) async fn acquire(&self, bytes: usize) {
        if self.held.get().is_some() {
            return;
        }
        let BodyBudget { short, long, bytes_max } = &self.budget;
        let semaphore = if bytes <= SHORT_BYTES_MAX { short } else { long };
        let bytes = u32::try_from(bytes).unwrap_or(u32::MAX).min(*bytes_max);
        // This fails only if the semaphore is closed, which never happens.
        if let Ok(permit) = Arc::clone(semaphore).acquire_many_owned(bytes).await {
            let _ = self.held.set(permit);
        }
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use futures::FutureExt as _;

    use super::*;
    use crate::Body;
    use crate::body::BodySender;

    /// Returns a body of this size that has arrived in one chunk, without a length.
    fn chunked(size: usize) -> (Body, BodySender) {
        let (sender, channel) = BodySender::new();
        sender.send(Bytes::from(vec![0; size]));
        (Body::streaming(channel, None), sender)
    }

    #[test]
    fn a_body_waits_only_for_those_of_its_own_size() {
        let budget = BodyBudget::new(40_000);
        let read = |size: usize| {
            let mut body = Body::from(Bytes::from(vec![0; size]));
            let permit = body.charge_to(&budget);
            body.collect(100_000).now_or_never().map(|_| permit)
        };
        // A body beyond the budget is read while it is the only one.
        let long = read(100_000).unwrap();
        assert!(read(20_000).is_none());
        let short = [read(16_000).unwrap(), read(16_000).unwrap()];
        assert!(read(16_000).is_none() && read(1000).is_some());
        drop((long, short));
        assert!(read(20_000).is_some() && read(16_000).is_some());
    }

    #[test]
    fn a_body_without_a_length_waits_only_once_it_is_long() {
        let budget = BodyBudget::new(40_000);
        let (mut first, _sender) = chunked(20_000);
        let _permit = first.charge_to(&budget);
        assert!(first.collect(100_000).now_or_never().is_none());
        for (size, is_read) in [(100, true), (20_000, false)] {
            let (mut body, sender) = chunked(size);
            let _permit = body.charge_to(&budget);
            let mut reading = Box::pin(body.collect(100_000));
            assert!((&mut reading).now_or_never().is_none());
            sender.finish(Ok(()));
            assert_eq!(reading.now_or_never().is_some(), is_read, "{size}");
        }
    }
}
