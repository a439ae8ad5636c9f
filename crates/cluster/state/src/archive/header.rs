//! The object before the records. Consul 0.7.1 reads only its first field.

use model::history::TimelineEnd;
use model::{Index, Text};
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
    /// The datacenter in which it was saved, if that is known.
    pub datacenter: Option<Text>,
    /// Whether its values and secrets are made up.
    pub is_redacted: bool,
    /// Whether it has only the objects that an operator has named one by one, with what says where they come from.
    pub is_selection: bool,
    /// The encoded table of the tokens that are gone; empty without one.
    pub removed_tokens: Text,
}

impl crate::View {
    /// Returns the header that a snapshot of this state has.
    pub fn header(&self) -> Header {
        Header::of(self.state())
    }

    /// Returns this state as one whose snapshots name this datacenter.
    #[must_use]
    pub fn saved_in(&self, datacenter: &str) -> Self {
        Self::new(
            self.version(),
            State { saved_in: Some(datacenter.into()), ..self.state().clone() },
        )
    }
}

impl Header {
    pub(super) fn of(state: &State) -> Self {
        let last_index = state.indexes.max(&Table::ALL);
        let removed = Some(&state.removed_tokens).filter(|it| !it.is_empty());
        Self {
            last_index,
            finished: state.finished,
            follows: state.ends(),
            datacenter: state.saved_in.clone(),
            is_redacted: false,
            is_selection: false,
            removed_tokens: removed.map(|it| it.encode().into()).unwrap_or_default(),
        }
    }

    /// Appends it.
    pub fn encode(&self, out: &mut Vec<u8>) {
        let mut out = Encoder::new(out);
        let further = [
            self.finished.is_some(),
            self.follows.is_some(),
            self.datacenter.is_some(),
            self.is_redacted,
            self.is_selection,
            !self.removed_tokens.is_empty(),
        ];
        let further = further.into_iter().filter(|it| *it).count();
        out.map_len(1 + further).raw(b"LastIndex").uint(self.last_index);
        if let Some(level) = self.finished {
            out.raw(b"FinishedLevel").uint(level.number() as u64);
        }
        if let Some(ends) = &self.follows {
            let texts = Vec::from_iter(ends.iter().map(TimelineEnd::to_string));
            out.raw(b"Follows").raw(texts.join(" ").as_bytes());
        }
        if let Some(name) = &self.datacenter {
            out.raw(b"Datacenter").raw(name);
        }
        if self.is_redacted {
            out.raw(b"Redacted").bool(true);
        }
        if self.is_selection {
            out.raw(b"Selection").bool(true);
        }
        if !self.removed_tokens.is_empty() {
            out.raw(b"RemovedTokens").raw(&self.removed_tokens);
        }
    }

    /// Decodes it.
    ///
    /// # Errors
    /// If it is malformed.
    pub fn decode(bytes: &[u8]) -> Result<Self, DecodeError> {
        let (mut header, mut decoder) = (Self::default(), Decoder::new(bytes));
        let names = [
            "LastIndex",
            "FinishedLevel",
            "Follows",
            "Datacenter",
            "Redacted",
            "Selection",
            "RemovedTokens",
        ];
        decoder.fields(&names, |value, field| {
            match field {
                0 => header.last_index = value.uint()?,
                1 => {
                    let number = usize::try_from(value.uint()?).unwrap_or(usize::MAX);
                    header.finished = Some(FeatureLevel::from_number(number));
                }
                2 => {
                    let text = String::from_utf8_lossy(value.raw()?);
                    let ends = text.split(' ').take(TimelineEnd::KEPT_MAX + 1);
                    header.follows = Some(ends.filter_map(TimelineEnd::parse).collect());
                }
                3 => header.datacenter = Some(value.raw()?.into()),
                4 => header.is_redacted = value.bool()?,
                5 => header.is_selection = value.bool()?,
                _ => header.removed_tokens = value.raw()?.into(),
            }
            Ok::<_, DecodeError>(())
        })?;
        decoder.finish()?;
        Ok(header)
    }
}
