//! Decodes text files of users: UTF-8 or UTF-16, with or without a byte-order mark.
//!
//! Editors and shells on Windows save text with a byte-order mark or in UTF-16.
//! All text files of users (configuration, JSON, PEM, lists) are decoded here before they are parsed.
//! Values of keys and input for programs are not text files, and keep their bytes.

use std::borrow::Cow;
use std::io::{self, Read};

/// Error of decoding a text file.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum TextError {
    /// A byte that is invalid in UTF-8, for example from a legacy code page.
    #[error(
        "not UTF-8 text: byte {byte:#04x} at offset {offset}, line {line}, may be of another encoding such as Windows-1252; save the file as UTF-8"
    )]
    NotUtf8 {
        /// Offset of the byte in the file.
        offset: usize,
        /// Line of the byte, counted from 1.
        line: usize,
        /// The byte.
        byte: u8,
    },
    /// An unpaired surrogate or a single byte in UTF-16.
    #[error("damaged UTF-16 text: half a character at offset {offset}; save the file as UTF-8")]
    NotUtf16 {
        /// Offset of the invalid unit in the file.
        offset: usize,
    },
    /// UTF-32, which is not supported.
    #[error("the text is in UTF-32; save the file as UTF-8")]
    Utf32,
    /// Compressed data, which is usually a snapshot in the wrong place.
    #[error("expected text, found a snapshot or another gzip file")]
    Gzip,
}

/// Decodes the text of a file, without its byte-order mark.
///
/// UTF-16 is recognized by its byte-order mark, or by the zero byte in its first character, which UTF-8 text doesn't have.
/// UTF-8 is borrowed, so that secrets aren't copied.
///
/// # Errors
/// If the file has neither encoding.
pub fn decode(bytes: &[u8]) -> Result<Cow<'_, str>, TextError> {
    match Encoding::of(bytes)? {
        Encoding::Utf8 { start } => {
            std::str::from_utf8(&bytes[start..]).map(Cow::Borrowed).map_err(|error| {
                let offset = start + error.valid_up_to();
                TextError::NotUtf8 {
                    offset,
                    line: 1 + bytes[..offset].iter().filter(|it| **it == b'\n').count(),
                    byte: bytes[offset],
                }
            })
        }
        Encoding::Utf16 { start, unit } => utf16(bytes, start, unit).map(Cow::Owned),
    }
}

/// Decodes a file in an ASCII format that may have comments in any encoding, such as PEM.
///
/// Converts UTF-16 to UTF-8, and removes a byte-order mark. Other bytes stay unchanged.
///
/// # Errors
/// If the file is invalid UTF-16, UTF-32, or compressed.
pub fn decode_ascii(bytes: &[u8]) -> Result<Cow<'_, [u8]>, TextError> {
    match Encoding::of(bytes)? {
        Encoding::Utf8 { start } => Ok(Cow::Borrowed(&bytes[start..])),
        Encoding::Utf16 { start, unit } => {
            utf16(bytes, start, unit).map(|text| Cow::Owned(text.into_bytes()))
        }
    }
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

/// Converts the line ends of a text that has only CR to LF. Otherwise its first comment would hide all the rest.
pub fn with_line_feeds(text: &str) -> String {
    if text.contains('\n') { text.to_owned() } else { text.replace('\r', "\n") }
}

/// Describes the first character of `rest` for a syntax error, with advice for those that word processors insert.
pub(crate) fn describe_start(rest: &[u8]) -> String {
    let Some(chunk) = rest.utf8_chunks().next() else { return "the end".to_owned() };
    match chunk.valid().chars().next() {
        Some(quote @ ('“' | '”' | '„' | '‘' | '’')) => {
            format!("the typographic quote {quote}; use \" instead")
        }
        Some('\u{a0}') => "a no-break space; use a plain space instead".to_owned(),
        Some(other) => format!("{other:?}"),
        None => format!("byte {:#04x}, which is not UTF-8", rest[0]),
    }
}

/// Encoding of a file, detected from its first bytes. `start` is the length of the byte-order mark.
enum Encoding {
    Utf8 { start: usize },
    Utf16 { start: usize, unit: fn([u8; 2]) -> u16 },
}

