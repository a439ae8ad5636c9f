//! A queue of jobs with a few threads of one priority.
//!
//! tokio's blocking pool doesn't fit: a thread can't raise its priority again without privileges, so threads of low
//! priority can't be shared with file I/O. rayon's idle threads spin, which costs more than a short job.

use std::collections::VecDeque;
use std::time::Duration;

use locks::{Condvar, Mutex, MutexGuard};

use crate::upkeep;

/// A unit of work. It must not panic.
pub(crate) type Job = Box<dyn FnOnce() + Send>;

/// A pool whose threads start on demand and last as long as the process.
pub(crate) struct Pool {
    name: &'static str,
    threads_max: usize,
    /// What the threads add to their nice value; see setpriority(2).
    niceness: i32,
    state: Mutex<State>,
    has_job: Condvar,
}

struct State {
    /// A request has one job at a time, so the limits on connections and calls bound the queue.
    jobs: VecDeque<Job>,
    threads: usize,
    idle_threads: usize,
}

impl Pool {
    pub(crate) const fn new(name: &'static str, threads_max: usize, niceness: i32) -> Self {
        let state = State { jobs: VecDeque::new(), threads: 0, idle_threads: 0 };
        Self { name, threads_max, niceness, state: Mutex::new(state), has_job: Condvar::new() }
    }

    /// Queues a job. It runs on the calling thread if the system refuses to start any thread.
    pub(crate) fn submit(&'static self, job: Job) {
        let mut state = self.state();
        if state.jobs.len() >= state.idle_threads && state.threads < self.threads_max {
            match std::thread::Builder::new().name(self.name.to_owned()).spawn(|| self.work()) {
                Ok(_) => state.threads += 1,
                Err(error) => tracing::debug!("failed to start a {} thread: {error}", self.name),
            }
        }
        if state.threads == 0 {
            drop(state);
            return job();
        }
        state.jobs.push_back(job);
        drop(state);
        self.has_job.notify_one();
    }

    fn work(&self) {
        // Only Linux has a nice value for each thread. Elsewhere the call would slow down the whole process.
        if cfg!(target_os = "linux")
            && let Err(error) = rustix::process::nice(self.niceness)
        {
            tracing::debug!("failed to lower the priority of a {} thread: {error}", self.name);
        }
        let mut timeout = None;
        loop {
            // Others free what a job has returned, so the upkeep runs once more after a rest.
            let job = self.next_job(timeout);
            timeout = job.is_some().then_some(upkeep::INTERVAL_MAX);
            if let Some(job) = job {
                job();
            }
            upkeep::run();
        }
    }

    fn next_job(&self, timeout: Option<Duration>) -> Option<Job> {
        let is_empty = |state: &mut State| state.jobs.is_empty();
        let mut state = self.state();
        state.idle_threads += 1;
        state = match timeout {
            Some(timeout) => self.has_job.wait_timeout_while(state, timeout, is_empty).0,
            None => self.has_job.wait_while(state, is_empty),
        };
        state.idle_threads -= 1;
        state.jobs.pop_front()
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock()
    }
}
