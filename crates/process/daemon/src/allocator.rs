//! The memory allocator, and the thread that returns its free pages to the system.
//!
//! `docs/internals/design-decisions.md` compares the alternatives.

use std::time::Duration;
use std::{hint, io, thread};

pub use rustfs_mimalloc::MiMalloc as Allocator;

/// Half of mimalloc's purge delay. After that delay any thread that allocates may purge all free pages at once, which
/// would stall the event loop.
const PURGE_INTERVAL: Duration = Duration::from_millis(500);

/// Starts the thread that returns free pages to the system. It lasts as long as the process.
///
/// # Errors
/// If the system refuses to start a thread.
pub fn start_purging() -> io::Result<()> {
    let purge = || {
        // `collect` does nothing on a thread that has never allocated.
        drop(hint::black_box(Box::new(0_u8)));
        loop {
            thread::sleep(PURGE_INTERVAL);
            Allocator::collect(true);
        }
    };
    thread::Builder::new().name("purge".to_owned()).spawn(purge).map(drop)
}
