//! The release of Consul to follow where they differ.

use model::{BehaviorVersion, LEGACY_VERSION};

use crate::keys::Values;
use crate::location::Problem;

pub(super) fn read(values: &Values<'_>) -> Result<BehaviorVersion, Problem> {
    let field = values.behavior_version;
    let (key, text) = (field.path, field.get());
    BehaviorVersion::parse(text)
        .ok_or_else(|| field.problem(format!(r#"{key} must be "0.7" or "1.22", not {text:?}"#)))
}

/// Returns a warning if `compatible_version` asks for an older release than `behavior_version` does.
pub(super) fn conflict(values: &Values<'_>, behavior: BehaviorVersion) -> Option<String> {
    let is_legacy = values.compatible_version.get() == LEGACY_VERSION;
    (is_legacy && behavior != BehaviorVersion::V0_7).then(|| {
        format!(
            "behavior_version {behavior} conflicts with compatible_version {LEGACY_VERSION}: programs get the fields of \
             {LEGACY_VERSION}, but the statuses and defaults of {behavior}; remove one of the two"
        )
    })
}
