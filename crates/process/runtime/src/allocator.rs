//! The memory allocator, and the thread that returns its free pages to the system.
//!
//! `docs/internals/design-decisions.md` compares the alternatives.

use std::cell::Cell;
use std::os::unix::process::CommandExt as _;
use std::process::Command;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;
use std::{env, io, thread};

pub use mimalloc::MiMalloc as Allocator;

/// Half of mimalloc's purge delay. After that delay any thread that allocates may purge all free pages at once, which
/// would stall the event loop.
const PURGE_INTERVAL: Duration = Duration::from_millis(500);

/// The purges between two collections of a thread's own pages, which makes 5 s. See [`scheduler::upkeep::INTERVAL_MAX`].
const PURGES_PER_COLLECTION: u32 = 10;

/// The number of purges so far. It is cheaper to read than a clock.
static PURGES: AtomicU32 = AtomicU32::new(0);

/// Lifts the ban on huge pages that mimalloc has set before `main`, unless the operator asks for it.
///
/// With its feature `no_thp`, mimalloc asks for no huge pages, which would enlarge an agent at rest. But it also sets
/// `PR_SET_THP_DISABLE` (`_mi_prim_mem_init` in its `src/prim/unix/prim.c`), which children inherit, such as the program under
/// `consul lock`. Only `MIMALLOC_DEFINES` separates the two at build time, and `cargo install --git` takes no variable from us.
pub fn lift_ban_on_huge_pages() {
    if env::var_os("MIMALLOC_ALLOW_THP").is_none() {
        platform::allow_huge_pages();
    }
}

/// Executes this program again with allocators that map only what they use, if `RLIMIT_DATA` or `RLIMIT_AS` is set.
///
/// Both limits count mapped memory. mimalloc maps a writable arena of 1 GiB before `main`, which may leave no room for the
/// stacks of threads, and glibc maps 64 MiB for each thread (`M_ARENA_MAX` in mallopt(3)). With 512 MiB of address space, a
/// server died at 167 MB, and with these variables at 402 MB. Only the environment reaches both allocators in time.
///
/// # Errors
/// If the program can't be executed. The attempt has reset the handling of signals, so the process must end.
pub fn restart_within_mapping_limits() -> anyhow::Result<()> {
    const COMMIT: &str = "MIMALLOC_ARENA_EAGER_COMMIT";
    const VARIABLES: [(&str, &str); 3] =
        [(COMMIT, "0"), ("MIMALLOC_ARENA_RESERVE", "64MiB"), ("MALLOC_ARENA_MAX", "1")];
    // glibc removes its own variable for a program with capabilities, so that one can't mark the second start.
    if env::var_os(COMMIT).is_some() || !platform::limits_mappings() {
        return Ok(());
    }
    let mut arguments = env::args_os();
    let (Ok(program), Some(name)) = (env::current_exe(), arguments.next()) else { return Ok(()) };
    let unset = VARIABLES.into_iter().filter(|(name, _)| env::var_os(name).is_none());
    let error = Command::new(program).arg0(name).args(arguments).envs(unset).exec();
    anyhow::bail!(
        "cannot execute the agent again to fit its allocator into RLIMIT_DATA or RLIMIT_AS: {error}; start it with {COMMIT}=0"
    )
}

/// Returns all empty pages of this thread to the system, if that is due. Lasting threads call it between their jobs.
///
/// Only its owner can give up a page. By itself it looks at all of them after 10,000 allocations on the slow path
/// (`mi_option_generic_collect` in mimalloc's `src/alloc/alloc-generic.c`), which takes a thread with little work very long.
pub fn collect_if_due() {
    if take_turn() {
        mimalloc::collect(true);
    }
}

/// Like [`collect_if_due`], for the event loop, which must not purge what other threads have freed.
///
/// The last empty page of each size stays for up to 32 of these collections (`MI_RETIRE_CYCLES` in `src/alloc/page.c`).
pub(crate) fn collect_without_purge_if_due() {
    if take_turn() {
        mimalloc::collect(false);
    }
}

/// Returns true once in each period of a collection, on each thread.
fn take_turn() -> bool {
    thread_local!(static COLLECTED: Cell<u32> = const { Cell::new(0) });
    let period = PURGES.load(Ordering::Relaxed) / PURGES_PER_COLLECTION;
    COLLECTED.replace(period) != period
}

/// Starts the thread that returns free pages to the system. It lasts as long as the process.
///
/// # Errors
/// If the system refuses to start a thread.
pub fn start_purging() -> io::Result<()> {
    let purge = || {
        loop {
            thread::sleep(PURGE_INTERVAL);
            mimalloc::collect(true);
            PURGES.fetch_add(1, Ordering::Relaxed);
        }
    };
    thread::Builder::new().name("purge".to_owned()).spawn(purge).map(drop)
}
