//! The region and zone of a node or a service.

use std::borrow::Cow;

use serde::{Deserialize, Serialize};

use crate::{Node, Text, TextMap};

// A node's locality is stored under these reserved keys of its metadata.
const REGION_KEY: &str = "consul-locality-region";
const ZONE_KEY: &str = "consul-locality-zone";

/// Where a node or a service runs. It is stored and returned, and has no other effect.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Locality {
    /// The region, such as `us-west-1`.
    pub region: Text,
    /// The zone within the region, such as `us-west-1a`.
    pub zone: Text,
}

impl Locality {
    /// Returns whether neither part is set.
    pub fn is_empty(&self) -> bool {
        self.region.is_empty() && self.zone.is_empty()
    }

    /// Validates the locality of a service.
    ///
    /// # Errors
    /// If it has a zone and no region.
    pub fn validate(&self) -> Result<(), String> {
        if self.region.is_empty() && !self.zone.is_empty() {
            return Err("zone cannot be set without region".to_owned());
        }
        Ok(())
    }

    /// Adds it to the stored metadata of a node.
    pub fn add_to(self, meta: &mut TextMap) {
        let parts = [(REGION_KEY, self.region), (ZONE_KEY, self.zone)].into_iter();
        meta.extend(parts.filter(|(_, it)| !it.is_empty()).map(|(key, it)| (key.into(), it)));
    }
}

impl Node {
    /// Returns the locality.
    pub fn locality(&self) -> Locality {
        let part = |key: &str| self.meta.get(key.as_bytes()).cloned().unwrap_or_default();
        Locality { region: part(REGION_KEY), zone: part(ZONE_KEY) }
    }

    /// Returns the metadata as responses show it, without the locality.
    pub fn shown_meta(&self) -> Cow<'_, TextMap> {
        let mut meta = Cow::Borrowed(&self.meta);
        for key in [REGION_KEY, ZONE_KEY].map(str::as_bytes) {
            if meta.contains_key(key) {
                meta.to_mut().remove(key);
            }
        }
        meta
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_node_returns_locality_and_metadata_as_they_were_written() {
        let meta = TextMap::from([("rack".into(), "7".into())]);
        for (region, zone) in [("", ""), ("eu", ""), ("eu", "eu-a")] {
            let locality = Locality { region: region.into(), zone: zone.into() };
            let mut node = Node { meta: meta.clone(), ..Node::default() };
            locality.clone().add_to(&mut node.meta);
            assert_eq!((node.locality(), &*node.shown_meta()), (locality, &meta));
        }
    }
}
