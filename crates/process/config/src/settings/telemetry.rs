//! Metric names and sinks.

use telemetry::metrics::{self, DatagramAddress, PrefixFilter, Telemetry};

use crate::Host;
use crate::field::Text;
use crate::keys::Values;
use crate::location::Problem;

pub(super) fn read(
    values: &Values<'_>,
    host: &Host,
    warnings: &mut Vec<String>,
) -> Result<Telemetry, Problem> {
    let address = |field: Text<'_>| {
        field.parse(|text| {
            metrics::Address::parse(text).map_err(|error| format!("{}: {error}", field.path))
        })
    };
    let dogstatsd = values.telemetry_dogstatsd_addr;
    let dogstatsd = dogstatsd.parse(|text| {
        DatagramAddress::parse(text).map_err(|error| format!("{}: {error}", dogstatsd.path))
    });
    let tags = values.telemetry_dogstatsd_tags.strings();
    Ok(Telemetry {
        prefix: values.telemetry_statsite_prefix.get().to_owned(),
        single_prefix: values.telemetry_single_prefix.get(),
        host_metrics: values.telemetry_enable_host_metrics.get(),
        retries_sinks: values.telemetry_retry_failed_connection.get(),
        hostname: (!values.telemetry_disable_hostname.get()).then(|| host.name.clone()),
        statsite: address(values.telemetry_statsite_address)?,
        statsd: address(values.telemetry_statsd_address)?,
        dogstatsd: dogstatsd?,
        dogstatsd_tags: tags.map(str::to_owned).collect(),
        filter: filter(values, warnings),
    })
}

fn filter(values: &Values<'_>, warnings: &mut Vec<String>) -> PrefixFilter {
    let drops_others = !values.telemetry_filter_default.get();
    let mut filter = PrefixFilter { drops_others, ..PrefixFilter::default() };
    for rule in values.telemetry_prefix_filter.strings() {
        if rule.starts_with('+') && rule.ends_with(".rpc.server.call") {
            warnings.push(format!(
                "telemetry.prefix_filter: {rule:?} has no effect; this metric doesn't exist, but traces show each call"
            ));
        }
        match rule.split_at_checked(1) {
            Some(("+", prefix)) => filter.allowed.push(prefix.to_owned()),
            Some(("-", prefix)) => filter.blocked.push(prefix.to_owned()),
            _ => warnings.push(format!(
                "telemetry.prefix_filter: {rule:?} is ignored; begin it with + or -"
            )),
        }
    }
    filter
}
