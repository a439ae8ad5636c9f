//! Readers of what earlier releases have stored: their checkpoints, their snapshots, and restores in their logs.

use std::sync::Arc;

use model::trust::{ClusterSettings, Enrollment, TrustRow};
use model::{ANONYMOUS, AclToken, Error, PreparedQuery};
use protocol::Feature;
use protocol::earlier::Echoed;

use crate::state::State;
use crate::tables::Table;
use crate::tables::acl_replica::plain_token;
use crate::template::{check_template, has_recent_regexp};

/// The field of a record of the authority in which 0.6.0 has a row with fields that 0.5.0 lacks. It replaces `Row`.
pub(crate) const FULL_TRUST_ROW: &str = "Full";

/// Gives a value back to its row, unless a release before 0.4.0 has replaced the row.
pub(crate) fn restore_echoed(state: &mut State, value: &Echoed) {
    match *value {
        Echoed::Expiry { accessor, expires_ms, detail } => {
            let token = state.acls.by_accessor(accessor).filter(|it| it.expires_ms() == expires_ms);
            if let Some(mut token) = token.map(|token| AclToken::clone(token)) {
                token.details.get_or_insert_default().expiry_detail = detail;
                state.acls.insert(token);
            }
        }
        Echoed::Bootstrapped => state.acls.was_bootstrapped = true,
        Echoed::UpgradeMigrationDisabled(index) => {
            if let Some(rules) = state.autopilot.as_mut().filter(|it| it.modify_index == index) {
                Arc::make_mut(rules).disable_upgrade_migration = true;
            }
        }
    }
}

/// Refuses the templates that 0.6.0 refuses, for an entry that the log has before the upgrade from that release is finished.
///
/// Its servers have applied the same entry, and all servers must get the same state.
pub(crate) fn check_template_like_previous(
    state: &State,
    query: &PreparedQuery,
) -> Result<(), Error> {
    if state.has(Feature::RecentTemplates) {
        return Ok(());
    }
    if has_recent_regexp(query) {
        return Err(Error::invalid(
            "this Regexp needs the upgrade to 0.7.0 to be finished; run: consul operator upgrade finish",
        ));
    }
    Ok(check_template(query)?)
}

/// Removes the fields that 0.5.0 lacks from restored rows, for a restore that the log has before any finished upgrade.
///
/// A server of 0.5.0 has skipped them in the same records, and all servers must get the same state.
pub(crate) fn remove_later_fields(state: &mut State) {
    for row in Vec::from_iter(state.trust.iter().filter_map(|row| without_later_fields(row))) {
        state.trust.insert(row.into());
    }
    for token in Vec::from_iter(state.acls.iter().cloned()) {
        let plain = plain_token(Arc::clone(&token));
        if !Arc::ptr_eq(&plain, &token) {
            state.acls.insert(Arc::unwrap_or_clone(plain));
        }
    }
}

/// Removes the recoveries from a restored state, for a restore that the log has before the upgrade from 0.7.0 is finished.
///
/// A server of 0.7.0 has skipped them in the same records, and all servers must get the same state.
pub(crate) fn remove_recoveries(state: &mut State) {
    if let Some(cluster) = state.trust.cluster()
        && !cluster.recoveries.is_empty()
    {
        let cluster = ClusterSettings { recoveries: Vec::new(), ..cluster.clone() };
        state.trust.insert(Arc::new(TrustRow::Cluster(cluster)));
    }
}

fn without_later_fields(row: &TrustRow) -> Option<TrustRow> {
    match row {
        TrustRow::Revoked(it) => {
            Some(TrustRow::Revoked(Enrollment { is_replaced: false, ..it.clone() }))
        }
        TrustRow::Cluster(it) => {
            let (backup, datacenters, addresses) = Default::default();
            Some(TrustRow::Cluster(ClusterSettings {
                backup,
                datacenters,
                addresses,
                ..it.clone()
            }))
        }
        _ => None,
    }
}

impl State {
    /// Returns whether rows and indexes alone prove a bootstrap, as they must in a checkpoint from before 0.5.0.
    ///
    /// Only a token that manages ACLs creates other tokens and policies, and deletes them after the creation of the anonymous
    /// token. An authority and a restore raise the same index as a deletion, and prove nothing.
    pub(crate) fn proves_bootstrap(&self) -> bool {
        let Self { acls, acl_definitions, trust, indexes, restore_index, .. } = self;
        let anonymous = acls.get(ANONYMOUS.as_bytes()).map_or(0, |it| it.modify_index);
        let has_deleted =
            trust.authority().is_none() && indexes.get(Table::Acls) > anonymous.max(*restore_index);
        has_deleted
            || acls.iter().any(|token| token.id != ANONYMOUS)
            || trust.cluster().is_some()
            || acl_definitions.policies.stored().next().is_some()
            || acl_definitions.roles.stored().next().is_some()
    }
}
