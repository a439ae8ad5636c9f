//! The Consul version that an agent announces.

use crate::TextMap;

/// Returns the `Meta` of the service `consul` for a server that announces this version, which may be empty.
pub fn server_meta(version: &str) -> TextMap {
    if version.is_empty() { TextMap::new() } else { [("version".into(), version.into())].into() }
}
