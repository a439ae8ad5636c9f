//! The decoder, a pull parser.
//!
//! The caller requests a value of the type that it expects. Strings are borrowed from the body if possible.
//! `null` is decoded as `None` for every type, and the caller replaces it by the default.
//! If a field occurs more than once, the last value wins, even if it is `null`.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::fmt;

use gocompat::GoDuration;
use model::{Text, TextMap};

/// Maximum nesting of skipped values.
const DEPTH_MAX: usize = 1_000;

/// Maximum length of a known field name.
const NAME_MAX: usize = 40;

/// Why a body can't be decoded.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum DecodeError {
    /// The body is empty.
    Empty,
    /// The body is truncated.
    UnexpectedEof,
    /// The body is invalid JSON.
    Syntax {
        /// The unexpected byte.
        byte: u8,
        /// Its offset.
        at: usize,
    },
    /// Values are nested too deeply.
    TooDeep,
    /// A value has the wrong type.
    Type {
        /// The expected type.
        expected: &'static str,
        /// The actual type.
        found: &'static str,
    },
    /// A value is invalid.
    Value(String),
    /// An object has another field than these.
    UnknownField(&'static [&'static str]),
    /// An error in the field with this path.
    Field(String, Box<Self>),
}

impl fmt::Display for DecodeError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Empty => f.write_str("EOF"),
            Self::UnexpectedEof => f.write_str("unexpected EOF"),
            Self::Syntax { byte, at } => {
                write!(f, "unexpected {:?} at byte {at}", char::from(*byte))
            }
            Self::TooDeep => f.write_str("nested too deeply"),
            Self::Type { expected, found } => write!(f, "expected {expected}, found {found}"),
            Self::Value(what) => f.write_str(what),
            Self::UnknownField([others @ .., last]) if !others.is_empty() => {
                write!(f, "expected {} or {last}", others.join(", "))
            }
            Self::UnknownField(known) => write!(f, "expected {}", known.concat()),
            Self::Field(name, error) => write!(f, "field {name:?}: {error}"),
        }
    }
}

impl std::error::Error for DecodeError {}

impl DecodeError {
    /// Adds the name of the field that has the error.
    pub(crate) fn in_field(self, name: &str) -> Self {
        match self {
            Self::Field(inner, error) => Self::Field(format!("{name}.{inner}"), error),
            Self::Type { .. } | Self::Value(_) | Self::UnknownField(_) => {
                Self::Field(name.to_owned(), Box::new(self))
            }
            Self::Empty | Self::UnexpectedEof | Self::Syntax { .. } | Self::TooDeep => self,
        }
    }
}

/// Decodes the first value of a body and ignores the rest.
///
/// The body may begin with a byte order mark, as in files that are sent with `curl --data-binary @web.json`.
pub(crate) fn decode<'a, T>(
    body: &'a [u8],
    read: impl FnOnce(&mut Reader<'a>) -> Result<T, DecodeError>,
) -> Result<T, DecodeError> {
    if body.starts_with(b"\xff\xfe") || body.starts_with(b"\xfe\xff") {
        let error = "the body is in UTF-16; send it as UTF-8";
        return Err(DecodeError::Value(error.to_owned()));
    }
    let input = body.strip_prefix(b"\xef\xbb\xbf").unwrap_or(body);
    let mut reader = Reader { input, utf8: std::str::from_utf8(input).ok(), at: 0 };
    if reader.peek().is_err() {
        return Err(DecodeError::Empty);
    }
    read(&mut reader)
}

/// The state of the decoder: a body and a position in it.
pub(crate) struct Reader<'a> {
    input: &'a [u8],
    /// The same bytes if they are valid UTF-8. One check of the body is quicker than one for each of its strings.
    utf8: Option<&'a str>,
    at: usize,
}

impl<'a> Reader<'a> {
    /// Decodes an object. `each` gets the name of every field, in lower case, and must decode or skip its value.
    ///
    /// Returns false for `null`.
    pub(crate) fn object(
        &mut self,
        mut each: impl FnMut(&mut Self, &[u8]) -> Result<(), DecodeError>,
    ) -> Result<bool, DecodeError> {
        self.members(|reader, name| {
            let mut lower = [0; NAME_MAX];
            let lower = match lower.get_mut(..name.len()) {
                Some(lower) => {
                    lower.copy_from_slice(name.as_bytes());
                    lower.make_ascii_lowercase();
                    &*lower
                }
                None => b"",
            };
            each(reader, lower).map_err(|error| error.in_field(name))
        })
    }

