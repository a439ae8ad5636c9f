//! Decodes a text file like [`wire::text::decode`], with one piece of it in memory at a time.

use std::io::{self, Read};

use encoding_rs::{Decoder, UTF_8};
use wire::text::TextError;

/// The bytes that are decoded at once.
const PIECE_BYTES: usize = 256 << 10;

/// The text of a file, in UTF-8. The errors are those of the file, and [`TextError`]s.
pub(super) struct TextReader<R> {
    input: R,
    /// `None` after the end of the file, and after an error.
    decoder: Option<Decoder>,
    piece: String,
    /// The number of bytes of the piece that were read.
    position: usize,
    /// The number of line breaks so far.
    line_breaks: usize,
    beginning: String,
}

impl<R: Read> TextReader<R> {
    pub(super) fn new(input: R) -> Self {
        // The decoder follows a byte-order mark.
        let decoder = Some(UTF_8.new_decoder());
        let (piece, beginning) = (String::new(), String::new());
        Self { input, decoder, piece, position: 0, line_breaks: 0, beginning }
    }

    /// Returns the first piece of the text, which is all of a file that a person has written.
    pub(super) fn beginning(&self) -> &str {
        &self.beginning
    }

    fn decode_piece(&mut self, mut decoder: Decoder) -> io::Result<()> {
        let mut bytes = Vec::with_capacity(PIECE_BYTES);
        self.input.by_ref().take(PIECE_BYTES as u64).read_to_end(&mut bytes)?;
        let is_last = bytes.len() < PIECE_BYTES;
        let room = decoder.max_utf8_buffer_length(bytes.len()).expect("a piece is small");
        let mut piece = String::with_capacity(room);
        let (_, _, is_malformed) = decoder.decode_to_string(&bytes, &mut piece, is_last);
        let line_breaks_before = |end: usize| self.line_breaks + piece[..end].matches('\n').count();
        if let Some(at) = piece.find('\0') {
            return Err(io::Error::other(TextError::ZeroByte(line_breaks_before(at) + 1)));
        }
        if is_malformed && let Some(at) = piece.find(char::REPLACEMENT_CHARACTER) {
            let (line, encoding) = (line_breaks_before(at) + 1, decoder.encoding().name());
            return Err(io::Error::other(TextError::Malformed(line, encoding)));
        }
        self.line_breaks = line_breaks_before(piece.len());
        if self.beginning.is_empty() {
            self.beginning.clone_from(&piece);
        }
        (self.piece, self.position) = (piece, 0);
        self.decoder = (!is_last).then_some(decoder);
        Ok(())
    }
}

impl<R: Read> Read for TextReader<R> {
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
            let read = io::read_to_string(TextReader::new(&file[..]));
            let read = read.map_err(|error| error.downcast::<TextError>().unwrap());
            assert!(read == wire::text::decode(&file).map(String::from), "{}", file.len());
        }
    }
}
