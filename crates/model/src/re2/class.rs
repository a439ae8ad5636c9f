//! Character classes: bracketed, named, Perl and Unicode.

use std::fmt::Write as _;

use super::unicode::unicode_class;
use super::{
    CHAR_RANGE, EMPTY_CLASS, MISSING_BRACKET, Parser, RegexpError, put_code, regexp_error,
};

impl Parser<'_> {
    /// Parses a Perl class like `\d` if one follows. These classes are ASCII-only.
    pub(super) fn perl_class(&mut self, set: &mut String) -> bool {
        const DIGIT: &str = "0-9";
        const SPACE: &str = r"\t\n\x0c\r\x20";
        const WORD: &str = "0-9A-Za-z_";
        let (class, inside) = match self.rest.as_bytes() {
            [b'\\', b'd', ..] => (DIGIT, true),
            [b'\\', b'D', ..] => (DIGIT, false),
            [b'\\', b's', ..] => (SPACE, true),
            [b'\\', b'S', ..] => (SPACE, false),
            [b'\\', b'w', ..] => (WORD, true),
            [b'\\', b'W', ..] => (WORD, false),
            _ => return false,
        };
        self.take(2);
        put_set(set, class, inside);
        true
    }

    /// Parses a Unicode class like `\pL` or `\p{Greek}` if one follows.
    pub(super) fn unicode_class(&mut self, set: &mut String) -> Result<bool, RegexpError> {
        let text = self.rest;
        let mut inside = match text.as_bytes() {
            [b'\\', b'p', ..] => true,
            [b'\\', b'P', ..] => false,
            _ => return Ok(false),
        };
        let (len, mut name) = match text[2..].chars().next() {
            None => return Err(regexp_error(CHAR_RANGE, text)),
            Some('{') => match text.find('}') {
                None => return Err(regexp_error(CHAR_RANGE, text)),
                Some(end) => (end + 1, &text[3..end]),
            },
            Some(c) => (2 + c.len_utf8(), &text[2..2 + c.len_utf8()]),
        };
        let part = self.take(len);
        if let Some(negated) = name.strip_prefix('^') {
            name = negated;
            inside = !inside;
        }
        let class = unicode_class(name).ok_or_else(|| regexp_error(CHAR_RANGE, part))?;
        put_set(set, &class, inside);
        Ok(true)
    }

    pub(super) fn class(&mut self) -> Result<(), RegexpError> {
        let whole = self.rest;
        self.take(1);
        let mut set = String::new();
        let outside = self.rest.starts_with('^');
        if outside {
            self.take(1);
        }
        let mut first = true;
        loop {
            if self.rest.starts_with(']') && !first {
                self.take(1);
                break;
            }
            first = false;
            if self.named_class(&mut set)?
                || self.unicode_class(&mut set)?
                || self.perl_class(&mut set)
            {
                continue;
            }
            let range = self.rest;
            let low = self.class_character(whole)?;
            let mut high = low;
            if self.rest.starts_with('-') && self.rest.len() > 1 && !self.rest.starts_with("-]") {
                self.take(1);
                high = self.class_character(whole)?;
                if high < low {
                    let part = &range[..range.len() - self.rest.len()];
                    return Err(regexp_error(CHAR_RANGE, part));
                }
            }
            put_range(&mut set, low, high);
        }
        let not = if outside { "^" } else { "" };
        // A class of only surrogates is empty.
        let set = if set.is_empty() { EMPTY_CLASS } else { &set };
        self.push(if self.flags.fold_case {
            format!("(?i:[{not}{set}])")
        } else {
            format!("[{not}{set}]")
        });
        Ok(())
    }

    fn class_character(&mut self, whole: &str) -> Result<u32, RegexpError> {
        match self.rest.chars().next() {
            None => Err(regexp_error(MISSING_BRACKET, whole)),
            Some('\\') => self.character_escape(),
            Some(c) => {
                self.take(c.len_utf8());
                Ok(u32::from(c))
            }
        }
    }

    /// Parses a named class like `[:alnum:]` if one follows.
    fn named_class(&mut self, set: &mut String) -> Result<bool, RegexpError> {
        let Some(end) = self.rest.strip_prefix("[:").and_then(|name_on| name_on.find(":]")) else {
            return Ok(false);
        };
        let part = self.take(2 + end + 2);
        let name = &part[2..2 + end];
        let (name, inside) = match name.strip_prefix('^') {
            Some(name) => (name, false),
            None => (name, true),
        };
        let class = match name {
            "alnum" => "0-9A-Za-z",
            "alpha" => "A-Za-z",
            "ascii" => r"\x00-\x7f",
            "blank" => r"\t\x20",
            "cntrl" => r"\x00-\x1f\x7f",
            "digit" => "0-9",
            "graph" => r"\x21-\x7e",
            "lower" => "a-z",
            "print" => r"\x20-\x7e",
            "punct" => r"\x21-\x2f\x3a-\x40\x5b-\x60\x7b-\x7e",
            "space" => r"\t\n\x0b\x0c\r\x20",
            "upper" => "A-Z",
            "word" => "0-9A-Za-z_",
            "xdigit" => "0-9A-Fa-f",
            _ => return Err(regexp_error(CHAR_RANGE, part)),
        };
        put_set(set, class, inside);
        Ok(true)
    }
}

/// Appends a range of code points without the surrogates, which the `regex` crate rejects.
fn put_range(set: &mut String, low: u32, high: u32) {
    for (low, high) in [(low, high.min(0xd7ff)), (low.max(0xe000), high)] {
        if low <= high {
            put_code(set, low);
            set.push('-');
            put_code(set, high);
        }
    }
}

fn put_set(set: &mut String, class: &str, inside: bool) {
    let not = if inside { "" } else { "^" };
    let _ = write!(set, "[{not}{class}]");
}
