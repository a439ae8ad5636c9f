//! The status of history, with the types of `model` in place of the texts of its response.

use std::sync::Arc;

use bodies::InvalidField;
use bodies::history::HistoryStatus;
use serde::{Deserialize, Serialize};

use super::{Archive, Gap, RecordId, Timeline};
use crate::Error;

/// The settings of history, and what the answering server has of it.
// Not the type of `model`, which gets new fields: programs may construct this one, or take it apart.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Status {
    /// The current timeline; `None` while history is disabled.
    pub timeline: Option<Arc<Timeline>>,
    /// The oldest retained record.
    pub first: RecordId,
    /// The newest record.
    pub last: RecordId,
    /// The size of the journal.
    pub bytes: u64,
    /// The holes.
    pub gaps: Vec<Gap>,
    /// The destinations that agents have reported.
    pub archives: Vec<Archive>,
}

impl Status {
    pub(super) fn parse(body: &HistoryStatus) -> Result<Self, Error> {
        let invalid = |error: InvalidField| Error::Decode(error.to_string());
        let (first, last) = body.parse_range().map_err(invalid)?;
        let archives: Result<_, _> = body.archives.iter().map(Archive::try_from).collect();
        Ok(Self {
            timeline: body.parse_timeline().map_err(invalid)?.map(Arc::new),
            first,
            last,
            bytes: body.bytes,
            gaps: body.gaps.clone(),
            archives: archives.map_err(invalid)?,
        })
    }
}
