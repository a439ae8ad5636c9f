//! The leader's care of the authority: it founds it, keeps the settings current, and ends rotations.

use std::net::SocketAddr;
use std::time::Duration;

use authority::roots::ASKER_TAG;
use authority::tokens::{DATACENTER_PREFIX, datacenter_of};
use gossip::Status;
use model::trust::{
    Authority, ClusterSettings, TrustChange, TrustRequest, TrustResponse, TrustRow,
};
use model::{Command, Error, Operation, OperationResponse};
use state::TrustTable;

use super::{Trust, announced, laggards};
use crate::access;
use crate::local::{LocalServer, directory};
use crate::proposer::Proposer;
use crate::proposer::stamp::Author;

const INTERVAL: Duration = Duration::from_secs(1);

/// The shortest rotation, so that a new leader has heard of the members before it judges them.
const ROTATION_MIN: Duration = Duration::from_secs(3);

/// How long an expired join token is kept, so that its refusal can name the cause.
const EXPIRED_KEPT_MS: u64 = 24 * 3600 * 1000;

/// The most expired join tokens that one entry deletes.
const EXPIRED_MAX: usize = 100;

/// Writes the first rows of a datacenter that this server founds, unless the log has them.
pub(crate) async fn found(local: &LocalServer, proposer: &Proposer) -> Result<(), Error> {
    let founding = local.config.trust.founding.as_ref();
    if let Some(change) = founding.filter(|it| local.state.view().trust().permits(it)) {
        proposer.propose(Command::Trust(Box::new(change.clone()))).await?;
    }
    Ok(())
}

/// Runs while this server leads. Never returns.
pub(crate) async fn run(trust: &Trust) {
    let config = &trust.local.config.trust;
    if !config.is_enrolled && !config.auto_encrypt {
        return std::future::pending().await;
    }
    let (started, mut last_error) = (tokio::time::Instant::now(), None);
    let mut asker = Asker(&trust.local, false);
    loop {
        let error = Box::pin(step(trust, started.elapsed() >= ROTATION_MIN)).await.err();
        if let Some(error) = error.as_ref().filter(|_| error != last_error) {
            tracing::warn!("cannot update the certificate authority: {error}");
        }
        last_error = error;
        let is_rotating =
            trust.local.state.view().trust().authority().is_some_and(|it| it.roots.is_rotating());
        asker.show(is_rotating.then(|| trust.leadership.term()));
        scheduler::grid::sleep(INTERVAL).await;
    }
}

/// Owns the [tag](ASKER_TAG) of a rotation, and knows whether it is set.
struct Asker<'a>(&'a LocalServer, bool);

impl Asker<'_> {
    fn show(&mut self, term: Option<u64>) {
        if std::mem::replace(&mut self.1, term.is_some()) != term.is_some() {
            let tag = term.map(|it| it.to_string());
            self.0.gossip.iter().for_each(|pool| pool.pin_tag(ASKER_TAG, tag.as_deref()));
        }
    }
}

impl Drop for Asker<'_> {
    fn drop(&mut self) {
        self.show(None);
    }
}

async fn step(trust: &Trust, knows_members: bool) -> Result<(), Error> {
    let local = &*trust.local;
    let (table, now_ms) = (local.state.view().trust().clone(), local.clock.now_ms());
    let mut change = TrustChange::default();
    let Some(stored) = table.authority().filter(|_| !local.config.trust.is_founding(&table)) else {
        return found(local, &trust.proposer).await;
    };
    let mut wanted = stored.clone();
    // A root without a key came from a snapshot, whose agents may join much later.
    let is_imported = stored.roots.all.last().is_some_and(|it| it.cross_certificate.is_empty());
    let age = Duration::from_millis(now_ms.saturating_sub(stored.rotated_ms));
    let knows_members = knows_members && !(is_imported && age < local.config.trust.certificate_ttl);
    if stored.roots.is_rotating() && knows_members && laggards(trust, stored).is_empty() {
        wanted.roots.retired = stored.roots.all.len() - 1;
        tracing::info!("the rotation of the certificate authority has ended");
    } else if let Some(newer) = newer_of_primary(trust, &table, stored).await? {
        (wanted.roots.all, wanted.key, wanted.rotated_ms) = (newer.roots.all, newer.key, now_ms);
    }
    if wanted != *stored {
        change.put(Some(TrustRow::Authority(stored.clone())), TrustRow::Authority(wanted));
    }
    update_settings(local, &table, &mut change);
    let kept_since_ms = now_ms.saturating_sub(EXPIRED_KEPT_MS);
    for token in table.join_tokens().filter(|it| it.is_expired(kept_since_ms)).take(EXPIRED_MAX) {
        change.delete(TrustRow::JoinToken(token.clone()));
    }
    // If another change comes first, the next step starts from that.
    if !change.rows.is_empty() {
        trust.proposer.propose_for(&Author::Leader, Command::Trust(Box::new(change))).await?;
    }
    Ok(())
}

