//! Regular expressions in the RE2 syntax of Go 1.25 (<https://pkg.go.dev/regexp/syntax>), translated for the `regex` crate.
//!
//! The two dialects differ in details without reporting an error: the crate parses `[a&&b]` as an intersection, `[[]` as an unclosed nested class and `x{,5}` as an error, and its `\d`, `\s` and `\b` match all of Unicode.
//! So no part of an expression is copied as it is. Each part is parsed by RE2's rules and written in a form that has the same meaning with any flags.
//!
//! A pass over the tree of `regex-syntax` can't replace this parser, because that crate makes no tree of `[\w-.]`, `\Q…\E` or a literal `{`.
//! Of 50,000 random sequences of both dialects' tokens, Go 1.27 accepted 21,094. `regex-syntax` 0.8.12 refused 6,596 of those, and this parser none.
//! The servers also compile query templates when they apply the log, so all releases must accept exactly the same expressions.
//!
//! Names are matched as bytes. `.` doesn't match invalid UTF-8, while Consul 0.7.1 would see U+FFFD. Unlike in Go, `\B` also matches between the bytes of one character.

mod class;
mod cost;
mod escape;
mod repeat;
mod unicode;

use std::fmt::Write as _;

pub use regex::bytes::Regex;
use regex::bytes::RegexBuilder;

/// The maximum length of an expression, in bytes.
const EXPRESSION_MAX: usize = 64 << 10;

/// The maximum nesting depth of groups.
const NESTING_MAX: usize = 200;

/// The maximum size of a compiled expression, in bytes.
pub const PROGRAM_SIZE_MAX: usize = 4 << 20;

/// The error of an invalid expression.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("error parsing regexp: {problem}: `{part}`")]
pub struct RegexpError {
    problem: &'static str,
    part: String,
}

impl RegexpError {
    /// Returns whether the expression exceeds a limit. It may still be valid in Consul 0.7.1, which has fewer limits.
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
/// [`RegexpError`] with Consul 0.7.1's text if the expression is invalid or too large.
pub fn compile(expression: &[u8]) -> Result<Regex, RegexpError> {
    compile_within(expression, PROGRAM_SIZE_MAX)
}

/// Like [`compile`], with a limit for the size of the compiled expression, in bytes.
///
/// # Errors
/// Those of [`compile`].
pub fn compile_within(expression: &[u8], size_max: usize) -> Result<Regex, RegexpError> {
    Expression::parse(expression)?.compile(size_max)
}

/// A valid expression with its costs. Parsing takes little time compared with compiling.
#[derive(Debug)]
pub struct Expression<'a> {
    source: &'a str,
    translated: String,
    /// The work of compiling, in the units of [`cost`].
    work: usize,
    positions: usize,
    groups: usize,
    has_recent_syntax: bool,
}

impl<'a> Expression<'a> {
    /// Parses an expression in RE2 syntax.
    ///
    /// # Errors
    /// [`RegexpError`] with Consul 0.7.1's text if the expression is invalid, too long or nested too deeply.
    pub fn parse(expression: &'a [u8]) -> Result<Self, RegexpError> {
        let expression = std::str::from_utf8(expression)
            .map_err(|_| regexp_error(UTF8, String::from_utf8_lossy(expression)))?;
        translate(expression)
    }

    /// Returns the number of capturing groups.
    pub fn groups(&self) -> usize {
        self.groups
    }

    /// Returns whether it has `(?<name>…)`, or the name of a Unicode class that the Go of Consul 0.7.1 lacks.
    pub fn has_recent_syntax(&self) -> bool {
        self.has_recent_syntax
    }

    /// Returns the most steps that a search takes for one byte of text. A step takes up to about 30 ns.
    pub fn steps_per_byte(&self) -> usize {
        self.positions + 1
    }

    /// Compiles the expression to at most `size_max` bytes, in a time that is proportional to that limit.
    ///
    /// # Errors
    /// If the expression needs more memory or work.
    pub fn compile(&self, size_max: usize) -> Result<Regex, RegexpError> {
        if self.work > size_max {
            return Err(regexp_error(LARGE, self.source));
        }
        self.build(size_max, &mut RegexBuilder::new(&self.translated))
    }

