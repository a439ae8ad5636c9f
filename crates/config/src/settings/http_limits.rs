//! The limits and restrictions of the HTTP API.

use std::time::Duration;

use ::api::Restrictions;

use super::values::Values;
use crate::location::Problem;
use crate::reload::Changes;

const BLOCK: &str = "http_config.block_endpoints";
const WRITERS: &str = "http_config.allow_write_http_from";
const CONNECTIONS: &str = "limits.http_max_conns_per_client";
const VALUE: &str = "limits.kv_max_value_size";
const TXN: &str = "limits.txn_max_req_len";

/// The highest limit for values. A value and its key must fit into a record of a restore.
const VALUE_BYTES_MAX: u32 = 2 << 20;

/// The highest limit for transactions. Each must fit into a log entry.
const TXN_BYTES_MAX: u32 = 4 << 20;

/// The configured limits; `None` keeps the default of [`::api::Config`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct HttpLimits {
    /// The limit on connections from one address.
    pub client_connections_max: Option<usize>,
    restrictions: Restrictions,
    value_bytes_max: Option<usize>,
    txn_bytes_max: Option<usize>,
    wait_default: Option<Duration>,
    wait_max: Option<Duration>,
    discovery_max_stale: Option<Duration>,
}

impl HttpLimits {
    /// Returns the default configuration of the API with these limits.
    pub fn api_config(&self) -> ::api::Config {
        let default = ::api::Config::default();
        let value_bytes_max = self.value_bytes_max.unwrap_or(default.value_bytes_max);
        // Values grow by a third in base64.
        let txn_bytes = self.txn_bytes_max.unwrap_or(2 * value_bytes_max);
        let wait_max = self.wait_max.unwrap_or(default.wait_max);
        ::api::Config {
            restrictions: self.restrictions.clone(),
            value_bytes_max,
            txn_bytes_max: self.txn_bytes_max,
            json_bytes_max: default.json_bytes_max.max(txn_bytes),
            wait_default: self.wait_default.unwrap_or(default.wait_default).min(wait_max),
            wait_max,
            discovery_max_stale: self.discovery_max_stale,
            ..default
        }
    }
}

pub(super) fn read(values: Values<'_>, warnings: &mut Vec<String>) -> Result<HttpLimits, Problem> {
    let duration = |key| values.duration(key).filter(|duration| !duration.is_zero());
    Ok(HttpLimits {
        // A negative number means no limit, like zero.
        client_connections_max: values.int(CONNECTIONS).and_then(|it| usize::try_from(it).ok()),
        restrictions: restrictions(values)?,
        value_bytes_max: values.size_limit(VALUE, VALUE_BYTES_MAX, warnings)?,
        txn_bytes_max: values.size_limit(TXN, TXN_BYTES_MAX, warnings)?,
        wait_default: duration("default_query_time"),
        wait_max: duration("max_query_time"),
        discovery_max_stale: duration("discovery_max_stale"),
    })
}

fn restrictions(values: Values<'_>) -> Result<Restrictions, Problem> {
    if let Some(path) = values.strings(BLOCK).find(|path| !path.starts_with('/')) {
        return Err(Problem::of(BLOCK, format!("{BLOCK}: {path:?} must begin with a slash")));
    }
    let networks = values.strings(WRITERS).map(|value| {
        let invalid = || {
            Problem::of(
                WRITERS,
                format!("{WRITERS}: {value:?} is not a network such as 10.0.0.0/8"),
            )
        };
        value.parse().ok().ok_or_else(invalid)
    });
    Ok(Restrictions {
        block_endpoints: values.strings(BLOCK).map(str::to_owned).collect(),
        allow_write_from: networks.collect::<Result<_, _>>()?,
    })
}

pub(super) fn compare(old: &HttpLimits, new: &HttpLimits, changes: &mut Changes) {
    changes.restart_if(BLOCK, old.restrictions.block_endpoints != new.restrictions.block_endpoints);
    changes.restart_if(
        WRITERS,
        old.restrictions.allow_write_from != new.restrictions.allow_write_from,
    );
    changes.restart_if(CONNECTIONS, old.client_connections_max != new.client_connections_max);
    changes.restart_if(VALUE, old.value_bytes_max != new.value_bytes_max);
    changes.restart_if(TXN, old.txn_bytes_max != new.txn_bytes_max);
    changes.restart_if("default_query_time", old.wait_default != new.wait_default);
    changes.restart_if("max_query_time", old.wait_max != new.wait_max);
    changes.restart_if("discovery_max_stale", old.discovery_max_stale != new.discovery_max_stale);
}

#[cfg(test)]
mod tests {
    use crate::{Host, decode, settings::validate};

    #[test]
    fn oversized_limits_are_lowered_with_a_warning() {
        let text = br#"{"node_name": "n", "limits": {"kv_max_value_size": 2097153}}"#;
        let settings = validate(&decode(text).unwrap(), true, &Host::default()).unwrap();
        assert_eq!(settings.api.limits.value_bytes_max, Some(2 << 20));
        let warning = "limits.kv_max_value_size is lowered to its maximum, 2097152";
        assert!(settings.diagnostics.warnings.iter().any(|it| it == warning));
    }

    #[test]
    fn invalid_values_are_refused() {
        for (text, cause) in [
            (r#"{"http_config": {"block_endpoints": ["v1/kv"]}}"#, "must begin with a slash"),
            (r#"{"http_config": {"allow_write_http_from": ["10.0.0.1"]}}"#, "is not a network"),
            (r#"{"limits": {"kv_max_value_size": -1}}"#, "between 1 and 2097152"),
            (r#"{"compatible_version": "1.8"}"#, "must be 0.7.1"),
            (r#"{"compatible_version": "0.9.0"}"#, "must be 0.7.1"),
        ] {
            let host = Host { name: "host".to_owned(), ..Host::default() };
            let problem = validate(&decode(text.as_bytes()).unwrap(), true, &host).unwrap_err();
            assert!(format!("{problem:?}").contains(cause), "{problem:?}");
        }
    }
}
