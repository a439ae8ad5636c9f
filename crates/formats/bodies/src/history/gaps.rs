//! The holes of history in JSON, for `#[serde(with)]`. Programs get them as the type of `model`.

use model::history::Gap;
use serde::{Deserialize, Deserializer, Serialize, Serializer};

#[derive(Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "PascalCase")]
pub(super) struct HistoryGap {
    from: u64,
    to: u64,
}

pub(super) fn serialize<S: Serializer>(gaps: &[Gap], serializer: S) -> Result<S::Ok, S::Error> {
    serializer.collect_seq(gaps.iter().map(|&Gap { from, to }| HistoryGap { from, to }))
}

pub(super) fn deserialize<'de, D: Deserializer<'de>>(
    deserializer: D,
) -> Result<Vec<Gap>, D::Error> {
    let gaps = Vec::<HistoryGap>::deserialize(deserializer)?;
    Ok(gaps.into_iter().map(|HistoryGap { from, to }| Gap { from, to }).collect())
}
