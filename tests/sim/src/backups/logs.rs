//! Captures the snapshot agents' log lines.

use std::cell::Cell;

use tracing::subscriber::DefaultGuard;

use super::recorder::Recorder;

thread_local! {
    /// The process that is being polled. Each run has its own thread.
    static CURRENT_PROCESS: Cell<Option<u32>> = const { Cell::new(None) };
}

/// Runs `work` and attributes its log lines to `process`.
pub(super) fn with_process<T>(process: u32, work: impl FnOnce() -> T) -> T {
    let before = CURRENT_PROCESS.replace(Some(process));
    let done = work();
    CURRENT_PROCESS.set(before);
    done
}

/// Forwards the snapshot agents' log lines to the recorder until the guard is dropped.
pub(crate) fn listen(recorder: &Recorder) -> DefaultGuard {
    let recorder = recorder.clone();
    crate::logs::listen(
        |event| event.target().starts_with("uploader"),
        move |_, line| recorder.record_log_line(CURRENT_PROCESS.get(), &line.message),
    )
}
