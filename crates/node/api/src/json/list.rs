//! JSON with a list of any length.
//!
//! A document that fits into one chunk is a complete body. Further chunks are encoded in the background as the client takes
//! them, so a large document neither delays the event loop nor exists whole in memory.

use std::cell::Cell;
use std::sync::Arc;
use std::{mem, vec};

use bytes::Bytes;
use futures::stream::BoxStream;
use futures::{StreamExt, stream};
use http_server::ResponseBody;
use scheduler::{DropInBackground, Priority, backlog};

use super::Encode;
use super::indent::indent_part;

/// The size from which a chunk ends with the current row. Encoding it takes well under a millisecond.
const CHUNK_BYTES: usize = 256 << 10;

/// The JSON before and after the rows of a list, including its brackets.
pub(crate) struct Envelope {
    before: Vec<u8>,
    after: Vec<u8>,
}

impl Envelope {
    /// Returns the envelope of a document that is an array.
    pub(crate) fn array() -> Self {
        Self { before: vec![b'['], after: vec![b']'] }
    }

    /// Returns the envelope of the document that `write` encodes. `write` encodes its second argument once, in the place
    /// of the list. With the brackets `{}`, the rows are the members of an object.
    pub(crate) fn nested(
        brackets: &[u8; 2],
        write: impl FnOnce(&mut Vec<u8>, &dyn Encode),
    ) -> Self {
        let placeholder = Placeholder { brackets: *brackets, rows_at: Cell::new(0) };
        let mut before = Vec::with_capacity(256);
        write(&mut before, &placeholder);
        let after = before.split_off(placeholder.rows_at.get());
        Self { before, after }
    }

    /// Returns the envelope of a document whose rows belong into its first list. That list is empty, and no text precedes it.
    pub(crate) fn of_first_list(document: &impl Encode) -> Self {
        let mut before = super::render(document, false);
        let bracket = memchr::memchr(b'[', &before).expect("the document has a list");
        let after = before.split_off(bracket + 1);
        Self { before, after }
    }
}

/// An empty list that records where it was encoded.
struct Placeholder {
    brackets: [u8; 2],
    rows_at: Cell<usize>,
}

impl Encode for Placeholder {
    fn encode(&self, out: &mut Vec<u8>) {
        self.rows_at.set(out.len() + 1);
        out.extend_from_slice(&self.brackets);
    }
}

/// Returns the body of a document with these rows, each of which `encode` appends to a buffer.
pub(crate) fn list_body<T: Send + 'static>(
    envelope: Envelope,
    rows: Vec<T>,
    encode: impl Fn(T, &mut Vec<u8>) + Send + 'static,
    pretty: bool,
) -> ResponseBody {
    let rows = Box::new(TypedRows { rows: rows.into_iter(), encode });
    Chunks { envelope, rows, depth: pretty.then_some(0) }.into_body()
}

/// Returns the body of an array whose rows arrive in parts. An error aborts it, and so the client's connection.
pub(crate) fn parts_body<T: Send + 'static>(
    parts: BoxStream<'static, Result<Vec<T>, String>>,
    encode: impl Fn(T, &mut Vec<u8>) + Send + Sync + 'static,
    pretty: bool,
) -> ResponseBody {
    let encode = Arc::new(encode);
    let rows = move |rows: Vec<T>| -> Box<dyn Rows> {
        let encode = Arc::clone(&encode);
        let encode = move |row, out: &mut Vec<u8>| encode(row, out);
        Box::new(TypedRows { rows: rows.into_iter(), encode })
    };
    array_of(parts.map(move |part| part.map(&rows)).boxed(), pretty)
}

fn array_of(
    parts: BoxStream<'static, Result<Box<dyn Rows>, String>>,
    pretty: bool,
) -> ResponseBody {
    // The parts, the byte before the next row, and the nesting depth.
    let start = Some((parts, b'[', pretty.then_some(0)));
    let chunks = stream::try_unfold(start, |state| async move {
        let Some((mut parts, mut separator, mut depth)) = state else { return Ok(None) };
        let mut rows = loop {
            match parts.next().await {
                Some(Ok(rows)) if rows.remaining() == 0 => {}
                Some(Ok(rows)) => break rows,
                Some(Err(error)) => return Err(error.into()),
                None => {
                    let end = if separator == b'[' { "[]" } else { "]" };
                    return Ok(Some((indented(end.into(), &mut depth), None)));
                }
            }
        };
        let work = move || {
            let mut out = Vec::with_capacity(CHUNK_BYTES * 2);
            while rows.remaining() > 0 {
                out.push(mem::replace(&mut separator, b','));
                rows.encode_next(&mut out);
            }
            (indented(out, &mut depth), depth)
        };
        let (chunk, depth) = scheduler::offload(Priority::Low, work).await;
        Ok(Some((chunk, Some((parts, b',', depth)))))
    });
    ResponseBody::Stream(chunks.boxed())
}

/// Indents a chunk, unless the JSON is compact and has no depth.
fn indented(chunk: Vec<u8>, depth: &mut Option<usize>) -> Bytes {
    match depth {
        Some(depth) => indent_part(&chunk, depth).into(),
        None => chunk.into(),
    }
}

/// The rows that are not encoded yet. The trait keeps the streaming code from being compiled for every type of row.
trait Rows: Send {
    fn remaining(&self) -> usize;
    fn encode_next(&mut self, out: &mut Vec<u8>);
}

