//! The flags that `consul agent -restore` and `consul setup restore` share.

use anyhow::{Result, ensure};
use backup::rebuild::Wish;
use snapshots::TokenRule;

use crate::backups::access::Access;
use crate::backups::point;
use crate::backups::source::IdentityFiles;
use crate::backups::storage::StorageFlags;
use crate::flags::flags;

flags! {
    /// Flags that choose what a cluster is rebuilt from.
    #[derive(Default)]
    pub(crate) struct RebuildFlags {
        /// Identity file to decrypt the backup with.
        identity: Vec<String> as "file",
        /// Restore this point of the store: an index, a time with its zone, an age such as 1d, or latest.
        at: Option<String> as "point",
        /// Restore this timeline of the store; the first characters of its id suffice.
        timeline: Option<String> as "id",
        /// With -at, make the tokens valid again that were deleted after the point.
        revive_deleted_tokens: bool,
        /// With -at, leave out all tokens that the newest state lacks, and fail if that can't be built.
        keep_deleted_tokens: bool,
        /// With -at, keep the stores and recipients that were added to the backup after the point.
        keep_later_settings: bool,
        /// Don't wait for a heartbeat of the lost cluster in its stores, and rebuild even if one comes.
        assume_lost: bool,
        /// Make a copy, which has its own authority, gossip key and secrets of tokens, none of the source's nodes, and no
        /// store.
        clone: bool,
        /// With -clone, leave out the keys with this prefix.
        skip_prefix: Vec<String> as "prefix",
    }
}

impl RebuildFlags {
    /// Fails if they contradict each other.
    pub(crate) fn check(&self) -> Result<()> {
        let has_point = self.at.is_some() || self.timeline.is_some();
        ensure!(has_point || !self.keep_later_settings, "-keep-later-settings needs -at");
        ensure!(has_point || !self.revive_deleted_tokens, "-revive-deleted-tokens needs -at");
        ensure!(
            !(self.revive_deleted_tokens && self.keep_deleted_tokens),
            "-revive-deleted-tokens excludes -keep-deleted-tokens"
        );
        ensure!(self.clone || self.skip_prefix.is_empty(), "-skip-prefix needs -clone");
        Ok(())
    }

    /// Returns whether any of them needs a backup.
    pub(crate) fn is_any_set(&self) -> bool {
        self.clone
            || !self.identity.is_empty()
            || self.at.is_some()
            || self.timeline.is_some()
            || self.revive_deleted_tokens
            || self.keep_deleted_tokens
    }

    /// Parses `-at` and `-timeline`.
    pub(crate) fn wish(&self) -> Result<Wish> {
        Ok(point::wish_of(self.at.as_deref(), self.timeline.clone())?.unwrap_or(point::LATEST))
    }

    pub(crate) fn token_rule(&self) -> TokenRule {
        TokenRule::of_flags(self.revive_deleted_tokens, self.keep_deleted_tokens)
    }

    /// Returns how this backup is read. Only the environment configures its storage.
    pub(crate) fn access(&self, backup: &str) -> Access {
        let identities =
            IdentityFiles { files: self.identity.clone(), is_input_taken: backup == "-" };
        Access { storage: StorageFlags::default(), identities, cluster: None }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::parse;

    fn read(line: &str) -> RebuildFlags {
        RebuildFlags::read(&parse(&format!("agent {line}")))
    }

    #[test]
    fn a_rebuild_chooses_its_state_like_a_restore() {
        let chosen = read("-identity=a -identity=b -timeline=0b");
        assert_eq!(chosen.access("s").identities.files, ["a", "b"]);
        assert_eq!(
            chosen.wish().unwrap(),
            Wish { timeline: Some("0b".to_owned()), ..point::LATEST }
        );
        for alone in ["-identity=a", "-clone", "-at=1", "-timeline=0b", "-keep-deleted-tokens"] {
            assert!(read(alone).is_any_set(), "{alone}");
        }
        assert!(!read("-restore=s").is_any_set());
        for (line, error) in [
            ("-skip-prefix=a", "-skip-prefix needs -clone"),
            ("-revive-deleted-tokens", "-revive-deleted-tokens needs -at"),
        ] {
            assert_eq!(read(line).check().unwrap_err().to_string(), error);
        }
    }
}
