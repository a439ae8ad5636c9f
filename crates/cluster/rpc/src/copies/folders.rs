//! Follows the folders of `offline.key_prefixes`.
//!
//! The servers give keys only to a token that may read them, and a node's own token usually may not. So the agent follows a
//! folder with a token that has read in it, or with one of its own. One that may read all of the folder is enough.

use std::collections::BTreeMap;
use std::time::Duration;

use model::{Access, KvList, Resource, Text};
use tokio::time::Instant;

use super::contact::is_outage;
use super::subject::{Key, Subject};
use super::{Copies, Rights};
use crate::subscriptions::Following;
use crate::{Consistency, ReadOptions, TokenHash};

/// The most tokens with which one folder is followed, if each of them may read only a part.
const PARTS_MAX: usize = 64;

/// How long a folder isn't followed with a token after that has failed.
const FAILURE_PAUSE: Duration = Duration::from_secs(60);

/// A folder that would not be served in an outage, or not with its present keys.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct FolderProblem {
    /// The folder.
    pub prefix: Text,
    /// Why.
    pub cause: FolderCause,
}

/// Why a folder is not followed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum FolderCause {
    /// The agent keeps no copies.
    Off,
    /// The agent has no token that may read in it.
    NoToken,
    /// The folders together would exceed so many bytes.
    TooLarge(usize),
    /// The servers keep no subscription for it.
    Declined,
    /// They refuse the listing, with this error.
    Refused(String),
}

/// The folders and tokens that have failed, with the time of the next attempt.
pub(super) type Failures = BTreeMap<(Text, TokenHash), (Instant, FolderCause)>;

impl Copies {
    /// Returns what is wrong with the folders.
    pub fn folder_problems(&self) -> Vec<FolderProblem> {
        self.0.folder_problems.lock().clone()
    }

    /// Keeps a subscription for each folder. It has to be called every few seconds.
    pub(super) fn follow_folders(&self, failures: &mut Failures) {
        failures.retain(|_, (retry_at, _)| Instant::now() < *retry_at);
        let mut problems = Vec::new();
        for prefix in &self.settings().key_prefixes {
            let cause = self.follow_folder(prefix, failures).err();
            problems.extend(cause.map(|cause| FolderProblem { prefix: prefix.clone(), cause }));
        }
        *self.0.folder_problems.lock() = problems;
    }

    fn follow_folder(&self, prefix: &Text, failures: &mut Failures) -> Result<(), FolderCause> {
        if self.settings().is_off {
            return Err(FolderCause::Off);
        }
        let (whole, parts): (Vec<_>, Vec<_>) =
            self.readers_of(prefix).into_iter().partition(|(.., rights)| sees_all(rights, prefix));
        let mut cause = FolderCause::NoToken;
        for (hash, token, _) in &whole {
            match self.follow_with(prefix, (*hash, token), failures) {
                Ok(()) => return Ok(()),
                Err(failure) => cause = failure,
            }
            if matches!(cause, FolderCause::TooLarge(_) | FolderCause::Declined) {
                // Neither an earlier copy nor a part may stand in for it.
                let folder = Subject::Folder(prefix.clone());
                self.0.table.lock().remove_all(|key, _| key.subject == folder);
                return Err(cause);
            }
        }
        // The tokens of the parts don't keep an earlier copy of the whole folder current.
        let subject = Subject::Folder(prefix.clone());
        let of_whole = Key { reader: None, datacenter: Text::default(), subject };
        let is_aging = self.0.table.lock().get(&of_whole).is_some();
        let mut result = if parts.is_empty() || is_aging { Err(cause) } else { Ok(()) };
        for (hash, token, _) in parts.iter().take(PARTS_MAX) {
            if let Err(failure) = self.follow_with(prefix, (*hash, token), failures) {
                let folder = Subject::Folder(prefix.clone());
                self.0
                    .table
                    .lock()
                    .remove_all(|key, _| key.subject == folder && key.reader == Some(*hash));
                result = Err(failure);
            }
        }
        result
    }

    /// Returns the tokens that may read something in a folder, in an order that stays.
    fn readers_of(&self, prefix: &Text) -> Vec<(TokenHash, Text, Rights)> {
        let mut readers = Vec::new();
        for (token, reader) in &self.0.table.lock().readers {
            if reader.folders.contains(prefix) {
                readers.push((reader.hash, token.clone()));
            }
        }
        readers.sort_unstable();
        let with_rights = readers.into_iter().filter_map(|(hash, token)| {
            let rights = self.0.host.rights(&token)?;
            let reads_some = rights.permissions.allows_some(Resource::Key, prefix, Access::Read);
            reads_some.then_some((hash, token, rights))
        });
        with_rights.collect()
    }

    fn follow_with(
        &self,
        prefix: &Text,
        (hash, token): (TokenHash, &Text),
        failures: &mut Failures,
    ) -> Result<(), FolderCause> {
        if let Some((_, cause)) = failures.get(&(prefix.clone(), hash)) {
            return Err(cause.clone());
        }
        let (token, consistency) = (token.clone(), Consistency::Stale);
        let options = ReadOptions { token, consistency, ..ReadOptions::default() };
        let query = KvList { prefix: prefix.clone() }.into();
        let cause = match self.0.cluster.subscriptions.follow(&query, &options) {
            Following::Pending => return Ok(()),
            Following::Failed(error) if is_outage(&error) => return Ok(()),
            Following::Failed(error) => FolderCause::Refused(error.kind().to_string()),
            Following::Declined => FolderCause::Declined,
            Following::List(followed) => {
                let (time, is_live) = (self.confirmed_at(&followed), followed.lost_since.is_none());
                let key = self.record_followed_at(&followed, time, is_live);
                let table = self.0.table.lock();
                let has_copy = key.is_some_and(|key| table.get(&key).is_some());
                if has_copy || !is_live {
                    return Ok(());
                }
                return Err(FolderCause::TooLarge(table.folder_bytes_max()));
            }
        };
        failures.insert((prefix.clone(), hash), (Instant::now() + FAILURE_PAUSE, cause.clone()));
        Err(cause)
    }
}

fn sees_all(Rights { permissions, needs_list, .. }: &Rights, prefix: &Text) -> bool {
    permissions.allows_prefix(Resource::Key, prefix, Access::Read)
        && (!needs_list || permissions.allows(Resource::Key, prefix, Access::List))
        // Such a token gets no subscription.
        && permissions.as_partly_enforced().is_none()
}
