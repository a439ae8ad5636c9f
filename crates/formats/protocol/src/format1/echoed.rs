//! Values that are only stored so that clients read them back, in places that releases before 0.4.0 ignore.
//!
//! Those releases accept the same requests and drop the values. As further fields, they would prevent a downgrade.

use std::sync::Arc;

use model::{
    AclChange, AclObject, AclOp, AutopilotConfig, Command, Index, Text, TimeDetail, TokenDetails,
    Uuid,
};
use serde::{Deserialize, Serialize};
use wire::compact::{self, EncodeError};

/// The first two bytes of a create index that holds a value. The store overwrites the create indexes of commands.
const MARK: u8 = 255;

/// The first byte of the name of a change that holds a value. No kind of change has this number.
const PREFIX: u8 = 254;

/// Moves the values of a command into its create indexes.
pub(crate) fn hide(command: &mut Command) {
    if let Command::AutopilotSet(set) = command {
        let AutopilotConfig { disable_upgrade_migration, create_index, .. } = &mut set.config;
        let is_set = std::mem::take(disable_upgrade_migration);
        *create_index = if is_set { Index::MAX } else { (*create_index).min(Index::MAX - 1) };
    }
    each_token(command, |details, create_index| {
        let detail = std::mem::take(&mut details.expiry_detail);
        if detail != TimeDetail::default() || unpack(*create_index).is_some() {
            *create_index = pack(detail);
        }
    });
}

/// Undoes [`hide`].
pub(crate) fn reveal(command: &mut Command) {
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

fn pack(detail: TimeDetail) -> Index {
    let mut bytes = [MARK; 8];
    bytes[2..4].copy_from_slice(&detail.offset_minutes.to_be_bytes());
    bytes[4..].copy_from_slice(&detail.nanos.to_be_bytes());
    Index::from_be_bytes(bytes)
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
    /// The rules of autopilot with this modify index have [`AutopilotConfig::disable_upgrade_migration`].
    UpgradeMigrationDisabled(Index),
    /// The ACLs were bootstrapped, although no token is left. Format 2 has it here too, since 0.4.0 refuses unknown records.
    Bootstrapped,
}

impl Echoed {
    /// Returns the name of the change that holds it.
    ///
    /// # Errors
    /// If a value can't be encoded.
    pub fn to_change(&self) -> Result<Text, EncodeError> {
        let mut name = vec![PREFIX];
        compact::append(&mut name, self).map(|()| name.into())
    }

    /// Returns the value that the name of a change holds, if any.
    pub fn from_change(name: &[u8]) -> Option<Self> {
        compact::from_slice(name.strip_prefix(&[PREFIX])?).ok()
    }
}

#[cfg(test)]
mod tests {
    use model::{AclReplicate, AclToken, AutopilotSet, LogEntry, Token};

    use super::*;
    use crate::{Call, FeatureLevel, Format, Hop, Request, WriteOptions, log};

    fn commands(expiry_detail: TimeDetail, disable_upgrade_migration: bool) -> [Command; 4] {
        let details = TokenDetails { expires_ms: Some(5), expiry_detail, ..Default::default() };
        let token = Token { details: details.clone(), ..Token::default() };
        let row = AclToken { details: Some(Box::new(details)), ..AclToken::default() };
        let changes = vec![AclChange::Put(AclObject::Token(Arc::new(row)))];
        let config = AutopilotConfig { disable_upgrade_migration, ..AutopilotConfig::default() };
        [
            Command::Acl(Box::new(AclOp::TokenCreate { token: token.clone(), ttl: None })),
            Command::Acl(Box::new(AclOp::TokenUpdate(token))),
            Command::AutopilotSet(Box::new(AutopilotSet { config, cas: None })),
            Command::AclReplicate(AclReplicate { compared_at: 1, changes }),
        ]
    }

    #[test]
    fn values_survive_format_1_without_a_further_field() {
        let detail = TimeDetail { offset_minutes: -570, nanos: 999_999 };
        let plain = commands(TimeDetail::default(), false);
        for (command, plain) in commands(detail, true).into_iter().zip(plain) {
            let entry = LogEntry::new(1, command.clone());
            let bytes = log::encode(entry.clone()).unwrap();
            assert_eq!(log::decode(&bytes).unwrap(), entry);
            // Only the create index grows, from one byte to nine.
            let plain = log::encode(LogEntry::new(1, plain)).unwrap();
            assert_eq!(bytes.len(), plain.len() + 8, "{command:?}");

            if !matches!(command, Command::AclReplicate(_)) {
                let call = Call::new(Hop::First, Request::Write(command, WriteOptions::default()));
                let sent = call.encode(FeatureLevel::Four).unwrap();
                assert_eq!(Call::decode(&sent, Format::One).unwrap().0, call);
            }
        }
    }
}
