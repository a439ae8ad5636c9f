//! Character classes: bracketed, named, Perl and Unicode.

use std::fmt::Write as _;

use super::cost::{ASCII_CLASS, CASED_MAX, NamedClass, UNICODE_CLASS};
use super::unicode::{recent_class, unicode_class};
use super::{
    Atom, CHAR_RANGE, EMPTY_CLASS, MISSING_BRACKET, Parser, RegexpError, put_code, regexp_error,
};

/// The translated members of a class.
///
/// The `regex` crate folds case one code point at a time, and skips a union of brackets that it has folded. So each kind
/// of member has brackets of its own: otherwise `(?i)[\W.]` would visit all of Unicode.
#[derive(Debug, Default)]
pub(super) struct Class {
    /// The classes with a name, each in brackets.
    named: String,
    /// The ranges up to [`CASED_MAX`].
    cased: String,
    /// The ranges above it.
    uncased: String,
    ranges: usize,
    /// The work of joining the members, each of which sorts all ranges so far.
    joining: usize,
    folding: usize,
    positions: usize,
}

impl Class {
    /// Adds a range of code points without the surrogates, which the `regex` crate rejects.
    fn add_range(&mut self, low: u32, high: u32) {
        for (first, last) in [(0, 0xd7ff), (0xe000, CASED_MAX), (CASED_MAX + 1, u32::MAX)] {
            let (low, high) = (low.max(first), high.min(last));
            if low > high {
                continue;
            }
            let text = if high > CASED_MAX {
                &mut self.uncased
            } else {
                self.folding = self.folding.saturating_add((high - low) as usize + 1);
                &mut self.cased
            };
            put_code(text, low);
            text.push('-');
            put_code(text, high);
            self.ranges += 1;
        }
    }

    fn add_named(&mut self, members: &str, inside: bool, cost: NamedClass) {
        let not = if inside { "" } else { "^" };
        let _ = write!(self.named, "[{not}{members}]");
        self.ranges += cost.ranges;
        self.joining = self.joining.saturating_add(self.ranges);
        self.folding = self.folding.saturating_add(cost.folding);
        self.positions = self.positions.max(cost.positions);
    }
}

impl Parser<'_> {
    /// Adds a class, or its complement, to the current group.
    pub(super) fn push_class(&mut self, class: &Class, outside: bool) {
        let mut members = class.named.clone();
        for ranges in [&class.cased, &class.uncased].into_iter().filter(|it| !it.is_empty()) {
            let _ = if self.flags.fold_case {
                write!(members, "[{ranges}]")
            } else {
                write!(members, "{ranges}")
            };
        }
        let not = if outside { "^" } else { "" };
        // A class of only surrogates is empty.
        let members = if members.is_empty() { EMPTY_CLASS } else { &members };
        let (text, folding) = if self.flags.fold_case {
            (format!("(?i:[{not}{members}])"), class.folding)
        } else {
            (format!("[{not}{members}]"), 0)
        };
        self.work = self.work.saturating_add(class.joining).saturating_add(folding);
        self.group.items.push(Atom { text, repeats: 1, positions: class.positions.max(1) });
    }

    /// Parses a Perl class like `\d` if one follows. These classes are ASCII-only.
    pub(super) fn perl_class(&mut self, set: &mut Class) -> bool {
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
        set.add_named(class, inside, ASCII_CLASS);
        true
    }

    /// Parses a Unicode class like `\pL` or `\p{Greek}` if one follows.
    pub(super) fn unicode_class(&mut self, set: &mut Class) -> Result<bool, RegexpError> {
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
        let class = unicode_class(name);
        self.has_recent_syntax |= class.is_none();
        let class =
            class.or_else(|| recent_class(name)).ok_or_else(|| regexp_error(CHAR_RANGE, part))?;
        set.add_named(&class, inside, UNICODE_CLASS);
        Ok(true)
    }

    pub(super) fn class(&mut self) -> Result<(), RegexpError> {
        let whole = self.rest;
        self.take(1);
        let mut set = Class::default();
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
            set.add_range(low, high);
        }
        self.push_class(&set, outside);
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
    fn named_class(&mut self, set: &mut Class) -> Result<bool, RegexpError> {
        let Some(name_on) = self.rest.strip_prefix("[:").filter(|_| self.may_have_named_class)
        else {
            return Ok(false);
        };
        let Some(end) = name_on.find(":]") else {
            self.may_have_named_class = false;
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
        set.add_named(class, inside, ASCII_CLASS);
        Ok(true)
    }
}
