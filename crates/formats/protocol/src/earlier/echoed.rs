//! Values that only clients read back, in the places of format 1 that releases before 0.4.0 ignore; and one flag.

use std::sync::Arc;

use model::{AclChange, AclObject, AclOp, Command, Index, TimeDetail, TokenDetails, Uuid};
use serde::{Deserialize, Serialize};
use wire::compact;

/// The first two bytes of a create index that holds a value. The store overwrites the create indexes of commands.
const MARK: u8 = 255;

/// The first byte of the name of a change that holds a value. No kind of change has this number.
const PREFIX: u8 = 254;

/// Moves the values of a command out of its create indexes.
pub(super) fn reveal(command: &mut Command) {
    if let Command::AutopilotSet(set) = command
        && set.config.create_index == Index::MAX
    {
        (set.config.disable_upgrade_migration, set.config.create_index) = (true, 0);
    }
    each_token(command, |details, create_index| {
        if let Some(detail) = unpack(*create_index) {
            (details.expiry_detail, *create_index) = (detail, 0);
        }
    });
}

/// Visits the details and the create index of each token that a command writes with an expiration time.
fn each_token(command: &mut Command, visit: fn(&mut TokenDetails, &mut Index)) {
    if let Command::Acl(op) = command
        && let AclOp::TokenCreate { token, .. } | AclOp::TokenUpdate(token) = &mut **op
    {
        visit(&mut token.details, &mut token.create_index);
    }
    let Command::AclReplicate(batch) = command else { return };
    for change in &mut batch.changes {
        if let AclChange::Put(AclObject::Token(token)) = change
            && token.details.is_some()
        {
            let token = Arc::make_mut(token);
            visit(token.details.get_or_insert_default(), &mut token.create_index);
        }
    }
}

fn unpack(index: Index) -> Option<TimeDetail> {
    let [MARK, MARK, high, low, nanos @ ..] = index.to_be_bytes() else { return None };
    let offset_minutes = i16::from_be_bytes([high, low]);
    Some(TimeDetail { offset_minutes, nanos: u32::from_be_bytes(nanos) })
}

/// A value in a checkpoint. Like a [`HiddenType`](super::HiddenType), it follows its row as a change at index 0.
///
/// An older release may replace the row and keep the change, so each value names the version that it belongs to.
#[derive(Debug, Serialize, Deserialize)]
pub enum Echoed {
    /// The [`TokenDetails::expiry_detail`] of a token.
    Expiry {
        /// The token's accessor.
        accessor: Uuid,
        /// Its expiration time.
        expires_ms: Option<u64>,
        /// The value.
        detail: TimeDetail,
    },
    /// The rules of autopilot with this modify index have [`model::AutopilotConfig::disable_upgrade_migration`].
    UpgradeMigrationDisabled(Index),
    /// The ACLs were bootstrapped, although no token is left. Format 2 has it here too, up to release 0.6.0.
    Bootstrapped,
}

impl Echoed {
    /// Returns the value that the name of a change holds, if any.
    pub fn from_change(name: &[u8]) -> Option<Self> {
        compact::from_slice(name.strip_prefix(&[PREFIX])?).ok()
    }
}

#[cfg(test)]
mod tests {
    use model::{AclReplicate, AclToken, AutopilotConfig, AutopilotSet, LogEntry, Token};

    use super::*;
    use crate::{Format, log};

    fn commands(expiry_detail: TimeDetail, is_disabled: bool, indexes: [Index; 2]) -> [Command; 4] {
        let details = TokenDetails { expires_ms: Some(5), expiry_detail, ..Default::default() };
        let create_index = indexes[0];
        let token = Token { details: details.clone(), create_index, ..Token::default() };
        let row = AclToken { details: Some(Box::new(details)), create_index, ..Default::default() };
        let changes = vec![AclChange::Put(AclObject::Token(Arc::new(row)))];
        let config = AutopilotConfig {
            disable_upgrade_migration: is_disabled,
            create_index: indexes[1],
            ..AutopilotConfig::default()
        };
        [
            Command::Acl(Box::new(AclOp::TokenCreate { token: token.clone(), ttl: None })),
            Command::Acl(Box::new(AclOp::TokenUpdate(token))),
            Command::AutopilotSet(Box::new(AutopilotSet { config, cas: None })),
            Command::AclReplicate(AclReplicate { compared_at: 1, changes }),
        ]
    }

    #[test]
    fn values_are_read_from_the_create_indexes() {
        let stored = commands(TimeDetail::default(), false, [0xffff_fdc6_000f_423f, Index::MAX]);
        let expected = commands(TimeDetail { offset_minutes: -570, nanos: 999_999 }, true, [0, 0]);
        for (stored, expected) in stored.into_iter().zip(expected) {
            let bytes = Format::One.encode(&LogEntry::new(1, stored)).unwrap();
            assert_eq!(log::decode(&bytes).unwrap().command, expected);
        }
    }
}
