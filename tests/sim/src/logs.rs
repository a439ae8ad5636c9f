//! Receives the log lines of a run, for its trace and for checkers.

use std::fmt::{self, Write as _};

use tokio::time::Instant;
use tracing::field::{Field, Visit};
use tracing::span::{Attributes, Id, Record};
use tracing::subscriber::DefaultGuard;
use tracing::{Event, Level, Metadata, Subscriber};

/// Passes this thread's events that `wants` selects to `receive`, until the guard is dropped. It replaces an earlier listener.
pub(crate) fn listen(
    wants: fn(&Metadata<'_>) -> bool,
    receive: impl Fn(&Metadata<'_>, Line) + Send + Sync + 'static,
) -> DefaultGuard {
    tracing::subscriber::set_default(Listener { wants, receive })
}

/// Prints what the agents log between the events of the trace. The lines are no part of its hash.
#[allow(clippy::print_stderr, reason = "the trace was asked for")]
pub(crate) fn print() -> DefaultGuard {
    let started_at = Instant::now();
    listen(
        |event| *event.level() <= Level::INFO && !event.target().starts_with("openraft"),
        move |event, Line { message, fields }| {
            let seconds = started_at.elapsed().as_secs_f64();
            eprintln!("{seconds:>12.6} {:<8} {}: {message}{fields}", event.level(), event.target());
        },
    )
}

struct Listener<F> {
    wants: fn(&Metadata<'_>) -> bool,
    receive: F,
}

impl<F: Fn(&Metadata<'_>, Line) + 'static> Subscriber for Listener<F> {
    fn enabled(&self, metadata: &Metadata<'_>) -> bool {
        metadata.is_event() && (self.wants)(metadata)
    }

    fn new_span(&self, _: &Attributes<'_>) -> Id {
        Id::from_u64(1)
    }

    fn record(&self, _: &Id, _: &Record<'_>) {}

    fn record_follows_from(&self, _: &Id, _: &Id) {}

    fn event(&self, event: &Event<'_>) {
        let mut line = Line::default();
        event.record(&mut line);
        (self.receive)(event.metadata(), line);
    }

    fn enter(&self, _: &Id) {}

    fn exit(&self, _: &Id) {}
}

#[derive(Default)]
pub(crate) struct Line {
    pub(crate) message: String,
    /// The other fields, each as ` name=value`.
    fields: String,
}

impl Visit for Line {
    fn record_debug(&mut self, field: &Field, value: &dyn fmt::Debug) {
        // Writing to a `String` cannot fail.
        let _ = match field.name() {
            "message" => write!(self.message, "{value:?}"),
            name => write!(self.fields, " {name}={value:?}"),
        };
    }
}
