//! The tokens and the authority in a snapshot: what a restore would make valid, and a copy of the state without some of it.

use std::collections::BTreeSet;
use std::io::{Read, Write};

use model::{ANONYMOUS, AclToken, Text, TokenId, Uuid};
use wire::msgpack::RecordReader;

use super::{RecordKind, StateError, acl, kv, trust};
use crate::tables::acl_accessor::accessor;
use crate::tables::trust::TrustTable;
use crate::view::View;

/// The most tokens that a report names.
const LISTED_MAX: usize = 1000;

/// The most characters of a description that it shows.
const DESCRIPTION_MAX: usize = 100;

/// The tokens and the rows of the authority that a restore loads.
#[derive(Debug, Default)]
pub struct Credentials {
    /// The tokens.
    pub tokens: Vec<AclToken>,
    /// The rows of the authority.
    pub trust: TrustTable,
}

impl Credentials {
    /// Returns those of a state.
    pub fn of(view: &View) -> Self {
        Self {
            tokens: view.tokens().map(|it| AclToken::clone(it)).collect(),
            trust: view.trust().clone(),
        }
    }

    /// Takes a record as [`verify_each`](super::verify_each) passes it.
    pub fn note(&mut self, kind: u8, object: &[u8]) {
        self.tokens.extend(token(kind, object));
        if kind == RecordKind::Trust.byte()
            && let Ok(row) = trust::decode(object)
        {
            self.trust.insert(row.into());
        }
    }
}

fn token(kind: u8, object: &[u8]) -> Option<AclToken> {
    if kind == RecordKind::Acl.byte() {
        acl::decode_legacy_token(object).ok()
    } else if kind == RecordKind::AclToken.byte() {
        acl::decode_token(object).ok()
    } else {
        None
    }
}

/// The tokens of a snapshot that a later state doesn't have, so that a restore would revive them.
#[derive(Debug, Clone, Default)]
pub struct AbsentTokens(Vec<(Uuid, Text, TokenId)>);

impl View {
    /// Returns those of the tokens that this state lacks, and that have not expired at `now_ms`.
    pub fn absent_tokens(
        &self,
        tokens: &mut dyn Iterator<Item = &AclToken>,
        now_ms: u64,
    ) -> AbsentTokens {
        let absent = tokens
            .filter(|it| it.id != ANONYMOUS && self.token(&it.id).is_none())
            .filter(|it| it.expires_ms().is_none_or(|at_ms| at_ms > now_ms));
        let mut absent = Vec::from_iter(
            absent.map(|it| (accessor(it), it.name.clone(), TokenId(it.id.clone()))),
        );
        absent.sort_by_key(|(accessor, ..)| *accessor);
        AbsentTokens(absent)
    }
}

impl AbsentTokens {
    /// Returns their secrets.
    pub fn secrets(&self) -> BTreeSet<TokenId> {
        self.0.iter().map(|(.., secret)| secret.clone()).collect()
    }

    /// Returns the warnings of a restore that revives them, or that keeps them deleted. None has a secret.
    pub fn warnings(&self, are_kept_deleted: bool) -> Vec<String> {
        let count = self.0.len();
        if count == 0 {
            return Vec::new();
        }
        let (summary, fate) = if are_kept_deleted {
            (
                format!("{count} token(s) that the cluster no longer had are left out"),
                "stays deleted",
            )
        } else {
            let summary = format!(
                "the restore revives {count} token(s) that the cluster no longer had, or never had. Delete those that have \
                 leaked with 'consul acl token delete -accessor-id=ID'; -keep-deleted-tokens would have left them out"
            );
            (summary, "is valid again")
        };
        let listed = self.0.iter().take(LISTED_MAX).map(|(accessor, description, _)| {
            let shown: String = description.to_str_lossy().chars().take(DESCRIPTION_MAX).collect();
            format!("token {accessor} {shown:?} {fate}")
        });
        let rest = (count > LISTED_MAX).then(|| format!("and {} more tokens", count - LISTED_MAX));
        [summary].into_iter().chain(listed).chain(rest).collect()
    }
}

/// The ways in which a restore departs from its snapshot. They are made before it is replicated, so what is left out
/// reaches no log, and servers of every release load the same records.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Revision {
    /// The secrets of the tokens to leave out.
    pub omitted_tokens: BTreeSet<TokenId>,
    /// Whether the rows of the authority are left out.
    pub omits_authority: bool,
    /// The prefix of the keys to leave out.
    pub omitted_keys: Option<Text>,
    /// A token to add.
    pub added_token: Option<AclToken>,
}

impl Revision {
    /// Copies a state that has been verified, with these changes.
    ///
    /// # Errors
    /// If it can't be read or written.
    pub fn copy(&self, state: &mut dyn Read, out: &mut dyn Write) -> Result<(), StateError> {
        let mut reader = RecordReader::open(state)?;
        out.write_all(reader.header())?;
        while let Some(record) = reader.next_record()? {
            if !self.omits(record.kind, record.bytes) {
                out.write_all(&[record.kind])?;
                out.write_all(record.bytes)?;
            }
        }
        let mut added = Vec::new();
        if let Some(token) = &self.added_token {
            acl::encode_token(&mut added, token);
        }
        out.write_all(&added)?;
        Ok(out.flush()?)
    }

    /// Returns a state with these changes.
    pub fn apply(&self, view: &View) -> View {
        let mut state = view.state().clone();
        for secret in &self.omitted_tokens {
            state.acls.remove(&secret.0);
        }
        if self.omits_authority {
            state.trust = TrustTable::default();
        }
        if let Some(prefix) = &self.omitted_keys {
            state.kv.remove_prefix(prefix, |_| {});
        }
        if let Some(token) = &self.added_token {
            state.acls.insert(token.clone());
        }
        View::new(0, state)
    }

    fn omits(&self, kind: u8, object: &[u8]) -> bool {
        if kind == RecordKind::Trust.byte() {
            return self.omits_authority;
        }
        if let Some(prefix) = self.omitted_keys.as_ref().filter(|_| kind == RecordKind::Kvs.byte())
        {
            return kv::decode(object).is_ok_and(|entry| entry.key.starts_with(prefix));
        }
        token(kind, object).is_some_and(|it| self.omitted_tokens.contains(&TokenId(it.id)))
    }
}
