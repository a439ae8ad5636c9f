//! The tags that this member is to show. Handles change them at once, and the member's task gossips them later.

use std::collections::BTreeMap;

use crate::config::TagsError;
use crate::serf::tags::check;

type Tags = BTreeMap<String, String>;
type Pins = BTreeMap<&'static str, Option<String>>;

#[derive(Debug, Default)]
pub(crate) struct LocalTags {
    ordinary: Tags,
    /// Tags that override the ordinary ones. `None` hides a tag.
    pinned: Pins,
    /// The pinned tags that were last gossiped.
    published: Pins,
}

impl LocalTags {
    /// Replaces the ordinary tags.
    pub(crate) fn replace(&mut self, tags: Tags, label: &str) -> Result<(), TagsError> {
        check(&tags, label)?;
        self.ordinary = tags;
        Ok(())
    }

    /// Sets or removes ordinary tags, and returns whether that changed any. They can't take the room of published pins.
    pub(crate) fn update(
        &mut self,
        changes: &[(&str, Option<String>)],
        label: &str,
    ) -> Result<bool, TagsError> {
        if changes.iter().all(|(name, value)| self.ordinary.get(*name) == value.as_ref()) {
            return Ok(false);
        }
        let tags = changed(&self.ordinary, changes.iter().cloned());
        check(&changed(&tags, self.published.clone()), label)?;
        self.replace(tags, label)?;
        Ok(true)
    }

    pub(crate) fn pin(&mut self, name: &'static str, value: Option<&str>) {
        self.pinned.insert(name, value.map(str::to_owned));
    }

    /// Returns the tags to gossip. The pinned ones are left out while they don't fit.
    pub(crate) fn publish(&mut self, label: &str) -> Tags {
        self.published.clone_from(&self.pinned);
        let mut tags = changed(&self.ordinary, self.pinned.clone());
        if check(&tags, label).is_err() {
            self.published.clear();
            tags.retain(|name, _| !self.pinned.contains_key(&**name));
        }
        tags
    }
}

fn changed<'a>(tags: &Tags, changes: impl IntoIterator<Item = (&'a str, Option<String>)>) -> Tags {
    let mut tags = tags.clone();
    for (name, value) in changes {
        match value {
            Some(value) => tags.insert(name.to_owned(), value),
            None => tags.remove(name),
        };
    }
    tags
}
