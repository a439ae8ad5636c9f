//! Captures the snapshot agents' log lines.

use std::cell::Cell;
use std::fmt::{self, Write as _};

use tracing::field::{Field, Visit};
use tracing::span::{Attributes, Id, Record};
use tracing::subscriber::{DefaultGuard, Interest};
use tracing::{Event, Metadata, Subscriber};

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
    tracing::subscriber::set_default(Listener(recorder.clone()))
}

struct Listener(Recorder);

impl Subscriber for Listener {
    fn register_callsite(&self, metadata: &'static Metadata<'static>) -> Interest {
        // Only the snapshot agent's events are of interest.
        if self.enabled(metadata) { Interest::always() } else { Interest::never() }
    }

    fn enabled(&self, metadata: &Metadata<'_>) -> bool {
        metadata.is_event() && metadata.target().starts_with("backup")
    }

    fn new_span(&self, _: &Attributes<'_>) -> Id {
        Id::from_u64(1)
    }

    fn record(&self, _: &Id, _: &Record<'_>) {}

    fn record_follows_from(&self, _: &Id, _: &Id) {}

    fn event(&self, event: &Event<'_>) {
        let mut line = Line::default();
        event.record(&mut line);
        self.0.record_log_line(CURRENT_PROCESS.get(), &line.0);
    }

    fn enter(&self, _: &Id) {}

    fn exit(&self, _: &Id) {}
}

#[derive(Default)]
struct Line(String);

impl Visit for Line {
    fn record_debug(&mut self, field: &Field, value: &dyn fmt::Debug) {
        if field.name() == "message" {
            // Writing to a `String` cannot fail.
            let _ = write!(self.0, "{value:?}");
        }
    }
}
