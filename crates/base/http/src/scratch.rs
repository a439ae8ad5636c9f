//! Buffers of the thread. A connection borrows one for a single read or write, so that it needs no
//! buffer of its own while it waits.

use std::cell::RefCell;
use std::time::{SystemTime, UNIX_EPOCH};

/// Size of the read buffer. Large, so that uploads need few reads.
const READ_BYTES: usize = 64 << 10;

/// Capacity that the write buffer keeps after a larger response.
const WRITE_BYTES_KEPT: usize = 64 << 10;

thread_local! {
    static READ: RefCell<Box<[u8]>> = RefCell::new(vec![0; READ_BYTES].into_boxed_slice());
    static WRITE: RefCell<Vec<u8>> = const { RefCell::new(Vec::new()) };
    static DATE: RefCell<(u64, String)> = const { RefCell::new((u64::MAX, String::new())) };
}

/// Calls `reader` with the read buffer. Nested calls panic.
pub(crate) fn with_read<R>(reader: impl FnOnce(&mut [u8]) -> R) -> R {
    READ.with_borrow_mut(|buffer| reader(buffer))
}

/// Calls `writer` with the write buffer, which is empty. Nested calls panic.
pub(crate) fn with_write<R>(writer: impl FnOnce(&mut Vec<u8>) -> R) -> R {
    WRITE.with_borrow_mut(|buffer| {
        let result = writer(buffer);
        buffer.clear();
        buffer.shrink_to(WRITE_BYTES_KEPT);
        result
    })
}

/// Appends the value of the `Date` header, which is formatted once a second. Nothing else in the
/// server depends on the wall clock.
pub(crate) fn append_date(out: &mut Vec<u8>) {
    let now = SystemTime::now();
    let second = now.duration_since(UNIX_EPOCH).map_or(0, |since| since.as_secs());
    DATE.with_borrow_mut(|(written, text)| {
        if *written != second {
            *written = second;
            *text = httpdate::fmt_http_date(now);
        }
        out.extend_from_slice(text.as_bytes());
    });
}
