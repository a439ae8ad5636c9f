//! Parses HCL 1 and its JSON form into a syntax tree. ACL rules and configuration files use it.
//!
//! We have our own parser because HCL 2 libraries reject much valid HCL 1. It accepts everything
//! that Consul 0.7.1 does, and a little more (extra commas), because existing rules must keep
//! working.

use std::fmt;

/// The maximum nesting depth.
const DEPTH_MAX: usize = 64;

/// The size of a document in values and blocks, each of which takes far more memory than its text.
///
/// No ACL rules that fit into a log entry reach the limit of values, and [`read`] has no limit of blocks.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Size {
    pub(crate) values: usize,
    pub(crate) blocks: usize,
}

impl Size {
    /// The limits of a configuration file: room for the 65,536 services of an agent, each with four blocks.
    pub(crate) const MAX: Self = Self { values: 2_200_000, blocks: 300_000 };

    /// Describes the limit that this size exceeds, if any.
    pub(crate) fn excess(self, max: Self) -> Option<String> {
        let (limit, what) = match (self.values > max.values, self.blocks > max.blocks) {
            (true, _) => (max.values, "values"),
            (_, true) => (max.blocks, "blocks"),
            (false, false) => return None,
        };
        Some(format!("more than {limit} {what} in one document"))
    }
}

/// A syntax error and its position.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Malformed {
    /// The line, counted from 1.
    pub line: usize,
    column: usize,
    what: String,
}

impl fmt::Display for Malformed {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { line, column, what } = self;
        write!(f, "At {line}:{column}: {what}")
    }
}

/// A value under one or more names: `key "web/" { … }` has two.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Item {
    /// The key and its labels; never empty.
    pub names: Vec<Vec<u8>>,
    /// The value or block.
    pub value: Value,
    /// The position of the key.
    pub offset: Offset,
}

/// A byte offset in the input, not counting a byte-order mark.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Offset(pub usize);

/// The value of an item.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Value {
    /// A string or heredoc, without its quotes and escapes.
    Literal(Vec<u8>),
    /// The source text of a number or boolean, not validated.
    Bare(Vec<u8>),
    /// JSON `null`.
    Null,
    /// A list.
    List(Vec<Self>),
    /// A block. Names may repeat.
    Object(Vec<Item>),
}

/// Parses `text`. As in Consul 0.7.1, input that starts with a brace is JSON, and only LF ends a comment.
///
/// Stored rules rely on that. New text must pass [`check_line_ends`] first.
pub fn read(text: &[u8]) -> Result<Vec<Item>, Malformed> {
    Reader::new(text).document()
}

/// Like [`read`], with the [check of line ends](check_line_ends) and a limit on the number of blocks.
pub fn read_configuration(text: &[u8]) -> Result<Vec<Item>, Malformed> {
    check_line_ends(text)?;
    Reader { size_max: Size::MAX, ..Reader::new(text) }.document()
}

/// Refuses a CR that more text follows before the next LF.
///
/// Many editors show that text as a line of its own, but a comment before the CR would hide it from the parser.
pub fn check_line_ends(text: &[u8]) -> Result<(), Malformed> {
    let mut line_start = 0;
    for line in without_byte_order_mark(text).split_inclusive(|byte| *byte == b'\n') {
        let content = line.trim_ascii_end();
        if let Some(column) = content.iter().position(|byte| *byte == b'\r') {
            let what =
                "a line ends in a carriage return (CR) alone; convert the line ends to LF or CRLF";
            return Err(malformed(text, Offset(line_start + column), what));
        }
        line_start += line.len();
    }
    Ok(())
}

fn without_byte_order_mark(text: &[u8]) -> &[u8] {
    text.strip_prefix(b"\xef\xbb\xbf").unwrap_or(text)
}

/// Builds an error with the line and column of `offset`.
pub fn malformed(text: &[u8], offset: Offset, what: impl Into<String>) -> Malformed {
    let text = without_byte_order_mark(text);
    let before = &text[..offset.0.min(text.len())];
    count_work(before.len());
    let line_start = before.iter().rposition(|byte| *byte == b'\n');
    Malformed {
        line: before.iter().filter(|byte| **byte == b'\n').count() + 1,
        column: before.len() - line_start.map_or(0, |at| at + 1) + 1,
        what: what.into(),
    }
}

/// Counts the bytes that are looked at, for the test of linear time. Every search of unbounded length calls it.
fn count_work(_bytes: usize) {
    #[cfg(test)]
    tests::WORK.set(tests::WORK.get() + _bytes);
}

