//! Decodes text files of users: UTF-8, or the encoding that a byte-order mark names, as Windows saves them.
//!
//! Values of keys and input for programs are not text files, and keep their bytes.

mod reader;

use std::borrow::Cow;
use std::io::{self, Read};

use encoding_rs::{Encoding, UTF_8};

pub use self::reader::Reader;

/// Error of decoding a text file.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum TextError {
    /// This line is invalid in this encoding.
    #[error("not {1} text: line {0} may be in Windows-1252, or damaged; save the file as UTF-8")]
    Malformed(usize, &'static str),
    /// This line has a character that no text has.
    #[error(
        "line {0} has a zero byte, as in UTF-16 without a byte-order mark, UTF-32, or a binary file such as a snapshot; expected text in UTF-8"
    )]
    ZeroByte(usize),
}

/// Decodes the text of a file, without its byte-order mark. UTF-8 is borrowed, so that secrets aren't copied.
///
/// # Errors
/// If the file has another encoding, or is no text.
pub fn decode(bytes: &[u8]) -> Result<Cow<'_, str>, TextError> {
    let (text, encoding, is_malformed) = UTF_8.decode(bytes);
    check(&text, 1, encoding, is_malformed)?;
    Ok(text)
}

/// Refuses the decoder's output if it is no text. It begins in the line `first_line` of its file.
fn check(
    decoded: &str,
    first_line: usize,
    encoding: &'static Encoding,
    is_malformed: bool,
) -> Result<(), TextError> {
    let line_at = |position: usize| first_line + decoded[..position].matches('\n').count();
    if let Some(position) = decoded.find('\0') {
        return Err(TextError::ZeroByte(line_at(position)));
    }
    if is_malformed && let Some(position) = decoded.find(char::REPLACEMENT_CHARACTER) {
        return Err(TextError::Malformed(line_at(position), encoding.name()));
    }
    Ok(())
}

/// Decodes a file of ASCII data that has its own checks, such as PEM, and whose comments may be in any encoding.
pub fn decode_lossy(bytes: &[u8]) -> Cow<'_, str> {
    UTF_8.decode(bytes).0
}

/// Reads a file to its end and [decodes](decode) it. The caller limits the size.
///
/// # Errors
/// If reading or decoding fails.
pub fn read(mut file: io::Take<impl Read>) -> io::Result<String> {
    let mut bytes = Vec::new();
    file.read_to_end(&mut bytes)?;
    Ok(decode(&bytes).map_err(io::Error::other)?.into_owned())
}

#[cfg(test)]
mod tests;
