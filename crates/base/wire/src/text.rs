//! Decodes text files of users: UTF-8, or the encoding that a byte-order mark names, as Windows saves them.
//!
//! Values of keys and input for programs are not text files, and keep their bytes.

use std::borrow::Cow;
use std::io::{self, Read};

use encoding_rs::UTF_8;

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
    let line_of = |wanted: char| text.lines().position(|it| it.contains(wanted)).map(|it| it + 1);
    if let Some(line) = line_of('\0') {
        return Err(TextError::ZeroByte(line));
    }
    if is_malformed && let Some(line) = line_of(char::REPLACEMENT_CHARACTER) {
        return Err(TextError::Malformed(line, encoding.name()));
    }
    Ok(text)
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