struct Reader<'a> {
    text: &'a [u8],
    at: usize,
    size: Size,
    size_max: Size,
}

impl<'a> Reader<'a> {
    fn new(text: &'a [u8]) -> Self {
        Self {
            text: without_byte_order_mark(text),
            at: 0,
            size: Size::default(),
            size_max: Size { blocks: usize::MAX, ..Size::MAX },
        }
    }

    /// Counts a value. A label counts as a block, too.
    fn count(&mut self, is_block: bool) -> Result<(), Malformed> {
        self.size.values += 1;
        self.size.blocks += usize::from(is_block);
        self.size.excess(self.size_max).map_or(Ok(()), |excess| Err(self.malformed(excess)))
    }

    fn document(&mut self) -> Result<Vec<Item>, Malformed> {
        self.skip_spaces();
        if !self.take(b'{') {
            return self.items(0, None);
        }
        let items = self.json_object(1)?;
        self.skip_spaces();
        if self.peek().is_some() {
            return Err(self.malformed("unexpected data after the object"));
        }
        Ok(items)
    }

    fn peek(&self) -> Option<u8> {
        count_work(1);
        self.text.get(self.at).copied()
    }

    fn rest(&self) -> &[u8] {
        &self.text[self.at..]
    }

    fn take(&mut self, wanted: u8) -> bool {
        let is_there = self.peek() == Some(wanted);
        self.at += usize::from(is_there);
        is_there
    }

    fn malformed(&self, what: impl Into<String>) -> Malformed {
        malformed(self.text, Offset(self.at), what)
    }

    fn unexpected(&self, expected: &str) -> Malformed {
        self.malformed(format!(
            "expected {expected}, found {}",
            crate::typography::describe_start(self.rest())
        ))
    }

    fn check_depth(&self, depth: usize) -> Result<(), Malformed> {
        if depth > DEPTH_MAX {
            return Err(self.malformed("nested too deeply"));
        }
        Ok(())
    }

    fn skip_spaces(&mut self) {
        while self.peek().is_some_and(|byte| byte.is_ascii_whitespace()) {
            self.at += 1;
        }
    }

    /// Skips whitespace and comments.
    fn skip(&mut self) -> Result<(), Malformed> {
        loop {
            self.skip_spaces();
            let rest = self.rest();
            if rest.starts_with(b"#") || rest.starts_with(b"//") {
                let mut bytes = rest.iter().inspect(|_| count_work(1));
                let line = bytes.position(|byte| *byte == b'\n');
                self.at += line.unwrap_or(rest.len());
            } else if rest.starts_with(b"/*") {
                let end =
                    rest.windows(2).inspect(|_| count_work(1)).skip(2).position(|two| two == b"*/");
                let Some(end) = end else {
                    return Err(self.malformed("unterminated comment"));
                };
                self.at += 2 + end + 2;
            } else {
                return Ok(());
            }
        }
    }

    /// Parses HCL items up to the closing brace or the end of the input.
    fn items(&mut self, depth: usize, closing: Option<u8>) -> Result<Vec<Item>, Malformed> {
        self.check_depth(depth)?;
        let mut items = Vec::new();
        loop {
            self.skip()?;
            match self.peek() {
                None if closing.is_none() => return Ok(items),
                Some(byte) if Some(byte) == closing => {
                    self.at += 1;
                    return Ok(items);
                }
                _ => items.push(self.item(depth)?),
            }
            self.skip()?;
            self.take(b',');
        }
    }

    fn item(&mut self, depth: usize) -> Result<Item, Malformed> {
        let offset = Offset(self.at);
        let mut names = Vec::new();
        loop {
            self.skip()?;
            if !names.is_empty() && self.peek() != Some(b'=') {
                self.count(true)?;
            }
            match self.peek() {
                Some(b'"') => names.push(self.string()?),
                Some(byte) if is_letter(byte) => names.push(self.identifier().to_vec()),
                Some(b'=') if names.len() == 1 => {
                    self.at += 1;
                    self.skip()?;
                    let value = self.value(depth)?;
                    return Ok(Item { names, value, offset });
                }
                Some(b'{') if !names.is_empty() => {
                    self.at += 1;
                    let value = Value::Object(self.items(depth + 1, Some(b'}'))?);
                    return Ok(Item { names, value, offset });
                }
                _ if names.iter().any(|name| name.starts_with("“".as_bytes())) => {
                    return Err(malformed(
                        self.text,
                        offset,
                        "a name is in typographic quotes; use \" instead",
                    ));
                }
                _ if names.is_empty() => return Err(self.unexpected("a name")),
                _ => return Err(self.unexpected("a name or a block")),
            }
        }
    }