    /// Like [`Self::object`], but the names lack their underscores, so that the spelling of configuration files matches too.
    pub(crate) fn object_without_underscores(
        &mut self,
        mut each: impl FnMut(&mut Self, &[u8]) -> Result<(), DecodeError>,
    ) -> Result<bool, DecodeError> {
        self.object(|reader, name| {
            if !name.contains(&b'_') {
                return each(reader, name);
            }
            let letters: Vec<u8> = name.iter().copied().filter(|byte| *byte != b'_').collect();
            each(reader, &letters)
        })
    }

    /// Decodes a list. `each` must decode or skip one element.
    ///
    /// Returns false for `null`.
    pub(crate) fn list(
        &mut self,
        mut each: impl FnMut(&mut Self) -> Result<(), DecodeError>,
    ) -> Result<bool, DecodeError> {
        match self.peek()? {
            b'[' => self.at += 1,
            b'n' => return self.literal(b"null").map(|()| false),
            other => return Err(self.type_error("a list", other)),
        }
        if self.peek()? == b']' {
            self.at += 1;
            return Ok(true);
        }
        loop {
            each(self)?;
            match self.peek()? {
                b',' => self.at += 1,
                b']' => {
                    self.at += 1;
                    return Ok(true);
                }
                other => return Err(self.unexpected(other)),
            }
        }
    }

