//! Reads a JSON array with one element in memory at a time.
//!
//! `serde_json` takes a stream byte by byte, which would be half of the time of an export. So objects are parsed from slices of a
//! buffer. From the first thing that isn't one, `serde_json` reads the rest as a stream, and reports any error.

use std::fmt;
use std::io::{self, BufReader, Read};
use std::marker::PhantomData;

use anyhow::Result;
use serde::de::{DeserializeOwned, Deserializer as _, Error as _, IgnoredAny, SeqAccess, Visitor};

/// The most bytes that are read at once.
const READ_BYTES: usize = 256 << 10;

/// The size from which an incomplete object is left to the stream, since it is parsed anew after each read.
const OBJECT_BYTES_MAX: usize = 4 << 20;

/// The shortest start of an array that ends with an object.
const STAND_IN: &[u8] = b"[{}";

/// An element of an array. `A` must accept every object that `U` accepts, and mean the same.
pub(super) enum Element<U, A> {
    /// An object in the form that nearly all have, which is quick to parse.
    Usual(U),
    /// An element in any form.
    Any(A),
}

/// Calls `each` with the elements, until it fails. `expected` describes the array in the error for another value.
///
/// # Errors
/// The outer one is that of the input; it holds a [`serde_json::Error`] if the JSON is at fault. The inner one is that of `each`.
pub(super) fn for_each<U: DeserializeOwned, A: DeserializeOwned>(
    mut input: impl Read,
    expected: &str,
    mut each: impl FnMut(Element<U, A>) -> Result<()>,
) -> io::Result<Result<()>> {
    let (mut piece, mut buffer, mut taken) = (vec![0_u8; READ_BYTES], Vec::new(), Taken::default());
    loop {
        let read = input.read(&mut piece)?;
        buffer.extend_from_slice(&piece[..read]);
        let text = valid_start(&buffer);
        let mut rest = text;
        let stop = loop {
            let separator = if taken.is_empty() && rest.len() == text.len() { '[' } else { ',' };
            match next_object::<U, A>(rest, separator) {
                Ok((element, after)) => {
                    if let Err(error) = each(element) {
                        return Ok(Err(error));
                    }
                    rest = after;
                }
                Err(stop) => break stop,
            }
        };
        let len = text.len() - rest.len();
        taken.add(&text[..len]);
        let is_all_text = text.len() == buffer.len();
        buffer.drain(..len);
        match stop {
            Stop::Closed if read == 0 && is_all_text => return Ok(Ok(())),
            Stop::Closed | Stop::Incomplete if read > 0 && buffer.len() < OBJECT_BYTES_MAX => {}
            Stop::Closed | Stop::Incomplete | Stop::Other => break,
        }
    }
    let mut stream = taken.stand_in().chain(buffer.as_slice()).chain(input);
    let each_any = |element: A| each(Element::Any(element));
    stream_each(&mut stream, !taken.is_empty(), expected, each_any).map_err(io::Error::from)
}

/// Returns the bytes up to the first that isn't UTF-8. A read may end within a character.
fn valid_start(bytes: &[u8]) -> &str {
    match str::from_utf8(bytes) {
        Ok(text) => text,
        Err(error) => valid_start(&bytes[..error.valid_up_to()]),
    }
}

/// Why a text has no further object.
enum Stop {
    /// It ends too early.
    Incomplete,
    /// It has only the bracket that closes the array.
    Closed,
    Other,
}

/// Parses the object that follows this separator, and returns it with the text after it.
fn next_object<U: DeserializeOwned, A: DeserializeOwned>(
    text: &str,
    separator: char,
) -> Result<(Element<U, A>, &str), Stop> {
    let text = skip_whitespace(text);
    let Some(object) = text.strip_prefix(separator).map(skip_whitespace) else {
        return Err(match text.strip_prefix(']').map(skip_whitespace) {
            Some("") if separator == ',' => Stop::Closed,
            None if text.is_empty() => Stop::Incomplete,
            _ => Stop::Other,
        });
    };
    if !object.starts_with('{') {
        return Err(if object.is_empty() { Stop::Incomplete } else { Stop::Other });
    }
    if let Ok((usual, after)) = first_value::<U>(object) {
        return Ok((Element::Usual(usual), after));
    }
    let (any, after) = first_value::<A>(object)?;
    Ok((Element::Any(any), after))
}

/// Skips what RFC 8259, section 2, calls whitespace.
fn skip_whitespace(text: &str) -> &str {
    text.trim_start_matches([' ', '\t', '\n', '\r'])
}

/// Parses the value at the start of the text, and returns it with the text after it.
fn first_value<T: DeserializeOwned>(text: &str) -> Result<(T, &str), Stop> {
    let mut values = serde_json::Deserializer::from_str(text).into_iter::<T>();
    match values.next() {
        Some(Ok(value)) => Ok((value, &text[values.byte_offset()..])),
        Some(Err(error)) if !error.is_eof() => Err(Stop::Other),
        Some(Err(_)) | None => Err(Stop::Incomplete),
    }
}

/// The extent of the text that was parsed from slices: nothing, or the start of the array up to the end of an object.
#[derive(Default)]
struct Taken {
    line_breaks: usize,
    /// The number of bytes after the last line break.
    column: usize,
}

