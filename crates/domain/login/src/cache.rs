//! What a server keeps of each auth method between logins.
//!
//! It all belongs to one version of the method, so a write replaces it, also a write through another leader, by
//! replication or by a restore.

use std::collections::BTreeMap;
use std::sync::Arc;

use locks::Mutex;
use model::{AuthMethod, Text};
use tokio::time::Instant;

use crate::binding::Binder;
use crate::config::{Config, ConfigError, KeySource};
use crate::issuer::Turns;
use crate::key_source::{CachedKeys, KEPT_MAX, KeySet};

/// The most cached methods.
const CACHED_MAX: usize = 1024;

/// One version of an auth method, ready for logins.
#[derive(Debug)]
pub(crate) struct Prepared {
    method: AuthMethod,
    pub(crate) config: Config,
    pub(crate) keys: CachedKeys,
    pub(crate) turns: Turns,
    pub(crate) binder: Arc<Binder>,
}

#[derive(Debug)]
struct Entry {
    used: Instant,
    prepared: Option<Arc<Prepared>>,
    /// The keys that the last write has read, until a login takes them over.
    written: Option<(KeySource, KeySet)>,
}

/// By the name of the method.
#[derive(Debug, Default)]
pub(crate) struct Cache(Mutex<BTreeMap<Text, Entry>>);

impl Cache {
    /// Returns what is kept of this version of a method.
    pub(crate) fn prepared(&self, method: &AuthMethod) -> Result<Arc<Prepared>, ConfigError> {
        let mut entries = self.0.lock();
        let entry = entry(&mut entries, &method.name);
        if let Some(prepared) = entry.prepared.as_ref().filter(|it| it.method == *method) {
            return Ok(Arc::clone(prepared));
        }
        let config = Config::parse_stored(method)?;
        let written = (entry.written)
            .take_if(|(source, _)| matches!(&config, Config::Jwt(jwt) if jwt.source == *source));
        let prepared = Arc::new(Prepared {
            method: method.clone(),
            config,
            keys: CachedKeys::new(written.map(|(_, keys)| keys)),
            turns: Turns::default(),
            binder: Arc::default(),
        });
        entry.prepared = Some(Arc::clone(&prepared));
        Ok(prepared)
    }

    /// Replaces the keys of a method that is being written. A write that changes no field makes no new version.
    pub(crate) fn replace_keys(&self, name: &Text, source: KeySource, keys: KeySet) {
        let mut entries = self.0.lock();
        let entry = entry(&mut entries, name);
        (entry.prepared, entry.written) = (None, Some((source, keys)));
    }
}

/// Returns the entry of a method. A new one displaces those that are out of use, as after a deletion.
fn entry<'a>(entries: &'a mut BTreeMap<Text, Entry>, name: &Text) -> &'a mut Entry {
    let now = Instant::now();
    if !entries.contains_key(name) {
        let is_full = entries.len() >= CACHED_MAX;
        let oldest = entries.values().map(|it| it.used).min().filter(|_| is_full);
        entries.retain(|_, it| now - it.used < KEPT_MAX && Some(it.used) != oldest);
    }
    let entry =
        entries.entry(name.clone()).or_insert(Entry { used: now, prepared: None, written: None });
    entry.used = now;
    entry
}
