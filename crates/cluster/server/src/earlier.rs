//! Readers of what earlier releases have stored.
//!
//! Release 0.5.0, and 0.6.0 until its upgrade was finished, kept the settings of the backup in a key. A seal made with the
//! authority's key keeps a writer of keys from choosing the stores of a rebuilt cluster. They kept the destinations in a file.

use std::collections::BTreeMap;
use std::sync::Arc;

use consensus::{Disk, SideFile};
use model::backup::{Destination, Rehearsal, Rows, Settings, StoreLocation};
use model::{Command, KvGet, KvOp, KvVerb, Text};
use serde::Deserialize;
use state::{Read as _, View, WatchSet};

const SETTINGS_KEY: &str = "consul-snapshot/servers";

/// The other key that the servers' backup has written.
const STATUS_KEY: &str = "consul-snapshot/status";

#[derive(Deserialize)]
struct Sealed {
    settings: Settings,
    seal: Vec<u8>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct BackupsFile {
    destinations: BTreeMap<StoreLocation, Destination>,
    rehearsal: Option<Rehearsal>,
    rehearsal_version: u64,
}

/// Returns the destinations in `raft/backups`. Without a readable file, the next reports tell them.
pub(crate) fn backup_rows(disk: &Arc<dyn Disk>) -> Rows {
    let bytes = SideFile::new(Arc::clone(disk), "backups").read().ok().flatten();
    let file = bytes.and_then(|it| wire::compact::from_slice_skipping(&it).ok());
    let BackupsFile { destinations, rehearsal, rehearsal_version } = file.unwrap_or_default();
    Rows { destinations, rehearsal: rehearsal.map(|it| (it, rehearsal_version)), ..Rows::default() }
}

/// Returns `None` for a cluster without an authority, which `-init` can't rebuild.
fn seal(view: &View, settings: &Settings) -> Option<Vec<u8>> {
    let key: &[u8] = &view.trust().authority()?.key.0;
    // The outer hash prevents an extension of the inner one.
    let inner = authority::hash(&[key, &serde_json::to_vec(settings).ok()?].concat());
    Some(authority::hash(&[key, &inner].concat()).to_vec())
}

fn stored(view: &View) -> Option<Vec<u8>> {
    let entry = KvGet { key: SETTINGS_KEY.into() }.read(view, &mut WatchSet::disabled()).response?;
    Some(entry.parts().value.to_vec())
}

/// Returns the settings of the backup in the key, if their seal is right.
pub(crate) fn backup_settings(view: &View) -> Option<Settings> {
    let Sealed { settings, seal: found } = serde_json::from_slice(&stored(view)?).ok()?;
    (seal(view, &settings)? == found).then_some(settings)
}

/// Returns the command that deletes both keys, if the state has that of the settings.
pub(crate) fn delete_backup_keys(view: &View) -> Option<Command> {
    let delete = |key: &str| KvOp {
        verb: KvVerb::Delete,
        key: key.into(),
        value: Text::default(),
        flags: 0,
    };
    stored(view).map(|_| Command::Txn([SETTINGS_KEY, STATUS_KEY].map(delete).into()))
}
