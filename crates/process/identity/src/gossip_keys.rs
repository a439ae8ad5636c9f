//! The gossip keys that an agent gets from its servers over TLS.

use std::path::Path;

use anyhow::{Context as _, Result};
use authority::gossip_keys::{self, ASKER_TAG, TAG, WANTED_TAG};
use gossip::{Gossip, Keyring, Member};
use model::trust::Membership;
use server::{keys_of, replace_keys};

/// Writes the keyring file of an agent that has none.
pub(super) fn create(path: &Path, member: &Membership) -> Result<()> {
    let keys = member.gossip_keys();
    let parsed = keys.all.iter().map(|key| gossip::keyring::parse_key(&key.0.to_string()));
    let keyring = Keyring::in_memory(parsed.collect::<Result<_, _>>()?)?;
    replace_keys(&keyring, &keys)?;
    keyring.copy_to(Some(path.to_owned()))?;
    Ok(())
}

/// Returns the [tag](gossip_keys::tag) of this agent's keys.
fn tag(lan: &Gossip) -> Option<String> {
    gossip_keys::tag(&keys_of(lan.keyring()?))
}

/// Returns whether an agent that has joined with a token has to renew for its keys. `servers` are the other alive ones.
///
/// A leader never has to: it takes them from its own table.
pub(super) fn is_behind(lan: &Gossip, servers: &[Member]) -> bool {
    let wanted =
        servers.iter().filter_map(|server| server.tags.get(WANTED_TAG).map(String::as_str));
    !lan.local().tags.contains_key(WANTED_TAG)
        && gossip_keys::is_behind(tag(lan).as_deref(), &Vec::from_iter(wanted))
}

/// Takes the keys of a renewal if they are needed. Call it after each one; `is_alone` means that no other server is alive.
pub(super) async fn install(
    lan: &Gossip,
    wan: Option<&Gossip>,
    member: &Membership,
    is_alone: bool,
) -> Result<()> {
    let issued = member.gossip_keys();
    // The tag is that of the LAN keyring, so that is the last.
    let keyrings =
        Vec::from_iter(wan.into_iter().chain([lan]).filter_map(Gossip::keyring).cloned());
    let work = move || {
        let takes = |keyring: &&Keyring| gossip_keys::takes(&keys_of(keyring), &issued, is_alone);
        keyrings.iter().filter(takes).try_for_each(|keyring| replace_keys(keyring, &issued))
    };
    tokio::task::spawn_blocking(work).await?.context("installing the gossip keys")?;
    Ok(())
}

/// The keys that a client agent reports with a renewal, and the terms of the leaders that ask for one.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct Stage {
    pub(super) keys: String,
    pub(super) askers: [Option<String>; 2],
}

/// Tells the leader which stage of a replacement this agent has. Call it in each round.
///
/// Servers use a tag. Client agents get what to report.
pub(super) fn announce(lan: &Gossip, is_server: bool, servers: &[Member]) -> Option<Stage> {
    let own = tag(lan);
    let shown = own.as_ref().filter(|_| is_server);
    if lan.local().tags.get(TAG) != shown {
        lan.pin_tag(TAG, shown.map(String::as_str));
    }
    let asker = |name| servers.iter().filter_map(|server| server.tags.get(name)).max().cloned();
    let askers = [own.as_ref().and(asker(ASKER_TAG)), asker(authority::roots::ASKER_TAG)];
    (!is_server).then(|| Stage { keys: own.unwrap_or_default(), askers })
}
