//! `/v1/agent/metrics`: the metrics of the agent, as JSON or in the text format of Prometheus.
//!
//! Consul 0.7.1 doesn't have this endpoint. The JSON is that of later releases.

use std::collections::BTreeMap;
use std::fmt::Write;

use agent::{Gauge, Labels, MetricsSnapshot, SampledValue, Totals};
use http_server::{Response, StatusCode};
use model::Access;

use crate::call::{Call, ResponseFuture, json};
use crate::json::{Encode, object};

/// The content type of the Prometheus text format. Without the version Prometheus guesses the format.
const PROMETHEUS_CONTENT_TYPE: &str = "text/plain; version=0.0.4; charset=utf-8";

/// Returns the metrics of the last complete interval as JSON, or with `?format=prometheus` the totals since the start.
pub(crate) fn metrics(call: Call<'_>) -> Result<ResponseFuture, Response> {
    let (agent, pretty) = (call.api.agent.clone(), call.pretty());
    let for_prometheus = call.query.get("format") == Some(b"prometheus");
    Ok(call.with_agent_access(Access::Read, async move {
        let metrics = agent.metrics().snapshot();
        if for_prometheus {
            return Ok(Response::new(StatusCode::OK)
                .with_header("Content-Type", PROMETHEUS_CONTENT_TYPE)
                .with_body(prometheus(&metrics.totals)));
        }
        Ok(json(&metrics, pretty))
    }))
}

impl Encode for MetricsSnapshot {
    fn encode(&self, out: &mut Vec<u8>) {
        object(out, |o| {
            o.field("Timestamp", &self.timestamp)
                .field("Gauges", &self.gauges)
                // The agent has no metrics of this kind, but clients expect the field.
                .field("Points", &[0u64; 0])
                .field("Counters", &self.counters)
                .field("Samples", &self.samples);
        });
    }
}

impl Encode for Gauge {
    fn encode(&self, out: &mut Vec<u8>) {
        object(out, |o| {
            o.field("Name", &self.name).field("Value", &self.value).field("Labels", &self.labels);
        });
    }
}

impl Encode for SampledValue {
    fn encode(&self, out: &mut Vec<u8>) {
        object(out, |o| {
            o.field("Name", &self.name)
                .field("Count", &self.count)
                .field("Rate", &self.rate)
                .field("Sum", &self.sum)
                .field("Min", &self.min)
                .field("Max", &self.max)
                .field("Mean", &self.mean)
                .field("Stddev", &self.deviation)
                .field("Labels", &self.labels);
        });
    }
}

/// Encodes the metrics in the Prometheus text format: each name with its type, followed by a line for each set of labels.
fn prometheus(totals: &Totals) -> String {
    let mut families = Families::default();
    for gauge in &totals.gauges {
        families.add("gauge", &gauge.name, &gauge.labels, (gauge.value, 0));
    }
    for counter in &totals.counters {
        families.add("counter", &counter.name, &counter.labels, (counter.sum, 0));
    }
    for sample in &totals.samples {
        let value = (sample.sum, sample.count);
        families.add("summary", &sample.name, &sample.labels, value);
    }
    let mut out = String::new();
    for (name, family) in &families.0 {
        family.write(name, &mut out);
    }
    out
}

/// The metric families by their Prometheus names. A name can have only one type, so a second type is appended to the name.
#[derive(Default)]
struct Families<'a>(BTreeMap<String, Family<'a>>);

struct Family<'a> {
    kind: &'static str,
    /// The original name of the metric.
    origin: &'a str,
    /// The value (or sum) and the number of samples, by encoded labels.
    rows: BTreeMap<String, (f64, u64)>,
}

impl<'a> Families<'a> {
    fn add(
        &mut self,
        kind: &'static str,
        origin: &'a str,
        labels: &Labels,
        (value, count): (f64, u64),
    ) {
        let mut name = sanitize_name(origin, true);
        while self.0.get(&name).is_some_and(|other| other.kind != kind) {
            name.push('_');
            name.push_str(kind);
        }
        let family =
            self.0.entry(name).or_insert_with(|| Family { kind, origin, rows: BTreeMap::new() });
        let row = family.rows.entry(encode_labels(labels)).or_insert((0.0, 0));
        // Different names can have the same Prometheus name.
        row.0 = if kind == "gauge" { value } else { row.0 + value };
        row.1 = row.1.saturating_add(count);
    }
}

impl Family<'_> {
    fn write(&self, name: &str, out: &mut String) {
        let kind = self.kind;
        let origin = self.origin.replace('\\', "\\\\").replace('\n', "\\n");
        let mut line = |line: std::fmt::Arguments<'_>| {
            out.write_fmt(line).expect("writing to a string doesn't fail");
        };
        line(format_args!("# HELP {name} {origin}\n# TYPE {name} {kind}\n"));
        for (labels, (value, count)) in &self.rows {
            let value = Number(*value);
            if kind == "summary" {
                line(format_args!("{name}_sum{labels} {value}\n{name}_count{labels} {count}\n"));
            } else {
                line(format_args!("{name}{labels} {value}\n"));
            }
        }
    }
}

