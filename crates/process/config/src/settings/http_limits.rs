//! The limits and restrictions of the HTTP API.

use std::time::Duration;

use ipnet::IpNet;

use crate::keys::Values;
use crate::location::Problem;

/// The highest limit for values. A value and its key must fit into a record of a restore.
const VALUE_BYTES_MAX: u32 = 2 << 20;

/// The highest limit for transactions. Each must fit into a log entry.
const TXN_BYTES_MAX: u32 = 4 << 20;

/// The limit on the connections from one address.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ClientConnections {
    /// A share of all connections, except for loopback, from which all programs of the machine come.
    Share,
    /// This number, also for loopback.
    AtMost(usize),
    /// No limit.
    Unlimited,
}

/// The configured limits.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct HttpLimits {
    /// The limit on connections from one address.
    pub client_connections: ClientConnections,
    /// The prefixes of the paths that respond 403.
    pub block_endpoints: Vec<String>,
    /// The networks from which writes are accepted; empty for all clients.
    pub allow_write_from: Vec<IpNet>,
    /// Further host names of this agent.
    pub allowed_hosts: Vec<String>,
    /// The largest value of a key.
    pub value_bytes_max: usize,
    /// The largest body of a transaction.
    pub txn_bytes_max: Option<usize>,
    /// The wait of a blocking query that names none.
    pub wait_default: Duration,
    /// The longest wait of a blocking query.
    pub wait_max: Duration,
    /// How stale reads of the catalog may be if they name no consistency mode.
    pub discovery_max_stale: Option<Duration>,
    /// Whether `?cached` has an effect.
    pub use_cache: bool,
}

pub(super) fn read(values: &Values<'_>, warnings: &mut Vec<String>) -> Result<HttpLimits, Problem> {
    Ok(HttpLimits {
        client_connections: match values.limits_http_max_conns_per_client.given() {
            None => ClientConnections::Share,
            Some(limit) => usize::try_from(limit)
                .map_or(ClientConnections::Unlimited, ClientConnections::AtMost),
        },
        block_endpoints: blocked_paths(values)?,
        allow_write_from: writers(values)?,
        allowed_hosts: hosts(values)?,
        value_bytes_max: values.limits_kv_max_value_size.size_limit(VALUE_BYTES_MAX, warnings)?,
        txn_bytes_max: Some(values.limits_txn_max_req_len.size_limit(TXN_BYTES_MAX, warnings)?)
            .filter(|size| *size != 0),
        wait_default: values.default_query_time.non_zero().get(),
        wait_max: values.max_query_time.non_zero().get(),
        discovery_max_stale: values.discovery_max_stale.non_zero().given(),
        use_cache: values.http_config_use_cache.get(),
    })
}

fn hosts(values: &Values<'_>) -> Result<Vec<String>, Problem> {
    let hosts = values.http_config_allowed_hosts;
    let is_name =
        |it: &str| it.bytes().all(|it| it.is_ascii_alphanumeric() || b"-._".contains(&it));
    if let Some(host) = hosts.strings().find(|it| !is_name(it)) {
        return Err(hosts.problem(format!(
            "{}: {host:?} must be a whole name, without a scheme or port",
            hosts.path
        )));
    }
    Ok(hosts.strings().map(|it| it.trim_end_matches('.').to_owned()).collect())
}

fn blocked_paths(values: &Values<'_>) -> Result<Vec<String>, Problem> {
    let block = values.http_config_block_endpoints;
    if let Some(path) = block.strings().find(|path| !path.starts_with('/')) {
        return Err(block.problem(format!("{}: {path:?} must begin with a slash", block.path)));
    }
    Ok(block.strings().map(str::to_owned).collect())
}

fn writers(values: &Values<'_>) -> Result<Vec<IpNet>, Problem> {
    let writers = values.http_config_allow_write_http_from;
    let networks = writers.strings().map(|value| {
        let why = || format!("{}: {value:?} is not a network such as 10.0.0.0/8", writers.path);
        value.parse().ok().ok_or_else(|| writers.problem(why()))
    });
    networks.collect()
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
            (r#"{"compatible_version": "1.8"}"#, "must be 1.0.0"),
            (r#"{"compatible_version": "0.9.0"}"#, "must be 1.0.0"),
        ] {
            let host = Host { name: "host".to_owned(), ..Host::default() };
            let problem = validate(&decode(text.as_bytes()).unwrap(), true, &host).unwrap_err();
            assert!(format!("{problem:?}").contains(cause), "{problem:?}");
        }
    }
}
