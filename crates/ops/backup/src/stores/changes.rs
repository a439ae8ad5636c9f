//! The folder `changes/`, which has a folder of change objects for each timeline.

use std::time::SystemTime;

use storage::{Content, Entry, KeyKind, Query, StoreError, Upload};
use uuid::Uuid;

use super::Store;
use crate::history::{ChangeName, PAGE};

/// The most change objects that are held in memory.
const CHANGES_MAX: usize = 10_000_000;

/// The most change objects that one call lists.
const LISTING_STEP: usize = 200_000;

/// A change object in a store.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct StoredChanges {
    /// The object's name.
    pub name: ChangeName,
    /// The size in bytes.
    pub size: u64,
    /// When it was stored.
    pub modified_at: SystemTime,
}

/// Returns whether a key is that of a change object, or of a timeline's folder, which a directory then enters.
fn is_changes_key(key: &str) -> bool {
    let Some(folder) = key.strip_suffix('/') else {
        return key.parse::<ChangeName>().is_ok();
    };
    folder.split_once('/').is_some_and(|(_, timeline)| Uuid::try_parse(timeline).is_ok())
}

impl Store {
    /// Returns how many change objects a long listing asks for at a time. A directory reads a whole folder for each call.
    pub fn page_size(&self) -> usize {
        if self.directory.is_some() { LISTING_STEP } else { PAGE }
    }

    /// Lists the first `limit` change objects whose names sort behind `after`; fewer only at the end.
    ///
    /// # Errors
    /// If the store fails, or has a link under the name of a change object.
    pub async fn list_changes_after(
        &self,
        after: Option<ChangeName>,
        limit: usize,
    ) -> Result<Vec<StoredChanges>, StoreError> {
        let query = Query {
            subject: "the changes",
            folder: "changes/",
            after: after.map(|name| name.to_string()).unwrap_or_default(),
            limit,
            select: is_changes_key,
        };
        let mut objects = Vec::new();
        for Entry { key, size, modified_at, is_regular, .. } in self.list_objects(query).await? {
            // Without this object, the latest point would be an earlier one.
            if !is_regular {
                return Err(StoreError::failed(
                    format_args!("cannot list the changes ({})", self.describe()),
                    format_args!(
                        "{key} is a link, or no file; put the file itself there, as 'cp -L' does, or remove it"
                    ),
                ));
            }
            // The entry has counted towards the limit, so dropping it would make this page look like the last.
            let name = key.parse().map_err(|error| {
                let what = format_args!("cannot list the changes ({})", self.describe());
                StoreError::failed(what, format_args!("{key} is {error}"))
            })?;
            objects.push(StoredChanges { name, size, modified_at });
        }
        Ok(objects)
    }

    /// Lists the change objects of all timelines, by name.
    ///
    /// # Errors
    /// As [`Self::list_changes_after`], and if there are more than are held in memory.
    pub async fn list_changes(&self) -> Result<Vec<StoredChanges>, StoreError> {
        let mut objects: Vec<StoredChanges> = Vec::new();
        loop {
            let after = objects.last().map(|object| object.name);
            let page = self.list_changes_after(after, LISTING_STEP).await?;
            objects.extend(&page);
            self.check_changes_count(objects.len())?;
            if page.len() < LISTING_STEP {
                return Ok(objects);
            }
        }
    }

    /// Returns an error for more change objects than are held in memory.
    pub(crate) fn check_changes_count(&self, count: usize) -> Result<(), StoreError> {
        if count <= CHANGES_MAX {
            return Ok(());
        }
        Err(StoreError::failed(
            format_args!("cannot list all changes ({})", self.describe()),
            format_args!("there are more than {CHANGES_MAX} objects; let the old ones expire"),
        ))
    }

    /// Starts to upload a change object. It replaces one with the same name, whose marks say that it has the same records.
    ///
    /// # Errors
    /// If the store fails, or its snapshots have a static name.
    pub async fn begin_changes(&self, name: ChangeName) -> Result<Box<dyn Upload>, StoreError> {
        if self.has_static_name() {
            return Err(StoreError::failed(
                format_args!("cannot write changes ({})", self.describe()),
                "a snapshot with a static name is no base for changes",
            ));
        }
        self.prepare_write().await?;
        self.storage.begin(name.to_string(), KeyKind::Repeatable).await
    }

    /// Reads a change object.
    ///
    /// # Errors
    /// If the store fails, or doesn't have it.
    pub async fn get_changes(&self, name: ChangeName) -> Result<Content, StoreError> {
        self.storage.get(name.to_string()).await
    }

    /// Removes a change object. It is no error if it doesn't exist.
    ///
    /// # Errors
    /// If the store fails, or refuses.
    pub async fn remove_changes(&self, name: ChangeName) -> Result<(), StoreError> {
        self.storage.delete(name.to_string()).await
    }
}