    /// Compiles without a limit on work, which can take seconds. It is for applying log entries, whose outcome must never change.
    ///
    /// # Errors
    /// If the result exceeds [`PROGRAM_SIZE_MAX`].
    pub fn compile_without_work_limit(&self) -> Result<Regex, RegexpError> {
        /// The crate's default of 250, plus the brackets that the translation puts into classes.
        const NEST_LIMIT: u32 = 254;
        self.build(PROGRAM_SIZE_MAX, RegexBuilder::new(&self.translated).nest_limit(NEST_LIMIT))
    }

    fn build(&self, size_max: usize, builder: &mut RegexBuilder) -> Result<Regex, RegexpError> {
        /// With a smaller cache, the lazy DFA yields to slower engines even for simple expressions.
        const DFA_SIZE_MIN: usize = 64 << 10;
        /// A search may fill the cache several times before it gives up.
        const DFA_SIZE_MAX: usize = 512 << 10;
        let builder =
            builder.size_limit(size_max).dfa_size_limit(size_max.clamp(DFA_SIZE_MIN, DFA_SIZE_MAX));
        builder.build().map_err(|_| regexp_error(LARGE, self.source))
    }
}

/// Translates an expression from RE2 syntax to that of the `regex` crate.
fn translate(expression: &str) -> Result<Expression<'_>, RegexpError> {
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
        work: 0,
        groups: 0,
        has_recent_syntax: false,
        may_have_named_class: true,
    };
    let translated = parser.run()?;
    let work = parser.work.saturating_add(translated.len() * cost::TRANSLATED_BYTE);
    Ok(Expression {
        source: expression,
        translated,
        work,
        positions: parser.group.positions,
        groups: parser.groups,
        has_recent_syntax: parser.has_recent_syntax,
    })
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
    /// The places at which a search can be at once, with all repetitions written out.
    positions: usize,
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
    positions: usize,
}

impl Group {
    fn end_alternative(&mut self) {
        self.positions += 1;
        for item in self.items.drain(..) {
            self.positions = self.positions.saturating_add(item.positions).min(cost::POSITIONS_MAX);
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
    /// The work of compiling the classes so far.
    work: usize,
    groups: usize,
    has_recent_syntax: bool,
    /// False once the rest is known to have no `:]`, so that it is searched only once.
    may_have_named_class: bool,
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
        self.group.items.push(Atom { text: text.into(), repeats: 1, positions: 1 });
    }

    fn literal(&mut self, c: char) {
        self.literal_code(u32::from(c));
    }

    /// Adds the character with this code point, which may be a surrogate.
    fn literal_code(&mut self, code: u32) {
        let mut text = String::new();
        match char::from_u32(code) {
            // Consul 0.7.1 accepts surrogates, which match nothing.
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
        if let Some(name_on) = text.strip_prefix("(?P<").or_else(|| text.strip_prefix("(?<"))
            && !name_on.is_empty()
        {
            let Some(end) = name_on.find('>') else {
                return Err(regexp_error(NAMED_CAPTURE, text));
            };
            let capture_len = text.len() - name_on.len() + end + 1;
            let name = &name_on[..end];
            let word = |b: u8| b.is_ascii_alphanumeric() || b == b'_';
            if name.is_empty() || !name.bytes().all(word) {
                return Err(regexp_error(NAMED_CAPTURE, &text[..capture_len]));
            }
            self.take(capture_len);
            self.has_recent_syntax |= text.starts_with("(?<");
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
        self.groups += usize::from(open == "(");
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
            positions: group.positions,
        });
        Ok(())
    }
}

/// A class that matches no character. Unlike the complement of all characters, it takes no time to fold its case.
const EMPTY_CLASS: &str = "[a&&b]";

fn put_code(out: &mut String, code: u32) {
    let _ = write!(out, "\\x{{{code:X}}}");
}

#[cfg(test)]
mod tests;