fn update_settings(local: &LocalServer, table: &TrustTable, change: &mut TrustChange) {
    if let Some(stored) = table.cluster().filter(|_| local.config.trust.is_enrolled) {
        let current = current_settings(local, stored);
        if current != *stored {
            change.put(Some(TrustRow::Cluster(stored.clone())), TrustRow::Cluster(current));
        }
    }
}

/// Writes the gossip keys and the servers of this moment into the log, without waiting for the next step.
pub(crate) async fn record_settings(trust: &Trust) -> Result<(), Error> {
    let (table, mut change) = (trust.local.state.view().trust().clone(), TrustChange::default());
    update_settings(&trust.local, &table, &mut change);
    if !change.rows.is_empty() && !trust.local.config.trust.is_founding(&table) {
        trust.proposer.propose(Command::Trust(Box::new(change))).await?;
    }
    Ok(())
}

/// Returns the datacenter whose authority this one shares, if that is another.
pub(super) fn primary<'a>(local: &LocalServer, table: &'a TrustTable) -> Option<&'a str> {
    let cluster = table.cluster().filter(|_| local.config.trust.is_enrolled)?;
    Some(cluster.primary_datacenter.as_str()).filter(|it| *it != local.config.datacenter)
}

/// Fetches the primary datacenter's authority if one of its servers announces a newer root.
async fn newer_of_primary(
    trust: &Trust,
    table: &TrustTable,
    own: &Authority,
) -> Result<Option<Authority>, Error> {
    let local = &*trust.local;
    let Some((primary, wan)) = primary(local, table).zip(local.wan.as_ref()) else {
        return Ok(None);
    };
    let is_ahead = |it: &gossip::Member| {
        directory::is_agent_of(it, primary)
            && announced(it).is_some_and(|it| it.generation > own.roots.all.len())
    };
    if !directory::server_members(wan).iter().any(is_ahead) {
        return Ok(None);
    }
    let (export, token) =
        (Operation::Trust(Box::new(TrustRequest::Export)), local.replication_token.get());
    Ok(match access::ask_source(&trust.resolver, export, token).await? {
        OperationResponse::Trust(response) => match *response {
            TrustResponse::Authority(it)
                if it.roots.all.starts_with(&own.roots.all) && it.roots.all != own.roots.all =>
            {
                Some(it)
            }
            _ => None,
        },
        _ => None,
    })
}

/// Returns the settings with the current gossip keys and servers, which change outside of the log.
pub(super) fn current_settings(local: &LocalServer, stored: &ClusterSettings) -> ClusterSettings {
    let mut settings = stored.clone();
    let Some(gossip) = &local.gossip else { return settings };
    settings.gossip_keys =
        super::gossip_keys::current(local, local.state.view().trust(), stored).all;
    // Failed servers stay while they are in the Raft configuration, since a restore must notice if they run.
    let peers = local.peers().into_iter().map(|peer| local.addresses.resolve(peer).address);
    settings.servers = sorted(peers.chain([local.config.raft_address()]));
    let addresses = |pool: &gossip::Gossip, datacenter: &str| {
        let servers = directory::server_members(pool);
        let servers = servers
            .iter()
            .filter(|it| it.status != Status::Left && directory::is_agent_of(it, datacenter));
        sorted(servers.map(|it| it.address.to_string()))
    };
    settings.lan = addresses(gossip, &local.config.datacenter);
    let primary = local.wan.as_ref().map(|wan| addresses(wan, &stored.primary_datacenter));
    if let Some(primary) = primary.filter(|it| !it.is_empty()) {
        settings.primary_wan = primary;
    }
    if let Some(wan) = &local.wan {
        let table = local.state.view().trust().clone();
        let joined = table.nodes_with_prefix(DATACENTER_PREFIX).filter_map(datacenter_of);
        let others = joined.chain([&*stored.primary_datacenter]);
        let contacts = |datacenter: &str| {
            // Names stay, since they may lead to the servers of a rebuild.
            let (seen, known) = (addresses(wan, datacenter), stored.datacenters.get(datacenter));
            let stays = |it: &&String| seen.is_empty() || it.parse::<SocketAddr>().is_err();
            let kept = known.into_iter().flatten().filter(stays);
            (datacenter.to_owned(), sorted(kept.chain(&seen).cloned()))
        };
        settings.datacenters = others.filter(|it| *it != stored.datacenter).map(contacts).collect();
    }
    settings
}

fn sorted(texts: impl Iterator<Item = String>) -> Vec<String> {
    texts.collect::<std::collections::BTreeSet<_>>().into_iter().collect()
}
