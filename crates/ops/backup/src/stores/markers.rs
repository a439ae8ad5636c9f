//! Markers: small objects at the top level of a store, whose keys say why some points can't be restored.
//!
//! The key has the whole fact, so the listing of the snapshots shows it, and no marker is ever read, replaced or removed.
//! Release 0.7.0 ignores these keys.

use std::fmt;

use bytes::Bytes;
use storage::StoreError;

use super::Store;
use crate::Name;
use crate::history::PointRange;

/// A fact that a store records in the key of an object.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Marker {
    /// The stored changes lack a version that these points need, since it was purged before their upload.
    Purged(PointRange),
    /// These points are lost, and an operator has given them up.
    ReleasedPoints(PointRange),
    /// This snapshot is lost, and an operator has given it up.
    ReleasedSnapshot(Name),
}

impl fmt::Display for Marker {
    /// Writes its key.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (kind, PointRange { timeline, from, to }) = match self {
            Self::Purged(range) => ("purged", range),
            Self::ReleasedPoints(range) => ("released", range),
            Self::ReleasedSnapshot(name) => return write!(f, "released_{name}.txt"),
        };
        write!(f, "{kind}_{timeline}_{from:020}-{to:020}.txt")
    }
}

fn parse_range(text: &str) -> Option<PointRange> {
    let (timeline, indexes) = text.split_once('_')?;
    let (from, to) = indexes.split_once('-')?;
    let timeline = timeline.parse().ok()?;
    Some(PointRange { timeline, from: from.parse().ok()?, to: to.parse().ok()? })
}

impl Marker {
    /// Parses the key of an object; `None` unless it is that of a marker.
    pub(super) fn parse(key: &str) -> Option<Self> {
        let (kind, subject) = key.strip_suffix(".txt")?.split_once('_')?;
        let marker = match (kind, parse_range(subject)) {
            ("purged", Some(range)) => Self::Purged(range),
            ("released", Some(range)) => Self::ReleasedPoints(range),
            ("released", None) => Self::ReleasedSnapshot(subject.parse().ok()?),
            _ => return None,
        };
        (marker.to_string() == key).then_some(marker)
    }
}

impl Store {
    /// Stores a marker. It is no error if the store has it already.
    ///
    /// # Errors
    /// If the store fails.
    pub async fn write_marker(&self, marker: Marker) -> Result<(), StoreError> {
        self.prepare_write().await?;
        let text = match marker {
            Marker::Purged(range) => format!("A purge has taken {range}.\n"),
            Marker::ReleasedPoints(range) => format!("An operator has given up {range}.\n"),
            Marker::ReleasedSnapshot(name) => format!("An operator has given up {name}.\n"),
        };
        let written = self.storage.put(marker.to_string(), Bytes::from(text)).await;
        // An immutable bucket refuses the second attempt.
        if written.is_err() && self.storage.get(marker.to_string()).await.is_ok() {
            return Ok(());
        }
        written
    }
}

#[cfg(test)]
mod tests {
    use uuid::Uuid;

    use super::*;

    #[test]
    fn one_marker_has_one_key() {
        let range = PointRange { timeline: Uuid::from_u128(0xab), from: 7, to: 12 };
        let points =
            "00000000-0000-0000-0000-0000000000ab_00000000000000000007-00000000000000000012";
        for (marker, key) in [
            (Marker::Purged(range), format!("purged_{points}.txt")),
            (Marker::ReleasedPoints(range), format!("released_{points}.txt")),
            (
                Marker::ReleasedSnapshot(Name { id: 12, encrypted: true }),
                "released_consul-12.snap.age.txt".to_owned(),
            ),
        ] {
            assert_eq!(marker.to_string(), key);
            assert_eq!(Marker::parse(&key), Some(marker));
            assert_eq!(Marker::parse(&key.replace("12.", "012.")), None, "{key}");
        }
    }
}