    fn value(&mut self, depth: usize) -> Result<Value, Malformed> {
        self.count(self.peek() == Some(b'{'))?;
        match self.peek() {
            Some(b'"') => Ok(Value::Literal(self.string()?)),
            Some(b'{') => {
                self.at += 1;
                Ok(Value::Object(self.items(depth + 1, Some(b'}'))?))
            }
            Some(b'[') => {
                self.at += 1;
                self.list(depth + 1)
            }
            Some(b'<') => self.heredoc(),
            Some(b'0'..=b'9' | b'-' | b'.') => Ok(self.number()),
            _ if self.rest().starts_with(b"true") || self.rest().starts_with(b"false") => {
                Ok(Value::Bare(self.identifier().to_vec()))
            }
            _ => Err(self.unexpected("a value")),
        }
    }

    fn list(&mut self, depth: usize) -> Result<Value, Malformed> {
        self.check_depth(depth)?;
        let mut values = Vec::new();
        loop {
            self.skip()?;
            if self.take(b']') {
                return Ok(Value::List(values));
            }
            // HCL 1 takes any number of commas, and needs none after an inner list.
            if self.take(b',') {
                continue;
            }
            let needs_comma = self.peek() != Some(b'[');
            values.push(self.value(depth)?);
            self.skip()?;
            if needs_comma && !matches!(self.peek(), Some(b',' | b']')) {
                return Err(self.unexpected("a comma or the end of the list"));
            }
        }
    }

    fn identifier(&mut self) -> &[u8] {
        let from = self.at;
        while let Some(byte) = self.peek()
            && (is_letter(byte) || byte.is_ascii_digit() || matches!(byte, b'-' | b'.'))
        {
            self.at += 1;
        }
        &self.text[from..self.at]
    }

    /// Parses a number as text.
    fn number(&mut self) -> Value {
        let from = self.at;
        while let Some(byte) = self.peek()
            && (byte.is_ascii_alphanumeric() || matches!(byte, b'-' | b'+' | b'.'))
        {
            self.at += 1;
        }
        Value::Bare(self.text[from..self.at].to_vec())
    }

    /// Parses a heredoc, up to the line that holds only its delimiter.
    ///
    /// That line may be indented. With `<<-` its indentation is removed from all lines; with `<<` it ends the text.
    fn heredoc(&mut self) -> Result<Value, Malformed> {
        let Some(rest) = self.rest().strip_prefix(b"<<") else {
            return Err(self.unexpected("a value"));
        };
        let (rest, is_indented) = match rest.strip_prefix(b"-") {
            Some(rest) => (rest, true),
            None => (rest, false),
        };
        let header = rest.iter().inspect(|_| count_work(1)).position(|byte| *byte == b'\n');
        let header = header.unwrap_or(rest.len());
        let word = rest[..header].trim_ascii_end();
        if word.is_empty() {
            return Err(self.malformed("expected a delimiter after <<"));
        }
        let mut content = Vec::new();
        let mut at = (self.text.len() - rest.len() + header + 1).min(self.text.len());
        for line in self.text[at..].split_inclusive(|byte| *byte == b'\n') {
            count_work(line.len());
            let bare = line.trim_ascii_end();
            let ending = bare.trim_ascii_start();
            if ending == word {
                // Leave the newline unconsumed, as after any other value.
                self.at = at + bare.len();
                let indent = &bare[..bare.len() - ending.len()];
                if is_indented {
                    return Ok(Value::Literal(unindent(content, indent)));
                }
                content.extend_from_slice(indent);
                return Ok(Value::Literal(content));
            }
            content.extend_from_slice(line);
            at += line.len();
        }
        Err(self.malformed("unterminated heredoc"))
    }

