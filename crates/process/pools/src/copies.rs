//! Stops an agent whose data directory is a copy of that of a running agent, as after the cloning of a disk.
//!
//! Two servers with one Raft id could each vote in one term, and two client agents would overwrite each other's node. So:
//!
//! - Before an agent opens its ports to other members, it asks where its identity runs. If another address responds with
//!   that identity, the start fails. A machine that has moved finds its former address silent. A server then waits until
//!   the others have lost that address too, since it may be silent only to this machine.
//! - Two that start apart and meet later compare their seniority, and the junior stops.
//!
//! The copy leaves a marker, which fails each further start. Otherwise its supervisor would restart it until the original
//! is out of reach for a moment.

mod search;

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::path::Path;
use std::time::Duration;
use std::{fs, io};

use anyhow::{Context as _, bail};
use authority::revocation;
use config::Settings;
use gossip::{Event, Events, Gossip, Member, Observer, Status};
use model::member_tags::MemberTags;
use platform::file::{Readers, replace};
use rpc::ServerNameCheck;
use tls::Tls;
use tokio::time::Instant;

use self::search::Found;
use crate::bound::{self, NODE_ID_TAG};
use crate::join;

/// The marker, which says where the original has run.
const MARKER_FILE: &str = "copy-of";

/// The gossip address of the last run. It is all that a copy knows of an original without peers.
const ADDRESS_FILE: &str = "serf/local.address";

/// The seniority that an agent gains by keeping its address, so that the copy yields if both boot together.
const HEAD_START: Duration = Duration::from_secs(10);

/// How long a member that may be the original has to respond.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(2);

/// The time between two questions to such members.
const RECHECK_INTERVAL: Duration = Duration::from_secs(1);

/// How long a server that has moved waits for the others to notice that its former address has failed.
const FAILURE_TIMEOUT: Duration = Duration::from_secs(60);

/// What identifies an agent in gossip.
struct Identity {
    name: String,
    address: SocketAddr,
    tags: BTreeMap<String, String>,
    /// Set for a server whose certificate tells it from client agents.
    server_name: Option<ServerNameCheck>,
}

impl Identity {
    /// Returns whether a member has this agent's node id, its Raft id, or its key under its name.
    fn is_shown_by(&self, name: &str, tags: &BTreeMap<String, String>) -> bool {
        let shares = |tag: &str| self.tags.contains_key(tag) && self.tags.get(tag) == tags.get(tag);
        shares(NODE_ID_TAG)
            || shares(server::RAFT_ID_TAG)
            || (name == self.name && shares(revocation::TAG))
    }

    /// Returns whether a member is alive with this identity at another address.
    fn has_twin(&self, member: &Member) -> bool {
        // HashiCorp's agents derive their ids from the host, so those of containers may be equal.
        member.status == Status::Alive
            && !member.is_hashicorp
            && member.address != self.address
            && self.is_shown_by(&member.name, &member.tags)
    }

    /// Returns whether a twin can be believed. Tags can be forged, and no client agent may stop a server by that.
    async fn believes(&self, twin: &Member) -> bool {
        let Some(check) = &self.server_name else { return true };
        let Some(address) = MemberTags::parse(&twin.tags).rpc_address(twin.address.ip()) else {
            return false;
        };
        check.verify(address).await.is_ok()
    }
}

fn server_name_check(settings: &Settings, tls: &Tls) -> Option<ServerNameCheck> {
    if !settings.server.enabled {
        return None;
    }
    ServerNameCheck::of_stranger(&rpc::Dialer {
        tls: Some(tls.clone()),
        datacenter: settings.node.datacenter.clone(),
        timeout: RESPONSE_TIMEOUT,
        source: None,
    })
}

/// Fails if an earlier run has found that the data directory is a copy.
pub fn refuse_marked(settings: &Settings) -> anyhow::Result<()> {
    let Some(dir) = &settings.node.data_dir else { return Ok(()) };
    // `consul validate` may run as a user who can't look into the directory. A start has locked it before.
    if let Ok(true) = dir.join(MARKER_FILE).try_exists()
        && let Some(cause) = read(&dir.join(MARKER_FILE))?
    {
        bail!(advice(settings, dir, cause.trim()));
    }
    Ok(())
}

