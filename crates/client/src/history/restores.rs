//! Restores that can be undone, and the report of large losses.

use serde::{Deserialize, Serialize};

use super::{Status, read_request, write_request};
use crate::{Client, Error, QueryOptions, WriteOptions};

/// The numbers of the objects of one kind that a restore has changed.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
#[non_exhaustive]
pub struct KindChanges {
    /// The [name of the kind](super::Kind::name).
    pub kind: String,
    /// The objects that exist only afterwards.
    pub added: u64,
    /// The objects whose contents differ.
    pub changed: u64,
    /// The objects that existed only before.
    pub removed: u64,
}

/// The part of the response to an undo that only that of a whole restore has.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
#[non_exhaustive]
pub struct RestoreUndone {
    /// The number of writes since the restore, which are discarded.
    pub later_writes: u64,
    /// What doesn't return, such as deleted tokens and purged versions.
    pub warnings: Vec<String>,
    /// Whether the undo can be undone.
    pub can_undo: bool,
    /// The number of keys that stay as they are, because living sessions hold them.
    pub held_keys: u64,
    /// The number of keys that are left out, because they were to be deleted with their sessions.
    pub ended_keys: u64,
}

/// A whole restore whose replaced state the servers keep.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
#[non_exhaustive]
pub struct KeptRestore {
    /// Its index, which [`Client::history_undo`] takes.
    pub index: u64,
    /// Its time, in RFC 3339.
    pub time: String,
    /// The estimated size of the kept state.
    pub bytes: u64,
    /// The number of clients' writes since, which an undo discards.
    pub later_writes: u64,
}

/// All that the servers say about their history.
#[derive(Debug, Clone)]
#[non_exhaustive]
pub struct Overview {
    /// The settings and the range.
    pub status: Status,
    /// The warning and its remedy, if size and not age ends the history.
    pub warning: Option<(String, String)>,
    /// The whole restores that can be undone, oldest first.
    pub restores: Vec<KeptRestore>,
}

impl Client {
    /// Like [`Client::history_status`], and also returns its warning and the restores that can be undone.
    ///
    /// # Errors
    /// As [`Client::history_changes`].
    pub async fn history_overview(&self, options: &QueryOptions) -> Result<Overview, Error> {
        let mut body = self.status_body(read_request("/v1/history/status", options)).await?;
        let warning = body.warning.take().zip(body.remedy.take());
        let restores = std::mem::take(&mut body.restores);
        Ok(Overview { status: body.into_status()?, warning, restores })
    }

    /// Ends the report of the large losses that restores have caused.
    ///
    /// # Errors
    /// As [`Client::history_changes`].
    pub async fn history_acknowledge(&self, options: &WriteOptions) -> Result<(), Error> {
        match self.send_ok(write_request("/v1/history/acknowledge", options)).await {
            Err(Error::Unexpected { code: 404, .. }) => Err(Error::NoHistory),
            response => self.json::<bool>(response?).await.map(drop),
        }
    }
}
