//! An agent's recent log lines and metrics, as values. `telemetry` fills them and the HTTP API shows them, so both need these types.

mod log_buffer;
pub mod log_json;
mod metrics;

pub use log_buffer::{LogBuffer, LogStream, Severity};
pub use metrics::{
    Gauge, Labels, METRICS_INTERVAL_SECONDS, MetricsSnapshot, MetricsSource, SampledValue, Total,
    Totals,
};
