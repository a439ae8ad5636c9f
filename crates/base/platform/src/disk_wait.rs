//! Tells a process that waits for its disk from one that hangs.

use std::sync::atomic::{AtomicUsize, Ordering};

/// The number of calls of [`during`] that have not returned.
static WAITING: AtomicUsize = AtomicUsize::new(0);

/// Runs an operation on a file, and counts it as a wait for the disk.
///
/// The system doesn't report each such wait: a thread that waits for FUSE or a network file system may sleep like any other.
pub fn during<T>(operation: impl FnOnce() -> T) -> T {
    struct Done;
    impl Drop for Done {
        fn drop(&mut self) {
            WAITING.fetch_sub(1, Ordering::Relaxed);
        }
    }
    WAITING.fetch_add(1, Ordering::Relaxed);
    let _done = Done;
    operation()
}

/// Returns whether any thread of this process waits for a disk. Takes no lock.
pub fn is_waiting() -> bool {
    WAITING.load(Ordering::Relaxed) > 0 || crate::has_uninterruptible_thread()
}