impl Encoding {
    fn of(bytes: &[u8]) -> Result<Self, TextError> {
        Ok(match bytes {
            // The little-endian byte-order mark of UTF-32 begins with that of UTF-16.
            [0xff, 0xfe, 0, 0, ..] | [0, 0, 0xfe, 0xff, ..] => return Err(TextError::Utf32),
            [0x1f, 0x8b, ..] => return Err(TextError::Gzip),
            [0xef, 0xbb, 0xbf, ..] => Self::Utf8 { start: 3 },
            [0xff, 0xfe, ..] => Self::Utf16 { start: 2, unit: u16::from_le_bytes },
            [0xfe, 0xff, ..] => Self::Utf16 { start: 2, unit: u16::from_be_bytes },
            [0, 0, ..] => Self::Utf8 { start: 0 },
            [_, 0, ..] => Self::Utf16 { start: 0, unit: u16::from_le_bytes },
            [0, _, ..] => Self::Utf16 { start: 0, unit: u16::from_be_bytes },
            _ => Self::Utf8 { start: 0 },
        })
    }
}

fn utf16(bytes: &[u8], start: usize, unit: fn([u8; 2]) -> u16) -> Result<String, TextError> {
    let (pairs, rest) = bytes[start..].as_chunks::<2>();
    let mut text = String::with_capacity(pairs.len());
    let mut offset = start;
    for character in char::decode_utf16(pairs.iter().map(|pair| unit(*pair))) {
        let character = character.map_err(|_| TextError::NotUtf16 { offset })?;
        offset += 2 * character.len_utf16();
        text.push(character);
    }
    if rest.is_empty() { Ok(text) } else { Err(TextError::NotUtf16 { offset }) }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Text in UTF-16, with the given mark before it.
    fn wide(mark: &[u8], text: &str, bytes: fn(u16) -> [u8; 2]) -> Vec<u8> {
        let units = text.encode_utf16().flat_map(bytes);
        mark.iter().copied().chain(units).collect()
    }

    #[test]
    fn one_text_in_each_encoding_reads_the_same() {
        let text = "{\"name\": \"Zürich 🦀\"}\r\n";
        let spelled = [
            text.as_bytes().to_vec(),
            [b"\xef\xbb\xbf", text.as_bytes()].concat(),
            wide(b"\xff\xfe", text, u16::to_le_bytes),
            wide(b"\xfe\xff", text, u16::to_be_bytes),
            wide(b"", text, u16::to_le_bytes),
            wide(b"", text, u16::to_be_bytes),
        ];
        for bytes in spelled {
            assert_eq!(decode(&bytes).as_deref(), Ok(text), "{bytes:x?}");
            assert_eq!(decode_ascii(&bytes).as_deref(), Ok(text.as_bytes()));
        }
    }

    #[test]
    fn a_file_with_only_a_byte_order_mark_is_empty() {
        for bytes in [&b""[..], b"\xef\xbb\xbf", b"\xff\xfe", b"\xfe\xff"] {
            assert_eq!(decode(bytes).as_deref(), Ok(""), "{bytes:x?}");
        }
    }

    #[test]
    fn other_encodings_are_rejected_with_the_position() {
        let refused: [(&[u8], &str); 8] = [
            (b"\x1f\x8b\x08", "expected text, found a snapshot or another gzip file"),
            (
                b"{\n\"name\": \"Z\xfcrich\"}",
                "not UTF-8 text: byte 0xfc at offset 12, line 2, may be of another encoding such as Windows-1252; save the file as UTF-8",
            ),
            (
                b"\xef\xbb\xbfa\xe9",
                "not UTF-8 text: byte 0xe9 at offset 4, line 1, may be of another encoding such as Windows-1252; save the file as UTF-8",
            ),
            (
                b"\xff\xfea\0\n",
                "damaged UTF-16 text: half a character at offset 4; save the file as UTF-8",
            ),
            (
                b"\xff\xfea\0\x3d\xd8b\0",
                "damaged UTF-16 text: half a character at offset 4; save the file as UTF-8",
            ),
            (
                b"\xfe\xff\0a\xdc\x00",
                "damaged UTF-16 text: half a character at offset 4; save the file as UTF-8",
            ),
            (b"\xff\xfe\0\0a\0\0\0", "the text is in UTF-32; save the file as UTF-8"),
            (b"\0\0\xfe\xff\0\0\0a", "the text is in UTF-32; save the file as UTF-8"),
        ];
        for (bytes, reason) in refused {
            assert_eq!(decode(bytes).unwrap_err().to_string(), reason);
        }
        // Comments in PEM files may be in a legacy code page.
        assert_eq!(decode_ascii(b"Z\xfcrich").as_deref(), Ok(&b"Z\xfcrich"[..]));
    }
}
