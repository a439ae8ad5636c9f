//! Removes revoked nodes from gossip and from the catalog, which ends their services, checks and sessions.
//!
//! A revoked agent may keep running, and can't be told to stop. So each server bans it from its own pools, and the leader
//! deregisters its node. Both follow from the table, and so also happen after a change of leader and after a restore.

use std::collections::BTreeSet;
use std::time::Duration;

use authority::revocation;
use model::trust::{TrustChange, TrustRow};
use model::{Command, DeregisterTarget, Deregistration, Error, SERF_HEALTH, StateLookup, Text};
use state::{TrustTable, View};

use super::{Trust, changed};
use crate::local::LocalServer;
use crate::local::revoked::{bans, is_evicted};
use crate::proposer::stamp::Author;

/// The delay before a failed eviction is repeated.
const RETRY: Duration = Duration::from_secs(1);

/// The revoked nodes that are looked at in one step of the event loop.
const NODES_PER_STEP: usize = 256;

/// Adds the revocation of a node to a change.
pub(super) fn revoke(
    local: &LocalServer,
    table: &TrustTable,
    name: &str,
    change: &mut TrustChange,
) -> Result<(), Error> {
    let unknown = || {
        let datacenter = &local.config.datacenter;
        Error::NotFound(format!(
            "no node {name:?} has joined with a token in datacenter {datacenter}"
        ))
    };
    let node = table.node(name).ok_or_else(unknown)?;
    let is_peer = local.peers().iter().any(|peer| peer.name.eq_ignore_ascii_case(name));
    if is_peer || local.config.node_name.eq_ignore_ascii_case(name) {
        return Err(Error::Invalid(format!(
            "{name} is a member of the Raft configuration; stop it and remove it first, with 'consul force-leave'"
        )));
    }
    let holders = |key_hash: &[u8]| table.holders(key_hash).cloned().collect();
    let others = revocation::revoke(&|row| table.get(row).cloned(), &holders, node, change);
    revocation::revoke_former(table.revoked(), name, change);
    if let Some(other) = others.first() {
        tracing::warn!(
            "the key of node {name:?} stays valid, since {:?} has it too; if it was stolen, revoke all nodes that have it",
            other.node
        );
    }
    Ok(())
}

/// What an operator has chosen for the join tokens that have admitted a revoked node.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum TokenChoice {
    /// Nothing. They end, unless one is lasting.
    Unmade,
    Keep,
    Revoke,
}

/// Adds to a change the deletion of the join tokens that have admitted a name, since its machines may still have them.
///
/// A lasting token needs a choice: with it the machine can join again, and without it no other machine can.
pub(super) fn settle_join_tokens(
    table: &TrustTable,
    name: &str,
    choice: TokenChoice,
    now_ms: u64,
    change: &mut TrustChange,
) -> Result<(), Error> {
    if choice == TokenChoice::Keep {
        return Ok(());
    }
    let former = table.revoked().filter(|holder| holder.node.eq_ignore_ascii_case(name));
    let ids = BTreeSet::from_iter(former.chain(table.node(name)).map(|holder| holder.join_token));
    for token in table.join_tokens().filter(|token| ids.contains(&token.id)) {
        if choice == TokenChoice::Unmade && token.is_lasting && !token.is_expired(now_ms) {
            return Err(Error::Invalid(format!(
                "node {name:?} has joined with the lasting token {}, which other machines have too; nothing was revoked. Add \
                 -keep-join-token, with which this machine can join again, or -revoke-join-token, after which all machines \
                 need a new token",
                token.id
            )));
        }
        change.delete(TrustRow::JoinToken(token.clone()));
    }
    Ok(())
}

/// Keeps the bans of this server's pools current. Never returns.
pub(crate) async fn ban(local: &LocalServer) {
    if !local.config.trust.is_enrolled {
        return std::future::pending().await;
    }
    let mut table = TrustTable::default();
    loop {
        table = changed(&local.state, &table).await;
        let (seen, suffix) = (table.clone(), format!(".{}", local.config.datacenter));
        let compute = move || {
            let servers = &mut seen.revoked().filter(|it| it.is_server);
            (bans(&seen, &mut seen.revoked(), ""), bans(&seen, servers, &suffix))
        };
        let (lan, wan) = if table.revoked().nth(NODES_PER_STEP).is_none() {
            compute()
        } else {
            scheduler::offload(scheduler::Priority::Normal, compute).await
        };
        for (pool, bans) in [(&local.gossip, lan), (&local.wan, wan)] {
            if let Some(pool) = pool {
                pool.set_bans(bans);
            }
        }
    }
}

/// Returns whether the catalog has a node of an agent under this name; `Some(false)` for an external node.
pub(super) fn has_agent(view: &View, name: &str) -> Option<bool> {
    let name = Text::from(name);
    StateLookup::node(view, &name).map(|_| view.check(&name, &SERF_HEALTH.into()).is_some())
}

/// Deregisters a revoked node. One that looks external stays, unless it `was_enrolled` until just now.
pub(super) async fn evict(
    trust: &Trust,
    author: &Author,
    name: &str,
    was_enrolled: bool,
) -> Result<(), Error> {
    let (local, node) = (&*trust.local, Text::from(name));
    // Its registrations that are being committed end first, and later ones are refused.
    let _lock = trust.proposer.node_locks.of(&node).write().await;
    let is_listed = has_agent(&local.state.view(), name).is_some_and(|it| it || was_enrolled);
    if is_listed && is_evicted(local, name) {
        tracing::info!("node {name:?} is revoked, deregistering");
        let gone = Deregistration { node, target: DeregisterTarget::Node };
        trust.proposer.propose_for(author, Command::Deregister(gone)).await?;
    }
    Ok(())
}

/// Finishes the evictions that no request has, while this server leads. Never returns.
pub(crate) async fn run(trust: &Trust) {
    let local = &*trust.local;
    if !local.config.trust.is_enrolled {
        return std::future::pending().await;
    }
    let (mut table, mut done) = (TrustTable::default(), BTreeSet::new());
    loop {
        table = changed(&local.state, &table).await;
        while let Err(error) = evict_all(trust, &table, &mut done).await {
            tracing::warn!("cannot deregister a revoked node: {error}; trying again in {RETRY:?}");
            tokio::time::sleep(RETRY).await;
        }
    }
}

/// `done` has the hashes of the rows whose nodes are evicted.
async fn evict_all(
    trust: &Trust,
    table: &TrustTable,
    done: &mut BTreeSet<Text>,
) -> Result<(), Error> {
    let revoked = Vec::from_iter(table.revoked().filter(|it| !done.contains(&it.key_hash)));
    for (count, former) in revoked.into_iter().enumerate() {
        if count > 0 && count.is_multiple_of(NODES_PER_STEP) {
            tokio::task::yield_now().await;
        }
        evict(trust, &Author::Leader, &former.node, false).await?;
        done.insert(former.key_hash.clone());
    }
    Ok(())
}
