//! Creates and revokes join tokens, and keeps the addresses that they get.

use std::time::Duration;

use authority::join_token::{self, Invitation, Lasting};
use authority::{addresses, admission, secrets};
use model::trust::{ClusterSettings, JoinRole, JoinToken, NewJoinToken, TrustChange, TrustRow};
use model::{Error, Secret, Uuid};
use state::TrustTable;

use super::{Trust, authority, cluster, commit, duty};
use crate::proposer::stamp::Author;

/// The most join tokens that have not expired.
const COUNT_MAX: usize = 10_000;

/// The longest life of a join token that expires.
const TTL_MAX: Duration = Duration::from_secs(10 * 365 * 24 * 3600);

/// Returns the record of a new token, and its text.
pub(super) async fn create(
    trust: &Trust,
    author: &Author,
    wanted: &NewJoinToken,
) -> Result<(JoinToken, Secret), Error> {
    let local = &*trust.local;
    let table = local.state.view().trust().clone();
    let settings = duty::current_settings(local, cluster(local, &table)?);
    let roots = &authority(local, &table)?.roots;
    let now_ms = local.clock.now_ms();
    check(wanted, &settings)?;
    if table.join_tokens().filter(|token| !token.is_expired(now_ms)).count() >= COUNT_MAX {
        return Err(Error::Invalid(format!("there are {COUNT_MAX} join tokens; revoke some")));
    }

    let NewJoinToken { role, node, ttl, uses, addresses: mut named, is_lasting } = wanted.clone();
    if named.is_empty() {
        named.clone_from(&settings.addresses);
        named.retain(|address| is_lasting || !addresses::is_provider(address));
    }
    let invitation = Invitation {
        lasting: is_lasting.then(|| Lasting::of_cluster(&settings, roots)),
        ..Invitation::new(&settings, roots, role.clone(), &named, local.config.server_port)
    };
    let ttl_ms = u64::try_from(ttl.as_millis()).unwrap_or(u64::MAX);
    let token = JoinToken {
        id: join_token::id(&invitation.secret),
        expires_ms: now_ms.saturating_add(ttl_ms).min(JoinToken::NEVER_MS),
        uses_left: if matches!(role, JoinRole::Datacenter(_)) { Some(1) } else { uses },
        role,
        node,
        is_lasting,
        is_founding: false,
    };
    let mut change = TrustChange::default();
    change.put(None, TrustRow::JoinToken(token.clone()));
    commit(trust, author, change).await?;
    Ok((token, Secret(invitation.encode().into())))
}

fn check(wanted: &NewJoinToken, settings: &ClusterSettings) -> Result<(), Error> {
    let is_unlimited = wanted.is_lasting && wanted.ttl == NewJoinToken::UNLIMITED;
    if !is_unlimited && !(Duration::from_secs(1)..=TTL_MAX).contains(&wanted.ttl) {
        return Err(Error::invalid("the TTL must be between 1 second and 10 years"));
    }
    if wanted.uses == Some(0) {
        return Err(Error::invalid("the number of uses must be at least 1"));
    }
    if !wanted.node.is_empty() {
        admission::check_name(&wanted.node).map_err(|error| Error::Invalid(error.to_string()))?;
    }
    check_addresses(&wanted.addresses)?;
    if !wanted.is_lasting && wanted.addresses.iter().any(|text| addresses::is_provider(text)) {
        return Err(Error::invalid("only a lasting token can have a provider string"));
    }
    let JoinRole::Datacenter(name) = &wanted.role else { return Ok(()) };
    if wanted.is_lasting {
        Err(Error::invalid(
            "the token of a new datacenter is used once, so it can't be lasting; create lasting ones there afterwards",
        ))
    } else if settings.datacenter != settings.primary_datacenter {
        let primary = &settings.primary_datacenter;
        Err(Error::Invalid(format!("only datacenter {primary} admits new datacenters")))
    } else if *name == settings.datacenter || !secrets::is_datacenter_name(name) {
        Err(Error::Invalid(format!(
            "invalid new datacenter {name:?}: use another name of lowercase letters, digits, '-' and '_'"
        )))
    } else {
        Ok(())
    }
}

fn check_addresses(named: &[String]) -> Result<(), Error> {
    addresses::check(named).map_err(|error| Error::Invalid(error.to_string()))
}

/// Adds the deletion of a token to a change.
pub(super) fn revoke(table: &TrustTable, id: Uuid, change: &mut TrustChange) -> Result<(), Error> {
    let Some(row) = table.get(&TrustRow::join_token_name(id)) else {
        return Err(Error::NotFound(format!("there is no join token {id}")));
    };
    change.delete(TrustRow::clone(row));
    Ok(())
}

/// Replaces the addresses that the cluster gives out.
pub(super) async fn set_addresses(
    trust: &Trust,
    author: &Author,
    named: &[String],
) -> Result<(), Error> {
    let local = &*trust.local;
    check_addresses(named)?;
    let before = cluster(local, local.state.view().trust())?.clone();
    if before.addresses == named {
        return Ok(());
    }
    let after = ClusterSettings { addresses: named.to_vec(), ..before.clone() };
    let mut change = TrustChange::default();
    change.put(Some(TrustRow::Cluster(before)), TrustRow::Cluster(after));
    commit(trust, author, change).await
}
