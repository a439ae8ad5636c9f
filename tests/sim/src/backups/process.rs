//! A simulated operating system process that can be suspended, resumed and killed.

use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, Waker};

use locks::{Mutex, MutexGuard};

use super::logs;

/// A handle to a process. Clones refer to the same process.
#[derive(Clone, Debug)]
pub(crate) struct Process {
    /// The unique process number.
    pub(crate) number: u32,
    /// The machine that it runs on.
    pub(crate) machine: usize,
    state: Arc<Mutex<State>>,
}

#[derive(Debug, Default)]
struct State {
    is_suspended: bool,
    is_dead: bool,
    /// The tasks to wake on resume, in order.
    waiting: Vec<Waker>,
}

impl Process {
    pub(crate) fn new(number: u32, machine: usize) -> Self {
        Self { number, machine, state: Arc::default() }
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock()
    }

    /// Suspends the process until [`Self::resume`].
    pub(crate) fn suspend(&self) {
        self.state().is_suspended = true;
    }

    pub(crate) fn resume(&self) {
        let waiting = {
            let mut state = self.state();
            state.is_suspended = false;
            std::mem::take(&mut state.waiting)
        };
        waiting.into_iter().for_each(Waker::wake);
    }

    /// Stops the process permanently.
    pub(crate) fn kill(&self) {
        self.state().is_dead = true;
    }

    /// Waits until the process is not suspended. Never returns after it was killed.
    pub(crate) async fn wait_until_resumed(&self) {
        std::future::poll_fn(|context| self.poll_awake(context)).await;
    }

    fn poll_awake(&self, context: &Context<'_>) -> Poll<()> {
        let mut state = self.state();
        if state.is_dead {
            return Poll::Pending;
        }
        if state.is_suspended {
            state.waiting.push(context.waker().clone());
            return Poll::Pending;
        }
        Poll::Ready(())
    }

    /// Wraps a future so that it makes progress only while the process runs.
    pub(crate) fn run<F: Future>(&self, work: F) -> Running<F> {
        Running { process: self.clone(), work: Box::pin(work) }
    }
}

/// A future that runs inside a process.
pub(crate) struct Running<F> {
    process: Process,
    work: Pin<Box<F>>,
}

impl<F: Future> Future for Running<F> {
    type Output = F::Output;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<F::Output> {
        if self.process.poll_awake(context).is_pending() {
            return Poll::Pending;
        }
        let number = self.process.number;
        logs::with_process(number, || self.work.as_mut().poll(context))
    }
}
