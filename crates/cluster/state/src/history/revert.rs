//! Undo and revert: writes earlier versions of rows, all or none.
//!
//! Only log entries have an effect, so all servers complete or discard a revert with several parts at the same entry.

use model::history::{
    Gap, Image, Kind, Missing, MissingReason, Refusal, Revert, Reverted, RowWrite,
};
use model::{
    ANONYMOUS, AclPolicy, AclRole, AclToken, BindingRule, Error, Index, KvEntry, PreparedQuery,
    RESTORE_OPEN_MAX_MS, Uuid,
};

use crate::apply::Applier;
use crate::state::State;
use crate::tables::acl_accessor::accessor;
use crate::tables::acl_login::method_id;

/// A revert whose last part is not applied yet.
#[derive(Debug)]
pub(crate) struct OpenRevert {
    id: Uuid,
    term: u64,
    begun_ms: u64,
    parts: u32,
    rows: Vec<RowWrite>,
    keys: RevertedKeys,
}

/// The keys of a revert with several parts. There may be millions, and a key takes a tenth of the memory of a [`RowWrite`].
#[derive(Debug, Default)]
pub(crate) struct RevertedKeys {
    created: Vec<KvEntry>,
    /// Each after the modify index that it must replace.
    replaced: Vec<(Index, KvEntry)>,
    /// The versions to delete, which the state shares.
    deleted: Vec<KvEntry>,
}

impl RevertedKeys {
    /// Takes a row, or returns it if it has no short form.
    fn add(&mut self, row: RowWrite, state: &State) -> Option<RowWrite> {
        match (row.kind, row.expected, &row.image) {
            (Kind::Kv, expected, Some(Image::Kv(entry))) if entry.key() == row.name.as_bytes() => {
                match expected {
                    None => self.created.push(entry.clone()),
                    Some(index) => self.replaced.push((index, entry.clone())),
                }
            }
            (Kind::Kv, Some(index), None) => match state.kv.get(&row.name) {
                Some(live) if live.modify_index() == index => self.deleted.push(live.clone()),
                Some(_) | None => return Some(row),
            },
            _ => return Some(row),
        }
        None
    }

    /// Returns each key with the modify index that it must have; `None` if it must not exist.
    fn expectations(&self) -> impl Iterator<Item = (&[u8], Option<Index>)> {
        let created = self.created.iter().map(|entry| (entry.key(), None));
        let replaced = self.replaced.iter().map(|(index, entry)| (entry.key(), Some(*index)));
        let deleted = self.deleted.iter().map(|entry| (entry.key(), Some(entry.modify_index())));
        created.chain(replaced).chain(deleted)
    }
}

impl OpenRevert {
    /// Returns whether an entry with this term and time can continue it.
    pub(crate) fn is_current(&self, term: u64, now_ms: u64) -> bool {
        self.term == term && now_ms.saturating_sub(self.begun_ms) <= RESTORE_OPEN_MAX_MS
    }

    /// Adds a part. After the last one, it returns the whole revert, and its further keys.
    pub(crate) fn collect(
        open: &mut Option<Self>,
        state: &State,
        mut part: Revert,
    ) -> Result<Option<(Revert, RevertedKeys)>, Error> {
        let Revert { id, sequence, is_last, .. } = part;
        let mut whole = if sequence > 0 {
            let earlier = open.take_if(|it| it.id == id).filter(|it| it.parts == sequence);
            earlier.ok_or_else(|| {
                Error::Unavailable("the revert was interrupted; nothing was changed".to_owned())
            })?
        } else if is_last {
            return Ok(Some((part, RevertedKeys::default())));
        } else {
            let (term, begun_ms) = (state.term, state.clock_ms);
            Self { id, term, begun_ms, parts: 0, rows: Vec::new(), keys: RevertedKeys::default() }
        };
        for row in std::mem::take(&mut part.rows) {
            whole.rows.extend(whole.keys.add(row, state));
        }
        if is_last {
            return Ok(Some((Revert { rows: whole.rows, ..part }, whole.keys)));
        }
        *open = Some(Self { parts: sequence.saturating_add(1), ..whole });
        Ok(None)
    }
}

impl State {
    /// Checks that nothing has changed since the leader computed the rows.
    pub(crate) fn check_revert(&self, revert: &Revert, keys: &RevertedKeys) -> Result<(), Refusal> {
        let history = self.history.as_ref().ok_or(Refusal::Disabled)?;
        if history.timeline.id != revert.timeline {
            let range = Gap { from: history.since, to: history.timeline.first_index };
            let (reason, cursor) = (MissingReason::Timeline, history.end());
            return Err(Refusal::Missing(Missing { reason, range, cursor }));
        }
        let changed = revert.rows.iter().filter(|row| {
            let live = self.named_row(row.kind, &row.name);
            live.as_ref().map(Image::modify_index) != row.expected
                || (revert.spares_sessions && self.ends_session(live.as_ref(), row.image.as_ref()))
        });
        let changed_keys = keys
            .expectations()
            .filter(|(key, expected)| self.kv.get(key).map(KvEntry::modify_index) != *expected);
        let mut changed = (changed_keys.map(|(key, _)| (Kind::Kv, key.into())))
            .chain(changed.map(|row| (row.kind, row.name.clone())));
        let first = Vec::from_iter(changed.by_ref().take(Reverted::OBJECTS_MAX));
        let count = (first.len() + changed.count()) as u64;
        if count == 0 { Ok(()) } else { Err(Refusal::Changed(first, count)) }
    }

