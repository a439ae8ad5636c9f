//! The Consul version that an agent announces.

use crate::TextMap;

/// The version under which an agent gives exactly the responses of the original.
pub const LEGACY_VERSION: &str = "0.7.1";

/// Returns the `Meta` of the service `consul` for a server that announces this version, which may be empty.
pub fn server_meta(version: &str) -> TextMap {
    match version {
        "" | LEGACY_VERSION => TextMap::new(),
        _ => [("version".into(), version.into())].into(),
    }
}
