//! The tokens of an expression: keywords, symbols, selectors and values.

use model::Text;

use crate::Error;

/// The number of characters that an error quotes from the expression.
const EXCERPT_MAX: usize = 24;

/// The part of an expression that is not parsed yet.
#[derive(Clone, Copy)]
pub(crate) struct Lexer<'a> {
    rest: &'a str,
}

fn is_word(c: char) -> bool {
    c.is_ascii_alphanumeric() || matches!(c, '_' | '-' | '/')
}

impl<'a> Lexer<'a> {
    pub(crate) fn new(expression: &'a str) -> Self {
        Self { rest: expression }
    }

    pub(crate) fn is_at_end(self) -> bool {
        self.rest.trim_ascii_start().is_empty()
    }

    /// Returns a syntax error at this position.
    pub(crate) fn expected(self, what: &str) -> Error {
        if self.is_at_end() {
            return Error(format!("expected {what} at the end"));
        }
        let excerpt: String = self.rest.trim_ascii_start().chars().take(EXCERPT_MAX).collect();
        Error(format!("expected {what} at '{excerpt}'"))
    }

    /// Consumes this keyword or symbol if it comes next.
    pub(crate) fn accept(&mut self, token: &str) -> bool {
        let is_keyword = token.starts_with(is_word);
        let ends = |rest: &&str| !(is_keyword && rest.starts_with(|c| is_word(c) || c == '.'));
        let rest = self.rest.trim_ascii_start().strip_prefix(token).filter(ends);
        self.rest = rest.unwrap_or(self.rest);
        rest.is_some()
    }

    pub(crate) fn require(&mut self, token: &str) -> Result<(), Error> {
        if self.accept(token) { Ok(()) } else { Err(self.expected(&format!("'{token}'"))) }
    }

    /// Consumes a selector, and returns its names and keys.
    pub(crate) fn selector(&mut self) -> Result<Vec<Text>, Error> {
        let mut path = vec![self.word(is_word, "a selector")?];
        loop {
            if self.accept(".") {
                path.push(self.word(is_word, "a name")?);
            } else if self.accept("[") {
                path.push(self.string()?.ok_or_else(|| self.expected("a key in quotes"))?);
                self.require("]")?;
            } else {
                return Ok(path);
            }
        }
    }

    /// Consumes a string, a number or a bare word.
    pub(crate) fn value(&mut self) -> Result<Text, Error> {
        match self.string()? {
            Some(text) => Ok(text),
            None => self.word(|c| is_word(c) || c == '.', "a value"),
        }
    }

    /// Returns the first word outside of strings that begins with a letter and has a hyphen.
    pub(crate) fn hyphenated_word(mut self) -> Option<Text> {
        loop {
            self.rest = self.rest.trim_start_matches(|c| !is_word(c) && c != '"' && c != '`');
            if self.string().ok()?.is_none() {
                let word = self.word(is_word, "a word").ok()?;
                if word[0].is_ascii_alphabetic() && word.contains(&b'-') {
                    return Some(word);
                }
            }
        }
    }

    fn word(&mut self, belongs: fn(char) -> bool, what: &str) -> Result<Text, Error> {
        let text = self.rest.trim_ascii_start();
        let (word, rest) = text.split_at(text.find(|c| !belongs(c)).unwrap_or(text.len()));
        if word.is_empty() {
            return Err(self.expected(what));
        }
        self.rest = rest;
        Ok(word.into())
    }

    /// Consumes a string literal of Go if one comes next.
    fn string(&mut self) -> Result<Option<Text>, Error> {
        let start = *self;
        let unclosed = || start.expected("a closing quote for the string");
        if self.accept("`") {
            let (text, rest) = self.rest.split_once('`').ok_or_else(unclosed)?;
            self.rest = rest;
            return Ok(Some(text.into()));
        }
        if !self.accept("\"") {
            return Ok(None);
        }
        let mut bytes = Vec::new();
        loop {
            let (text, rest) =
                self.rest.split_at(self.rest.find(['"', '\\']).ok_or_else(unclosed)?);
            bytes.extend_from_slice(text.as_bytes());
            self.rest = rest;
            if self.accept("\"") {
                return Ok(Some(bytes.into()));
            }
            self.rest = unescape(&rest[1..], &mut bytes)
                .ok_or_else(|| self.expected("a valid escape (or a string in backticks)"))?;
        }
    }
}

/// Decodes the escape that follows a backslash, and returns the text after it.
fn unescape<'a>(text: &'a str, out: &mut Vec<u8>) -> Option<&'a str> {
    let kind = text.chars().next()?;
    if let Some(at) = "abfnrtv\\\"".find(kind) {
        out.push(b"\x07\x08\x0c\n\r\t\x0b\\\""[at]);
        return text.get(1..);
    }
    let (start, end, radix) = match kind {
        'x' => (1, 3, 16),
        'u' => (1, 5, 16),
        'U' => (1, 9, 16),
        _ => (0, 3, 8),
    };
    let mut digits = text.get(start..end)?.chars();
    let code = digits.try_fold(0u32, |code, digit| Some(code * radix + digit.to_digit(radix)?))?;
    if matches!(kind, 'u' | 'U') {
        out.extend_from_slice(char::from_u32(code)?.encode_utf8(&mut [0; 4]).as_bytes());
    } else {
        out.push(u8::try_from(code).ok()?);
    }
    text.get(end..)
}
