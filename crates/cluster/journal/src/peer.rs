//! The messages with which servers fetch records from each other, and the side that answers.
//!
//! Records contain secrets, so they travel on the connection of the log, whose peers are fully trusted anyway.

use bytes::Bytes;
use model::Index;
use model::history::{ChangeFilter, Gap};
use protocol::ServerCall;
use serde::{Deserialize, Serialize};

use crate::handle::Journal;
use crate::place::{Order, Place};
use crate::reader::{Reader, Source};
use crate::scan::Item;
use crate::task::blocking;

/// The largest request that is decoded. A real one has less than 200 bytes.
const REQUEST_BYTES_MAX: usize = 4 << 10;

/// The size from which a response is complete.
const PAGE_BYTES: usize = 256 << 10;

/// A request for the newest records that a server has of a gap.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Request {
    /// The index at which the caller's history was enabled.
    pub(crate) since: Index,
    pub(crate) gap: Gap,
    /// About how many bytes of segments the caller wants.
    pub(crate) bytes: u64,
    /// The end of the previous page, whose `upto` is the end of the gap; `None` for the first page.
    pub(crate) after: Option<Place>,
}

#[derive(PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Response {
    /// Some of the records.
    Page(Page),
    /// The server has none of them. Its records have expired up to this index.
    Absent(Index),
    /// The server can't say at the moment.
    Unavailable,
}

#[derive(PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Page {
    /// Consecutive parts, in the encoding of `state::history`.
    #[serde(with = "serde_bytes")]
    pub(crate) records: Vec<u8>,
    /// The record with which the last page ends.
    pub(crate) upto: Index,
    /// The index up to which purges are applied.
    pub(crate) purged: Index,
}

impl Request {
    pub(crate) fn encode(&self) -> Bytes {
        ServerCall::History.encode(self).into()
    }

    fn decode(message: &[u8]) -> Option<Self> {
        ServerCall::History.decode(message, REQUEST_BYTES_MAX)
    }
}

impl Response {
    fn encode(&self) -> Bytes {
        let mut bytes = Vec::new();
        wire::compact::write_tagged(&mut bytes, self).expect("a response has only plain fields");
        bytes.into()
    }

    /// Decodes a response. Anything else, such as that of a quarantined server, says nothing about the records.
    pub(crate) fn decode(message: &[u8]) -> Self {
        wire::compact::from_slice_skipping(message).unwrap_or(Self::Unavailable)
    }
}

/// Decodes bytes as a request and as a response, and returns whether they are one; for fuzzing.
#[doc(hidden)]
pub fn decode_message(message: &[u8]) -> bool {
    Request::decode(message).is_some() || Response::decode(message) != Response::Unavailable
}

impl Journal {
    /// Answers another server's request for records.
    pub async fn answer(&self, message: &[u8]) -> Bytes {
        let unavailable = || Response::Unavailable.encode();
        let reader = self.reader(&self.shared.store.view());
        match (Request::decode(message), reader, self.shared.answers.try_acquire()) {
            (Some(request), Some(reader), Ok(_permit)) if request.since == reader.state().since => {
                let answer = move || respond(&reader, request).encode();
                blocking(&*self.shared.disk, answer).await.unwrap_or_else(|_| unavailable())
            }
            _ => unavailable(),
        }
    }
}

fn respond(reader: &Reader, request: Request) -> Response {
    let range = match request.after {
        Some(after) => Some((after, request.gap.to)),
        None => newest_range(reader, request.gap, request.bytes),
    };
    let Some((after, upto)) = range else { return Response::Absent(reader.coverage().expired) };
    let mut records = Vec::new();
    for item in reader.scan(after, Place::after(upto), Order::Ascending, &ChangeFilter::default()) {
        match item {
            Item::Part(part) => state::history::encode(&part, &mut records),
            Item::Passed(_) => {}
            Item::Hole(_) => return Response::Unavailable,
        }
        if records.len() >= PAGE_BYTES {
            break;
        }
    }
    Response::Page(Page { records, upto, purged: reader.state().last.index })
}

/// Returns the start and the last index of the newest consecutive records in a gap that have about this size.
fn newest_range(reader: &Reader, gap: Gap, wanted: u64) -> Option<(Place, Index)> {
    let mut pieces =
        reader.pieces().rev().skip_while(|it| it.span.first().index > gap.to).peekable();
    let upto = pieces.peek()?.upto.min(gap.to);
    let (mut first, mut bytes) = (upto, 0);
    while let Some(piece) = pieces.next() {
        match piece.source {
            Source::Chunk(chunk) => {
                (first, bytes) = (piece.span.first().index, bytes + chunk.bytes)
            }
            Source::Segment(segment) => {
                let blocks = segment.summary.blocks.iter().rev();
                for block in blocks.filter(|it| it.start.index <= upto.min(piece.upto)) {
                    if bytes < wanted {
                        (first, bytes) = (block.start.index, bytes + block.extent.len);
                    }
                }
            }
        }
        let continues = pieces.peek().is_some_and(|older| older.upto == piece.span.after());
        if bytes >= wanted || first <= gap.from || !continues {
            break;
        }
    }
    (gap.from <= upto).then_some((Place::before(first.max(gap.from)), upto))
}