struct TypedRows<T, E> {
    rows: vec::IntoIter<T>,
    encode: E,
}

impl<T: Send, E: Fn(T, &mut Vec<u8>) + Send> Rows for TypedRows<T, E> {
    fn remaining(&self) -> usize {
        self.rows.len()
    }

    fn encode_next(&mut self, out: &mut Vec<u8>) {
        if let Some(row) = self.rows.next() {
            (self.encode)(row, out);
        }
    }
}

struct Chunks {
    /// After the first chunk, its start is the comma before the next row.
    envelope: Envelope,
    rows: Box<dyn Rows>,
    /// The nesting depth after the last chunk; `None` for compact JSON.
    depth: Option<usize>,
}

impl Chunks {
    fn into_body(mut self) -> ResponseBody {
        let first = self.next_chunk();
        if self.is_done() {
            return ResponseBody::Full(first);
        }
        let held = backlog::hold(self.rows.remaining());
        let rest = stream::unfold(DropInBackground::new((self, held)), |mut chunks| async move {
            if chunks.0.is_done() {
                return None;
            }
            Some(scheduler::offload(Priority::Low, || (chunks.0.next_chunk(), chunks)).await)
        });
        ResponseBody::Stream(stream::iter([first]).chain(rest).map(Ok).boxed())
    }

    fn is_done(&self) -> bool {
        self.rows.remaining() == 0
    }

    fn next_chunk(&mut self) -> Bytes {
        let mut out = mem::take(&mut self.envelope.before);
        self.rows.encode_next(&mut out);
        // The first row predicts the others, give or take an eighth.
        let expected = out.len().saturating_mul(self.rows.remaining()).min(CHUNK_BYTES);
        out.reserve(expected + expected / 8);
        while !self.is_done() && out.len() < CHUNK_BYTES {
            out.push(b',');
            self.rows.encode_next(&mut out);
        }
        if self.is_done() {
            out.append(&mut self.envelope.after);
        } else {
            self.envelope.before.push(b',');
        }
        indented(out, &mut self.depth)
    }
}

#[cfg(test)]
mod tests {
    use super::super::{indent, object};
    use super::*;

    fn document(out: &mut Vec<u8>, rows: &dyn Encode) {
        object(out, |o| {
            o.field("Before", "[").field("Rows", rows).field("After", &true);
        });
    }

    #[tokio::test]
    async fn chunks_add_up_to_the_whole_document() {
        for (count, expected_chunks) in [(0, 1), (1, 1), (4, 1), (5, 2), (8, 2), (9, 3)] {
            let rows = vec![vec!["x".repeat(CHUNK_BYTES / 4)]; count];
            let mut whole = Vec::new();
            document(&mut whole, &rows);
            for (pretty, expected) in [(true, indent(&whole)), (false, whole)] {
                let envelope = Envelope::nested(b"[]", document);
                let chunks =
                    match list_body(envelope, rows.clone(), |row, out| row.encode(out), pretty) {
                        ResponseBody::Full(bytes) => vec![bytes],
                        ResponseBody::Stream(chunks) => chunks.map(Result::unwrap).collect().await,
                    };
                assert_eq!(chunks.len(), expected_chunks, "{count} rows");
                assert!(chunks.concat() == expected, "{count} rows, pretty: {pretty}");
            }
        }
    }

    #[tokio::test]
    async fn parts_add_up_to_an_array_and_an_error_leaves_it_open() {
        let body = async |parts: Vec<Result<Vec<u64>, String>>, pretty| {
            let body = parts_body(stream::iter(parts).boxed(), |row, out| row.encode(out), pretty);
            let ResponseBody::Stream(chunks) = body else { panic!("the list is not streamed") };
            chunks.map(Result::ok).collect::<Vec<_>>().await
        };
        for (parts, whole) in
            [(vec![vec![]], "[]"), (vec![vec![], vec![1, 2], vec![], vec![3]], "[1,2,3]")]
        {
            for (pretty, expected) in [(true, indent(whole.as_bytes())), (false, whole.into())] {
                let chunks = body(parts.iter().cloned().map(Ok).collect(), pretty).await;
                assert_eq!(
                    chunks.into_iter().map(Option::unwrap).collect::<Vec<_>>().concat(),
                    expected
                );
            }
        }
        let broken = body(vec![Ok(vec![1]), Err("gone".to_owned()), Ok(vec![2])], false).await;
        assert_eq!(broken, [Some("[1".into()), None]);
    }

    #[tokio::test]
    async fn later_chunks_are_encoded_on_demand_and_off_the_event_loop() {
        let row = Arc::new("x".repeat(CHUNK_BYTES));
        let encode = |row, out: &mut Vec<u8>| {
            object(out, |o| {
                o.field("Offloaded", &scheduler::is_offloaded()).field("Row", &row);
            });
        };
        let body = list_body(Envelope::array(), vec![Arc::clone(&row); 10], encode, false);
        let ResponseBody::Stream(mut chunks) = body else { panic!("the list is not streamed") };
        assert!(chunks.next().await.unwrap().unwrap().starts_with(br#"[{"Offloaded":false"#));
        assert!(chunks.next().await.unwrap().unwrap().starts_with(br#",{"Offloaded":true"#));
        assert_eq!(Arc::strong_count(&row), 1 + 8);
        drop(chunks);
        assert_eq!(Arc::strong_count(&row), 1);
    }
}