    /// Returns whether a session ends if the `wanted` version replaces the `live` one.
    fn ends_session(&self, live: Option<&Image>, wanted: Option<&Image>) -> bool {
        match (live, wanted) {
            (Some(Image::Node(node)), None) => {
                self.sessions.of_node(&node.name.to_lowercase()).next().is_some()
            }
            (_, Some(Image::Check(check))) if !check.is_critical() => false,
            (Some(Image::Check(check)), _) => {
                let (node, id) = (check.node.to_lowercase(), check.check_id.to_lowercase());
                self.sessions.of_check(&node, &id).next().is_some()
            }
            _ => false,
        }
    }
}

impl Applier<'_> {
    /// Writes the rows of a revert that [`State::check_revert`] has accepted. After an error the state is inconsistent,
    /// so it has to be a copy.
    pub(crate) fn revert(
        &mut self,
        rows: &[RowWrite],
        RevertedKeys { created, replaced, deleted }: RevertedKeys,
    ) -> Result<Reverted, Error> {
        let mut done = Reverted {
            index: self.index,
            created: created.len() as u64,
            changed: replaced.len() as u64,
            deleted: deleted.len() as u64,
            ..Reverted::default()
        };
        for entry in deleted {
            self.delete_key(&entry.key().into());
        }
        // Each is freed as soon as it has its copy with the new index.
        for entry in created.into_iter().chain(replaced.into_iter().map(|(_, entry)| entry)) {
            self.restore_key(&entry, false);
        }
        let (mut written, mut removed) = (Vec::new(), Vec::new());
        // Rows may have exchanged names, so deletions come first and names are checked last.
        for row in rows {
            match (&row.image, self.state.named_row(row.kind, &row.name)) {
                (None, None) => {}
                (None, Some(current)) => {
                    if row.kind.is_catalog() {
                        removed.push(current);
                    } else {
                        self.delete_reverted(&current)?;
                    }
                    done.deleted += 1;
                }
                (Some(_), None) => done.created += 1,
                (Some(_), Some(_)) => done.changed += 1,
            }
        }
        let images = || rows.iter().filter_map(|row| row.image.as_ref());
        let mut queries = Vec::new();
        for image in images() {
            match image {
                Image::Kv(entry) => self.restore_key(entry, false),
                Image::Policy(row) => drop(self.put_definition(&**row)),
                Image::Role(row) => drop(self.put_definition(&**row)),
                Image::AuthMethod(row) => drop(self.put_definition(&**row)),
                Image::BindingRule(row) => drop(self.put_definition(&**row)),
                Image::Token(row) => self.revert_token(row)?,
                Image::Query(row) => {
                    let before = self.state.queries.get(row.id);
                    let create_index = before.map_or(self.index, |it| it.create_index);
                    queries.push(PreparedQuery { create_index, ..PreparedQuery::clone(row) });
                }
                Image::Node(_) | Image::Service(..) | Image::Check(_) => written.push(image),
                other => return Err(cannot_undo(other.kind())),
            }
        }
        self.replace_queries(queries)?;
        self.revert_catalog(&written, &removed)?;
        let definitions = &self.state.acl_definitions;
        images().try_for_each(|image| match image {
            Image::Policy(row) => definitions.policies.check_name(row),
            Image::Role(row) => definitions.roles.check_name(row),
            _ => Ok(()),
        })?;
        Ok(done)
    }

    fn delete_reverted(&mut self, current: &Image) -> Result<(), Error> {
        match current {
            Image::Kv(entry) => self.delete_key(&entry.key().into()),
            Image::Policy(row) => self.remove_definition::<AclPolicy>(row.id),
            Image::Role(row) => self.remove_definition::<AclRole>(row.id),
            Image::AuthMethod(row) => {
                self.remove_definition::<model::AuthMethod>(method_id(&row.name))
            }
            Image::BindingRule(row) => self.remove_definition::<BindingRule>(row.id),
            Image::Token(row) => drop(self.delete_token(&row.id)?),
            Image::Query(row) => drop(self.remove_query(row.id)),
            other => return Err(cannot_undo(other.kind())),
        }
        Ok(())
    }

    fn revert_token(&mut self, token: &AclToken) -> Result<(), Error> {
        let (acls, own) = (&self.state.acls, accessor(token));
        let before = acls.get(&token.id);
        let is_secret_taken = before.is_some_and(|it| accessor(it) != own);
        let is_accessor_taken = acls.by_accessor(own).is_some_and(|it| it.id != token.id);
        if token.id != ANONYMOUS && (is_secret_taken || is_accessor_taken) {
            return Err(Error::Invalid(format!(
                "another token has the secret or the accessor of token {own}; nothing was changed"
            )));
        }
        let create_index = before.map_or(self.index, |it| it.create_index);
        self.put_token(AclToken { create_index, ..token.clone() });
        Ok(())
    }
}

fn cannot_undo(kind: Kind) -> Error {
    Error::Invalid(format!("changes of the kind {} can't be undone", kind.name()))
}
