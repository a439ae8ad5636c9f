//! The totals of CPU time. Overlapping recordings share them, and the end of the last one frees them.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicU64, AtomicUsize};
use std::time::{Duration, Instant};

use locks::{Mutex, MutexGuard};
use rustix::time::{ClockId, clock_gettime};

pub(super) const RECORDINGS_MAX: usize = 16;

/// The most origins. Requests of further ones count for the default origin.
pub(super) const ORIGINS_MAX: usize = 4096;

/// The longest watched name that is kept, in bytes.
const NAME_BYTES_MAX: usize = 256;

/// The stack of the process's time outside of all labels. Time between two labels has the thread's name below it.
const OTHER: &str = "other";

/// The number of recordings. It changes only under the lock of [`TOTALS`].
static RECORDINGS: AtomicUsize = AtomicUsize::new(0);
static TOTALS: Mutex<Option<Totals>> = Mutex::new(None);

struct Totals {
    began: Instant,
    stacks: BTreeMap<String, Duration>,
    origins: BTreeMap<Arc<Origin>, Arc<Counters>>,
}

impl Totals {
    fn add(&mut self, stack: &str, spent: Duration) {
        match self.stacks.get_mut(stack) {
            Some(total) => *total += spent,
            None => self.stacks.extend([(stack.to_owned(), spent)]),
        }
    }
}

fn totals() -> MutexGuard<'static, Option<Totals>> {
    TOTALS.lock()
}

fn read(clock: ClockId) -> Duration {
    clock_gettime(clock).try_into().unwrap_or_default()
}

/// Returns whether any [`Recording`] exists.
#[inline]
pub fn is_recording() -> bool {
    RECORDINGS.load(Relaxed) != 0
}

/// Who has sent a request, and what it waits for.
#[derive(Debug, Clone, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Origin {
    /// The client; empty for the requests of all origins beyond the limit.
    pub client: String,
    /// For a blocking query, the kind of request and the name that it watches. The name may be a secret.
    pub watch: Option<(&'static str, Vec<u8>)>,
}

/// What the requests of one origin have cost.
#[derive(Debug, Clone)]
pub struct Cost {
    /// The origin.
    pub origin: Arc<Origin>,
    /// The number of requests.
    pub requests: u64,
    /// Their CPU time on all threads.
    pub cpu: Duration,
}

#[derive(Debug, Default)]
pub(super) struct Counters {
    requests: AtomicU64,
    cpu_ns: AtomicU64,
}

pub(super) fn count_request(mut origin: Origin) -> Option<Arc<Counters>> {
    if let Some((_, name)) = origin.watch.as_mut().filter(|it| it.1.len() > NAME_BYTES_MAX) {
        *name = Vec::new();
    }
    let mut totals = totals();
    let origins = &mut totals.as_mut()?.origins;
    if origins.len() >= ORIGINS_MAX && !origins.contains_key(&origin) {
        origin = Origin::default();
    }
    let counters = origins.entry(Arc::new(origin)).or_default();
    counters.requests.fetch_add(1, Relaxed);
    Some(Arc::clone(counters))
}

/// Returns for how long recordings have existed without a gap, and the costs of that time; `None` without a recording.
pub fn costs() -> Option<(Duration, Vec<Cost>)> {
    let totals = totals();
    let Totals { began, origins, .. } = totals.as_ref()?;
    let costs = origins.iter().map(|(origin, counters)| Cost {
        origin: Arc::clone(origin),
        requests: counters.requests.load(Relaxed),
        cpu: Duration::from_nanos(counters.cpu_ns.load(Relaxed)),
    });
    Some((began.elapsed(), costs.collect()))
}

/// The last reading of a thread's CPU clock.
#[derive(Default)]
pub(super) struct Reading {
    cpu: Duration,
    /// The start of the totals that existed at the time.
    totals_began: Option<Instant>,
}

impl Reading {
    /// Reads the clock, and adds the time since the last reading to the stack and the origin. Returns that time.
    pub(super) fn advance(&mut self, stack: &str, origin: Option<&Counters>) -> Duration {
        let now = read(ClockId::ThreadCPUTime);
        let spent = now.saturating_sub(std::mem::replace(&mut self.cpu, now));
        if let Some(origin) = origin {
            origin.cpu_ns.fetch_add(u64::try_from(spent.as_nanos()).unwrap_or(0), Relaxed);
        }
        let mut totals = totals();
        let Some(totals) = totals.as_mut() else { return spent };
        let is_first = self.totals_began.replace(totals.began) != Some(totals.began);
        if !stack.is_empty() {
            totals.add(stack, spent);
        } else if !is_first && let Some(name) = std::thread::current().name() {
            // A first reading would add time from before the recording.
            totals.add(&format!("{OTHER};{name}"), spent);
        }
        spent
    }
}

/// Keeps labels in effect until it is dropped.
#[derive(Debug)]
pub struct Recording {
    stacks_before: BTreeMap<String, Duration>,
    process_before: Duration,
}

impl Recording {
    /// Starts a recording; `None` if 16 exist already.
    pub fn start() -> Option<Self> {
        let mut totals = totals();
        if RECORDINGS.load(Relaxed) >= RECORDINGS_MAX {
            return None;
        }
        RECORDINGS.fetch_add(1, Relaxed);
        let totals = totals.get_or_insert_with(|| Totals {
            began: Instant::now(),
            stacks: BTreeMap::new(),
            origins: BTreeMap::new(),
        });
        let process_before = read(ClockId::ProcessCPUTime);
        Some(Self { stacks_before: totals.stacks.clone(), process_before })
    }

    /// Returns the process's CPU time since the start as folded stacks: lines of `outer;inner MICROSECONDS`.
    pub fn folded(&self) -> String {
        let mut stacks = totals().as_ref().map(|it| it.stacks.clone()).unwrap_or_default();
        for (stack, total) in &mut stacks {
            *total -= self.stacks_before.get(stack).copied().unwrap_or_default();
        }
        let process = read(ClockId::ProcessCPUTime).saturating_sub(self.process_before);
        stacks.insert(OTHER.to_owned(), process.saturating_sub(stacks.values().sum()));
        stacks.retain(|_, time| time.as_micros() > 0);
        stacks.iter().map(|(stack, time)| format!("{stack} {}\n", time.as_micros())).collect()
    }
}

impl Drop for Recording {
    fn drop(&mut self) {
        let mut totals = totals();
        if RECORDINGS.fetch_sub(1, Relaxed) == 1 {
            *totals = None;
        }
    }
}
