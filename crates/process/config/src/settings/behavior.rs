//! Refuses the values that ask for the behaviour of Consul 0.7.

use crate::Document;
use crate::conflicts::{BEHAVIOR_VERSION, UPGRADE_STEPS};
use crate::keys::Values;
use crate::location::Problem;

pub(super) fn check(document: &Document, values: &Values<'_>) -> Result<(), Problem> {
    let removed = |key: &'static str, value: &str| {
        Err(Problem::of(
            key,
            format!(
                "{key} = \"{value}\" asks for the behaviour of Consul 0.7, which this program doesn't have; remove \
                 the setting from all files and flags, and run 'consul validate' to see what changes; {UPGRADE_STEPS}"
            ),
        ))
    };
    let announced = values.compatible_version;
    if announced.get() == "0.7.1" {
        return removed(announced.path, announced.get());
    }
    match document.get(BEHAVIOR_VERSION).and_then(|value| value.as_str()) {
        None | Some("" | "1.22") => Ok(()),
        Some(old @ "0.7") => removed(BEHAVIOR_VERSION, old),
        Some(other) => Err(Problem::of(
            BEHAVIOR_VERSION,
            format!("{BEHAVIOR_VERSION} can only be \"1.22\", not {other:?}; remove it"),
        )),
    }
}
