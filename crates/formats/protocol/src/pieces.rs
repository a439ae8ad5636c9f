//! Encodes a response piece by piece, to the same bytes as encoding it at once.

use model::Error;
use wire::compact::EncodeError;
use wire::msgpack;

use crate::lists::{List, Rows, list_of};
use crate::{Reply, ServerError};

/// The frames that a piece fills. Each piece waits for a worker thread, so much smaller ones would cost throughput.
const PIECE_FRAMES: usize = 16;

/// The encoder of a long response. It frees each row once that is encoded.
pub struct Pieces {
    /// The reply, until the first piece is encoded.
    reply: Option<Reply>,
    size_max: usize,
    frame_size: usize,
    /// Encoded bytes that belong to the next piece.
    buffer: Vec<u8>,
    rows: Option<Box<dyn Rows>>,
    /// The bytes that follow the last row.
    suffix: Vec<u8>,
}

impl Pieces {
    /// Creates an encoder that encodes an error instead of a reply of more than `size_max` bytes.
    pub fn new(reply: Reply, size_max: usize, frame_size: usize) -> Self {
        let (buffer, suffix) = (Vec::new(), Vec::new());
        Self { reply: Some(reply), size_max, frame_size, buffer, rows: None, suffix }
    }

    /// Returns the next piece and whether it is the last. No piece is empty, and all but the last fill whole frames.
    ///
    /// # Errors
    /// If a value can't be encoded.
    pub fn next_piece(&mut self) -> Result<(Vec<u8>, bool), EncodeError> {
        if let Some(reply) = self.reply.take() {
            self.start(reply)?;
        }
        while let Some(rows) = &mut self.rows
            && rows.remaining() > 0
        {
            if self.buffer.len() >= PIECE_FRAMES * self.frame_size {
                let rest =
                    self.buffer.split_off(self.buffer.len() / self.frame_size * self.frame_size);
                return Ok((std::mem::replace(&mut self.buffer, rest), false));
            }
            rows.encode_next(&mut self.buffer)?;
        }
        self.buffer.append(&mut self.suffix);
        Ok((std::mem::take(&mut self.buffer), true))
    }

    /// Encodes everything but the rows of the reply's list.
    fn start(&mut self, mut reply: Reply) -> Result<(), EncodeError> {
        // Measured first, because the protocol can't replace a response by an error after its first part.
        if reply.write(None, self.size_max).is_err() {
            let text = format!("the response exceeds the maximum of {} bytes", self.size_max);
            reply = Reply::new(Err(ServerError::Failed(Error::Internal(text))));
        }
        self.rows = list(&mut reply).map(|list| list.take_rows(1));
        reply.write(Some(&mut self.buffer), usize::MAX)?;
        let Some(count @ 1..) = self.rows.as_ref().map(|rows| rows.remaining()) else {
            return Ok(());
        };
        // The encodings with one row and with none first differ at the list's header, which is one byte in both.
        if let Some(list) = list(&mut reply) {
            list.take_rows(0);
        }
        let mut empty = Vec::new();
        reply.write(Some(&mut empty), usize::MAX)?;
        let header = empty.iter().zip(&self.buffer).take_while(|(a, b)| a == b).count();
        self.suffix = empty.split_off(header + 1);
        self.buffer.truncate(header);
        msgpack::Encoder::new(&mut self.buffer).array_len(count);
        Ok(())
    }
}

fn list(reply: &mut Reply) -> Option<&mut dyn List> {
    list_of(reply.result.as_mut().ok()?)
}

impl std::fmt::Debug for Pieces {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Pieces").finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests {
    use model::{ReadResponse, Text};

    use super::*;
    use crate::{Meta, Response, WithMeta};

    const FRAME_SIZE: usize = 64 << 10;

    /// Returns a list of keys of 1 kB.
    fn keys(count: usize) -> ReadResponse {
        let key = |number| Text::from(format!("{number}{}", "k".repeat(1000)).as_str());
        ReadResponse::KvKeys((0..count).map(key).collect())
    }

    fn reply(response: ReadResponse) -> Reply {
        let meta = Meta { index: 7, ..Meta::default() };
        Reply::new(Ok(Response::Read(WithMeta { response, meta })))
    }

    fn pieces(reply: Reply, size_max: usize) -> Vec<Vec<u8>> {
        let mut encoder = Pieces::new(reply, size_max, FRAME_SIZE);
        let mut pieces = Vec::new();
        loop {
            let (piece, is_last) = encoder.next_piece().unwrap();
            pieces.push(piece);
            if is_last {
                return pieces;
            }
        }
    }

    #[test]
    fn pieces_equal_the_whole_encoding() {
        let many = ReadResponse::KvKeys(vec![Text::from("k"); 65_536]);
        let recorded = crate::recorded::answers().into_iter();
        let recorded = recorded.chain([crate::recorded::subscription::response()]);
        for response in recorded.chain([0, 1, 15, 16, 3000].map(keys)).chain([many]) {
            let (reply, mut whole) = (reply(response), Vec::new());
            reply.write(Some(&mut whole), usize::MAX).unwrap();
            let pieces = pieces(reply, whole.len());
            assert_eq!(pieces.len(), whole.len().div_ceil(1 << 20));
            assert_eq!(pieces.concat(), whole);
        }
    }

    #[test]
    fn an_oversized_response_becomes_an_error() {
        let bytes = pieces(reply(keys(2)), 1500).concat();
        let error = Reply::<Response>::decode(&bytes).unwrap().unwrap_err();
        assert!(error.to_string().contains("exceeds the maximum of 1500 bytes"));
    }
}
