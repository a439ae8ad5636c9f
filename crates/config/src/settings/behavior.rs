//! The release of Consul to follow where they differ.

use model::BehaviorVersion;

use crate::keys::Values;
use crate::location::Problem;

pub(super) fn read(values: &Values<'_>) -> Result<BehaviorVersion, Problem> {
    let field = values.behavior_version;
    let (key, text) = (field.path, field.get());
    BehaviorVersion::parse(text)
        .ok_or_else(|| field.problem(format!(r#"{key} must be "0.7" or "1.22", not {text:?}"#)))
}