/// Encodes labels in braces. The result is empty without labels.
fn encode_labels(labels: &Labels) -> String {
    let mut names = BTreeMap::new();
    for (name, value) in labels {
        names.entry(sanitize_name(name, false)).or_insert(value);
    }
    if names.is_empty() {
        return String::new();
    }
    let mut out = String::from("{");
    for (name, value) in names {
        if out.len() > 1 {
            out.push(',');
        }
        out.push_str(&name);
        out.push_str("=\"");
        for character in value.chars() {
            match character {
                '\\' => out.push_str("\\\\"),
                '"' => out.push_str("\\\""),
                '\n' => out.push_str("\\n"),
                _ => out.push(character),
            }
        }
        out.push('"');
    }
    out.push('}');
    out
}

/// Converts a name to the characters of Prometheus names: letters, digits and `_`, in metric names also `:`. The first
/// one isn't a digit.
fn sanitize_name(name: &str, colons: bool) -> String {
    let mut out = String::with_capacity(name.len() + 1);
    if name.is_empty() || name.starts_with(|first: char| first.is_ascii_digit()) {
        out.push('_');
    }
    out.extend(name.chars().map(|character| match character {
        ':' if colons => ':',
        _ if character.is_ascii_alphanumeric() => character,
        _ => '_',
    }));
    out
}

/// A number in the format of Prometheus.
struct Number(f64);

impl std::fmt::Display for Number {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self.0 {
            f64::INFINITY => f.write_str("+Inf"),
            f64::NEG_INFINITY => f.write_str("-Inf"),
            finite => write!(f, "{finite}"),
        }
    }
}

#[cfg(test)]
mod tests {
    use agent::Total;

    use super::*;

    fn labels(pairs: &[(&str, &str)]) -> Labels {
        let pair = |(name, value): &(&str, &str)| ((*name).to_owned(), (*value).to_owned());
        pairs.iter().map(pair).collect()
    }

    fn total(name: &str, pairs: &[(&str, &str)], count: u64, sum: f64) -> Total {
        Total { name: name.to_owned(), labels: labels(pairs), count, sum }
    }

    #[test]
    fn encodes_the_prometheus_text_format() {
        let totals = Totals {
            gauges: vec![
                Gauge {
                    name: "consul.n1.runtime.alloc_bytes".to_owned(),
                    labels: Labels::new(),
                    value: 1.5e9,
                },
                Gauge {
                    name: "odd".to_owned(),
                    labels: labels(&[("a-b", "x\"\\\ny"), ("a.b", "dropped"), ("9", "ä")]),
                    value: f64::NAN,
                },
                Gauge { name: "twice".to_owned(), labels: Labels::new(), value: f64::INFINITY },
            ],
            counters: vec![
                total("consul.rpc.query", &[], 7, 7.0),
                total("consul.rpc.request", &[("peer", "a")], 2, 3.0),
                total("consul.rpc.request", &[("peer", "b")], 1, 1.0),
                total("consul/rpc/query", &[], 1, 2.0),
                total("twice", &[], 1, 1.0),
            ],
            samples: vec![
                total("0weird", &[], 0, 0.0),
                total("consul.http.GET.v1.kv._", &[("dc", "dc1")], 3, 0.75),
            ],
        };
        let expected = "\
# HELP _0weird 0weird
# TYPE _0weird summary
_0weird_sum 0
_0weird_count 0
# HELP consul_http_GET_v1_kv__ consul.http.GET.v1.kv._
# TYPE consul_http_GET_v1_kv__ summary
consul_http_GET_v1_kv___sum{dc=\"dc1\"} 0.75
consul_http_GET_v1_kv___count{dc=\"dc1\"} 3
# HELP consul_n1_runtime_alloc_bytes consul.n1.runtime.alloc_bytes
# TYPE consul_n1_runtime_alloc_bytes gauge
consul_n1_runtime_alloc_bytes 1500000000
# HELP consul_rpc_query consul.rpc.query
# TYPE consul_rpc_query counter
consul_rpc_query 9
# HELP consul_rpc_request consul.rpc.request
# TYPE consul_rpc_request counter
consul_rpc_request{peer=\"a\"} 3
consul_rpc_request{peer=\"b\"} 1
# HELP odd odd
# TYPE odd gauge
odd{_9=\"ä\",a_b=\"x\\\"\\\\\\ny\"} NaN
# HELP twice twice
# TYPE twice gauge
twice +Inf
# HELP twice_counter twice
# TYPE twice_counter counter
twice_counter 1
";
        assert_eq!(prometheus(&totals), expected);
        assert_eq!(prometheus(&Totals::default()), "");
    }
}