    /// Decodes a string.
    pub(crate) fn string(&mut self) -> Result<Option<Cow<'a, str>>, DecodeError> {
        match self.peek()? {
            b'"' => self.quoted().map(Some),
            b'n' => self.literal(b"null").map(|()| None),
            other => Err(self.type_error("a string", other)),
        }
    }

    /// Decodes a string as a [`Text`].
    pub(crate) fn text(&mut self) -> Result<Option<Text>, DecodeError> {
        Ok(self.string()?.map(|text| Text::from(&*text)))
    }

    /// Decodes a boolean.
    pub(crate) fn bool(&mut self) -> Result<Option<bool>, DecodeError> {
        match self.peek()? {
            b't' => self.literal(b"true").map(|()| Some(true)),
            b'f' => self.literal(b"false").map(|()| Some(false)),
            b'n' => self.literal(b"null").map(|()| None),
            other => Err(self.type_error("a boolean", other)),
        }
    }

    /// Decodes an integer. A fraction is truncated.
    pub(crate) fn i64(&mut self) -> Result<Option<i64>, DecodeError> {
        let Some(number) = self.number()? else {
            return Ok(None);
        };
        if let Ok(whole) = number.parse::<i64>() {
            return Ok(Some(whole));
        }
        // Numbers beyond the range are an error. In Consul 0.7.1 their value depends on the processor.
        match truncated(number) {
            Some(whole) => i64::try_from(whole).ok(),
            None => None,
        }
        .ok_or_else(|| out_of_range(number))
        .map(Some)
    }

    /// Decodes an integer that isn't negative. A fraction is truncated.
    pub(crate) fn u64(&mut self) -> Result<Option<u64>, DecodeError> {
        let Some(number) = self.number()? else {
            return Ok(None);
        };
        // Well-known clients need all 64 bits for flags. Consul 0.7.1 converts numbers to floats and loses some bits.
        if let Ok(whole) = number.parse::<u64>() {
            return Ok(Some(whole));
        }
        match truncated(number) {
            Some(whole) => u64::try_from(whole).ok(),
            None => None,
        }
        .ok_or_else(|| out_of_range(number))
        .map(Some)
    }

    /// Decodes a finite number.
    pub(crate) fn f64(&mut self) -> Result<Option<f64>, DecodeError> {
        let parse = |number: &str| {
            number
                .parse()
                .ok()
                .filter(|it: &f64| it.is_finite())
                .ok_or_else(|| out_of_range(number))
        };
        self.number()?.map(parse).transpose()
    }

    /// Decodes a duration: a string such as `15s`, or a number of nanoseconds.
    pub(crate) fn duration(&mut self) -> Result<Option<GoDuration>, DecodeError> {
        if self.peek()? != b'"' {
            return Ok(self.i64()?.map(GoDuration));
        }
        let text = self.quoted()?;
        GoDuration::parse(&text).map(Some).map_err(|error| DecodeError::Value(error.to_string()))
    }

    /// Decodes bytes in padded base64.
    pub(crate) fn base64(&mut self) -> Result<Option<Text>, DecodeError> {
        let Some(text) = self.string()? else {
            return Ok(None);
        };
        let bytes = if matches!(text, Cow::Owned(_)) {
            // Line breaks, which JSON escapes, are ignored, since some tools wrap their output.
            let joined: Vec<u8> =
                text.bytes().filter(|byte| !matches!(byte, b'\r' | b'\n')).collect();
            base64_simd::STANDARD.decode_to_vec(joined)
        } else {
            base64_simd::STANDARD.decode_to_vec(text.as_bytes())
        };
        match bytes {
            Ok(bytes) => Ok(Some(Text::from(bytes))),
            Err(_) => {
                Err(DecodeError::Value("failed to decode value: illegal base64 data".to_owned()))
            }
        }
    }

    /// Decodes a list of strings. A `null` element is an empty string.
    pub(crate) fn texts(&mut self) -> Result<Option<Vec<Text>>, DecodeError> {
        let mut texts = Vec::new();
        let is_present = self.list(|reader| {
            texts.push(reader.text()?.unwrap_or_default());
            Ok(())
        })?;
        Ok(is_present.then_some(texts))
    }

    /// Whether the next value is a list.
    pub(crate) fn is_list(&mut self) -> Result<bool, DecodeError> {
        Ok(self.peek()? == b'[')
    }

    /// Decodes an object whose values are strings. The names keep their case.
    pub(crate) fn pairs(&mut self) -> Result<Option<TextMap>, DecodeError> {
        self.map(|reader| Ok(reader.text()?.unwrap_or_default()))
    }

    /// Like [`pairs`](Self::pairs), for clients in loosely typed languages: numbers and booleans become their text, and
    /// a value other than an object, such as `[]`, has no pairs. Members that are lists or objects are left out.
    pub(crate) fn loose_pairs(&mut self) -> Result<Option<TextMap>, DecodeError> {
        if self.peek()? != b'{' {
            return self.skip().map(|()| None);
        }
        let pairs = self.map(|reader| match reader.peek()? {
            b'{' | b'[' => reader.skip().map(|()| None),
            b't' | b'f' => Ok(reader.bool()?.map(|it| Text::from(it.to_string()))),
            b'-' | b'0'..=b'9' => Ok(reader.number()?.map(Text::from)),
            _ => Ok(Some(reader.text()?.unwrap_or_default())),
        })?;
        Ok(pairs
            .map(|it| it.into_iter().filter_map(|(name, value)| Some((name, value?))).collect()))
    }

    /// Decodes an object whose values have one type. The names keep their case.
    pub(crate) fn map<T>(
        &mut self,
        read: impl Fn(&mut Self) -> Result<T, DecodeError>,
    ) -> Result<Option<BTreeMap<Text, T>>, DecodeError> {
        let mut pairs = BTreeMap::new();
        let is_present = self.members(|reader, name| {
            pairs.insert(Text::from(&**name), read(reader)?);
            Ok(())
        })?;
        Ok(is_present.then_some(pairs))
    }

    /// Skips a value, and returns its JSON.
    pub(crate) fn raw(&mut self) -> Result<&'a [u8], DecodeError> {
        let start = self.at;
        self.skip()?;
        Ok(&self.input[start..self.at])
    }

    /// Skips a value and validates its syntax.
    pub(crate) fn skip(&mut self) -> Result<(), DecodeError> {
        // The pending closing brackets. Without recursion, deep nesting can't overflow the stack.
        let mut open = Vec::new();
        loop {
            match self.peek()? {
                b'"' => {
                    self.quoted()?;
                }
                b't' => self.literal(b"true")?,
                b'f' => self.literal(b"false")?,
                b'n' => self.literal(b"null")?,
                b'-' | b'0'..=b'9' => {
                    self.number()?;
                }
                start @ (b'{' | b'[') => {
                    self.at += 1;
                    if open.len() == DEPTH_MAX {
                        return Err(DecodeError::TooDeep);
                    }
                    let close = if start == b'{' { b'}' } else { b']' };
                    if self.peek()? != close {
                        open.push(close);
                        if close == b'}' {
                            self.name()?;
                        }
                        continue;
                    }
                    self.at += 1;
                }
                other => return Err(self.unexpected(other)),
            }
            // The value is complete, and possibly the objects and lists around it.
            loop {
                let Some(close) = open.last() else {
                    return Ok(());
                };
                match self.peek()? {
                    b',' => {
                        self.at += 1;
                        if *close == b'}' {
                            self.name()?;
                        }
                        break;
                    }
                    byte if byte == *close => {
                        self.at += 1;
                        open.pop();
                    }
                    other => return Err(self.unexpected(other)),
                }
            }
        }
    }

    /// Skips a value and returns whether it was set: not null, false, zero, empty or blank.
    pub(crate) fn skip_is_set(&mut self) -> Result<bool, DecodeError> {
        self.peek()?;
        let from = self.at;
        self.skip()?;
        let value = self.input.get(from..self.at).unwrap_or_default();
        let mut bytes = value.iter().filter(|byte| !byte.is_ascii_whitespace());
        let beginning = [bytes.next(), bytes.next()].map(Option::<&u8>::copied);
        Ok(match beginning {
            [Some(b'"'), second] => second != Some(b'"'),
            [Some(b'['), second] => second != Some(b']'),
            [Some(b'{'), second] => second != Some(b'}'),
            _ => !matches!(value, b"null" | b"false" | b"0"),
        })
    }

    /// Like [`skip_is_set`](Self::skip_is_set), but down to `depth` an object is set only if one of its members is.
    pub(crate) fn skip_has_set_member(&mut self, depth: usize) -> Result<bool, DecodeError> {
        if depth == 0 || self.peek()? != b'{' {
            return self.skip_is_set();
        }
        let mut is_set = false;
        self.members(|reader, _| reader.skip_has_set_member(depth - 1).map(|it| is_set |= it))?;
        Ok(is_set)
    }

    /// Decodes an object. `each` gets the unchanged names of its fields.
    pub(super) fn members(
        &mut self,
        mut each: impl FnMut(&mut Self, &Cow<'a, str>) -> Result<(), DecodeError>,
    ) -> Result<bool, DecodeError> {
        match self.peek()? {
            b'{' => self.at += 1,
            b'n' => return self.literal(b"null").map(|()| false),
            other => return Err(self.type_error("an object", other)),
        }
        if self.peek()? == b'}' {
            self.at += 1;
            return Ok(true);
        }
        loop {
            let name = self.name()?;
            each(self, &name)?;
            match self.peek()? {
                b',' => self.at += 1,
                b'}' => {
                    self.at += 1;
                    return Ok(true);
                }
                other => return Err(self.unexpected(other)),
            }
        }
    }

    /// Decodes the name of a field and the colon after it.
    fn name(&mut self) -> Result<Cow<'a, str>, DecodeError> {
        match self.peek()? {
            b'"' => {}
            other => return Err(self.unexpected(other)),
        }
        let name = self.quoted()?;
        match self.peek()? {
            b':' => self.at += 1,
            other => return Err(self.unexpected(other)),
        }
        Ok(name)
    }

    /// Skips white space and returns the next byte without consuming it.
    pub(crate) fn peek(&mut self) -> Result<u8, DecodeError> {
        while let Some(byte) = self.input.get(self.at) {
            if !matches!(byte, b' ' | b'\t' | b'\r' | b'\n') {
                return Ok(*byte);
            }
            self.at += 1;
        }
        Err(DecodeError::UnexpectedEof)
    }

    fn literal(&mut self, word: &[u8]) -> Result<(), DecodeError> {
        for expected in word {
            match self.input.get(self.at) {
                Some(byte) if byte == expected => self.at += 1,
                Some(byte) => return Err(self.unexpected(*byte)),
                None => return Err(DecodeError::UnexpectedEof),
            }
        }
        Ok(())
    }

    /// Returns the text of a number; `None` for `null`.
    fn number(&mut self) -> Result<Option<&'a str>, DecodeError> {
        match self.peek()? {
            b'-' | b'0'..=b'9' => {}
            b'n' => return self.literal(b"null").map(|()| None),
            other => return Err(self.type_error("a number", other)),
        }
        let start = self.at;
        if self.input[self.at] == b'-' {
            self.at += 1;
        }
        if self.input.get(self.at) == Some(&b'0') {
            self.at += 1;
        } else {
            self.digits()?;
        }
        if self.input.get(self.at) == Some(&b'.') {
            self.at += 1;
            self.digits()?;
        }
        if let Some(b'e' | b'E') = self.input.get(self.at) {
            self.at += 1;
            if let Some(b'+' | b'-') = self.input.get(self.at) {
                self.at += 1;
            }
            self.digits()?;
        }
        let text = std::str::from_utf8(&self.input[start..self.at]);
        Ok(Some(text.expect("signs, digits and points are ASCII")))
    }

    /// Skips one or more digits.
    fn digits(&mut self) -> Result<(), DecodeError> {
        match self.input.get(self.at) {
            Some(byte) if byte.is_ascii_digit() => {}
            Some(byte) => return Err(self.unexpected(*byte)),
            None => return Err(DecodeError::UnexpectedEof),
        }
        while self.input.get(self.at).is_some_and(u8::is_ascii_digit) {
            self.at += 1;
        }
        Ok(())
    }

    /// Decodes a string. The next byte is its opening quote.
    fn quoted(&mut self) -> Result<Cow<'a, str>, DecodeError> {
        let start = self.at + 1;
        let mut end = start;
        let mut is_plain = true;
        loop {
            end += plain_run(self.input.get(end..).unwrap_or_default());
            while self.input.get(end).is_some_and(|byte| is_plain_byte(*byte)) {
                end += 1;
            }
            match self.input.get(end) {
                Some(b'"') => break,
                Some(b'\\') => {
                    is_plain = false;
                    end += 2;
                }
                Some(control) => return Err(DecodeError::Syntax { byte: *control, at: end }),
                None => return Err(DecodeError::UnexpectedEof),
            }
        }
        let raw = &self.input[start..end];
        let text = if !is_plain {
            Cow::Owned(unescape(raw, start)?)
        } else if let Some(utf8) = self.utf8 {
            // Quotes are ASCII, so both ends are between characters.
            Cow::Borrowed(&utf8[start..end])
        } else {
            lossy(raw)
        };
        self.at = end + 1;
        Ok(text)
    }

    fn unexpected(&self, byte: u8) -> DecodeError {
        DecodeError::Syntax { byte, at: self.at }
    }

    /// The error for a value that begins with this byte and doesn't have the expected type.
    fn type_error(&self, expected: &'static str, byte: u8) -> DecodeError {
        let found = match byte {
            b'"' => "a string",
            b'{' => "an object",
            b'[' => "a list",
            b't' | b'f' => "a boolean",
            b'-' | b'0'..=b'9' => "a number",
            _ => return self.unexpected(byte),
        };
        DecodeError::Type { expected, found }
    }
}

