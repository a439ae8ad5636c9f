//! Attributes CPU time to labels while a [`Recording`] exists. Otherwise a label costs one relaxed load.
//!
//! Each thread has a stack of labels. Whenever that changes, the thread's CPU clock is read, and the time since the last
//! reading is added to the old stack. Sampling profilers need signal handlers and symbols, and can't tell which request
//! a shared function works for.

mod recording;
#[cfg(test)]
mod tests;

use std::cell::RefCell;
use std::fmt::{self, Display, Write as _};
use std::marker::PhantomData;
use std::pin::Pin;
use std::sync::{Arc, OnceLock};
use std::task::{Context, Poll};
use std::time::Duration;

pub use recording::{Cost, Origin, Recording, costs, is_recording};
use recording::{Counters, Reading};

thread_local! {
    static THREAD: RefCell<Thread> = RefCell::default();
}

#[derive(Default)]
struct Thread {
    /// The labels, outermost first, separated by semicolons.
    stack: String,
    origin: Option<Arc<Counters>>,
    meter: Option<Arc<Meter>>,
    reading: Reading,
}

/// Takes the CPU time of one request, from the moment at which [`RequestLabel::metered`] sets it.
#[derive(Default)]
struct Meter(OnceLock<Box<dyn Fn(Duration) + Send + Sync>>);

impl fmt::Debug for Meter {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Meter")
    }
}

impl Thread {
    fn charge(&mut self) {
        let spent = self.reading.advance(&self.stack, self.origin.as_deref());
        if let Some(add) = self.meter.as_ref().and_then(|meter| meter.0.get()) {
            add(spent);
        }
    }
}

impl Drop for Thread {
    /// Ends the label of [`label_thread`].
    fn drop(&mut self) {
        if !self.stack.is_empty() {
            self.charge();
        }
    }
}

/// Removes its label when it is dropped. It can't be held across an `await`; use [`label`] there.
#[derive(Debug)]
pub struct Scope {
    outer_length: usize,
    outer_origin: Option<Arc<Counters>>,
    outer_meter: Option<Arc<Meter>>,
    not_send: PhantomData<*const ()>,
}

impl Scope {
    #[cold]
    fn new(name: &dyn Display, origin: Option<&Arc<Counters>>, meter: Option<&Arc<Meter>>) -> Self {
        THREAD.with_borrow_mut(|thread| {
            thread.charge();
            let (outer_length, outer_origin) = (thread.stack.len(), thread.origin.clone());
            let separator = if outer_length == 0 { "" } else { ";" };
            // Writing to a string does not fail.
            let _ = write!(thread.stack, "{separator}{name}");
            if thread.stack.len() == outer_length + separator.len() {
                thread.stack.truncate(outer_length);
            }
            thread.origin = origin.or(outer_origin.as_ref()).cloned();
            let outer_meter = thread.meter.take();
            thread.meter = meter.or(outer_meter.as_ref()).cloned();
            Self { outer_length, outer_origin, outer_meter, not_send: PhantomData }
        })
    }
}

impl Drop for Scope {
    fn drop(&mut self) {
        THREAD.with_borrow_mut(|thread| {
            thread.charge();
            thread.stack.truncate(self.outer_length);
            thread.origin = self.outer_origin.take();
            thread.meter = self.outer_meter.take();
        });
    }
}

/// Labels this thread's work until the result is dropped. Names are a closed set, and never contain users' text.
#[inline]
#[must_use]
pub fn enter(name: impl Display) -> Option<Scope> {
    is_recording().then(|| Scope::new(&name, None, None))
}

/// Labels this thread's work until it ends, for short-lived threads that offer only a hook at their start.
pub fn label_thread(name: &str) {
    std::mem::forget(enter(name));
}

/// Labels each poll of a future. A name without a size adds nothing to the size of the future.
pub fn label<N: Display, F: Future>(name: N, future: F) -> Labeled<N, F> {
    Labeled { name, future }
}

pin_project_lite::pin_project! {
    /// The future of [`label`].
    #[derive(Debug)]
    pub struct Labeled<N, F> {
        name: N,
        #[pin]
        future: F,
    }
}

impl<N: Display, F: Future> Future for Labeled<N, F> {
    type Output = F::Output;

    #[inline]
    fn poll(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<F::Output> {
        let this = self.project();
        let _task = crate::current_task::enter(this.name);
        let _scope = enter(&*this.name);
        this.future.poll(cx)
    }
}

/// The label of one request, whose time also counts for its [`Origin`]. Create it only while [`is_recording`].
#[derive(Debug, Clone)]
pub struct RequestLabel {
    name: String,
    origin: Option<Arc<Counters>>,
    meter: Option<Arc<Meter>>,
}

impl RequestLabel {
    /// Counts a request.
    pub fn new(name: String, origin: Origin) -> Self {
        Self { name, origin: recording::count_request(origin), meter: Some(Arc::default()) }
    }

    /// Returns a label without a name, whose CPU time on all threads is passed to `add`.
    ///
    /// The first such label within another request also gets the rest of that request's time, such as the encoding of its
    /// response. `add` must not use labels.
    pub fn metered(add: impl Fn(Duration) + Send + Sync + 'static) -> Self {
        let outer = THREAD.with_borrow(|thread| thread.meter.clone());
        let meter = outer.filter(|meter| meter.0.get().is_none()).unwrap_or_default();
        meter.0.get_or_init(|| Box::new(add));
        Self { name: String::new(), origin: None, meter: Some(meter) }
    }

    /// Returns the label with which another thread or task continues this thread's work, with further frames.
    pub(crate) fn continued(frames: &str) -> Option<Box<Self>> {
        is_recording().then(|| {
            THREAD.with_borrow(|Thread { stack, origin, meter, .. }| {
                let name = format!("{stack}{frames}").trim_start_matches(';').to_owned();
                Box::new(Self { name, origin: origin.clone(), meter: meter.clone() })
            })
        })
    }

    /// Like [`enter`].
    #[must_use]
    pub fn enter(&self) -> Option<Scope> {
        is_recording().then(|| Scope::new(&self.name, self.origin.as_ref(), self.meter.as_ref()))
    }

    /// Like [`label`].
    pub fn attach<F: Future + Unpin>(self, mut future: F) -> impl Future<Output = F::Output> {
        std::future::poll_fn(move |cx| {
            let _scope = self.enter();
            Pin::new(&mut future).poll(cx)
        })
    }
}
