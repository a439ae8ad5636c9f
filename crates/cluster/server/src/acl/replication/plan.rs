//! Computes the changes that bring the replica to a version of the source.

use std::collections::BTreeMap;

use model::{ANONYMOUS, AclChange, AclKey, AclObject, AclPolicy, AclVersion, Retention, TokenKind};
use state::View;

use crate::acl::BOOTSTRAP_TOKEN_NAME;
use crate::acl::built_in::MASTER_TOKEN_NAME;

/// The most changes in a log entry.
const BATCH_CHANGES_MAX: usize = 100;

/// The most bytes in a log entry with several changes.
const BATCH_BYTES_MAX: usize = 256 << 10;

/// What has happened to the source between two versions.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum History {
    /// It has had only ordinary writes.
    Continued,
    /// It was restored from a snapshot.
    Restored,
    /// It is another cluster, which started empty.
    Rebuilt,
    /// There is no earlier version of this datacenter.
    Unknown,
}

impl History {
    pub(super) fn between(earlier: Option<&AclVersion>, later: &AclVersion) -> Self {
        let Some(earlier) = earlier.filter(|earlier| earlier.datacenter == later.datacenter) else {
            return Self::Unknown;
        };
        let is_same_cluster = later.index >= earlier.index
            && later.servers.iter().any(|id| earlier.servers.contains(id));
        if is_same_cluster && later.restore_index == earlier.restore_index {
            Self::Continued
        } else if later.restore_index > 0 {
            Self::Restored
        } else {
            Self::Rebuilt
        }
    }
}

/// Returns the changes after which `view` is a replica of `objects`; none if it is already.
pub(super) fn changes(
    view: &View,
    version: AclVersion,
    objects: Vec<AclObject>,
    replication_token: &str,
) -> Vec<AclChange> {
    let replica = view.acl_replica();
    let mut missing: BTreeMap<AclKey, AclObject> =
        view.acl_objects().map(|object| (object.key(), object)).collect();
    let (mut puts, mut at_source, mut in_both) = (Vec::new(), 0, 0);
    for object in objects {
        let key = object.key();
        if let AclKey::AuthMethod(name) = &key
            && view.acl_definitions().auth_method(name).is_some_and(|own| !own.is_global)
        {
            continue;
        }
        let local = missing.remove(&key);
        if !is_built_in(&object, replication_token) {
            at_source += 1;
            in_both += usize::from(local.is_some());
        }
        let is_equal = local.is_some_and(|local| local.has_same_content(&object));
        if !is_equal || replica.retention(&key).is_some() {
            puts.push(AclChange::Put(object));
        }
    }
    let history = History::between(replica.version.as_ref(), &version);
    let lacks_most = missing.len() > in_both;
    let resolve = |key: AclKey| match (history, replica.retention(&key)) {
        (History::Continued | History::Rebuilt, Some(_)) => None,
        (History::Rebuilt, None) if lacks_most => Some(AclChange::Retain(key, Retention::Active)),
        (History::Restored | History::Unknown, _) if at_source == 0 => {
            Some(AclChange::Retain(key, Retention::Inactive))
        }
        _ => Some(AclChange::Delete(key)),
    };
    // In case the pass is interrupted, revoked tokens go first. Policies and roles go last, since they may deny something.
    let (tokens, definitions): (Vec<_>, Vec<_>) =
        missing.into_keys().partition(|key| matches!(key, AclKey::Token(_)));
    let mut changes: Vec<AclChange> = tokens.into_iter().filter_map(resolve).chain(puts).collect();
    changes.extend(definitions.into_iter().filter_map(resolve));
    if replica.is_suspended || replica.version.as_ref() != Some(&version) {
        changes.push(AclChange::Complete(version));
    }
    changes
}

/// Returns the changes without the tokens that `view` lacks, and without the claim that the replica is complete.
pub(super) fn without_new_tokens(view: &View, mut changes: Vec<AclChange>) -> Vec<AclChange> {
    changes.retain(|change| match change {
        AclChange::Put(AclObject::Token(token)) => view.token(&token.id).is_some(),
        AclChange::Complete(_) => false,
        _ => true,
    });
    changes
}

/// Whether even an empty source has this object by the time it can be read.
fn is_built_in(object: &AclObject, replication_token: &str) -> bool {
    match object {
        AclObject::Token(token) => {
            let is_master = token.kind == TokenKind::Management && token.name == MASTER_TOKEN_NAME;
            let is_first = is_master || token.name == BOOTSTRAP_TOKEN_NAME;
            let is_dns = token
                .details
                .as_ref()
                .is_some_and(|it| it.accessor == authority::tokens::DNS_ACCESSOR);
            is_first || is_dns || token.id == ANONYMOUS || token.id == replication_token
        }
        AclObject::Policy(policy) => AclPolicy::find_built_in(policy.id).is_some(),
        AclObject::Role(_) | AclObject::AuthMethod(_) | AclObject::BindingRule(_) => false,
    }
}

/// Splits changes into log entries.
pub(super) fn batches(changes: Vec<AclChange>) -> Vec<Vec<AclChange>> {
    let mut batches: Vec<Vec<AclChange>> = Vec::new();
    let mut bytes = 0;
    for change in changes {
        let size = wire::compact::to_vec(&change).map_or(BATCH_BYTES_MAX, |encoded| encoded.len());
        match batches.last_mut() {
            Some(batch) if batch.len() < BATCH_CHANGES_MAX && bytes + size <= BATCH_BYTES_MAX => {
                bytes += size;
                batch.push(change);
            }
            Some(_) | None => {
                bytes = size;
                batches.push(vec![change]);
            }
        }
    }
    batches
}

#[cfg(test)]
mod tests;
