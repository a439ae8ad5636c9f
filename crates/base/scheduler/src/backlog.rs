//! Counts the rows of long lists that wait for their readers, in the whole process.
//!
//! One layer reads a list and others send it, so the count lies below them all.

use std::pin::pin;
use std::sync::atomic::{AtomicUsize, Ordering::SeqCst};

use tokio::sync::Notify;

/// The memory of a row, which is a pointer. A short key takes three times as much.
pub const ROW_BYTES: usize = 8;

/// The longest list that doesn't count. Its pointers take less memory than a chunk of its JSON.
pub const SHORT_ROWS_MAX: usize = 16 << 10;

static BACKLOG: Backlog = Backlog::new();

#[derive(Debug)]
struct Backlog {
    rows: AtomicUsize,
    shrunk: Notify,
}

/// Rows that count until this is dropped.
#[derive(Debug)]
pub struct Held(&'static Backlog, usize);

/// Counts the rows of a list.
pub fn hold(rows: usize) -> Held {
    BACKLOG.hold(rows)
}

/// Waits until fewer than `rows_max` rows are held.
pub async fn until_short(rows_max: usize) {
    BACKLOG.until_short(rows_max).await;
}

impl Backlog {
    const fn new() -> Self {
        Self { rows: AtomicUsize::new(0), shrunk: Notify::const_new() }
    }

    fn hold(&'static self, rows: usize) -> Held {
        let rows = if rows > SHORT_ROWS_MAX { rows } else { 0 };
        self.rows.fetch_add(rows, SeqCst);
        Held(self, rows)
    }

    async fn until_short(&self, rows_max: usize) {
        loop {
            let mut shrunk = pin!(self.shrunk.notified());
            shrunk.as_mut().enable();
            if self.rows.load(SeqCst) < rows_max {
                return;
            }
            shrunk.await;
        }
    }
}

impl Drop for Held {
    fn drop(&mut self) {
        if self.1 > 0 {
            self.0.rows.fetch_sub(self.1, SeqCst);
            self.0.shrunk.notify_waiters();
        }
    }
}

#[cfg(test)]
mod tests {
    use std::task::{Context, Waker};

    use super::*;

    #[test]
    fn long_reads_wait_until_rows_are_released() {
        const ROWS_MAX: usize = 1 << 20;
        static OWN: Backlog = Backlog::new();
        let cx = &mut Context::from_waker(Waker::noop());
        let _short: Vec<_> = (0..1000).map(|_| OWN.hold(SHORT_ROWS_MAX)).collect();
        let _long = OWN.hold(ROWS_MAX / 2);
        assert!(pin!(OWN.until_short(ROWS_MAX)).poll(cx).is_ready());
        let (last, mut waiting) = (OWN.hold(ROWS_MAX / 2), pin!(OWN.until_short(ROWS_MAX)));
        assert!(waiting.as_mut().poll(cx).is_pending());
        drop(last);
        assert!(waiting.poll(cx).is_ready());
    }
}
