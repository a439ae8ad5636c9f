//! The settings of traces, completed by OpenTelemetry's environment variables.
//!
//! The variables are often set for all programs of a host, so an invalid one causes a warning and no error.

use std::collections::BTreeMap;
use std::fmt;
use std::path::PathBuf;
use std::time::Duration;

use client::{Tls, WebhookConfig};
use percent_encoding::percent_decode_str;
use spans::Sampler;

/// The timeout of one export request; OpenTelemetry's default.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);

/// The longest timeout, which also stands for the specification's unlimited one.
const REQUEST_TIMEOUT_MAX: Duration = Duration::from_secs(3600);

/// The variables that have no effect, by the beginning of their names, with the reason.
const UNSUPPORTED: [(&str, &[&str], &str); 5] = [
    (
        "OTEL_EXPORTER_OTLP_",
        &["METRICS_ENDPOINT", "LOGS_ENDPOINT"],
        "only traces are exported over OTLP",
    ),
    (
        "OTEL_EXPORTER_OTLP_",
        &["INSECURE", "TRACES_INSECURE"],
        "the scheme of the endpoint decides on TLS",
    ),
    (
        "OTEL_BSP_",
        &["SCHEDULE_DELAY", "EXPORT_TIMEOUT", "MAX_QUEUE_SIZE", "MAX_EXPORT_BATCH_SIZE"],
        "the sizes and delays of batches are fixed",
    ),
    ("OTEL_", &["PROPAGATORS"], "only the header traceparent is read"),
    ("OTEL_", &["CONFIG_FILE"], "use the keys of telemetry"),
];

/// The settings of traces in the configuration files. They take precedence over the environment.
#[derive(Clone, Default, PartialEq, Eq)]
pub struct Config {
    /// The collector's base URL.
    pub endpoint: Option<String>,
    /// The headers of export requests.
    pub headers: Vec<(String, String)>,
    /// Which requests are traced.
    pub sampler: Option<Sampler>,
}

impl fmt::Debug for Config {
    /// Omits the endpoint and the headers, which may contain secrets.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Config").field("sampler", &self.sampler).finish_non_exhaustive()
    }
}

/// Validates the URL and the headers of export requests. The error quotes no secrets.
///
/// # Errors
/// If the URL or a header is invalid.
pub fn collector(url: &str, headers: &[(String, String)]) -> Result<WebhookConfig, String> {
    WebhookConfig::new(url, "POST", headers, REQUEST_TIMEOUT, false)
}

/// Appends `/v1/traces` to the path of a base URL, unless it ends with that.
fn traces_url(base: &str) -> String {
    let (path, query) = base.split_at(base.find('?').unwrap_or(base.len()));
    format!("{}/v1/traces{query}", path.trim_end_matches('/').trim_end_matches("/v1/traces"))
}

/// Looks up environment variables.
pub(super) struct Environment<'a>(pub(super) &'a dyn Fn(&str) -> Option<String>);

