//! The rules for the metadata of nodes and services, and for the filters of prepared queries.

use crate::TextMap;

/// The key of a node's network segment. Every agent sets it, to the empty default.
pub const SEGMENT_KEY: &str = "consul-network-segment";

/// The key of the version that a node's agent announces.
pub const VERSION_KEY: &str = "consul-version";

const PAIRS_MAX: usize = 64;
const KEY_LENGTH_MAX: usize = 128;
const VALUE_LENGTH_MAX: usize = 512;

/// Returns the pairs that an agent which announces this version adds to the metadata of its node.
pub fn of_agent(version: &str) -> TextMap {
    [(SEGMENT_KEY.into(), "".into()), (VERSION_KEY.into(), version.into())].into()
}

/// Returns whether the metadata has all of the wanted pairs.
pub fn has_all(meta: &TextMap, wanted: &TextMap) -> bool {
    wanted.iter().all(|(key, value)| meta.get(key) == Some(value))
}

/// Validates the number of key/value pairs.
///
/// # Errors
/// Consul 0.7.1's message, if there are too many.
pub fn validate_count(pairs: usize) -> Result<(), String> {
    if pairs > PAIRS_MAX {
        return Err(format!("Node metadata cannot contain more than {PAIRS_MAX} key/value pairs"));
    }
    Ok(())
}

/// Validates one key/value pair.
///
/// # Errors
/// Consul 0.7.1's message for the first rule that the pair violates.
pub fn validate_pair(key: &[u8], value: &[u8]) -> Result<(), String> {
    validate_with(b"_-", key, value)
}

/// Validates a pair whose key may have this punctuation.
fn validate_with(punctuation: &[u8], key: &[u8], value: &[u8]) -> Result<(), String> {
    let is_allowed = |byte: &u8| byte.is_ascii_alphanumeric() || punctuation.contains(byte);
    if key.is_empty() {
        Err("Key cannot be blank".to_owned())
    } else if !key.iter().all(is_allowed) {
        Err("Key contains invalid characters".to_owned())
    } else if key.len() > KEY_LENGTH_MAX {
        Err(format!("Key is too long (limit: {KEY_LENGTH_MAX} characters)"))
    } else if key.starts_with(b"consul-") {
        Err("Key prefix 'consul-' is reserved for internal use".to_owned())
    } else if value.len() > VALUE_LENGTH_MAX {
        Err(format!("Value is too long (limit: {VALUE_LENGTH_MAX} characters)"))
    } else {
        Ok(())
    }
}

/// Validates the metadata of a service. Unlike Consul, it allows dots in keys, as every release since 0.3.2 does.
///
/// # Errors
/// The first rule that it violates.
pub fn validate_service(meta: &TextMap) -> Result<(), String> {
    if meta.len() > PAIRS_MAX {
        return Err(format!(
            "Service metadata cannot contain more than {PAIRS_MAX} key/value pairs"
        ));
    }
    meta.iter().try_for_each(|(key, value)| {
        validate_with(b"_-.", key, value)
            .map_err(|cause| format!("Invalid Service Meta {key:?}: {cause}"))
    })
}
