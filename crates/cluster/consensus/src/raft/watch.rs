//! A watch channel that wakes its receivers in the order in which they began to wait.
//!
//! Tokio's watch channel distributes its receivers over shards with a random generator that can't be seeded, so a simulation
//! couldn't be replayed. This one can also hand out its value without a lock, which [`Published`] does for Raft's metrics.

use std::ops::Deref;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};

use locks::{RwLock, RwLockReadGuard};
use openraft::async_runtime::watch::{RecvError, SendError, Watch, WatchReceiver, WatchSender};
use openraft::{OptionalSend, OptionalSync, RaftMetrics};
use tokio::sync::Notify;

use super::{Raft, Types};

/// Raft's status as one immutable value.
pub(crate) trait Published {
    /// Returns the latest metrics. Unlike a borrow of their channel, the result blocks no other thread.
    fn latest(&self) -> Arc<RaftMetrics<Types>>;
}

impl Published for Receiver<RaftMetrics<Types>> {
    fn latest(&self) -> Arc<RaftMetrics<Types>> {
        self.shared.is_immutable.store(true, Ordering::Relaxed);
        Arc::clone(&self.shared.read())
    }
}

impl Published for Raft {
    fn latest(&self) -> Arc<RaftMetrics<Types>> {
        self.metrics().latest()
    }
}

/// Watch channel with ordered wakeups.
#[derive(Debug)]
pub(crate) struct OrderedWatch;

struct Shared<T> {
    value: RwLock<Arc<T>>,
    /// Whether the value is handed out, so that it may only be replaced.
    is_immutable: AtomicBool,
    /// Counts changes.
    version: AtomicU64,
    senders: AtomicUsize,
    receivers: AtomicUsize,
    changed: Notify,
}

impl<T> Shared<T> {
    fn read(&self) -> RwLockReadGuard<'_, Arc<T>> {
        self.value.read()
    }

    fn notify(&self) {
        self.version.fetch_add(1, Ordering::Release);
        self.changed.notify_waiters();
    }
}

pub(crate) struct Sender<T>(Arc<Shared<T>>);

pub(crate) struct Receiver<T> {
    shared: Arc<Shared<T>>,
    seen: u64,
}

/// Borrowed value, which can't change while this is held.
pub(crate) struct Ref<'a, T>(RwLockReadGuard<'a, Arc<T>>);

impl<T> Deref for Ref<'_, T> {
    type Target = T;

    fn deref(&self) -> &T {
        &self.0
    }
}

impl<T> Clone for Sender<T> {
    fn clone(&self) -> Self {
        self.0.senders.fetch_add(1, Ordering::Relaxed);
        Self(Arc::clone(&self.0))
    }
}

impl<T> Drop for Sender<T> {
    fn drop(&mut self) {
        if self.0.senders.fetch_sub(1, Ordering::AcqRel) == 1 {
            self.0.changed.notify_waiters();
        }
    }
}

impl<T> Sender<T> {
    fn receiver(&self) -> Receiver<T> {
        self.0.receivers.fetch_add(1, Ordering::Relaxed);
        Receiver { seen: self.0.version.load(Ordering::Acquire), shared: Arc::clone(&self.0) }
    }
}

impl<T> Clone for Receiver<T> {
    fn clone(&self) -> Self {
        self.shared.receivers.fetch_add(1, Ordering::Relaxed);
        Self { shared: Arc::clone(&self.shared), seen: self.seen }
    }
}

impl<T> Drop for Receiver<T> {
    fn drop(&mut self) {
        self.shared.receivers.fetch_sub(1, Ordering::Relaxed);
    }
}

impl Watch for OrderedWatch {
    type Sender<T: OptionalSend + OptionalSync> = Sender<T>;
    type Receiver<T: OptionalSend + OptionalSync> = Receiver<T>;
    type Ref<'a, T: OptionalSend + 'a> = Ref<'a, T>;

    fn channel<T: OptionalSend + OptionalSync>(init: T) -> (Sender<T>, Receiver<T>) {
        let shared = Shared {
            value: RwLock::new(Arc::new(init)),
            is_immutable: AtomicBool::new(false),
            version: AtomicU64::new(0),
            senders: AtomicUsize::new(1),
            receivers: AtomicUsize::new(0),
            changed: Notify::new(),
        };
        let sender = Sender(Arc::new(shared));
        let receiver = sender.receiver();
        (sender, receiver)
    }
}

impl<T: OptionalSend + OptionalSync> WatchSender<OrderedWatch, T> for Sender<T> {
    fn send(&self, value: T) -> Result<(), SendError<T>> {
        if self.0.receivers.load(Ordering::Relaxed) == 0 {
            return Err(SendError(value));
        }
        *self.0.value.write() = Arc::new(value);
        self.0.notify();
        Ok(())
    }

    fn send_if_modified<F>(&self, modify: F) -> bool
    where
        F: FnOnce(&mut T) -> bool,
    {
        // Checked apart from `get_mut`, so that any test fails if the library begins to change its metrics in place.
        assert!(!self.0.is_immutable.load(Ordering::Relaxed), "a published value was modified");
        let is_modified = modify(
            Arc::get_mut(&mut self.0.value.write()).expect("only immutable values are handed out"),
        );
        if is_modified {
            self.0.notify();
        }
        is_modified
    }

    fn borrow_watched(&self) -> Ref<'_, T> {
        Ref(self.0.read())
    }

    fn subscribe(&self) -> Receiver<T> {
        self.receiver()
    }
}

impl<T: OptionalSend + OptionalSync> WatchReceiver<OrderedWatch, T> for Receiver<T> {
    async fn changed(&mut self) -> Result<(), RecvError> {
        loop {
            let mut changed = pin!(self.shared.changed.notified());
            // Registered before the check, so that no change is missed.
            changed.as_mut().enable();
            let version = self.shared.version.load(Ordering::Acquire);
            if version != self.seen {
                self.seen = version;
                return Ok(());
            }
            if self.shared.senders.load(Ordering::Acquire) == 0 {
                return Err(RecvError(()));
            }
            changed.await;
        }
    }

    fn borrow_watched(&self) -> Ref<'_, T> {
        Ref(self.shared.read())
    }

    fn borrow_and_update(&mut self) -> Ref<'_, T> {
        // The version is read first: a change in between is then reported twice rather than never.
        self.seen = self.shared.version.load(Ordering::Acquire);
        Ref(self.shared.read())
    }
}
