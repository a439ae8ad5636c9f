//! Regular expressions in RE2 syntax, which the original uses, translated for the `regex` crate.
//!
//! The two dialects differ in details without reporting an error: the crate parses `[a&&b]` as an intersection, `[[]` as an unclosed nested class and `x{,5}` as an error, and its `\d`, `\s` and `\b` match all of Unicode.
//! So no part of an expression is copied as it is. Each part is parsed by RE2's rules and written in a form that has the same meaning with any flags.
//!
//! Names are matched as bytes. `.` doesn't match invalid UTF-8, while the original would see U+FFFD.

use std::fmt::Write as _;

use regex::bytes::{Regex, RegexBuilder};

/// The maximum length of an expression, in bytes.
const EXPRESSION_MAX: usize = 64 << 10;

/// The maximum nesting depth of groups.
const NESTING_MAX: usize = 200;

/// The maximum repetition count. The counts of nested repetitions are multiplied.
const REPEAT_MAX: u32 = 1000;

/// The maximum size of a compiled expression, in bytes.
const PROGRAM_SIZE_MAX: usize = 4 << 20;

/// The error of an invalid expression.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("error parsing regexp: {problem}: `{part}`")]
pub struct RegexpError {
    problem: &'static str,
    part: String,
}

impl RegexpError {
    /// Returns whether the expression exceeds a limit. It may still be valid in the original, which has fewer limits.
    pub fn is_too_large(&self) -> bool {
        self.problem == LARGE || self.problem == NESTING
    }
}

const CHAR_RANGE: &str = "invalid character class range";
const ESCAPE: &str = "invalid escape sequence";
const LARGE: &str = "expression too large";
const MISSING_ARGUMENT: &str = "missing argument to repetition operator";
const MISSING_BRACKET: &str = "missing closing ]";
const MISSING_PAREN: &str = "missing closing )";
const NAMED_CAPTURE: &str = "invalid named capture";
const NESTED_REPEAT: &str = "invalid nested repetition operator";
const NESTING: &str = "expression nests too deeply";
const PERL_OP: &str = "invalid or unsupported Perl syntax";
const REPEAT_SIZE: &str = "invalid repeat count";
const TRAILING_BACKSLASH: &str = "trailing backslash at end of expression";
const UNEXPECTED_PAREN: &str = "unexpected )";
const UTF8: &str = "invalid UTF-8";

fn regexp_error(problem: &'static str, part: impl Into<String>) -> RegexpError {
    RegexpError { problem, part: part.into() }
}

/// Compiles an expression in RE2 syntax. Groups keep their numbers.
///
/// # Errors
/// [`RegexpError`] with the original's text if the expression is invalid or too large.
pub fn compile(expression: &[u8]) -> Result<Regex, RegexpError> {
    compile_within(expression, PROGRAM_SIZE_MAX)
}

/// Like [`compile`], with a limit for the size of the compiled expression, in bytes.
///
/// # Errors
/// Those of [`compile`].
pub fn compile_within(expression: &[u8], size_max: usize) -> Result<Regex, RegexpError> {
    /// Below this size of its cache, the lazy DFA yields to slower engines even for simple expressions.
    const DFA_SIZE_MIN: usize = 64 << 10;
    let expression = std::str::from_utf8(expression)
        .map_err(|_| regexp_error(UTF8, String::from_utf8_lossy(expression)))?;
    let translated = translate(expression)?;
    RegexBuilder::new(&translated)
        .size_limit(size_max)
        .dfa_size_limit(size_max.max(DFA_SIZE_MIN))
        .build()
        .map_err(|_| regexp_error(LARGE, expression))
}

/// Translates an expression from RE2 syntax to that of the `regex` crate.
fn translate(expression: &str) -> Result<String, RegexpError> {
    if expression.len() > EXPRESSION_MAX {
        let start: String = expression.chars().take(40).collect();
        return Err(regexp_error(LARGE, format!("{start}…")));
    }
    let mut parser = Parser {
        whole: expression,
        rest: expression,
        flags: Flags::default(),
        group: Group::default(),
        outer: Vec::new(),
    };
    parser.run()
}

#[derive(Debug, Clone, Copy, Default)]
struct Flags {
    fold_case: bool,
    multi_line: bool,
    dot_all: bool,
    non_greedy: bool,
}

/// An operand of a repetition, already translated.
#[derive(Debug)]
struct Atom {
    text: String,
    /// The largest product of nested repetition counts.
    repeats: u32,
}