/// Fails if this agent is a copy. `is_id_configured` means that its node id doesn't come from its data directory.
///
/// `holder_tag` is the gossip tag that names its key.
pub async fn refuse(
    settings: &Settings,
    tls: &Tls,
    holder_tag: Option<(String, String)>,
    is_id_configured: bool,
) -> anyhow::Result<()> {
    refuse_marked(settings)?;
    let Some(dir) = &settings.node.data_dir else { return Ok(()) };
    let former = former_address(dir);
    let mut known = bound::remembered_members(settings)?;
    if former.is_none() && known.is_empty() {
        return Ok(());
    }
    let mut tags = BTreeMap::from_iter(holder_tag);
    tags.extend(settings.node.id.clone().map(|id| (NODE_ID_TAG.to_owned(), id)));
    let address = settings.gossip.lan.advertise;
    let server_name = server_name_check(settings, tls);
    let own = Identity { name: settings.node.name.clone(), address, tags, server_name };
    let is_moved_server = settings.server.enabled && former.is_some_and(|former| former != address);
    known.splice(..0, former);
    let mut observer = bound::observer(settings, bound::stored_keyring(settings)?);
    let deadline = Instant::now() + FAILURE_TIMEOUT;
    loop {
        let silent =
            match search::find_twin(&own, &mut observer, known.clone(), join::targets(settings))
                .await
            {
                Found::Twin(twin) => bail!(give_up(settings, &twin, is_id_configured)),
                Found::Silent(address) if is_moved_server => address,
                Found::Silent(_) | Found::Nothing => return Ok(()),
            };
        if Instant::now() > deadline {
            bail!(
                "other members see a live server with this one's identity at {silent}, which doesn't respond here, so this \
                 data directory may be a copy. Stop that server, or empty {} to join as a new node",
                dir.display()
            );
        }
        tokio::time::sleep(RECHECK_INTERVAL).await;
    }
}

/// Returns the head start of this run.
pub fn head_start(settings: &Settings) -> Duration {
    let former = settings.node.data_dir.as_deref().and_then(former_address);
    if former == Some(settings.gossip.lan.advertise) { HEAD_START } else { Duration::ZERO }
}

/// Records this agent's address. The returned future completes with the cause when the agent has to stop as a copy.
pub fn watch<'a>(
    settings: &'a Settings,
    tls: &Tls,
    gossip: &Gossip,
    is_id_configured: bool,
) -> impl Future<Output = String> + use<'a> {
    let head_start = head_start(settings);
    if let Some(dir) = settings.node.data_dir.as_ref().filter(|_| head_start.is_zero()) {
        let address = gossip.local().address.to_string();
        if let Err(error) = replace(&dir.join(ADDRESS_FILE), address.as_bytes(), Readers::ByUmask) {
            tracing::warn!("cannot write {ADDRESS_FILE} in {}: {error}", dir.display());
        }
    }
    let gossip = gossip.clone();
    let server_name = server_name_check(settings, tls);
    async move {
        let observer = bound::observer(settings, gossip.keyring().cloned());
        let twin = senior_twin(&gossip, observer, head_start, server_name).await;
        give_up(settings, &twin, is_id_configured)
    }
}

