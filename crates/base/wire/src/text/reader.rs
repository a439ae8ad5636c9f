//! Decodes a text file with one piece of it in memory at a time.
//!
//! `encoding_rs_io` replaces malformed input without a sign, so it can't tell a damaged file from one that has U+FFFD.

use std::fmt;
use std::io::{self, Read};

use encoding_rs::{Decoder, UTF_8};

use super::check;

/// The bytes that are decoded at once.
const PIECE_BYTES: usize = 256 << 10;

/// The text of a file that may not fit into memory, in UTF-8.
///
/// The errors are those of the file, and the [`TextError`](super::TextError)s of [`decode`](super::decode).
pub struct Reader<R> {
    input: R,
    /// `None` after the end of the file, and after an error.
    decoder: Option<Decoder>,
    piece: String,
    /// The number of bytes of the piece that were read.
    position: usize,
    /// The line in which the next piece begins.
    next_line: usize,
    beginning: String,
}

/// Leaves out the text, which may be secret.
impl<R> fmt::Debug for Reader<R> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Reader").finish_non_exhaustive()
    }
}

impl<R: Read> Reader<R> {
    /// Returns a reader at the start of this file.
    pub fn new(input: R) -> Self {
        // The decoder follows a byte-order mark.
        let decoder = Some(UTF_8.new_decoder());
        let (piece, beginning) = (String::new(), String::new());
        Self { input, decoder, piece, position: 0, next_line: 1, beginning }
    }

    /// Returns the first piece of the text, which is all of a file that a person has written.
    pub fn beginning(&self) -> &str {
        &self.beginning
    }

    fn decode_piece(&mut self, mut decoder: Decoder) -> io::Result<()> {
        let mut bytes = Vec::with_capacity(PIECE_BYTES);
        self.input.by_ref().take(PIECE_BYTES as u64).read_to_end(&mut bytes)?;
        let is_last = bytes.len() < PIECE_BYTES;
        let room = decoder.max_utf8_buffer_length(bytes.len()).expect("a piece is small");
        let mut piece = String::with_capacity(room);
        let (_, _, is_malformed) = decoder.decode_to_string(&bytes, &mut piece, is_last);
        check(&piece, self.next_line, decoder.encoding(), is_malformed)
            .map_err(io::Error::other)?;
        self.next_line += piece.matches('\n').count();
        if self.beginning.is_empty() {
            self.beginning.clone_from(&piece);
        }
        (self.piece, self.position) = (piece, 0);
        self.decoder = (!is_last).then_some(decoder);
        Ok(())
    }
}

impl<R: Read> Read for Reader<R> {
    fn read(&mut self, out: &mut [u8]) -> io::Result<usize> {
        while self.position == self.piece.len()
            && let Some(decoder) = self.decoder.take()
        {
            self.decode_piece(decoder)?;
        }
        let mut rest = &self.piece.as_bytes()[self.position..];
        let read = rest.read(out)?;
        self.position += read;
        Ok(read)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::text::{TextError, decode};

    #[test]
    fn pieces_read_like_the_whole_file() {
        // The first piece ends within the crab, in UTF-8 and in UTF-16.
        let narrow = format!("{}🦀\n", "\n".repeat(PIECE_BYTES - 2));
        let wide = format!("\u{feff}{}🦀\n", "\n".repeat(PIECE_BYTES / 2 - 2));
        let wide = Vec::from_iter(wide.encode_utf16().flat_map(u16::to_be_bytes));
        for file in [
            Vec::new(),
            vec![b'a'; PIECE_BYTES],
            narrow.as_bytes().to_vec(),
            [narrow.as_bytes(), b"Z\xfcrich"].concat(),
            [narrow.as_bytes(), b"\0"].concat(),
            wide[..wide.len() - 1].to_vec(),
            wide,
        ] {
            let read = io::read_to_string(Reader::new(&file[..]));
            let read = read.map_err(|error| error.downcast::<TextError>().unwrap());
            assert!(read == decode(&file).map(String::from), "{}", file.len());
        }
    }
}
