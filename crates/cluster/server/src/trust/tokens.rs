//! Replaces the ACL tokens that the authority has issued: those of nodes, the admin token, and replication tokens.

use authority::{admission, tokens};
use model::trust::{ClusterSettings, Enrollment, TrustChange, TrustRow};
use model::{Error, TokenId};
use state::{TrustTable, View};

use super::{Trust, cluster, commit, datacenters, duty};
use crate::local::LocalServer;
use crate::proposer::stamp::Author;

/// How long a replaced replication token lasts if the request that replaces it is interrupted.
const OVERLAP_MS: u64 = 30_000;

/// Returns whether a token exists, and has not expired.
pub(super) fn exists(view: &View, secret: &TokenId, now_ms: u64) -> bool {
    view.token(&secret.0).is_some_and(|it| it.expires_ms().is_none_or(|at| now_ms < at))
}

/// Returns a row whose token exists. One that is gone gets another secret, since it may have been deleted after a leak.
pub(super) async fn ensure(trust: &Trust, row: Enrollment) -> Result<Enrollment, Error> {
    let (local, now_ms) = (&*trust.local, trust.local.clock.now_ms());
    if exists(&local.state.view(), &row.token, now_ms) {
        return Ok(row);
    }
    let (row, change) = tokens::reissue(&row, &local.config.datacenter, now_ms);
    commit(trust, &Author::Leader, change).await?;
    tracing::info!("issued a new ACL token to {:?}, whose token was gone", row.node);
    Ok(row)
}

/// Returns the settings of the primary datacenter, which alone has global tokens.
fn of_primary<'a>(
    local: &LocalServer,
    table: &'a TrustTable,
) -> Result<&'a ClusterSettings, Error> {
    if let Some(primary) = duty::primary(local, table) {
        return Err(Error::Invalid(format!(
            "this token belongs to datacenter {primary}; replace it there"
        )));
    }
    table.cluster().filter(|_| local.config.trust.is_enrolled).ok_or_else(|| {
        Error::invalid(
            "only a cluster that 'consul setup', -init or a join token has created has this token",
        )
    })
}

/// Replaces the first management token, whether or not it still exists. Returns the new secret.
pub(super) async fn replace_admin(trust: &Trust, author: &Author) -> Result<TokenId, Error> {
    let local = &*trust.local;
    let mut settings = of_primary(local, local.state.view().trust())?.clone();
    let deleted_tokens = vec![settings.management_token.clone()];
    let mut change = TrustChange { deleted_tokens, ..TrustChange::default() };
    admission::replace_first_token(&mut settings, &mut change, local.clock.now_ms());
    commit(trust, author, change).await?;
    tracing::info!("replaced the admin token");
    Ok(settings.management_token)
}

/// Replaces the token with which another datacenter replicates the ACLs.
///
/// The old one is deleted last, because a datacenter whose token is refused suspends its replica, and with it the
/// tokens of its agents.
pub(super) async fn replace_replication(
    trust: &Trust,
    author: &Author,
    datacenter: &str,
) -> Result<(), Error> {
    let (local, view) = (&*trust.local, trust.local.state.view());
    of_primary(local, view.trust())?;
    let row = view.trust().node(&format!("{}{datacenter}", tokens::DATACENTER_PREFIX));
    let before = row.filter(|it| tokens::datacenter_of(it) == Some(datacenter)).cloned();
    let before = before.ok_or_else(|| {
        Error::NotFound(format!("no datacenter {datacenter:?} has joined with a token"))
    })?;
    let now_ms = local.clock.now_ms();
    let (after, mut change) = tokens::reissue(&before, &local.config.datacenter, now_ms);
    let deleted_tokens = std::mem::take(&mut change.deleted_tokens);
    let old = view.token(&before.token.0);
    change.new_tokens.extend(old.map(|it| tokens::expiring(it, Some(now_ms + OVERLAP_MS))));
    // With its join token, the first server of that datacenter could repeat its join, and get the new token.
    if let Some(row) = view.trust().get(&TrustRow::join_token_name(before.join_token)) {
        change.delete(TrustRow::clone(row));
    }
    drop(view);
    commit(trust, author, change).await?;
    let delivered = datacenters::deliver(trust, datacenter, &after.token).await;
    commit(trust, author, TrustChange { deleted_tokens, ..TrustChange::default() }).await?;
    tracing::info!("replaced the replication token of datacenter {datacenter}");
    delivered.map_err(|cause| {
        Error::Unavailable(format!(
            "the old token is deleted, but datacenter {datacenter} doesn't have the new one yet: {cause}; it gets it when it can be reached"
        ))
    })
}

/// Stores the replication token that the primary datacenter has sent. The other servers see it in their state.
pub(super) async fn use_replication(
    trust: &Trust,
    author: &Author,
    secret: &TokenId,
) -> Result<(), Error> {
    let local = &*trust.local;
    let before = cluster(local, local.state.view().trust())?.clone();
    if before.datacenter == before.primary_datacenter || secret.0.is_empty() {
        return Err(Error::invalid("expected a replication token for a secondary datacenter"));
    }
    if before.management_token == *secret {
        return Ok(());
    }
    let (old, mut change) = (before.management_token.clone(), TrustChange::default());
    let after = ClusterSettings { management_token: secret.clone(), ..before.clone() };
    change.put(Some(TrustRow::Cluster(before)), TrustRow::Cluster(after));
    commit(trust, author, change).await?;
    // A token that the operator has configured stays in use.
    if local.replication_token.get() == old.0 {
        local.replication_token.set(&secret.0.to_str_lossy());
    }
    tracing::info!("the primary datacenter has sent a new replication token");
    Ok(())
}
