//! Writes the bodies of our own endpoints, which derive `Serialize`, with the escapes and numbers of all other responses.

use std::io::{self, Write};

use serde::{Serialize, Serializer};
use serde_json::ser::{CharEscape, CompactFormatter, Formatter};

use super::{Encode, render};

/// A value of the crate `bodies`.
pub(crate) struct Serialized<T>(pub(crate) T);

impl<T: Serialize> Encode for Serialized<T> {
    fn encode(&self, out: &mut Vec<u8>) {
        let mut serializer = serde_json::Serializer::with_formatter(out, GoFormatter);
        self.0.serialize(&mut serializer).expect("the keys of a body are strings");
    }
}

/// An object of one of Consul's endpoints, such as a key, inside of a [`Serialized`].
pub(crate) struct Embedded<T>(pub(crate) T);

impl<T: Encode> Serialize for Embedded<T> {
    /// Passes the JSON as bytes, which [`GoFormatter`] copies. A `RawValue` would parse it again.
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_bytes(&render(&self.0, false))
    }
}

/// Formats strings and floats as [`Encode`] does.
struct GoFormatter;

impl Formatter for GoFormatter {
    fn write_string_fragment<W>(&mut self, writer: &mut W, mut text: &str) -> io::Result<()>
    where
        W: Write + ?Sized,
    {
        // Most texts have only the plain characters of ASCII, and bytes are faster to test than characters.
        if text.bytes().all(|byte| byte.is_ascii() && !matches!(byte, b'<' | b'>' | b'&')) {
            return writer.write_all(text.as_bytes());
        }
        while let Some((at, character)) = text.char_indices().find(|(_, next)| needs_escape(*next))
        {
            write!(writer, "{}\\u{:04x}", &text[..at], u32::from(character))?;
            text = &text[at + character.len_utf8()..];
        }
        writer.write_all(text.as_bytes())
    }

    fn write_char_escape<W>(&mut self, writer: &mut W, escape: CharEscape) -> io::Result<()>
    where
        W: Write + ?Sized,
    {
        match escape {
            CharEscape::Backspace => writer.write_all(b"\\u0008"),
            CharEscape::FormFeed => writer.write_all(b"\\u000c"),
            other => CompactFormatter.write_char_escape(writer, other),
        }
    }

    fn write_f64<W: Write + ?Sized>(&mut self, writer: &mut W, number: f64) -> io::Result<()> {
        writer.write_all(&render(&number, false))
    }

    /// Only an [`Embedded`] has bytes: the names in a body are strings.
    fn write_byte_array<W: Write + ?Sized>(
        &mut self,
        writer: &mut W,
        json: &[u8],
    ) -> io::Result<()> {
        writer.write_all(json)
    }
}

/// Returns whether Go escapes a character that JSON allows. U+FFFD stands for an invalid byte.
fn needs_escape(character: char) -> bool {
    matches!(character, '<' | '>' | '&' | '\u{2028}' | '\u{2029}' | char::REPLACEMENT_CHARACTER)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn a_body_has_the_bytes_of_the_encoder(text in "[\\x00-\\x7fä€😀\u{2028}\u{2029}]*", number: f64) {
            let encoded = [render(&text, false), render(&number, false), render(&[&text], false)];
            let expected = [b"[", &encoded.join(&b',')[..], b"]"].concat();
            let body = Serialized((&text, number, Embedded([&text])));
            prop_assert_eq!(render(&body, false), expected);
        }
    }
}