    /// Parses a quoted string. `${…}` is copied verbatim, including quotes and newlines.
    fn string(&mut self) -> Result<Vec<u8>, Malformed> {
        let started = Offset(self.at);
        self.at += 1;
        let mut content = Vec::new();
        let mut braces = 0_usize;
        loop {
            let Some(byte) = self.peek() else {
                return Err(malformed(self.text, started, "unterminated string"));
            };
            if braces > 0 {
                match byte {
                    b'{' => braces += 1,
                    b'}' => braces -= 1,
                    _ => {}
                }
                content.push(byte);
                self.at += 1;
                continue;
            }
            match byte {
                b'"' => {
                    self.at += 1;
                    return Ok(content);
                }
                b'\n' => {
                    return Err(malformed(self.text, started, "unterminated string"));
                }
                b'$' if self.rest().starts_with(b"${") => {
                    braces = 1;
                    content.extend_from_slice(b"${");
                    self.at += 2;
                }
                b'\\' => {
                    self.at += 1;
                    self.escaped(&mut content)?;
                }
                _ => {
                    content.push(byte);
                    self.at += 1;
                }
            }
        }
    }

    /// Parses the escape sequence after a backslash.
    fn escaped(&mut self, content: &mut Vec<u8>) -> Result<(), Malformed> {
        let Some(byte) = self.peek() else {
            return Err(self.unexpected("an escaped character"));
        };
        let plain = match byte {
            b'a' => 0x07,
            b'b' => 0x08,
            b'f' => 0x0c,
            b'n' => b'\n',
            b'r' => b'\r',
            b't' => b'\t',
            b'v' => 0x0b,
            b'\\' | b'"' | b'/' => byte,
            b'x' => return self.numeric_escape(content, 1, 2, 16),
            b'u' => return self.unicode(content),
            b'U' => return self.numeric_escape(content, 1, 8, 16),
            b'0'..=b'7' => return self.numeric_escape(content, 0, 3, 8),
            _ => return Err(self.malformed("invalid escape sequence")),
        };
        content.push(plain);
        self.at += 1;
        Ok(())
    }

    /// Parses an octal or hexadecimal escape for a byte or character.
    fn numeric_escape(
        &mut self,
        content: &mut Vec<u8>,
        skipped: usize,
        digits: usize,
        radix: u32,
    ) -> Result<(), Malformed> {
        let from = self.at + skipped;
        let number = self
            .text
            .get(from..from + digits)
            .filter(|digits| digits.iter().all(u8::is_ascii_alphanumeric))
            .and_then(|digits| std::str::from_utf8(digits).ok())
            .and_then(|digits| u32::from_str_radix(digits, radix).ok());
        let Some(number) = number else {
            return Err(self.malformed("invalid escape sequence"));
        };
        if digits < 4 {
            let Ok(byte) = u8::try_from(number) else {
                return Err(self.malformed("invalid escape sequence"));
            };
            content.push(byte);
        } else {
            let character = char::from_u32(number).unwrap_or(char::REPLACEMENT_CHARACTER);
            content.extend_from_slice(character.encode_utf8(&mut [0; 4]).as_bytes());
        }
        self.at = from + digits;
        Ok(())
    }

    /// Parses `\uXXXX`, combining a UTF-16 surrogate pair into one character.
    fn unicode(&mut self, content: &mut Vec<u8>) -> Result<(), Malformed> {
        let pair = (self.utf16_unit(self.at + 1), self.utf16_unit(self.at + 7));
        if let (Some(high @ 0xd800..0xdc00), Some(low @ 0xdc00..0xe000)) = pair
            && self.text.get(self.at + 5..self.at + 7) == Some(br"\u")
        {
            let number = 0x10000 + ((high - 0xd800) << 10) + (low - 0xdc00);
            let character = char::from_u32(number).unwrap_or(char::REPLACEMENT_CHARACTER);
            content.extend_from_slice(character.encode_utf8(&mut [0; 4]).as_bytes());
            self.at += 11;
            return Ok(());
        }
        self.numeric_escape(content, 1, 4, 16)
    }

    fn utf16_unit(&self, from: usize) -> Option<u32> {
        let digits = self.text.get(from..from + 4)?;
        if !digits.iter().all(u8::is_ascii_hexdigit) {
            return None;
        }
        u32::from_str_radix(std::str::from_utf8(digits).ok()?, 16).ok()
    }

    /// Parses a JSON object after its opening brace.
    fn json_object(&mut self, depth: usize) -> Result<Vec<Item>, Malformed> {
        self.check_depth(depth)?;
        let mut items = Vec::new();
        loop {
            self.skip_spaces();
            if self.take(b'}') {
                return Ok(items);
            }
            let offset = Offset(self.at);
            if self.peek() != Some(b'"') {
                return Err(self.unexpected("a name in quotes"));
            }
            let name = self.json_string()?;
            self.skip_spaces();
            if !self.take(b':') {
                return Err(self.unexpected("a colon"));
            }
            let value = self.json_value(depth)?;
            items.push(Item { names: vec![name], value, offset });
            self.skip_spaces();
            if !self.take(b',') && self.peek() != Some(b'}') {
                return Err(self.unexpected("a comma or the end of the object"));
            }
        }
    }

