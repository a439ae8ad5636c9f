//! The settings of the servers' own backup.

use model::backup::{Change, Rules, Settings};
use serde::{Deserialize, Serialize};

use crate::values::duration;
use crate::{Limit, Period};

/// The settings of the servers' own backup. A rule that no operator has given is `None`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "PascalCase", default)]
#[non_exhaustive]
pub struct BackupSettings {
    /// The stores.
    pub stores: Vec<String>,
    /// The public keys that the backup is encrypted to.
    pub recipients: Vec<String>,
    /// The time between two snapshots.
    pub interval: Option<String>,
    /// How many of the newest snapshots are kept.
    pub retain: Option<u64>,
    /// For how many hours the newest snapshot is kept.
    pub retain_hourly: Option<u64>,
    /// For how many days the newest snapshot is kept.
    pub retain_daily: Option<u64>,
    /// For how many weeks the newest snapshot is kept.
    pub retain_weekly: Option<u64>,
    /// For how many months the newest snapshot is kept.
    pub retain_monthly: Option<u64>,
    /// For how long every point can be restored.
    pub continuous_retain: Option<String>,
}

impl From<&Settings> for BackupSettings {
    fn from(settings: &Settings) -> Self {
        let rules = &settings.rules;
        Self {
            stores: settings.stores.clone(),
            recipients: settings.recipients.clone(),
            interval: rules.interval.map(duration),
            retain: rules.retain,
            retain_hourly: rules.retain_hourly,
            retain_daily: rules.retain_daily,
            retain_weekly: rules.retain_weekly,
            retain_monthly: rules.retain_monthly,
            continuous_retain: rules.continuous_retain.map(duration),
        }
    }
}

/// A [`Change`] in a request. An unknown field is an error, because a misspelled rule would silently keep its default.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "PascalCase", default, deny_unknown_fields)]
pub struct BackupChange {
    add: Vec<String>,
    remove: Vec<String>,
    recipients: Option<Vec<String>>,
    interval: Option<Period>,
    retain: Option<Limit>,
    retain_hourly: Option<Limit>,
    retain_daily: Option<Limit>,
    retain_weekly: Option<Limit>,
    retain_monthly: Option<Limit>,
    continuous_retain: Option<Period>,
}

impl From<&Change> for BackupChange {
    fn from(change: &Change) -> Self {
        let rules = &change.rules;
        Self {
            add: change.add.clone(),
            remove: change.remove.clone(),
            recipients: change.recipients.clone(),
            interval: rules.interval.map(Period),
            retain: rules.retain.map(Limit),
            retain_hourly: rules.retain_hourly.map(Limit),
            retain_daily: rules.retain_daily.map(Limit),
            retain_weekly: rules.retain_weekly.map(Limit),
            retain_monthly: rules.retain_monthly.map(Limit),
            continuous_retain: rules.continuous_retain.map(Period),
        }
    }
}

impl From<BackupChange> for Change {
    fn from(body: BackupChange) -> Self {
        let duration = |Period(duration)| duration;
        let number = |Limit(number)| number;
        let rules = Rules {
            interval: body.interval.map(duration),
            retain: body.retain.map(number),
            retain_hourly: body.retain_hourly.map(number),
            retain_daily: body.retain_daily.map(number),
            retain_weekly: body.retain_weekly.map(number),
            retain_monthly: body.retain_monthly.map(number),
            continuous_retain: body.continuous_retain.map(duration),
        };
        Self { add: body.add, remove: body.remove, recipients: body.recipients, rules }
    }
}