impl Taken {
    fn is_empty(&self) -> bool {
        self.line_breaks == 0 && self.column == 0
    }

    fn add(&mut self, text: &str) {
        match text.rsplit_once('\n') {
            Some((lines, last)) => {
                self.line_breaks += lines.matches('\n').count() + 1;
                self.column = last.len();
            }
            None => self.column += text.len(),
        }
    }

    /// Returns [`STAND_IN`], padded to this extent, so that an error after it has its true line and column.
    fn stand_in(&self) -> impl Read + use<> {
        let start: &'static [u8] = if self.is_empty() { &[] } else { STAND_IN };
        let blanks = if self.line_breaks == 0 { self.column - start.len() } else { self.column };
        let line_breaks = io::repeat(b'\n').take(self.line_breaks as u64);
        start.chain(line_breaks).chain(io::repeat(b' ').take(blanks as u64))
    }
}

/// Like [`for_each`], byte by byte.
fn stream_each<T: DeserializeOwned>(
    input: &mut dyn Read,
    skips_first: bool,
    expected: &str,
    mut each: impl FnMut(T) -> Result<()>,
) -> serde_json::Result<Result<()>> {
    let mut json =
        serde_json::Deserializer::from_reader(BufReader::with_capacity(READ_BYTES, input));
    let mut failure = None;
    let each = |element: T| {
        failure = each(element).err();
        failure.is_none()
    };
    let read = json.deserialize_any(Elements { expected, skips_first, each, element: PhantomData });
    match failure {
        Some(error) => Ok(Err(error)),
        None => read.and_then(|()| json.end()).map(Ok),
    }
}

/// Passes the elements of an array to `each`, which returns whether to go on.
struct Elements<'a, T, F> {
    expected: &'a str,
    skips_first: bool,
    each: F,
    element: PhantomData<T>,
}

impl<'de, T: DeserializeOwned, F: FnMut(T) -> bool> Visitor<'de> for Elements<'_, T, F> {
    type Value = ();

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.expected)
    }

    fn visit_seq<A: SeqAccess<'de>>(mut self, mut elements: A) -> Result<(), A::Error> {
        if self.skips_first {
            elements.next_element::<IgnoredAny>()?;
        }
        while let Some(element) = elements.next_element::<T>()? {
            if !(self.each)(element) {
                return Err(A::Error::custom("stopped"));
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use serde_json::{Value, json};

    use super::*;

    /// A reader that returns at most `size` bytes at once.
    struct Pieces<'a> {
        bytes: &'a [u8],
        size: usize,
    }

    impl Read for Pieces<'_> {
        fn read(&mut self, out: &mut [u8]) -> io::Result<usize> {
            let len = out.len().min(self.size);
            self.bytes.read(&mut out[..len])
        }
    }

    /// Returns the elements or the error, and how many elements had the usual form, which is an object of numbers.
    fn parse(bytes: &[u8], size: usize) -> (Result<Vec<Value>, String>, usize) {
        let (mut elements, mut usual) = (Vec::new(), 0);
        let each = |element: Element<BTreeMap<String, u64>, Value>| -> Result<()> {
            match element {
                Element::Usual(numbers) => {
                    usual += 1;
                    elements.push(json!(numbers));
                }
                Element::Any(value) => elements.push(value),
            }
            Ok(())
        };
        match for_each(Pieces { bytes, size }, "an array", each) {
            Ok(outcome) => {
                outcome.unwrap();
                (Ok(elements), usual)
            }
            Err(error) => (Err(error.to_string()), usual),
        }
    }

    /// Returns what `serde_json` alone makes of a stream.
    fn reference(bytes: &[u8]) -> Result<Vec<Value>, String> {
        serde_json::from_reader(bytes).map_err(|error| error.to_string())
    }

    #[test]
    fn elements_and_errors_are_those_of_a_stream_wherever_the_text_is_damaged() {
        for text in [r#"[{},{"a":12},{"ü":"\n"},34,{}]"#, " [\r\n\t{\"a\": 1\n},\n {} ,{}\n]\n"] {
            let text = text.as_bytes();
            for at in 2..=text.len() {
                let (before, after) = text.split_at(at);
                let mut cases = vec![before.to_vec()];
                for byte in [b',', b']', b'\n', 0x0c, 0xff] {
                    cases.push([before, &[byte][..], after].concat());
                }
                for bytes in cases {
                    for size in [7, usize::MAX] {
                        let shown = bytes.escape_ascii();
                        assert_eq!(parse(&bytes, size).0, reference(&bytes), "{shown}, {size}");
                    }
                }
            }
        }
    }

    #[test]
    fn objects_are_parsed_from_slices_wherever_a_read_ends() {
        let text = r#" [ {"a": 12}, {"b": ["\u00fc", null]} , {"ü": 3} ] "#.as_bytes();
        for size in 1..=text.len() {
            assert_eq!(parse(text, size), (reference(text), 2), "{size}");
        }
    }

    #[test]
    fn only_an_array_is_accepted() {
        for text in ["", "]", ",{}]", "{}"] {
            parse(text.as_bytes(), usize::MAX).0.unwrap_err();
        }
    }
}
