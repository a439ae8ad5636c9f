//! The export of traces.

use spans::Sampler;
use telemetry::traces::{Config, collector};

use crate::Problem;
use crate::keys::Values;

pub(super) fn read(values: &Values<'_>) -> Result<Config, Problem> {
    let problem = |key: &'static str, why: &str| Problem::of(key, format!("{key}: {why}"));
    let endpoint = values.telemetry_otlp_endpoint.given().map(str::to_owned);
    let headers: Vec<_> = values
        .telemetry_otlp_headers
        .pairs()
        .map(|(name, value)| (name.to_owned(), value.to_owned()))
        .collect();
    if let Some(url) = &endpoint {
        collector(url, &[]).map_err(|why| {
            problem(
                values.telemetry_otlp_endpoint.path,
                &format!("{why}; an example is http://collector:4318"),
            )
        })?;
        collector(url, &headers)
            .map_err(|why| problem(values.telemetry_otlp_headers.path, &why))?;
    }
    let sampler = |ratio| {
        Sampler::new(ratio, true).ok_or_else(|| {
            problem(values.telemetry_trace_sample_ratio.path, "must be between 0 and 1")
        })
    };
    let sampler = values.telemetry_trace_sample_ratio.given().map(sampler).transpose()?;
    Ok(Config { endpoint, headers, sampler })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::decode;

    const ENDPOINT: &str = "telemetry.otlp_endpoint";
    const HEADERS: &str = "telemetry.otlp_headers";
    const RATIO: &str = "telemetry.trace_sample_ratio";

    #[test]
    fn invalid_values_are_named_but_not_quoted() {
        for (members, key) in [
            (r#""otlp_endpoint": "ftp://user:secret@h""#, ENDPOINT),
            (r#""otlp_endpoint": "http://h", "otlp_headers": {"a": "secret\n"}"#, HEADERS),
            (r#""trace_sample_ratio": 1.5"#, RATIO),
        ] {
            let document = decode(format!(r#"{{"telemetry": {{{members}}}}}"#).as_bytes()).unwrap();
            let why = read(&Values::new(&[&document])).unwrap_err().why;
            assert!(why.starts_with(key) && !why.contains("secret"), "{why}");
        }
    }
}