impl Environment<'_> {
    /// Returns where spans are sent; `None` if traces are off. The flag says whether requests are compressed.
    pub(super) fn collector(&self, config: &Config) -> Option<(WebhookConfig, bool)> {
        let url = config.endpoint.as_deref().map(traces_url).or_else(|| self.url())?;
        let mut headers = self.pairs(&self.exporter_variable("HEADERS"));
        headers
            .retain(|(name, _)| !config.headers.iter().any(|it| it.0.eq_ignore_ascii_case(name)));
        headers.extend_from_slice(&config.headers);
        let is_compressed = self.is_compressed();
        if is_compressed {
            headers.push(("Content-Encoding".to_owned(), "gzip".to_owned()));
        }
        WebhookConfig::new(&url, "POST", &headers, self.timeout(), false)
            .map(|collector| (collector, is_compressed))
            .inspect_err(|error| {
                tracing::warn!("traces are off: {error}; check the OTEL_EXPORTER_OTLP_* variables")
            })
            .ok()
    }

    fn is_compressed(&self) -> bool {
        let name = self.exporter_variable("COMPRESSION");
        let value = self.keyword(&name);
        if !matches!(value.as_deref(), None | Some("gzip" | "none")) {
            tracing::warn!("ignoring {name}: use gzip or none");
        }
        value.is_some_and(|value| value == "gzip")
    }

    fn timeout(&self) -> Duration {
        let name = self.exporter_variable("TIMEOUT");
        match self.get(&name).map(|value| value.parse()) {
            None => REQUEST_TIMEOUT,
            Some(Ok(0)) => REQUEST_TIMEOUT_MAX,
            Some(Ok(ms)) => Duration::from_millis(ms).min(REQUEST_TIMEOUT_MAX),
            Some(Err(_)) => {
                tracing::warn!("ignoring {name}: it must be a number of milliseconds");
                REQUEST_TIMEOUT
            }
        }
    }

    /// Returns the files for HTTPS, and the variables that name them.
    pub(super) fn tls(&self) -> (Tls, Vec<String>) {
        let names = ["CERTIFICATE", "CLIENT_CERTIFICATE", "CLIENT_KEY"]
            .map(|it| self.exporter_variable(it));
        let [ca_file, cert_file, key_file] =
            names.each_ref().map(|name| self.get(name).map(PathBuf::from));
        let set = names.into_iter().filter(|name| self.get(name).is_some());
        (Tls { ca_file, cert_file, key_file, ..Tls::default() }, set.collect())
    }

    /// Returns a warning for each variable that is set and has no effect.
    pub(super) fn unsupported(&self) -> Vec<String> {
        let all = UNSUPPORTED.iter().flat_map(|(start, ends, why)| {
            ends.iter().map(move |end| (format!("{start}{end}"), *why))
        });
        let protocol = self.exporter_variable("PROTOCOL");
        let is_other = self.keyword(&protocol).is_some_and(|value| value != "http/json");
        let set = all.filter(|(name, _)| self.get(name).is_some());
        let set = set.chain(is_other.then_some((protocol, "spans are sent as http/json")));
        set.map(|(name, why)| format!("ignoring {name}: {why}")).collect()
    }

    fn url(&self) -> Option<String> {
        let lacks_otlp = |list: String| !list.split(',').any(|name| name.trim() == "otlp");
        if self.keyword("OTEL_SDK_DISABLED").is_some_and(|value| value == "true")
            || self.keyword("OTEL_TRACES_EXPORTER").is_some_and(lacks_otlp)
        {
            return None;
        }
        let from_base = || self.get("OTEL_EXPORTER_OTLP_ENDPOINT").as_deref().map(traces_url);
        let url = self.get("OTEL_EXPORTER_OTLP_TRACES_ENDPOINT").or_else(from_base)?;
        let protocol = self.exporter_variable("PROTOCOL");
        if self.keyword(&protocol).is_some_and(|value| value == "grpc") {
            tracing::warn!(
                "traces are off: {protocol}=grpc is not supported; set telemetry.otlp_endpoint to the collector's HTTP port"
            );
            return None;
        }
        Some(url)
    }

    pub(super) fn sampler(&self, config: &Config) -> Sampler {
        let (None, Some(name)) = (config.sampler, self.keyword("OTEL_TRACES_SAMPLER")) else {
            return config.sampler.unwrap_or(Sampler::DEFAULT);
        };
        let root = name.strip_prefix("parentbased_");
        let ratio = match root.unwrap_or(&name) {
            "always_on" => Some(1.0),
            "always_off" => Some(0.0),
            "traceidratio" => {
                self.get("OTEL_TRACES_SAMPLER_ARG").map_or(Some(1.0), |it| it.parse().ok())
            }
            _ => None,
        };
        ratio.and_then(|ratio| Sampler::new(ratio, root.is_some())).unwrap_or_else(|| {
            tracing::warn!("ignoring OTEL_TRACES_SAMPLER: use always_on, always_off, or traceidratio with an OTEL_TRACES_SAMPLER_ARG from 0 to 1");
            Sampler::DEFAULT
        })
    }

    /// Returns the attributes that identify this agent.
    pub(super) fn resource(
        &self,
        node: &str,
        datacenter: &str,
        release: &str,
    ) -> BTreeMap<String, String> {
        let instance = format!("{node}.{datacenter}");
        let defaults = [
            ("service.name", "consul"),
            ("service.version", release),
            ("service.instance.id", &instance),
            ("consul.node", node),
            ("consul.datacenter", datacenter),
        ];
        let mut all =
            BTreeMap::from(defaults.map(|(key, value)| (key.to_owned(), value.to_owned())));
        all.extend(self.pairs("OTEL_RESOURCE_ATTRIBUTES"));
        all.extend(self.get("OTEL_SERVICE_NAME").map(|name| ("service.name".to_owned(), name)));
        all
    }

    /// Returns a variable. An empty one counts as unset.
    fn get(&self, name: &str) -> Option<String> {
        self.0(name).map(|value| value.trim().to_owned()).filter(|value| !value.is_empty())
    }

    fn keyword(&self, name: &str) -> Option<String> {
        self.get(name).map(|value| value.to_ascii_lowercase())
    }

    /// Returns the name of an exporter's variable: that for traces if it is set, else that for all signals.
    fn exporter_variable(&self, option: &str) -> String {
        let specific = format!("OTEL_EXPORTER_OTLP_TRACES_{option}");
        if self.get(&specific).is_some() {
            specific
        } else {
            format!("OTEL_EXPORTER_OTLP_{option}")
        }
    }

    /// Parses a variable of the form `a=1,b=2`, with percent-encoded values.
    fn pairs(&self, name: &str) -> Vec<(String, String)> {
        let parse = |pair: &str| {
            let (key, value) = pair.split_once('=')?;
            let (key, value) = (key.trim(), percent_decode_str(value.trim()).decode_utf8().ok()?);
            // `Authorization: Basic dTpw=` must not become a name, which error messages quote.
            let is_valid = !key.is_empty() && !key.contains([' ', ':']);
            is_valid.then(|| (key.to_owned(), value.into_owned()))
        };
        let list = self.get(name).unwrap_or_default();
        list.split_terminator(',').map(parse).collect::<Option<_>>().unwrap_or_else(|| {
            tracing::warn!("ignoring {name}: it must have the form name=value,name=value");
            Vec::new()
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Looks up variables in `A=1 B=2`, where the names lack their common prefixes.
    fn variables(text: &'static str) -> impl Fn(&str) -> Option<String> {
        move |name| {
            let name = name.trim_start_matches("OTEL_").trim_start_matches("EXPORTER_OTLP_");
            text.split(' ')
                .find_map(|it| it.strip_prefix(name)?.strip_prefix('='))
                .map(str::to_owned)
        }
    }

    #[test]
    fn the_endpoint_comes_from_the_files_or_else_the_environment() {
        for (endpoint, text, expected) in [
            (None, "", None),
            (None, "ENDPOINT=http://e/x/ TRACES_ENDPOINT=", Some("http://e/x/v1/traces")),
            (None, "ENDPOINT=http://e TRACES_ENDPOINT=http://t/x", Some("http://t/x")),
            (None, "ENDPOINT=e:4317", None),
            (None, "ENDPOINT=http://e PROTOCOL=grpc", None),
            (None, "ENDPOINT=http://e SDK_DISABLED=TRUE", None),
            (None, "ENDPOINT=http://e TRACES_EXPORTER=none", None),
            (
                Some("http://f?k=v"),
                "ENDPOINT=http://e PROTOCOL=grpc",
                Some("http://f/v1/traces?k=v"),
            ),
            (Some("http://f/v1/traces"), "HEADERS=key:secret=", Some("http://f/v1/traces")),
        ] {
            let config = Config { endpoint: endpoint.map(str::to_owned), ..Config::default() };
            let expected = expected.map(|url| (collector(url, &[]).unwrap(), false));
            assert_eq!(Environment(&variables(text)).collector(&config), expected, "{text}");
        }
    }

    #[test]
    fn headers_are_merged_by_name_and_never_shown() {
        let pair = |name: &str, value: &str| (name.to_owned(), value.to_owned());
        let config = Config { headers: vec![pair("A", "secret")], ..Config::default() };
        let lookup = variables("TRACES_ENDPOINT=http://t HEADERS=c=3 TRACES_HEADERS=a=1,b=x%20+=");
        let found = Environment(&lookup).collector(&config).map(|found| found.0);
        assert_eq!(found, collector("http://t", &[pair("a", "secret"), pair("b", "x +=")]).ok());
        assert!(!format!("{config:?} {found:?}").contains("secret"));
    }

    #[test]
    fn timeout_and_compression_prefer_the_variables_of_traces() {
        for (text, ms, is_compressed) in [
            ("", 10_000, false),
            ("TIMEOUT=1 TRACES_TIMEOUT=250 COMPRESSION=GZIP", 250, true),
            ("TIMEOUT=0 COMPRESSION=gzip TRACES_COMPRESSION=none", 3_600_000, false),
            ("TIMEOUT=5s COMPRESSION=zstd", 10_000, false),
        ] {
            let lookup = variables(text);
            let environment = Environment(&lookup);
            assert_eq!(
                (environment.timeout().as_millis(), environment.is_compressed()),
                (ms, is_compressed),
                "{text}"
            );
        }
    }

    #[test]
    fn variables_name_the_files_of_tls() {
        let lookup =
            variables("CERTIFICATE=a TRACES_CERTIFICATE=b CLIENT_CERTIFICATE=c CLIENT_KEY=d");
        let (tls, names) = Environment(&lookup).tls();
        assert_eq!(
            [tls.ca_file, tls.cert_file, tls.key_file],
            ["b", "c", "d"].map(|it| Some(PathBuf::from(it)))
        );
        assert_eq!(names[0], "OTEL_EXPORTER_OTLP_TRACES_CERTIFICATE");
    }

    #[test]
    fn variables_without_an_effect_are_named() {
        let warnings = |text| Environment(&variables(text)).unsupported();
        assert!(warnings("PROTOCOL=http/json").is_empty());
        assert_eq!(
            warnings("PROTOCOL=http/protobuf LOGS_ENDPOINT=x"),
            [
                "ignoring OTEL_EXPORTER_OTLP_LOGS_ENDPOINT: only traces are exported over OTLP",
                "ignoring OTEL_EXPORTER_OTLP_PROTOCOL: spans are sent as http/json",
            ]
        );
    }

    #[test]
    fn the_standard_samplers_are_understood() {
        for (sampler, text, ratio, is_parent_based) in [
            (None, "", 1.0, true),
            (None, "TRACES_SAMPLER=parentbased_always_off", 0.0, true),
            (None, "TRACES_SAMPLER=traceidratio TRACES_SAMPLER_ARG=0.5", 0.5, false),
            (None, "TRACES_SAMPLER=traceidratio TRACES_SAMPLER_ARG=2", 1.0, true),
            (Sampler::new(0.1, true), "TRACES_SAMPLER=always_on", 0.1, true),
        ] {
            let found =
                Environment(&variables(text)).sampler(&Config { sampler, ..Config::default() });
            assert_eq!(Some(found), Sampler::new(ratio, is_parent_based), "{text}");
        }
    }

    #[test]
    fn variables_extend_the_resource() {
        let lookup = variables("RESOURCE_ATTRIBUTES=zone=a%2Cb,service.name=x SERVICE_NAME=kv");
        let resource = Environment(&lookup).resource("n", "dc1", "1.0.0");
        let values = ["zone", "service.name", "service.instance.id"].map(|key| &*resource[key]);
        assert_eq!(values, ["a,b", "kv", "n.dc1"]);
    }
}
