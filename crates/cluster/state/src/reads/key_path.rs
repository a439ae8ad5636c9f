//! The mapping from URL paths to keys.
//!
//! Consul 0.7.1 redirects a path with empty, `.` or `..` segments to the cleaned path (as Go's `ServeMux` does), so
//! that `/v1/kv//app/color` finds `app/color`, and clients rely on it. Earlier releases of this server did not clean
//! such paths and have stored keys under them. So a path refers to the key that equals it if that exists, and to the
//! cleaned key otherwise. A prefix is used unchanged if any key starts with it.
//!
//! Keys that the caller's rules hide count as missing, so that the mapping doesn't reveal them.
//!
//! The keys of a transaction are in its body and are not cleaned, as in Consul 0.7.1.

use std::borrow::Cow;

use model::{Access, Permissions, Resource, Text, clean_path};

use crate::view::View;

impl View {
    /// Returns the key that a path refers to.
    pub fn resolve_key<'a>(&self, path: &'a Text, permissions: &Permissions) -> Cow<'a, Text> {
        let exists = || {
            permissions.unobserved().allows(Resource::Key, path, Access::Read)
                && self.state().kv.get(path).is_some()
        };
        match clean_path(path) {
            Some(key) if !key.is_empty() && !exists() => Cow::Owned(Text::from(key)),
            _ => Cow::Borrowed(path),
        }
    }

    /// Returns the key prefix that a path refers to.
    pub fn resolve_prefix<'a>(&self, path: &'a Text, permissions: &Permissions) -> Cow<'a, Text> {
        let exists = || {
            permissions.allows_some(Resource::Key, path, Access::Read)
                && self.state().kv.with_prefix(path).next().is_some()
        };
        match clean_path(path) {
            Some(prefix) if !exists() => Cow::Owned(Text::from(prefix)),
            _ => Cow::Borrowed(path),
        }
    }
}
