//! OTLP's JSON encoding: ids are hexadecimal, enums are numbers, and 64-bit integers are strings.
//!
//! `opentelemetry-otlp` indents its JSON: a span takes 1,459 bytes there and 466 here, or 129 and 94 with gzip. It also adds
//! twelve crates to the build, and saves no code.

use std::collections::BTreeMap;

use serde_json::{Value, json};
use spans::{AttributeValue, SpanData, SpanKind};

const STATUS_CODE_ERROR: u8 = 2;

/// Encodes the `Resource` with these attributes.
pub(super) fn resource(attributes: BTreeMap<String, String>) -> Value {
    let encode =
        |(key, value): (String, String)| attribute(&key, &AttributeValue::Text(value.into()));
    json!({"attributes": attributes.into_iter().map(encode).collect::<Value>()})
}

/// Encodes an `ExportTraceServiceRequest`.
pub(super) fn request(resource: &Value, spans: &[SpanData]) -> String {
    // Span by span, because a `Value` takes many times the memory of its text.
    let spans = spans.iter().map(|it| span(it).to_string()).collect::<Vec<_>>().join(",");
    let scope_spans = format!(r#"{{"scope":{{"name":"consul"}},"spans":[{spans}]}}"#);
    format!(r#"{{"resourceSpans":[{{"resource":{resource},"scopeSpans":[{scope_spans}]}}]}}"#)
}

/// Returns the number of rejected spans in an `ExportTraceServiceResponse`, and the collector's reason.
pub(super) fn rejection(response: &str) -> Option<(u64, String)> {
    let response: Value = serde_json::from_str(response).ok()?;
    let partial = &response["partialSuccess"];
    let count = &partial["rejectedSpans"];
    let count = count.as_u64().or_else(|| count.as_str()?.parse().ok())?;
    (count > 0).then(|| (count, partial["errorMessage"].as_str().unwrap_or_default().to_owned()))
}

fn span(span: &SpanData) -> Value {
    let span_id = |id| format!("{:016x}", u64::from_be_bytes(id));
    let kind = match span.kind {
        SpanKind::Internal => 1,
        SpanKind::Server => 2,
        SpanKind::Client => 3,
    };
    let mut encoded = json!({
        "traceId": format!("{:032x}", u128::from_be_bytes(span.context.trace_id)),
        "spanId": span_id(span.context.span_id),
        "name": span.name,
        "kind": kind,
        "startTimeUnixNano": span.start.as_nanos().to_string(),
        "endTimeUnixNano": (span.start + span.duration).as_nanos().to_string(),
    });
    encoded["attributes"] =
        span.attributes.iter().map(|(key, value)| attribute(key, value)).collect();
    if let Some(parent_id) = span.parent_id {
        encoded["parentSpanId"] = span_id(parent_id).into();
    }
    if span.is_error {
        encoded["status"] = json!({"code": STATUS_CODE_ERROR});
    }
    encoded
}

fn attribute(key: &str, value: &AttributeValue) -> Value {
    match value {
        AttributeValue::Text(text) => json!({"key": key, "value": {"stringValue": text}}),
        AttributeValue::Int(it) => json!({"key": key, "value": {"intValue": it.to_string()}}),
        AttributeValue::Bool(flag) => json!({"key": key, "value": {"boolValue": flag}}),
    }
}
