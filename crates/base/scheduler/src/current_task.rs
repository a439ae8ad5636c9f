//! The name of the task that the event loop runs, for a thread that must report it without taking a lock.
//!
//! It is the outermost [label](crate::profile::label) of the poll. The event loop itself asks for its slowest poll, to name a
//! long step, and has the polls tell it when a step has become long.

use std::cell::{Cell, RefCell};
use std::fmt::{self, Display, Write as _};
use std::sync::atomic::{AtomicBool, AtomicU8, AtomicUsize, Ordering::Relaxed};
use std::task::Waker;
use std::time::{Duration, Instant};

/// The duration from which a poll may be the slowest one.
const SLOW: Duration = Duration::from_millis(1);

/// Longer names are cut.
const NAME_BYTES_MAX: usize = 32;

static NAME: [AtomicU8; NAME_BYTES_MAX] = [const { AtomicU8::new(0) }; NAME_BYTES_MAX];
static LENGTH: AtomicUsize = AtomicUsize::new(0);
static IS_RUNNING: AtomicBool = AtomicBool::new(false);

thread_local! {
    static IS_FOLLOWED: Cell<bool> = const { Cell::new(false) };
    static SLOWEST: RefCell<Option<(Duration, String)>> = const { RefCell::new(None) };
    static ALARM: RefCell<Option<(Instant, Waker)>> = const { RefCell::new(None) };
}

/// The last labeled task of the followed thread.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LastTask {
    /// Its label.
    pub name: String,
    /// Whether its poll has not returned. Otherwise the thread has gone on to code without a label.
    pub is_running: bool,
}

/// Records the tasks of the calling thread from now on. Only one thread of a process may call this.
pub fn follow_this_thread() {
    IS_FOLLOWED.set(true);
}

/// Returns the last task. Its name is reliable only while the followed thread stands still.
pub fn last() -> Option<LastTask> {
    let bytes = Vec::from_iter(NAME[..LENGTH.load(Relaxed)].iter().map(|byte| byte.load(Relaxed)));
    let name = String::from_utf8_lossy(&bytes).into_owned();
    (!name.is_empty()).then(|| LastTask { name, is_running: IS_RUNNING.load(Relaxed) })
}

/// Returns the wall time and the label of the followed thread's slowest poll since the last call. Only that thread gets it.
pub fn take_slowest() -> Option<(Duration, String)> {
    SLOWEST.take()
}

#[cold]
fn note_duration(took: Duration) {
    SLOWEST.with_borrow_mut(|slowest| {
        if slowest.as_ref().is_none_or(|(longest, _)| took > *longest) {
            *slowest = last().map(|task| (took, task.name));
        }
    });
}

/// Wakes `waker` when the first poll of the followed thread ends after this time. It replaces the last such request.
///
/// Unlike a timer, it costs no system call and never wakes a thread that has parked meanwhile.
pub fn wake_after(time: Instant, waker: Waker) {
    ALARM.set(Some((time, waker)));
}

/// A poll that has not returned.
pub(crate) struct Running {
    began: Instant,
}

/// Records the start of a poll, unless it is on another thread or within another poll.
#[inline]
pub(crate) fn enter(name: &dyn Display) -> Option<Running> {
    (IS_FOLLOWED.get() && !IS_RUNNING.load(Relaxed)).then(|| record(name))
}

fn record(name: &dyn Display) -> Running {
    let mut writer = NameWriter { length: 0 };
    // The writer does not fail.
    let _ = write!(writer, "{name}");
    LENGTH.store(writer.length, Relaxed);
    IS_RUNNING.store(true, Relaxed);
    Running { began: Instant::now() }
}

impl Drop for Running {
    fn drop(&mut self) {
        IS_RUNNING.store(false, Relaxed);
        let now = Instant::now();
        if now - self.began >= SLOW {
            note_duration(now - self.began);
        }
        if let Some((_, waker)) = ALARM.with_borrow_mut(|it| it.take_if(|(time, _)| *time <= now)) {
            waker.wake();
        }
    }
}

struct NameWriter {
    length: usize,
}

impl fmt::Write for NameWriter {
    fn write_str(&mut self, text: &str) -> fmt::Result {
        for (slot, byte) in NAME[self.length..].iter().zip(text.bytes()) {
            slot.store(byte, Relaxed);
            self.length += 1;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_outermost_label_of_the_followed_thread_is_kept() {
        let task = |name: &str, is_running| Some(LastTask { name: name.to_owned(), is_running });
        follow_this_thread();
        let (outer, inner) = (enter(&"leader"), enter(&"sessions"));
        drop(inner);
        assert_eq!(last(), task("leader", true));
        drop(outer);
        std::thread::spawn(|| drop(enter(&"dns"))).join().unwrap();
        assert_eq!(last(), task("leader", false));
        drop(enter(&"x".repeat(40)));
        assert_eq!(last(), task(&"x".repeat(NAME_BYTES_MAX), false));

        // The names are global, so this belongs to the same test.
        take_slowest();
        for (name, took) in [("dns", 100), ("raft", 300), ("http", 200)] {
            let _running = enter(&name);
            note_duration(Duration::from_secs(took));
        }
        assert_eq!(take_slowest(), Some((Duration::from_secs(300), "raft".to_owned())));
        assert_eq!(take_slowest(), None);

        for (delay, is_woken) in [(3600, false), (0, true)] {
            wake_after(Instant::now() + Duration::from_secs(delay), Waker::noop().clone());
            drop(enter(&"dns"));
            assert_eq!(ALARM.take().is_none(), is_woken);
        }
    }
}
