//! The copy of the settings from which a rebuilt cluster learns how its predecessor was backed up.
//!
//! It is in a row of the authority, which snapshots and stored changes carry, and which an ordinary restore leaves alone. Until
//! the upgrade is finished it is a key. A seal made with the authority's key keeps a writer of keys from choosing the next
//! cluster's stores.

use model::backup::Settings;
use model::trust::{ClusterSettings, TrustChange, TrustRow};
use model::{Command, Error, KvGet, KvOp, KvVerb, Text};
use serde::{Deserialize, Serialize};
use store::{Read as _, View, WatchSet};

use crate::core::Core;
use crate::local::LocalServer;
use crate::trust::duty::is_founding;

const KEY: &str = "consul-snapshot/servers";

/// The other key that the servers' backup writes until the upgrade is finished.
const STATUS_KEY: &str = "consul-snapshot/status";

/// The most entries of one update. Another change of the row may come first.
const STEPS_MAX: usize = 4;

#[derive(Serialize, Deserialize)]
struct Sealed {
    settings: Settings,
    seal: Vec<u8>,
}

/// Returns `None` for a cluster without an authority, which `-init` can't rebuild.
fn seal(view: &View, settings: &Settings) -> Option<Vec<u8>> {
    let key: &[u8] = &view.trust().authority()?.key.0;
    // The outer hash prevents an extension of the inner one.
    let inner = authority::hash(&[key, &serde_json::to_vec(settings).ok()?].concat());
    Some(authority::hash(&[key, &inner].concat()).to_vec())
}

fn stored(view: &View) -> Option<Vec<u8>> {
    let entry = KvGet { key: KEY.into() }.read(view, &mut WatchSet::disabled()).response?;
    Some(entry.parts().value.to_vec())
}

/// Returns the settings of the backup from which a state was built or restored.
pub fn recorded_backup(view: &View) -> Option<Settings> {
    if let Some(settings) = view.trust().cluster().and_then(|it| it.backup.as_deref()) {
        return Some(settings.clone());
    }
    let Sealed { settings, seal: found } = serde_json::from_slice(&stored(view)?).ok()?;
    (seal(view, &settings)? == found).then_some(settings)
}

/// Brings the copy up to date.
pub(super) async fn update(core: &Core) -> Result<(), Error> {
    for _ in 0..STEPS_MAX {
        let Some(command) = plan(&core.local) else { break };
        core.proposer.propose(command).await?;
    }
    Ok(())
}

fn plan(local: &LocalServer) -> Option<Command> {
    let view = local.state.view();
    if view.finished_level().is_none() {
        return plan_key(&view);
    }
    let (settings, before) = (view.backup()?, view.trust().cluster()?);
    let backup = (!settings.stores.is_empty()).then(|| Box::new(Settings::clone(settings)));
    if backup == before.backup {
        let delete = |key: &str| KvOp {
            verb: KvVerb::Delete,
            key: key.into(),
            value: Text::default(),
            flags: 0,
        };
        return stored(&view).map(|_| Command::Txn([KEY, STATUS_KEY].map(delete).into()));
    }
    let mut change = TrustChange::default();
    let after = ClusterSettings { backup, ..before.clone() };
    change.put(Some(TrustRow::Cluster(before.clone())), TrustRow::Cluster(after));
    (!is_founding(local, view.trust())).then(|| Command::Trust(Box::new(change)))
}

fn plan_key(view: &View) -> Option<Command> {
    let settings = Settings::clone(view.backup()?);
    let seal = seal(view, &settings)?;
    let wanted = if settings.stores.is_empty() {
        None
    } else {
        Some(serde_json::to_vec(&Sealed { settings, seal }).ok()?)
    };
    if wanted == stored(view) {
        return None;
    }
    let verb = if wanted.is_some() { KvVerb::Set } else { KvVerb::Delete };
    let value = Text::from(wanted.unwrap_or_default());
    Some(Command::Kv(KvOp { verb, key: KEY.into(), value, flags: 0 }))
}