/// Returns whether a byte of a string stands for itself.
fn is_plain_byte(byte: u8) -> bool {
    (byte >= 0x20) & (byte != b'"') & (byte != b'\\')
}

/// Returns the length of the whole blocks at the start that have only plain bytes.
fn plain_run(bytes: &[u8]) -> usize {
    const BLOCK: usize = 16;
    // Without an early exit, a block is a few vector instructions.
    let is_plain =
        |block: &&[u8; BLOCK]| block.iter().fold(true, |all, it| all & is_plain_byte(*it));
    bytes.as_chunks().0.iter().take_while(is_plain).count() * BLOCK
}

/// Truncates a number to an integer; `None` if it is far beyond the 64-bit range.
fn truncated(number: &str) -> Option<i128> {
    let float: f64 = number.parse().ok()?;
    if !(-1e19..2e19).contains(&float) {
        return None;
    }
    #[allow(clippy::cast_possible_truncation, reason = "truncation is intended")]
    Some(float as i128)
}

fn out_of_range(number: &str) -> DecodeError {
    let shown: String = number.chars().take(40).collect();
    DecodeError::Value(format!("number {shown} is out of range"))
}

/// Converts bytes to text. As in Consul 0.7.1, each invalid byte becomes U+FFFD.
fn lossy(bytes: &[u8]) -> Cow<'_, str> {
    if let Ok(text) = std::str::from_utf8(bytes) {
        return Cow::Borrowed(text);
    }
    let mut out = String::with_capacity(bytes.len() + 16);
    for chunk in bytes.utf8_chunks() {
        out.push_str(chunk.valid());
        out.extend(chunk.invalid().iter().map(|_| char::REPLACEMENT_CHARACTER));
    }
    Cow::Owned(out)
}

