//! Captures log messages, so that the doctor reports what the code of a real start finds.

use std::fmt::Debug;
use std::sync::mpsc::{SyncSender, sync_channel};

use tracing::field::Field;
use tracing::level_filters::LevelFilter;
use tracing::{Event, Subscriber};
use tracing_subscriber::Layer;
use tracing_subscriber::layer::{Context, SubscriberExt as _};

/// Further messages are dropped.
const MESSAGES_MAX: usize = 32;

/// Runs `work`, and returns the messages of this thread instead of logging them.
pub(super) fn capture<T>(level: LevelFilter, work: impl FnOnce() -> T) -> (T, Vec<String>) {
    let (sender, messages) = sync_channel(MESSAGES_MAX);
    let subscriber = tracing_subscriber::registry().with(Capture(sender)).with(level);
    let result = tracing::subscriber::with_default(subscriber, work);
    (result, messages.try_iter().collect())
}

struct Capture(SyncSender<String>);

impl<S: Subscriber> Layer<S> for Capture {
    fn on_event(&self, event: &Event<'_>, _: Context<'_, S>) {
        // The Raft library complains about the peers that a trial start cannot reach.
        if event.metadata().target().starts_with("openraft") {
            return;
        }
        let mut parts = Vec::new();
        event.record(&mut |field: &Field, value: &dyn Debug| match field.name() {
            "message" => parts.push(format!("{value:?}")),
            "directory" => {}
            name => parts.push(format!("{name}={value:?}")),
        });
        let _ = self.0.try_send(parts.join(" "));
    }
}
