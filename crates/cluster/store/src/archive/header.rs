//! The object before the records. The original reads only its first field.

use model::Index;
use model::history::TimelineEnd;
use protocol::FeatureLevel;
use wire::msgpack::{DecodeError, Decoder, Encoder};

use crate::state::State;
use crate::tables::Table;

/// The header of a state.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Header {
    /// The highest index of any table.
    pub last_index: Index,
    /// The level of the last upgrade that its cluster had finished.
    pub finished: Option<FeatureLevel>,
    /// The ends of the timelines from which the state has come, with its own last; `None` if they are unknown.
    pub follows: Option<Vec<TimelineEnd>>,
}

impl crate::View {
    /// Returns the header that a snapshot of this state has.
    pub fn header(&self) -> Header {
        Header::of(self.state())
    }
}

impl Header {
    pub(super) fn of(state: &State) -> Self {
        let last_index = state.indexes.max(&Table::ALL);
        Self { last_index, finished: state.finished, follows: state.ends() }
    }

    /// Appends it.
    pub fn encode(&self, out: &mut Vec<u8>) {
        let mut out = Encoder::new(out);
        let further = usize::from(self.finished.is_some()) + usize::from(self.follows.is_some());
        out.map_len(1 + further).raw(b"LastIndex").uint(self.last_index);
        if let Some(level) = self.finished {
            out.raw(b"FinishedLevel").uint(level.number() as u64);
        }
        if let Some(ends) = &self.follows {
            let texts = Vec::from_iter(ends.iter().map(TimelineEnd::to_string));
            out.raw(b"Follows").raw(texts.join(" ").as_bytes());
        }
    }

    /// Decodes it.
    ///
    /// # Errors
    /// If it is malformed.
    pub fn decode(bytes: &[u8]) -> Result<Self, DecodeError> {
        let (mut header, mut decoder) = (Self::default(), Decoder::new(bytes));
        decoder.fields(&["LastIndex", "FinishedLevel", "Follows"], |value, field| {
            match field {
                0 => header.last_index = value.uint()?,
                1 => {
                    let number = usize::try_from(value.uint()?).unwrap_or(usize::MAX);
                    header.finished = Some(FeatureLevel::from_number(number));
                }
                _ => {
                    let text = String::from_utf8_lossy(value.raw()?);
                    let ends = text.split(' ').take(TimelineEnd::KEPT + 1);
                    header.follows = Some(ends.filter_map(TimelineEnd::parse).collect());
                }
            }
            Ok::<_, DecodeError>(())
        })?;
        decoder.finish()?;
        Ok(header)
    }
}
