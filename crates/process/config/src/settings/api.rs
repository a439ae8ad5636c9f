//! The HTTP API.

use std::collections::BTreeMap;
use std::path::PathBuf;

use super::http_limits::{self, HttpLimits};
use crate::field::{Int, Map, Text};
use crate::keys::Values;
use crate::location::{Problem, Step};

/// The settings of the HTTP API, other than its listeners.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ApiConfig {
    /// The Consul version that the agent announces.
    pub compatible_version: String,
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
    values: &Values<'_>,
    dev: bool,
    warnings: &mut Vec<String>,
) -> Result<ApiConfig, Problem> {
    let version = compatible_version(values.compatible_version)?;
    Ok(ApiConfig {
        compatible_version: version.to_owned(),
        response_headers: response_headers(values.http_api_response_headers)?,
        connections_max: connections_max(values.http_config_max_connections)?,
        limits: http_limits::read(values, warnings)?,
        ui: values.ui.given().unwrap_or(dev),
        ui_dir: values.ui_dir.to_path(),
    })
}

fn compatible_version(field: Text<'_>) -> Result<&str, Problem> {
    let (key, version) = (field.path, field.get());
    let number = |text: &str| text.parse().ok().filter(|number: &u16| number.to_string() == text);
    match version.split('.').map(number).collect::<Option<Vec<_>>>().as_deref() {
        Some([1..=u16::MAX, _, _]) => Ok(version),
        _ => Err(field.problem(format!("{key} must be 1.0.0 or later, not {version:?}"))),
    }
}

fn connections_max(field: Int<'_>) -> Result<Option<usize>, Problem> {
    let limit = field.given().map(usize::try_from).transpose();
    limit.map_err(|_| field.problem(format!("{} must not be negative", field.path)))
}

/// Reads and validates the headers. An invalid name or value would make every response fail.
fn response_headers(field: Map<'_>) -> Result<BTreeMap<String, String>, Problem> {
    let key = field.path;
    let refused = |name: &str, reason: String| {
        Err(field.problem(reason).below([Step::Member(name.to_owned())]))
    };
    field
        .pairs()
        .map(|(name, value)| {
            let token = |b: u8| b.is_ascii_alphanumeric() || b"!#$%&'*+-.^_`|~".contains(&b);
            if name.is_empty() || !name.bytes().all(token) {
                return refused(name, format!("{key}: {name:?} is not a valid header name"));
            }
            if !value.bytes().all(|b| b == b'\t' || (b >= 0x20 && b != 0x7f)) {
                let reason = format!("{key}: the value of {name} is not a valid header value");
                return refused(name, reason);
            }
            Ok((name.to_owned(), value.to_owned()))
        })
        .collect()
}
