//! The export of traces over OTLP/HTTP, on a thread of its own. `docs/reference/tracing.md` describes the spans.
//!
//! The `opentelemetry` crates would add an SDK and generated protocol types to every build and every agent, for a feature
//! that is off by default. OTLP's JSON encoding needs only the JSON library and the HTTP client that the program has.

mod config;
mod export;
mod otlp;

use std::thread::{self, JoinHandle};

use anyhow::Context as _;
use client::Webhook;
use rpc::trace::Tracer;
use tokio::sync::watch;

pub use self::config::Config;
use self::config::Environment;
pub(crate) use self::config::collector;
use crate::config::Settings;

/// The number of spans that may wait for their export.
const QUEUE_MAX: usize = 8192;

/// The running exporter.
pub(crate) struct Exporter {
    pub(crate) tracer: Tracer,
    stop: watch::Sender<bool>,
    thread: JoinHandle<()>,
}

impl Exporter {
    /// Starts the exporter, if the settings or the environment name a collector.
    pub(crate) fn start(settings: &Settings) -> anyhow::Result<Option<Self>> {
        let environment = Environment(&|name| std::env::var(name).ok());
        let Some(collector) = environment.collector(&settings.traces) else { return Ok(None) };
        tracing::info!("exporting traces to {collector}");
        let collector = Webhook::new(collector).context("preparing the export of traces")?;
        let resource =
            otlp::resource(environment.resource(&settings.node.name, &settings.node.datacenter));
        let (tracer, spans) = Tracer::new(environment.sampler(&settings.traces), QUEUE_MAX);
        let (stop, stopped) = watch::channel(false);
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
        let thread = thread::Builder::new().name("traces".to_owned()).spawn(move || {
            let post = async |body| collector.post(body).await.map_err(|error| error.to_string());
            let export = export::run(spans, &resource, post, stopped);
            runtime.block_on(scheduler::profile::label("traces", export));
            // A hanging name lookup must not delay the exit.
            runtime.shutdown_background();
        });
        Ok(Some(Self { tracer, stop, thread: thread.context("starting the export of traces")? }))
    }

    /// Sends the remaining spans, for a bounded time.
    pub(crate) fn finish(self) {
        self.stop.send_replace(true);
        // The panic hook has already reported a panic.
        let _ = self.thread.join();
    }
}
