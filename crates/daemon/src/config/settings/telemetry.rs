//! Metric names and sinks.

use super::values::Values;
use crate::config::Host;
use crate::config::location::{InKey as _, Problem};
use crate::config::reload::Changes;
use crate::metrics::{self, Telemetry};

pub(super) fn read(values: Values<'_>, host: &Host) -> Result<Telemetry, Problem> {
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
    })
}

pub(super) fn compare(old: &Telemetry, new: &Telemetry, changes: &mut Changes) {
    changes.restart_if("telemetry", old != new);
}