/// Waits until a member with this agent's identity responds, and has at least its seniority.
async fn senior_twin(
    gossip: &Gossip,
    mut observer: Observer,
    head_start: Duration,
    server_name: Option<ServerNameCheck>,
) -> Member {
    let mut events = gossip.subscribe();
    let Member { name, address, tags, since, .. } = gossip.local();
    let own = Identity { name, address, tags, server_name };
    let mut renamed = renamed_twins(gossip, &own);
    let mut reported = None;
    loop {
        let mut addresses = BTreeSet::from_iter(renamed.iter().copied());
        tokio::select! {
            biased;
            address = gossip.namesake() => addresses.extend([address]),
            () = twin_changed(&mut events, &own) => {
                renamed = renamed_twins(gossip, &own);
                addresses = BTreeSet::from_iter(renamed.iter().copied());
            }
            () = std::future::ready(()), if !renamed.is_empty() => {}
        }
        for address in addresses {
            // Each side measures itself first and the other later, so at least one of them yields.
            let seniority = (since.elapsed() + head_start).as_secs();
            let Ok(listing) = observer.ask(address, RESPONSE_TIMEOUT).await else { continue };
            let Some(twin) = listing.responder.filter(|member| own.has_twin(member)) else {
                continue;
            };
            if listing.seniority.is_some_and(|theirs| seniority <= theirs.as_secs())
                && own.believes(&twin).await
            {
                return twin;
            }
            if reported.replace(address) != Some(address) {
                tracing::error!("a copy of this agent runs at {address}; stop it");
            }
        }
        tokio::time::sleep(RECHECK_INTERVAL).await;
    }
}

/// Returns the addresses of the live members that have this agent's identity under another name.
fn renamed_twins(gossip: &Gossip, own: &Identity) -> Vec<SocketAddr> {
    let mut names = Vec::new();
    gossip.snapshot().visit(|name, tags, _| {
        if own.is_shown_by(name, tags) {
            names.push(name.to_owned());
        }
    });
    let members = names.iter().filter_map(|name| gossip.member(name));
    members.filter(|member| own.has_twin(member)).map(|member| member.address).collect()
}

/// Waits for an event that may concern another member with this agent's identity.
async fn twin_changed(events: &mut Events, own: &Identity) {
    while let Some(event) = events.next().await {
        match event {
            Event::Joined(member)
            | Event::Updated(member)
            | Event::Leaving(member)
            | Event::Left(member)
            | Event::Failed(member)
            | Event::Reaped(member) => {
                if member.name != own.name && own.is_shown_by(&member.name, &member.tags) {
                    return;
                }
            }
            Event::Missed(_) => return,
            Event::User(_) => {}
        }
    }
    std::future::pending().await
}

/// Marks the data directory as a copy, and returns why the agent stops.
fn give_up(settings: &Settings, twin: &Member, is_id_configured: bool) -> String {
    let cause =
        format!("agent {:?} has run with this agent's identity at {}", twin.name, twin.address);
    // Such a client agent may be the successor of one that is about to stop, and has no key and no vote in common with it.
    let shares_only_settings =
        is_id_configured && !settings.server.enabled && !settings.identity.is_enrolled;
    let Some(dir) = settings.node.data_dir.as_ref().filter(|_| !shares_only_settings) else {
        return format!("{cause}; stop that agent, or give this one another node_id");
    };
    let marker = dir.join(MARKER_FILE);
    if let Err(error) = replace(&marker, format!("{cause}\n").as_bytes(), Readers::ByUmask) {
        tracing::error!("cannot write {}: {error}; don't start this agent again", marker.display());
    }
    advice(settings, dir, &cause)
}

fn advice(settings: &Settings, dir: &Path, cause: &str) -> String {
    let condition = if settings.server.enabled {
        "A copy lacks later votes and writes, so only if that agent was the only server and is gone for good"
    } else {
        "If that agent is gone for good"
    };
    format!(
        "{cause}, so this data directory is a copy. To join as a new node, empty {}, and use no node_id of another \
         agent. {condition}, remove {} instead",
        dir.display(),
        dir.join(MARKER_FILE).display()
    )
}

/// Returns the address of the last run. The file is only a hint, so a damaged one counts as none.
fn former_address(dir: &Path) -> Option<SocketAddr> {
    fs::read_to_string(dir.join(ADDRESS_FILE)).ok()?.trim().parse().ok()
}

fn read(path: &Path) -> anyhow::Result<Option<String>> {
    match fs::read_to_string(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        content => content.map(Some).with_context(|| format!("reading {}", path.display())),
    }
}

#[cfg(test)]
mod tests;
