//! The HTTP API.

use std::collections::BTreeMap;
use std::path::PathBuf;

use super::http_limits::{self, HttpLimits};
use super::values::Values;
use crate::location::{Problem, Step};
use crate::reload::{Changes, Live};

const MAX_CONNECTIONS: &str = "http_config.max_connections";

/// The settings of the HTTP API, other than its listeners.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ApiConfig {
    /// The Consul version that the agent announces.
    pub compatible_version: String,
    /// Whether that is 0.7.1, whose responses have fewer fields.
    pub legacy_responses: bool,
    /// Headers added to every `/v1` response.
    pub response_headers: BTreeMap<String, String>,
    /// The limit on connections; `None` for as many as the limit on open files allows.
    pub connections_max: Option<usize>,
    /// Further limits, and forbidden requests.
    pub limits: HttpLimits,
    /// Whether to serve the built-in web console.
    pub ui: bool,
    /// The directory to serve in its place, regardless of `ui`.
    pub ui_dir: Option<PathBuf>,
}

pub(super) fn read(
    values: Values<'_>,
    dev: bool,
    warnings: &mut Vec<String>,
) -> Result<ApiConfig, Problem> {
    let version = compatible_version(values)?;
    Ok(ApiConfig {
        compatible_version: version.to_owned(),
        legacy_responses: version == model::LEGACY_VERSION,
        response_headers: response_headers(values)?,
        connections_max: connections_max(values)?,
        limits: http_limits::read(values, warnings)?,
        ui: values.boolean("ui").unwrap_or(dev),
        ui_dir: values.text("ui_dir").map(PathBuf::from),
    })
}

pub(super) fn compare(old: &ApiConfig, new: &ApiConfig, changes: &mut Changes) {
    changes.live_if(Live::ResponseHeaders, old.response_headers != new.response_headers);
    changes.restart_if(MAX_CONNECTIONS, old.connections_max != new.connections_max);
    changes.restart_if("compatible_version", old.compatible_version != new.compatible_version);
    http_limits::compare(&old.limits, &new.limits, changes);
    changes.restart_if("ui", old.ui != new.ui);
    changes.restart_if("ui_dir", old.ui_dir != new.ui_dir);
}

fn compatible_version(values: Values<'_>) -> Result<&str, Problem> {
    const KEY: &str = "compatible_version";
    let version = values.text(KEY).unwrap_or(crate::COMPATIBLE_VERSION);
    let number = |text: &str| text.parse().ok().filter(|number: &u16| number.to_string() == text);
    match version.split('.').map(number).collect::<Option<Vec<_>>>().as_deref() {
        Some([0, 7, 1] | [1..=u16::MAX, _, _]) => Ok(version),
        _ => Err(Problem::of(
            KEY,
            format!("{KEY} must be 0.7.1, or 1.0.0 or later, not {version:?}"),
        )),
    }
}

fn connections_max(values: Values<'_>) -> Result<Option<usize>, Problem> {
    let limit = values.int(MAX_CONNECTIONS).map(usize::try_from).transpose();
    limit.map_err(|_| {
        Problem::of(MAX_CONNECTIONS, format!("{MAX_CONNECTIONS} must not be negative"))
    })
}

/// Reads and validates the headers. An invalid name or value would make every response fail.
fn response_headers(values: Values<'_>) -> Result<BTreeMap<String, String>, Problem> {
    const KEY: &str = "http_api_response_headers";
    let refused =
        |name: &str, reason| Err(Problem::of(KEY, reason).below([Step::Member(name.to_owned())]));
    values
        .map(KEY)
        .map(|(name, value)| {
            let token = |b: u8| b.is_ascii_alphanumeric() || b"!#$%&'*+-.^_`|~".contains(&b);
            if name.is_empty() || !name.bytes().all(token) {
                return refused(name, format!("{KEY}: {name:?} is not a valid header name"));
            }
            if !value.bytes().all(|b| b == b'\t' || (b >= 0x20 && b != 0x7f)) {
                let reason = format!("{KEY}: the value of {name} is not a valid header value");
                return refused(name, reason);
            }
            Ok((name.to_owned(), value.to_owned()))
        })
        .collect()
}
