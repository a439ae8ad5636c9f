//! What the dry run of an undo shows, and the fingerprint by which the undo knows that this still holds.
//!
//! A dry run lists only its first objects. The fingerprint covers all, so no write is discarded that came after it.

use model::history::{Action, Kind, Reverted};
use model::{ChangedNames, Error, Index, Text};

use crate::digest::hash_row;

/// Collects the objects that an undo or a revert would write.
#[derive(Debug, Default)]
pub struct UndoPreview {
    objects: Vec<(Action, Kind, Text)>,
    returning_tokens: ChangedNames,
    fingerprint: u64,
}

impl UndoPreview {
    /// Lists an object, if the list has room.
    pub fn list(&mut self, action: Action, kind: Kind, name: &Text) {
        if self.objects.len() < Reverted::OBJECTS_MAX {
            self.objects.push((action, kind, name.clone()));
        }
        if (action, kind) == (Action::Create, Kind::Token) {
            self.returning_tokens.count += 1;
            if self.returning_tokens.names.len() < Reverted::OBJECTS_MAX {
                self.returning_tokens.names.push(name.to_string());
            }
        }
    }

    /// Adds an object to the fingerprint, with the modify indexes of the versions that decide about it.
    pub fn cover(&mut self, kind: Kind, name: &Text, versions: &[Option<Index>]) {
        self.fingerprint = self.fingerprint.wrapping_add(hash_row(&(kind, name, versions)));
    }

    /// Returns the response to the dry run, given its numbers.
    pub fn complete(self, counted: Reverted) -> Reverted {
        let Self { objects, returning_tokens, fingerprint } = self;
        Reverted { objects, returning_tokens, fingerprint: Some(fingerprint), ..counted }
    }

    /// Fails if the client has seen a fingerprint, and a dry run now has another.
    ///
    /// # Errors
    /// [`Error::Conflict`].
    pub fn confirm(present: &Reverted, seen: Option<u64>) -> Result<(), Error> {
        if seen.is_none() || seen == present.fingerprint {
            return Ok(());
        }
        Err(Error::Conflict(
            "the preview is out of date, because objects were written since; nothing was changed"
                .to_owned(),
        ))
    }
}