/// Replaces the escapes in the content of a string, which begins at offset `at` of the body.
fn unescape(raw: &[u8], at: usize) -> Result<String, DecodeError> {
    let mut out = String::with_capacity(raw.len());
    let mut rest = raw;
    while let Some(backslash) = memchr::memchr(b'\\', rest) {
        out.push_str(&lossy(&rest[..backslash]));
        rest = &rest[backslash + 1..];
        let here = at + raw.len() - rest.len();
        let Some((kind, after)) = rest.split_first() else {
            return Err(DecodeError::UnexpectedEof);
        };
        rest = after;
        match kind {
            b'"' | b'\\' | b'/' => out.push(char::from(*kind)),
            b'b' => out.push('\u{8}'),
            b'f' => out.push('\u{c}'),
            b'n' => out.push('\n'),
            b'r' => out.push('\r'),
            b't' => out.push('\t'),
            b'u' => {
                let Some(high) = hex4(rest) else {
                    return Err(DecodeError::Syntax { byte: b'u', at: here });
                };
                rest = &rest[4..];
                let pair =
                    rest.strip_prefix(b"\\u").and_then(hex4).and_then(|low| surrogates(high, low));
                if let Some(character) = pair {
                    out.push(character);
                    rest = &rest[6..];
                } else {
                    // An unpaired surrogate is invalid.
                    out.push(char::from_u32(high).unwrap_or(char::REPLACEMENT_CHARACTER));
                }
            }
            other => {
                return Err(DecodeError::Syntax { byte: *other, at: here });
            }
        }
    }
    out.push_str(&lossy(rest));
    Ok(out)
}