    fn json_value(&mut self, depth: usize) -> Result<Value, Malformed> {
        self.skip_spaces();
        self.count(self.peek() == Some(b'{'))?;
        match self.peek() {
            Some(b'"') => Ok(Value::Literal(self.json_string()?)),
            Some(b'{') => {
                self.at += 1;
                Ok(Value::Object(self.json_object(depth + 1)?))
            }
            Some(b'[') => {
                self.at += 1;
                self.json_list(depth + 1)
            }
            Some(byte) if byte.is_ascii_digit() || byte == b'-' => Ok(self.number()),
            Some(byte) if byte.is_ascii_lowercase() => match self.identifier() {
                b"null" => Ok(Value::Null),
                word @ (b"true" | b"false") => Ok(Value::Bare(word.to_vec())),
                _ => Err(self.malformed("invalid literal")),
            },
            _ => Err(self.unexpected("a value")),
        }
    }

    fn json_list(&mut self, depth: usize) -> Result<Value, Malformed> {
        self.check_depth(depth)?;
        let mut values = Vec::new();
        loop {
            self.skip_spaces();
            if self.take(b']') {
                return Ok(Value::List(values));
            }
            values.push(self.json_value(depth)?);
            self.skip_spaces();
            if !self.take(b',') && self.peek() != Some(b']') {
                return Err(self.unexpected("a comma or the end of the list"));
            }
        }
    }

    fn json_string(&mut self) -> Result<Vec<u8>, Malformed> {
        let started = Offset(self.at);
        self.at += 1;
        let mut content = Vec::new();
        loop {
            match self.peek() {
                Some(b'"') => {
                    self.at += 1;
                    return Ok(content);
                }
                None | Some(b'\n') => {
                    return Err(malformed(self.text, started, "unterminated string"));
                }
                Some(b'\\') => {
                    self.at += 1;
                    self.escaped(&mut content)?;
                }
                Some(byte) => {
                    content.push(byte);
                    self.at += 1;
                }
            }
        }
    }
}

/// Removes the indentation of a heredoc's delimiter from its lines, if all of them have it.
fn unindent(content: Vec<u8>, indent: &[u8]) -> Vec<u8> {
    let lines = content.split_inclusive(|byte| *byte == b'\n');
    let lines: Option<Vec<&[u8]>> = lines.map(|line| line.strip_prefix(indent)).collect();
    lines.map(|lines| lines.concat()).unwrap_or(content)
}

/// Whether `byte` can start an identifier. All non-ASCII bytes can.
fn is_letter(byte: u8) -> bool {
    byte.is_ascii_alphabetic() || byte == b'_' || byte >= 0x80
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;

    use super::*;

    thread_local!(pub(super) static WORK: Cell<usize> = const { Cell::new(0) });

    /// Each of these pieces has made other parsers rescan from the start.
    #[test]
    fn parses_long_input_in_linear_time() {
        for (start, piece, end) in [
            ("x = [", "<<A\nA\n,", "]"),
            ("x = <<A\n", "B\n", "A\n"),
            ("", "/**/", ""),
            ("", "\"a\" ", "{}"),
            ("", "a=1 ", ""),
            ("", "# \n", ""),
            ("x = \"", "\\\\", "\""),
            ("{", "\"a\":1,", "}"),
        ] {
            let text = format!("{start}{}{end}", piece.repeat(10_000));
            assert!(read(text.as_bytes()).is_ok(), "{piece:?}");
            let work = WORK.take();
            assert!((text.len() / 2..10 * text.len()).contains(&work), "{piece:?}: {work}");
        }
    }

    #[test]
    fn a_carriage_return_within_a_line_is_refused() {
        for (text, position) in [
            ("# c\ra = 1\r", Some((1, 4))),
            ("a = 1\rb = 2\r", Some((1, 6))),
            ("\u{feff}# c\ra = 1\r\n", Some((1, 4))),
            ("# c\r\na = 1 // c\rb = 2\n", Some((2, 11))),
            ("# c\r\na = 1\r\n", None),
            ("# c\r\r\na = 1\r", None),
            ("a = \"\\r\"\n", None),
        ] {
            let error = read_configuration(text.as_bytes()).err();
            assert_eq!(error.map(|error| (error.line, error.column)), position, "{text:?}");
        }
    }
}
