//! The export of traces.

use serde_json::Value;
use spans::Sampler;
use telemetry::traces::{Config, collector};

use super::values::Values;
use crate::{Changes, Problem};

const ENDPOINT: &str = "telemetry.otlp_endpoint";
const HEADERS: &str = "telemetry.otlp_headers";
const RATIO: &str = "telemetry.trace_sample_ratio";

pub(super) fn read(values: Values<'_>) -> Result<Config, Problem> {
    let problem = |key: &'static str, why: &str| Problem::of(key, format!("{key}: {why}"));
    let endpoint = values.text(ENDPOINT).map(str::to_owned);
    let headers: Vec<_> =
        values.map(HEADERS).map(|(name, value)| (name.to_owned(), value.to_owned())).collect();
    if let Some(url) = &endpoint {
        collector(url, &[]).map_err(|why| {
            problem(ENDPOINT, &format!("{why}; an example is http://collector:4318"))
        })?;
        collector(url, &headers).map_err(|why| problem(HEADERS, &why))?;
    }
    let sampler =
        |ratio| Sampler::new(ratio, true).ok_or_else(|| problem(RATIO, "must be between 0 and 1"));
    let sampler = values.0.get(RATIO).and_then(Value::as_f64).map(sampler).transpose()?;
    Ok(Config { endpoint, headers, sampler })
}

pub(super) fn compare(old: &Config, new: &Config, changes: &mut Changes) {
    changes.restart_if(ENDPOINT, old.endpoint != new.endpoint);
    changes.restart_if(HEADERS, old.headers != new.headers);
    changes.restart_if(RATIO, old.sampler != new.sampler);
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::decode;

    #[test]
    fn invalid_values_are_named_but_not_quoted() {
        for (members, key) in [
            (r#""otlp_endpoint": "ftp://user:secret@h""#, ENDPOINT),
            (r#""otlp_endpoint": "http://h", "otlp_headers": {"a": "secret\n"}"#, HEADERS),
            (r#""trace_sample_ratio": 1.5"#, RATIO),
        ] {
            let document = decode(format!(r#"{{"telemetry": {{{members}}}}}"#).as_bytes()).unwrap();
            let why = read(Values(&document)).unwrap_err().why;
            assert!(why.starts_with(key) && !why.contains("secret"), "{why}");
        }
    }
}