/// A group that is being parsed.
#[derive(Debug, Default)]
struct Group {
    /// The translated opening parenthesis.
    open: &'static str,
    /// The flags to restore after the group.
    flags_outside: Flags,
    /// The complete alternatives, each followed by `|`.
    alternatives: String,
    /// The current alternative.
    items: Vec<Atom>,
    repeats: u32,
}

impl Group {
    fn end_alternative(&mut self) {
        for item in self.items.drain(..) {
            self.alternatives.push_str(&item.text);
            self.repeats = self.repeats.max(item.repeats);
        }
    }
}

struct Parser<'a> {
    whole: &'a str,
    rest: &'a str,
    flags: Flags,
    group: Group,
    outer: Vec<Group>,
}

impl<'a> Parser<'a> {
    fn run(&mut self) -> Result<String, RegexpError> {
        // The preceding repetition operator, since two in a row are an error.
        let mut last_repeat: Option<&'a str> = None;
        while let Some(next) = self.rest.chars().next() {
            let before = self.rest;
            let mut repeat = None;
            match next {
                '(' => self.open_group()?,
                ')' => self.close_group()?,
                '|' => {
                    self.take(1);
                    self.group.end_alternative();
                    self.group.alternatives.push('|');
                }
                '*' | '+' | '?' => {
                    self.take(1);
                    let bounds = match next {
                        '*' => (0, None),
                        '+' => (1, None),
                        _ => (0, Some(1)),
                    };
                    self.repeat(before, last_repeat, bounds)?;
                    repeat = Some(before);
                }
                '{' => match self.bounds(before)? {
                    None => {
                        self.take(1);
                        self.literal('{');
                    }
                    Some((bounds, after)) => {
                        self.rest = after;
                        self.repeat_counted(before, last_repeat, bounds)?;
                        repeat = Some(before);
                    }
                },
                '[' => self.class()?,
                '\\' => self.escape()?,
                '.' => {
                    self.take(1);
                    let dot = if self.flags.dot_all { "(?s:.)" } else { "[^\\n]" };
                    self.push(dot);
                }
                '^' => {
                    self.take(1);
                    self.push(if self.flags.multi_line { "(?m:^)" } else { r"\A" });
                }
                '$' => {
                    self.take(1);
                    self.push(if self.flags.multi_line { "(?m:$)" } else { r"\z" });
                }
                _ => {
                    self.take(next.len_utf8());
                    self.literal(next);
                }
            }
            last_repeat = repeat;
        }
        if !self.outer.is_empty() {
            return Err(regexp_error(MISSING_PAREN, self.whole));
        }
        self.group.end_alternative();
        Ok(std::mem::take(&mut self.group.alternatives))
    }