fn hex4(bytes: &[u8]) -> Option<u32> {
    bytes
        .get(..4)?
        .iter()
        .try_fold(0, |sum, byte| char::from(*byte).to_digit(16).map(|digit| sum * 16 + digit))
}

fn surrogates(high: u32, low: u32) -> Option<char> {
    if !(0xd800..0xdc00).contains(&high) || !(0xdc00..0xe000).contains(&low) {
        return None;
    }
    char::from_u32(0x10000 + ((high - 0xd800) << 10) + (low - 0xdc00))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[derive(Debug, Default, PartialEq)]
    struct Sample {
        name: String,
        size: i64,
        flags: u64,
        on: bool,
        list: Option<Vec<Text>>,
    }

    fn sample(body: &[u8]) -> Result<Sample, DecodeError> {
        decode(body, |reader| {
            let mut sample = Sample::default();
            reader.object(|reader, name| {
                match name {
                    b"name" => sample.name = reader.string()?.unwrap_or_default().into_owned(),
                    b"size" => sample.size = reader.i64()?.unwrap_or_default(),
                    b"flags" => sample.flags = reader.u64()?.unwrap_or_default(),
                    b"on" => sample.on = reader.bool()?.unwrap_or_default(),
                    b"list" => sample.list = reader.texts()?,
                    _ => reader.skip()?,
                }
                Ok(())
            })?;
            Ok(sample)
        })
    }

    #[test]
    fn utf_16_has_its_own_error() {
        let error = sample(b"\xff\xfe{\0}\0").unwrap_err();
        assert_eq!(error.to_string(), "the body is in UTF-16; send it as UTF-8");
    }

    #[test]
    fn accepts_what_the_original_accepts() {
        let named = |name: &str| Sample { name: name.to_owned(), ..Sample::default() };
        for (body, expected) in [
            (&b"{}"[..], Sample::default()),
            (b"null", Sample::default()),
            (b" {\"NAME\" : \"x\" } trailing", named("x")),
            (b"\xef\xbb\xbf{\"name\": \"x\"}", named("x")),
            (b"{\"name\":null}", Sample::default()),
            (b"{\"name\":\"a\",\"Name\":\"b\"}", named("b")),
            (
                b"{\"other\":{\"a\":[1,-2.5e3,{\"b\":[]},\"\\\"\"],\"c\":{}},\"name\":\"x\"}",
                named("x"),
            ),
            (b"{\"name\":\"\\u00e4\\ud83d\\ude00\\ud83dx\\/\\b\"}", named("ä😀\u{fffd}x/\u{8}")),
            (b"{\"name\":\"a\xff\xe2\x82\"}", named("a\u{fffd}\u{fffd}\u{fffd}")),
            (b"{\"name\":\"\\n\xff\"}", named("\n\u{fffd}")),
            (
                b"{\"size\":1.9,\"flags\":18446744073709551615}",
                Sample { size: 1, flags: u64::MAX, ..Sample::default() },
            ),
            (
                b"{\"size\":-1.9e1,\"flags\":1e3}",
                Sample { size: -19, flags: 1000, ..Sample::default() },
            ),
            (
                b"{\"on\":true,\"list\":[\"a\",null]}",
                Sample {
                    on: true,
                    list: Some(vec![Text::from("a"), Text::default()]),
                    ..Sample::default()
                },
            ),
        ] {
            assert_eq!(sample(body), Ok(expected), "{}", body.escape_ascii());
        }
    }

    #[test]
    fn invalid_bodies() {
        for (body, expected) in [
            (&b""[..], "EOF"),
            (b" \n", "EOF"),
            (b"{", "unexpected EOF"),
            (b"{\"name\":\"x", "unexpected EOF"),
            (b"{\"name\":\"x\\", "unexpected EOF"),
            (b"{\"name\":\"x\n\"}", "unexpected '\\n' at byte 10"),
            (b"{\"name\":\"\\x\"}", "unexpected 'x' at byte 10"),
            (b"{\"name\":\"\\u12\"}", "unexpected 'u' at byte 10"),
            (b"{\"name\":nul}", "unexpected '}' at byte 11"),
            (b"{name:1}", "unexpected 'n' at byte 1"),
            (b"{\"name\":1}", "field \"name\": expected a string, found a number"),
            (b"{\"Size\":\"1\"}", "field \"Size\": expected a number, found a string"),
            (b"{\"size\":01}", "unexpected '1' at byte 9"),
            (b"{\"size\":1.}", "unexpected '}' at byte 10"),
            (b"{\"size\":1e30}", "field \"size\": number 1e30 is out of range"),
            (b"{\"flags\":-1}", "field \"flags\": number -1 is out of range"),
            (b"{\"list\":\"a\"}", "field \"list\": expected a list, found a string"),
            (b"{\"x\":[1,]}", "unexpected ']' at byte 8"),
            (b"{\"x\":{\"a\" 1}}", "unexpected '1' at byte 10"),
            (b"[]", "expected an object, found a list"),
            (b"{} {", ""),
        ] {
            let text = sample(body).map_or_else(|error| error.to_string(), |_| String::new());
            assert_eq!(text, expected, "{}", body.escape_ascii());
        }
        let deep = format!("{{\"x\":{}", "[".repeat(100_000));
        assert_eq!(sample(deep.as_bytes()), Err(DecodeError::TooDeep));
    }

    #[test]
    fn skipped_values_are_set_or_not() {
        for (value, is_given) in [
            ("null", false),
            (" false", false),
            ("0", false),
            ("\"\"", false),
            ("[ ]", false),
            ("{ }", false),
            ("true", true),
            ("10", true),
            ("\" \"", false),
            ("[0]", true),
            ("{\"a\": null}", true),
        ] {
            let read = decode(value.as_bytes(), Reader::skip_is_set);
            assert_eq!(read, Ok(is_given), "{value}");
        }
    }

    #[test]
    fn durations_and_bytes() {
        let duration = |body: &[u8]| decode(body, Reader::duration);
        assert_eq!(duration(b"\"15s\""), Ok(Some(GoDuration(15_000_000_000))));
        assert_eq!(duration(b"1.5"), Ok(Some(GoDuration(1))));
        assert!(duration(b"\"15\"").is_err());
        let bytes = |body: &[u8]| decode(body, Reader::base64);
        assert_eq!(bytes(b"\"aGVs\\nbG8=\""), Ok(Some(Text::from("hello"))));
        assert_eq!(bytes(b"null"), Ok(None));
        assert!(bytes(b"\"aGVsbG8\"").is_err());
        assert!(bytes(b"\"!\"").is_err());
        assert!(bytes(b"5").is_err());
    }
}
