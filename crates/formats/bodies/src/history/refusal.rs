//! The responses to requests that history can't serve. Their field `Reason` tells them apart.

use model::Text;
use model::history::{Gap, Kind, Missing, MissingReason, Refusal};
use serde::{Deserialize, Serialize};

use crate::values::text;

/// The body of a [`Refusal`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[serde(untagged)]
pub enum RefusalBody {
    /// It has the status 410.
    Missing(HistoryMissing),
    /// It has the status 404.
    NoRecord(HistoryNoRecord),
    /// It has the status 409.
    Conflict(HistoryConflict),
}

impl From<&Refusal> for RefusalBody {
    fn from(refusal: &Refusal) -> Self {
        match refusal {
            Refusal::Missing(missing) => Self::Missing(missing.into()),
            Refusal::NoRecord(index) => Self::NoRecord(HistoryNoRecord::new(*index)),
            Refusal::Disabled => Self::Conflict(HistoryConflict::disabled()),
            Refusal::AmbiguousTime(one, other) => {
                Self::Conflict(HistoryConflict::ambiguous(*one, *other))
            }
            Refusal::Changed(objects, count) => {
                Self::Conflict(HistoryConflict::changed(objects, *count))
            }
            Refusal::RevivesTokens(accessors) => {
                Self::Conflict(HistoryConflict::revives_tokens(accessors))
            }
        }
    }
}

impl RefusalBody {
    /// Decodes the body of a 404, 409 or 410; `None` if it is no refusal that this release knows.
    pub fn parse(json: &[u8]) -> Option<Refusal> {
        let conflict: HistoryConflict = serde_json::from_slice(json).ok()?;
        let names = conflict.objects.iter().map(|object| Text::from(object.name.as_str()));
        Some(match conflict.reason.as_str() {
            "disabled" => Refusal::Disabled,
            "ambiguous" => {
                Refusal::AmbiguousTime(*conflict.candidates.first()?, *conflict.candidates.get(1)?)
            }
            "changed" => {
                let kinds = conflict.objects.iter().map(|object| Kind::from_name(&object.kind));
                let objects = kinds.zip(names).filter_map(|(kind, name)| Some((kind?, name)));
                Refusal::Changed(objects.collect(), conflict.count)
            }
            "revives-token" => Refusal::RevivesTokens(names.collect()),
            "no-record" => {
                let no_record: HistoryNoRecord = serde_json::from_slice(json).ok()?;
                Refusal::NoRecord(no_record.index)
            }
            _ => {
                let missing: HistoryMissing = serde_json::from_slice(json).ok()?;
                Refusal::Missing(missing.parse()?)
            }
        })
    }
}

/// History lacks the records of a range.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "PascalCase", default)]
#[non_exhaustive]
pub struct HistoryMissing {
    /// The [name of the reason](MissingReason::name).
    #[cfg_attr(feature = "schema", schemars(extend("enum" = MissingReason::ALL.map(MissingReason::name))))]
    pub reason: String,
    /// The first index of the range.
    pub from: u64,
    /// Its last index.
    pub to: u64,
    /// Where a list can continue.
    pub cursor: String,
}

impl From<&Missing> for HistoryMissing {
    fn from(Missing { reason, range, cursor }: &Missing) -> Self {
        Self {
            reason: reason.name().to_owned(),
            from: range.from,
            to: range.to,
            cursor: cursor.to_string(),
        }
    }
}

impl HistoryMissing {
    fn parse(&self) -> Option<Missing> {
        Some(Missing {
            reason: MissingReason::ALL.into_iter().find(|reason| reason.name() == self.reason)?,
            range: Gap { from: self.from, to: self.to },
            cursor: self.cursor.parse().ok()?,
        })
    }
}

/// No record has an index.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "PascalCase", default)]
#[non_exhaustive]
pub struct HistoryNoRecord {
    /// `no-record`.
    #[cfg_attr(feature = "schema", schemars(extend("enum" = ["no-record"])))]
    pub reason: String,
    /// The same as a sentence.
    pub message: String,
    /// The index.
    pub index: u64,
}

impl HistoryNoRecord {
    fn new(index: u64) -> Self {
        let message = format!("History has no record with index {index}.");
        Self { reason: "no-record".to_owned(), message, index }
    }
}

/// A request is in conflict with the present.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "PascalCase", default)]
#[non_exhaustive]
pub struct HistoryConflict {
    /// `disabled`, `ambiguous`, `changed` or `revives-token`.
    #[cfg_attr(feature = "schema", schemars(extend("enum" = ["disabled", "ambiguous", "changed", "revives-token"])))]
    pub reason: String,
    /// The same as a sentence.
    pub message: String,
    /// The first of the objects that are in the way.
    pub objects: Vec<HistoryObject>,
    /// Their number.
    pub count: u64,
    /// The indexes that an ambiguous time may mean.
    pub candidates: Vec<u64>,
}

impl HistoryConflict {
    fn new(reason: &str, message: &str) -> Self {
        Self { reason: reason.to_owned(), message: message.to_owned(), ..Self::default() }
    }

    fn disabled() -> Self {
        Self::new("disabled", "History is disabled; 'consul history enable' starts it.")
    }

    fn ambiguous(one: u64, other: u64) -> Self {
        let message =
            format!("A clock went backwards across this time; use index {one} or {other} instead.");
        Self { candidates: vec![one, other], ..Self::new("ambiguous", &message) }
    }

    fn changed(objects: &[(Kind, Text)], count: u64) -> Self {
        let objects = objects.iter().map(|(kind, name)| HistoryObject::new(*kind, name)).collect();
        let subject = if count == 1 { "object has" } else { "objects have" };
        let message = format!("{count} {subject} changed since, so nothing was written.");
        Self { objects, count, ..Self::new("changed", &message) }
    }

    fn revives_tokens(accessors: &[Text]) -> Self {
        let objects = accessors.iter().map(|name| HistoryObject::new(Kind::Token, name)).collect();
        let message = "The secret of a deleted token would be valid again, so nothing was written.";
        Self { objects, count: accessors.len() as u64, ..Self::new("revives-token", message) }
    }
}

/// Names an object.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "PascalCase", default)]
#[non_exhaustive]
pub struct HistoryObject {
    /// The [name of its kind](Kind::name).
    #[cfg_attr(feature = "schema", schemars(extend("enum" = Kind::ALL.map(Kind::name))))]
    pub kind: String,
    /// Its name.
    pub name: String,
}

impl HistoryObject {
    fn new(kind: Kind, name: &Text) -> Self {
        Self { kind: kind.name().to_owned(), name: text(name) }
    }
}
