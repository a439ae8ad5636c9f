//! Partial restores: merges a part of a snapshot into the current state in a single log entry. The same rules apply as if
//! each row were written or deleted by its own command.
//!
//! Rows are restored before those that depend on them: first the catalog, then sessions, then keys with their locks, then
//! queries. Unchanged rows are not written, so that their watchers are not woken.

use model::{Error, RestoreMode, RestorePart, Section};

use crate::apply::{Applier, Effect};
use crate::state::State;

impl Applier<'_> {
    /// Merges the loaded part into the state. After an error the state is inconsistent, so it has to be a copy.
    pub(crate) fn restore_part(
        &mut self,
        mut loaded: State,
        part: &RestorePart,
    ) -> Result<(), Error> {
        let mode = part.mode();
        for section in Section::ALL {
            if !part.includes(section) {
                continue;
            }
            match section {
                Section::Catalog => {
                    self.restore_catalog(&loaded.catalog, mode);
                    self.restore_coordinates(&loaded.coordinates, mode);
                }
                Section::Sessions => self.restore_sessions(&loaded.sessions, mode)?,
                Section::Acl => {
                    self.restore_definitions(&loaded.acl_definitions.policies, mode)?;
                    self.restore_definitions(&loaded.acl_definitions.roles, mode)?;
                    self.restore_definitions(&loaded.acl_definitions.auth_methods, mode)?;
                    self.restore_definitions(&loaded.acl_definitions.binding_rules, mode)?;
                    let tokens = self.state.trust.keep_tokens(&self.state.acls, &loaded.acls);
                    self.restore_tokens(&tokens, mode)?;
                }
                Section::Kv => self.restore_keys(&mut loaded.kv, part),
                Section::Queries => self.restore_queries(&loaded.queries, mode)?,
            }
        }
        // The leader manages members, session timers and its own tokens, so it has to check them again.
        let is_its_duty = [Section::Catalog, Section::Sessions, Section::Acl];
        if is_its_duty.into_iter().any(|section| part.includes(section)) {
            self.push_effect(Effect::StateReplaced);
        }
        Ok(())
    }
}

/// Returns whether rows that the snapshot doesn't contain are deleted.
pub(crate) fn deletes_missing(mode: RestoreMode) -> bool {
    match mode {
        RestoreMode::Replace => true,
        RestoreMode::Merge => false,
    }
}
