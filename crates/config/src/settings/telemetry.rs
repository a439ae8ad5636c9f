//! Metric names and sinks.

use telemetry::metrics::{self, PrefixFilter, Telemetry};

use super::values::Values;
use crate::Host;
use crate::location::{InKey as _, Problem};
use crate::reload::Changes;

pub(super) fn read(
    values: Values<'_>,
    host: &Host,
    warnings: &mut Vec<String>,
) -> Result<Telemetry, Problem> {
    let address = |path| {
        let text = values.text(path);
        text.map(|text| metrics::Address::parse(text).map_err(|error| format!("{path}: {error}")))
            .transpose()
            .in_key(path)
    };
    let tags = values.strings("telemetry.dogstatsd_tags");
    Ok(Telemetry {
        prefix: values.text("telemetry.statsite_prefix").unwrap_or("consul").to_owned(),
        single_prefix: values.is_true("telemetry.single_prefix"),
        hostname: (!values.is_true("telemetry.disable_hostname")).then(|| host.name.clone()),
        statsite: address("telemetry.statsite_address")?,
        statsd: address("telemetry.statsd_address")?,
        dogstatsd: address("telemetry.dogstatsd_addr")?,
        dogstatsd_tags: tags.map(str::to_owned).collect(),
        filter: filter(values, warnings),
    })
}

fn filter(values: Values<'_>, warnings: &mut Vec<String>) -> PrefixFilter {
    let drops_others = values.boolean("telemetry.filter_default") == Some(false);
    let mut filter = PrefixFilter { drops_others, ..PrefixFilter::default() };
    for rule in values.strings("telemetry.prefix_filter") {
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

pub(super) fn compare(old: &Telemetry, new: &Telemetry, changes: &mut Changes) {
    changes.restart_if("telemetry", old != new);
}
