//! The export of traces over OTLP/HTTP, on a thread of its own. `docs/reference/tracing.md` describes the spans.
//!
//! The `opentelemetry` crates would add an SDK and generated protocol types to every build and every agent, for a feature
//! that is off by default. OTLP's JSON encoding needs only the JSON library and the HTTP client that the program has.

mod config;
mod export;
mod otlp;

use std::io::{self, Write as _};
use std::thread::{self, JoinHandle};

use client::Webhook;
use flate2::Compression;
use flate2::write::GzEncoder;
use locks::watch;
use spans::Tracer;

use self::config::Environment;
pub use self::config::{Config, collector};
use crate::StartError;

/// The number of spans that may wait for their export.
const QUEUE_MAX: usize = 8192;

/// The running exporter.
#[derive(Debug)]
pub struct Exporter {
    /// Starts the spans that it exports.
    pub tracer: Tracer,
    stop: watch::Sender<bool>,
    thread: JoinHandle<()>,
}

impl Exporter {
    /// Starts the exporter, if the settings or the environment name a collector.
    /// `node`, `datacenter` and `release` identify this agent in its spans.
    ///
    /// # Errors
    /// If its HTTP client or its thread cannot be created.
    pub fn start(
        config: &Config,
        node: &str,
        datacenter: &str,
        release: &str,
    ) -> Result<Option<Self>, StartError> {
        let environment = Environment(&|name| std::env::var(name).ok());
        let Some((collector, is_compressed)) = environment.collector(config) else {
            return Ok(None);
        };
        tracing::info!("exporting traces to {collector}");
        for warning in environment.unsupported() {
            tracing::warn!("{warning}");
        }
        let (tls, variables) = environment.tls();
        let collector = match Webhook::with_tls(collector.clone(), &tls) {
            Err(error) if !variables.is_empty() => {
                tracing::warn!("ignoring {}: {error}", variables.join(" and "));
                Webhook::new(collector)
            }
            built => built,
        };
        let collector = collector.map_err(StartError::Collector)?;
        let resource = otlp::resource(environment.resource(node, datacenter, release));
        let (tracer, spans) = Tracer::new(environment.sampler(config), QUEUE_MAX);
        let (stop, stopped) = watch::channel(false);
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
        let thread = thread::Builder::new().name("traces".to_owned()).spawn(move || {
            let post = async |body: String| {
                let body = if is_compressed {
                    gzip(&body).map_err(|it| it.to_string())?
                } else {
                    body.into()
                };
                collector.post_bytes(body).await.map_err(|error| error.to_string())
            };
            let export = export::run(spans, &resource, post, stopped);
            runtime.block_on(scheduler::profile::label("traces", export));
            // A hanging name lookup must not delay the exit.
            runtime.shutdown_background();
        });
        Ok(Some(Self { tracer, stop, thread: thread.map_err(StartError::TraceThread)? }))
    }

    /// Sends the remaining spans, for a bounded time.
    pub fn finish(self) {
        self.stop.send_replace(true);
        // The panic hook has already reported a panic.
        let _ = self.thread.join();
    }
}

fn gzip(text: &str) -> io::Result<Vec<u8>> {
    let mut encoder = GzEncoder::new(Vec::new(), Compression::fast());
    encoder.write_all(text.as_bytes())?;
    encoder.finish()
}
