//! What an agent serves to default reads while no server answers.

use std::collections::BTreeSet;

use crate::keys::Values;
use crate::location::Problem;

/// The most folders. Each takes a subscription.
const PREFIXES_MAX: usize = 256;

/// The settings below `offline`.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct OfflineConfig {
    /// The folders of keys that the agent follows, sorted and without a leading slash.
    pub key_prefixes: Vec<String>,
    /// Whether default reads of the catalog and of health get copies.
    pub services: bool,
}

pub(super) fn read(values: &Values<'_>) -> Result<OfflineConfig, Problem> {
    let setting = values.offline_key_prefixes;
    let mut prefixes = BTreeSet::new();
    for written in setting.strings() {
        let prefix = written.trim_start_matches('/');
        if prefix.contains('*') {
            return Err(setting.problem(format!(
                "offline.key_prefixes has {written:?}, but takes no wildcard: \"config/\" stands for all keys below that folder"
            )));
        }
        if model::clean_path(prefix.as_bytes()).is_some() {
            return Err(setting.problem(format!(
                "offline.key_prefixes has {written:?}, with an empty, . or .. segment"
            )));
        }
        prefixes.insert(prefix.to_owned());
    }
    if prefixes.len() > PREFIXES_MAX {
        let message = format!("offline.key_prefixes has more than {PREFIXES_MAX} folders");
        return Err(setting.problem(message));
    }
    let services = values.offline_services.get();
    Ok(OfflineConfig { key_prefixes: prefixes.into_iter().collect(), services })
}