    fn take(&mut self, len: usize) -> &'a str {
        let (taken, rest) = self.rest.split_at(len);
        self.rest = rest;
        taken
    }

    fn push(&mut self, text: impl Into<String>) {
        self.group.items.push(Atom { text: text.into(), repeats: 1 });
    }

    fn literal(&mut self, c: char) {
        self.literal_code(u32::from(c));
    }

    /// Adds the character with this code point, which may be a surrogate.
    fn literal_code(&mut self, code: u32) {
        let mut text = String::new();
        match char::from_u32(code) {
            // The original accepts surrogates, which match nothing.
            None => text.push_str(EMPTY_CLASS),
            Some(c) => {
                if self.flags.fold_case {
                    text.push_str("(?i:");
                }
                if c.is_ascii_alphanumeric() || !c.is_ascii() {
                    text.push(c);
                } else {
                    put_code(&mut text, code);
                }
                if self.flags.fold_case {
                    text.push(')');
                }
            }
        }
        self.push(text);
    }

    fn open_group(&mut self) -> Result<(), RegexpError> {
        let text = self.rest;
        if !text.starts_with("(?") {
            self.take(1);
            return self.push_group("(");
        }
        // `(?<name>` is newer than the original.
        if let Some(name_on) = text.strip_prefix("(?P<")
            && !name_on.is_empty()
        {
            let Some(end) = name_on.find('>') else {
                return Err(regexp_error(NAMED_CAPTURE, text));
            };
            let capture_len = "(?P<".len() + end + 1;
            let name = &name_on[..end];
            let word = |b: u8| b.is_ascii_alphanumeric() || b == b'_';
            if name.is_empty() || !name.bytes().all(word) {
                return Err(regexp_error(NAMED_CAPTURE, &text[..capture_len]));
            }
            self.take(capture_len);
            // Group names are not used, only numbers.
            return self.push_group("(");
        }

        let mut flags = self.flags;
        let mut set = true;
        let mut any = false;
        for (at, c) in text.char_indices().skip(2) {
            let end = at + c.len_utf8();
            match c {
                'i' => flags.fold_case = set,
                'm' => flags.multi_line = set,
                's' => flags.dot_all = set,
                'U' => flags.non_greedy = set,
                '-' if set => set = false,
                ':' | ')' if set || any => {
                    self.take(end);
                    if c == ':' {
                        self.push_group("(?:")?;
                    }
                    self.flags = flags;
                    return Ok(());
                }
                _ => return Err(regexp_error(PERL_OP, &text[..end])),
            }
            // A minus must be followed by a flag.
            any = c != '-';
        }
        Err(regexp_error(PERL_OP, text))
    }

    fn push_group(&mut self, open: &'static str) -> Result<(), RegexpError> {
        if self.outer.len() >= NESTING_MAX {
            return Err(regexp_error(NESTING, self.whole));
        }
        let group = Group { open, flags_outside: self.flags, repeats: 1, ..Group::default() };
        self.outer.push(std::mem::replace(&mut self.group, group));
        Ok(())
    }

    fn close_group(&mut self) -> Result<(), RegexpError> {
        let Some(outside) = self.outer.pop() else {
            return Err(regexp_error(UNEXPECTED_PAREN, self.whole));
        };
        self.take(1);
        let mut group = std::mem::replace(&mut self.group, outside);
        group.end_alternative();
        self.flags = group.flags_outside;
        self.group.items.push(Atom {
            text: format!("{}{})", group.open, group.alternatives),
            repeats: group.repeats.max(1),
        });
        Ok(())
    }

    /// Parses the bounds of `{n,m}` and returns them with the remaining text; `None` if the braces are literal characters.
    #[expect(clippy::type_complexity, reason = "a type alias would be less clear")]
    fn bounds(
        &self,
        before: &'a str,
    ) -> Result<Option<((u32, Option<u32>), &'a str)>, RegexpError> {
        let Some((least, rest)) = number(&before[1..]) else {
            return Ok(None);
        };
        let (most, rest) = match rest.strip_prefix(',') {
            None => (Some(least), rest),
            Some(rest) if rest.starts_with('}') => (None, rest),
            Some(rest) => match number(rest) {
                None => return Ok(None),
                Some((most, rest)) => (Some(most), rest),
            },
        };
        let Some(after) = rest.strip_prefix('}') else {
            return Ok(None);
        };
        if least > REPEAT_MAX || most.is_some_and(|most| most > REPEAT_MAX || most < least) {
            let part = &before[..before.len() - after.len()];
            return Err(regexp_error(REPEAT_SIZE, part));
        }
        Ok(Some(((least, most), after)))
    }

    fn repeat_counted(
        &mut self,
        before: &'a str,
        last_repeat: Option<&'a str>,
        (least, most): (u32, Option<u32>),
    ) -> Result<(), RegexpError> {
        self.repeat(before, last_repeat, (least, most))?;
        let Some(item) = self.group.items.last_mut() else {
            return Ok(());
        };
        // The size of the compiled expression grows with the product of nested counts.
        item.repeats = match most.unwrap_or(least) {
            0 if most == Some(0) => 1,
            times => item.repeats.saturating_mul(times.max(1)),
        };
        if item.repeats > REPEAT_MAX {
            let part = &before[..before.len() - self.rest.len()];
            return Err(regexp_error(REPEAT_SIZE, part));
        }
        Ok(())
    }

    fn repeat(
        &mut self,
        before: &'a str,
        last_repeat: Option<&'a str>,
        (least, most): (u32, Option<u32>),
    ) -> Result<(), RegexpError> {
        let mut lazy = self.flags.non_greedy;
        if self.rest.starts_with('?') {
            self.take(1);
            lazy = !lazy;
        }
        if let Some(last) = last_repeat {
            let part = &last[..last.len() - self.rest.len()];
            return Err(regexp_error(NESTED_REPEAT, part));
        }
        let part_len = before.len() - self.rest.len();
        let Some(item) = self.group.items.last_mut() else {
            return Err(regexp_error(MISSING_ARGUMENT, &before[..part_len]));
        };
        let mut text = format!("(?:{})", item.text);
        match (least, most) {
            (0, None) => text.push('*'),
            (1, None) => text.push('+'),
            (0, Some(1)) => text.push('?'),
            (least, None) => {
                let _ = write!(text, "{{{least},}}");
            }
            (least, Some(most)) => {
                let _ = write!(text, "{{{least},{most}}}");
            }
        }
        if lazy {
            text.push('?');
        }
        item.text = text;
        Ok(())
    }

    fn escape(&mut self) -> Result<(), RegexpError> {
        let text = self.rest;
        if let Some(quoted) = text.strip_prefix(r"\Q") {
            let (quoted, rest) = quoted.split_once(r"\E").unwrap_or((quoted, ""));
            self.rest = rest;
            for c in quoted.chars() {
                self.literal(c);
            }
            return Ok(());
        }
        for (escape, same) in
            [(r"\A", r"\A"), (r"\z", r"\z"), (r"\b", r"(?-u:\b)"), (r"\B", r"(?-u:\B)")]
        {
            if text.starts_with(escape) {
                self.take(escape.len());
                self.push(same);
                return Ok(());
            }
        }
        // `\C` matches a single byte, which the original's syntax excludes, too.
        if text.starts_with(r"\C") {
            return Err(regexp_error(ESCAPE, r"\C"));
        }
        let mut set = String::new();
        if self.unicode_class(&mut set)? || self.perl_class(&mut set) {
            let class = format!("[{set}]");
            self.push(if self.flags.fold_case { format!("(?i:{class})") } else { class });
            return Ok(());
        }
        let code = self.character_escape()?;
        self.literal_code(code);
        Ok(())
    }

    /// Parses a Perl class like `\d` if one follows. These classes are ASCII-only.
    fn perl_class(&mut self, set: &mut String) -> bool {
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
    fn unicode_class(&mut self, set: &mut String) -> Result<bool, RegexpError> {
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

    /// Parses the escape sequence of a character and returns its code point.
    fn character_escape(&mut self) -> Result<u32, RegexpError> {
        let text = self.rest;
        let mut chars = text.chars();
        chars.next();
        let Some(c) = chars.next() else {
            return Err(regexp_error(TRAILING_BACKSLASH, ""));
        };
        let invalid = |rest: &str| regexp_error(ESCAPE, &text[..text.len() - rest.len()]);
        let code = match c {
            '0'..='7' => {
                let digits = text[1..].bytes().take(3);
                let octal: Vec<u8> = digits.take_while(|b| (b'0'..=b'7').contains(b)).collect();
                // A single digit other than 0 would be a backreference, which RE2 doesn't support.
                if c != '0' && octal.len() < 2 {
                    return Err(invalid(chars.as_str()));
                }
                self.take(1 + octal.len());
                return Ok(octal.iter().fold(0, |code, digit| code * 8 + u32::from(digit - b'0')));
            }
            'x' => {
                let Some(first) = chars.next() else {
                    return Err(invalid(chars.as_str()));
                };
                let mut code = 0;
                if first == '{' {
                    let mut any = false;
                    loop {
                        match chars.next() {
                            Some('}') if any => break,
                            Some(c) => {
                                let digit =
                                    c.to_digit(16).ok_or_else(|| invalid(chars.as_str()))?;
                                code = code * 16 + digit;
                                any = true;
                            }
                            None => return Err(invalid("")),
                        }
                        if code > u32::from(char::MAX) {
                            return Err(invalid(chars.as_str()));
                        }
                    }
                } else {
                    let second = chars.next();
                    let (Some(high), Some(low)) =
                        (first.to_digit(16), second.and_then(|c| c.to_digit(16)))
                    else {
                        return Err(invalid(chars.as_str()));
                    };
                    code = high * 16 + low;
                }
                code
            }
            'a' => 0x07,
            'f' => 0x0c,
            'n' => 0x0a,
            'r' => 0x0d,
            't' => 0x09,
            'v' => 0x0b,
            // Escaped punctuation is literal.
            c if c.is_ascii() && !c.is_ascii_alphanumeric() => u32::from(c),
            _ => return Err(invalid(chars.as_str())),
        };
        self.rest = chars.as_str();
        Ok(code)
    }

    fn class(&mut self) -> Result<(), RegexpError> {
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

/// A class that matches no character.
const EMPTY_CLASS: &str = "[^\\x{0}-\\x{10FFFF}]";

/// Parses a number without a leading zero and returns it with the remaining text. Too large numbers become `u32::MAX`.
fn number(text: &str) -> Option<(u32, &str)> {
    let len = text.bytes().take_while(u8::is_ascii_digit).count();
    let (digits, rest) = text.split_at(len);
    if digits.is_empty() || (len > 1 && digits.starts_with('0')) {
        return None;
    }
    Some((digits.parse().unwrap_or(u32::MAX), rest))
}

fn put_code(out: &mut String, code: u32) {
    let _ = write!(out, "\\x{{{code:X}}}");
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

/// The general categories that the original supports, which has none for unassigned code points.
const CATEGORIES: &[&str] = &[
    "C", "Cc", "Cf", "Co", "Cs", "L", "Ll", "Lm", "Lo", "Lt", "Lu", "M", "Mc", "Me", "Mn", "N",
    "Nd", "Nl", "No", "P", "Pc", "Pd", "Pe", "Pf", "Pi", "Po", "Ps", "S", "Sc", "Sk", "Sm", "So",
    "Z", "Zl", "Zp", "Zs",
];

/// The scripts that the original supports: those of Unicode 8.
const SCRIPTS: &[&str] = &[
    "Ahom",
    "Anatolian_Hieroglyphs",
    "Arabic",
    "Armenian",
    "Avestan",
    "Balinese",
    "Bamum",
    "Bassa_Vah",
    "Batak",
    "Bengali",
    "Bopomofo",
    "Brahmi",
    "Braille",
    "Buginese",
    "Buhid",
    "Canadian_Aboriginal",
    "Carian",
    "Caucasian_Albanian",
    "Chakma",
    "Cham",
    "Cherokee",
    "Common",
    "Coptic",
    "Cuneiform",
    "Cypriot",
    "Cyrillic",
    "Deseret",
    "Devanagari",
    "Duployan",
    "Egyptian_Hieroglyphs",
    "Elbasan",
    "Ethiopic",
    "Georgian",
    "Glagolitic",
    "Gothic",
    "Grantha",
    "Greek",
    "Gujarati",
    "Gurmukhi",
    "Han",
    "Hangul",
    "Hanunoo",
    "Hatran",
    "Hebrew",
    "Hiragana",
    "Imperial_Aramaic",
    "Inherited",
    "Inscriptional_Pahlavi",
    "Inscriptional_Parthian",
    "Javanese",
    "Kaithi",
    "Kannada",
    "Katakana",
    "Kayah_Li",
    "Kharoshthi",
    "Khmer",
    "Khojki",
    "Khudawadi",
    "Lao",
    "Latin",
    "Lepcha",
    "Limbu",
    "Linear_A",
    "Linear_B",
    "Lisu",
    "Lycian",
    "Lydian",
    "Mahajani",
    "Malayalam",
    "Mandaic",
    "Manichaean",
    "Meetei_Mayek",
    "Mende_Kikakui",
    "Meroitic_Cursive",
    "Meroitic_Hieroglyphs",
    "Miao",
    "Modi",
    "Mongolian",
    "Mro",
    "Multani",
    "Myanmar",
    "Nabataean",
    "New_Tai_Lue",
    "Nko",
    "Ogham",
    "Ol_Chiki",
    "Old_Hungarian",
    "Old_Italic",
    "Old_North_Arabian",
    "Old_Permic",
    "Old_Persian",
    "Old_South_Arabian",
    "Old_Turkic",
    "Oriya",
    "Osmanya",
    "Pahawh_Hmong",
    "Palmyrene",
    "Pau_Cin_Hau",
    "Phags_Pa",
    "Phoenician",
    "Psalter_Pahlavi",
    "Rejang",
    "Runic",
    "Samaritan",
    "Saurashtra",
    "Sharada",
    "Shavian",
    "Siddham",
    "SignWriting",
    "Sinhala",
    "Sora_Sompeng",
    "Sundanese",
    "Syloti_Nagri",
    "Syriac",
    "Tagalog",
    "Tagbanwa",
    "Tai_Le",
    "Tai_Tham",
    "Tai_Viet",
    "Takri",
    "Tamil",
    "Telugu",
    "Thaana",
    "Thai",
    "Tibetan",
    "Tifinagh",
    "Tirhuta",
    "Ugaritic",
    "Vai",
    "Warang_Citi",
    "Yi",
];

/// Returns the contents of the Unicode class with this name; `None` if the original doesn't support it. Like the original,
/// it accepts no aliases and no other case.
///
/// Characters that are newer than the original's Unicode version have today's categories and scripts.
fn unicode_class(name: &str) -> Option<String> {
    match name {
        "Any" => Some(r"\x{0}-\x{10FFFF}".to_owned()),
        // The `regex` crate has no surrogates.
        "Cs" => Some(EMPTY_CLASS.to_owned()),
        // The `regex` crate includes unassigned code points.
        "C" => Some(r"\p{gc=Cc}\p{gc=Cf}\p{gc=Co}".to_owned()),
        _ if CATEGORIES.binary_search(&name).is_ok() => Some(format!("\\p{{gc={name}}}")),
        _ if SCRIPTS.binary_search(&name).is_ok() => Some(format!("\\p{{sc={name}}}")),
        _ => None,
    }
}

#[cfg(test)]
mod tests;
