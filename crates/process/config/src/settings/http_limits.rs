//! The limits and restrictions of the HTTP API.

use std::time::Duration;

use ::api::Restrictions;

use crate::keys::Values;
use crate::location::Problem;

/// The highest limit for values. A value and its key must fit into a record of a restore.
const VALUE_BYTES_MAX: u32 = 2 << 20;

/// The highest limit for transactions. Each must fit into a log entry.
const TXN_BYTES_MAX: u32 = 4 << 20;

/// The configured limits.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct HttpLimits {
    /// The limit on connections from one address.
    pub client_connections_max: Option<usize>,
    pub(crate) restrictions: Restrictions,
    pub(crate) value_bytes_max: usize,
    pub(crate) txn_bytes_max: Option<usize>,
    pub(crate) wait_default: Duration,
    pub(crate) wait_max: Duration,
    pub(crate) discovery_max_stale: Option<Duration>,
    pub(crate) use_cache: bool,
}

impl HttpLimits {
    /// Returns the default configuration of the API with these limits.
    pub fn api_config(&self) -> ::api::Config {
        let default = ::api::Config::default();
        let Self { value_bytes_max, wait_max, .. } = *self;
        // Values grow by a third in base64.
        let txn_bytes = self.txn_bytes_max.unwrap_or(2 * value_bytes_max);

        ::api::Config {
            restrictions: self.restrictions.clone(),
            value_bytes_max,
            txn_bytes_max: self.txn_bytes_max,
            json_bytes_max: default.json_bytes_max.max(txn_bytes),
            wait_default: self.wait_default.min(wait_max),
            wait_max,
            discovery_max_stale: self.discovery_max_stale,
            use_cache: self.use_cache,
            ..default
        }
    }
}

pub(super) fn read(values: &Values<'_>, warnings: &mut Vec<String>) -> Result<HttpLimits, Problem> {
    Ok(HttpLimits {
        // A negative number means no limit.
        client_connections_max: usize::try_from(values.limits_http_max_conns_per_client.get())
            .ok()
            .filter(|limit| *limit != 0),
        restrictions: restrictions(values)?,
        value_bytes_max: values.limits_kv_max_value_size.size_limit(VALUE_BYTES_MAX, warnings)?,
        txn_bytes_max: Some(values.limits_txn_max_req_len.size_limit(TXN_BYTES_MAX, warnings)?)
            .filter(|size| *size != 0),
        wait_default: values.default_query_time.non_zero().get(),
        wait_max: values.max_query_time.non_zero().get(),
        discovery_max_stale: values.discovery_max_stale.non_zero().given(),
        use_cache: values.http_config_use_cache.get(),
    })
}

fn restrictions(values: &Values<'_>) -> Result<Restrictions, Problem> {
    let (block, writers) =
        (values.http_config_block_endpoints, values.http_config_allow_write_http_from);
    if let Some(path) = block.strings().find(|path| !path.starts_with('/')) {
        return Err(block.problem(format!("{}: {path:?} must begin with a slash", block.path)));
    }
    let networks = writers.strings().map(|value| {
        let why = || format!("{}: {value:?} is not a network such as 10.0.0.0/8", writers.path);
        value.parse().ok().ok_or_else(|| writers.problem(why()))
    });
    Ok(Restrictions {
        block_endpoints: block.strings().map(str::to_owned).collect(),
        allow_write_from: networks.collect::<Result<_, _>>()?,
    })
}

#[cfg(test)]
mod tests {
    use crate::{Host, decode, settings::validate};

    #[test]
    fn oversized_limits_are_lowered_with_a_warning() {
        let text = br#"{"node_name": "n", "limits": {"kv_max_value_size": 2097153}}"#;
        let settings = validate(&decode(text).unwrap(), true, &Host::default()).unwrap();
        assert_eq!(settings.api.limits.value_bytes_max, 2 << 20);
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
