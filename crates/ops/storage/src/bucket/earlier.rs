//! Finds the notes that releases up to 0.5.0 have put into a twin folder: they percent-encoded the path of `NAME.json`.

use std::collections::{BTreeMap, BTreeSet};

use object_store::path::Path;

use super::Bucket;
use crate::{Entry, Query, StoreError};

impl Bucket {
    /// Returns the other place where an object may be.
    pub(super) fn twin(&self, key: &str) -> Option<Path> {
        let twin = Path::from(format!("{}{key}", self.root));
        let may_exist = self.twins.lock().as_ref().is_none_or(|listed| listed.contains(key));
        (may_exist && key.ends_with(".json") && twin != self.path(key).ok()?).then_some(twin)
    }

    /// Lists the objects, with those that belong to them from the [twin folder](Self::twin).
    pub(super) async fn list_with_twins(&self, query: &Query) -> Result<Vec<Entry>, StoreError> {
        let mut found = self.list_below(&self.root, query).await?;
        let twin = format!("{}/", Path::from(self.root.as_str()));
        let has_none = self.twins.lock().as_ref().is_some_and(BTreeSet::is_empty);
        if query.folder.is_empty() && !self.root.is_empty() && twin != self.root && !has_none {
            let mut twins = match self.list_below(&twin, query).await {
                Err(StoreError::AccessDenied { .. }) => BTreeMap::new(),
                listed => listed?,
            };
            twins.retain(|key, _| {
                key.strip_suffix(".json").is_some_and(|it| found.contains_key(it))
            });
            *self.twins.lock() = Some(twins.keys().cloned().collect());
            twins.append(&mut found);
            found = twins;
        }
        Ok(found.into_values().take(query.limit).collect())
    }
}
