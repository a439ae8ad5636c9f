//! Command-line flags with the semantics of Go's `flag` package, which scripts for Consul 0.7.1 rely on.
//!
//! `-name=value`, `-name value` and `--name` are accepted; a switch takes a value only after `=`;
//! parsing stops after `--`, and at the first argument that isn't a flag unless the command's [`Argument`]s allow more.
//! Common argument parsers don't accept `-http-addr=x` and `-stale=false`, hence this one.
//!
//! Each command has one table, a [`Syntax`], for both the parser and the text of `-h`.
//! Its groups of flags are structs, which the macro `flags!` declares, so a misspelled flag does not compile.

mod arguments;
pub(crate) mod days;
pub(crate) mod fields;

use std::fmt::Write as _;

pub use self::arguments::Argument;
pub(crate) use self::arguments::ArgumentKind;
pub(crate) use self::fields::{GoTime, Ordered, Pairs, flags};
pub use config::spelling::nearest;

use gocompat::strconv::{parse_bool, parse_int, parse_uint};

/// Type and default of a flag's value.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Value {
    /// A boolean; the value is optional and follows `=`.
    Switch(bool),
    /// A string.
    Text(&'static str),
    /// A signed integer.
    Int(i64),
    /// An unsigned integer.
    Uint(u64),
    /// A duration in Go's syntax, which may begin with days; an empty default means none.
    Duration(&'static str),
    /// A string; the flag can be repeated.
    List,
}

/// A flag of a command.
#[derive(Debug, Clone, Copy)]
pub struct Flag {
    name: &'static str,
    value: Value,
    placeholder: &'static str,
    help: &'static str,
    hidden: bool,
    key: &'static str,
    is_optional_bool: bool,
}

impl Flag {
    /// Creates a boolean flag `-name`.
    pub const fn switch(name: &'static str, default: bool, help: &'static str) -> Self {
        Self::new(name, Value::Switch(default), "", help)
    }

    /// Creates a flag that `-h` shows as `-name=<placeholder>`.
    pub const fn new(
        name: &'static str,
        value: Value,
        placeholder: &'static str,
        help: &'static str,
    ) -> Self {
        Self { name, value, placeholder, help, hidden: false, key: "", is_optional_bool: false }
    }

    /// Hides the flag from `-h` and shell completion; it is still accepted.
    pub const fn hidden(self) -> Self {
        Self { hidden: true, ..self }
    }

    /// Lets the flag stand for `true` unless it has a value after `=`, or the next argument is a boolean.
    pub(crate) const fn with_optional_bool(self) -> Self {
        Self { is_optional_bool: true, ..self }
    }

    /// Makes the flag set this key of the agent's configuration.
    pub(crate) const fn with_key(self, key: &'static str) -> Self {
        Self { key, ..self }
    }

    /// Returns the key of the agent's configuration that the flag sets; empty for other flags.
    pub(crate) const fn key(&self) -> &'static str {
        self.key
    }

    /// Returns the name, without the dash.
    pub const fn name(&self) -> &'static str {
        self.name
    }

    /// Returns the type and the default of the value.
    pub const fn value(&self) -> Value {
        self.value
    }

    /// Returns the description that `-h` shows.
    pub const fn help(&self) -> &'static str {
        self.help
    }

    /// Checks a value, and returns it as commands read it.
    fn accept(&self, text: &str) -> Result<String, ParseError> {
        let checked = match self.value {
            Value::Text(_) | Value::List => Ok(()),
            Value::Switch(_) => parse_bool(text).map(drop).ok_or_else(|| {
                format!(
                    "invalid boolean value {text:?} for -{}: strconv.ParseBool: parsing {text:?}: invalid syntax",
                    self.name
                )
            }),
            Value::Int(_) => parse_int(text).map(drop).map_err(|error| self.invalid(text, &error.to_string())),
            Value::Uint(_) => parse_uint(text).map(drop).map_err(|error| self.invalid(text, &error.to_string())),
            Value::Duration(_) => {
                return days::to_go_syntax(text)
                    .map_err(|reason| ParseError::Invalid(self.invalid(text, &reason)));
            }
        };
        checked.map_err(ParseError::Invalid)?;
        Ok(text.to_owned())
    }

    fn invalid(&self, text: &str, reason: &str) -> String {
        format!("invalid value {text:?} for flag -{}: {reason}", self.name)
    }
}

/// Command line of a command: its flags and arguments, and its help.
#[derive(Debug, Clone, Copy)]
pub struct Syntax {
    /// Name of the command, such as `kv get`.
    pub name: &'static str,
    /// Positional arguments.
    pub arguments: &'static [Argument],
    /// Synopsis for the list of commands, in the imperative.
    pub summary: &'static str,
    /// Description, in paragraphs.
    pub about: &'static str,
    /// Example command lines, one per line; each works as it is.
    pub example: &'static str,
    /// Flags, in groups that commands can share.
    pub flags: &'static [&'static [Flag]],
}

/// Reasons why a command isn't run.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ParseError {
    /// `-h` or `-help` is among the flags.
    Help,
    /// The command line is invalid; contains the error message.
    Invalid(String),
}

/// A parsed command line.
#[derive(Debug, Clone)]
pub struct Parsed {
    given: Vec<(&'static str, String)>,
    /// Positional arguments.
    pub arguments: Vec<String>,
    /// Whether `--` has ended the flags.
    pub(crate) has_dashes: bool,
}

impl Syntax {
    /// Parses the arguments that follow the command's name.
    ///
    /// # Errors
    /// [`ParseError::Help`] if help is requested, [`ParseError::Invalid`] for unknown flags and invalid values.
    pub fn parse(&self, arguments: &[String]) -> Result<Parsed, ParseError> {
        self.parse_with(arguments, &[])
    }

    /// Like [`Self::parse`], with further flags that the help doesn't show.
    pub(crate) fn parse_with(
        &self,
        arguments: &[String],
        more: &[Flag],
    ) -> Result<Parsed, ParseError> {
        self.parse_mixed(arguments, more, 0)
    }

    /// Like [`Self::parse_with`], with flags after the first `mixed` arguments too.
    fn parse_mixed(
        &self,
        arguments: &[String],
        more: &[Flag],
        mixed: usize,
    ) -> Result<Parsed, ParseError> {
        let (mut given, mut words, mut has_dashes) = (Vec::new(), Vec::<String>::new(), false);
        let mut rest = arguments.iter();
        while let Some(argument) = rest.as_slice().first() {
            // A negative number after an argument is a value, since no flag begins with a digit.
            let body = argument.strip_prefix('-').filter(|body| {
                !body.is_empty()
                    && (words.is_empty() || !body.starts_with(|c: char| c.is_ascii_digit()))
            });
            let Some(body) = body else {
                if words.len() == mixed {
                    break;
                }
                words.extend(rest.next().cloned());
                continue;
            };
            rest.next();
            let body = match body.strip_prefix('-') {
                Some("") => {
                    has_dashes = true;
                    break;
                }
                Some(body) => body,
                None => body,
            };
            if body.is_empty() || body.starts_with(['-', '=']) {
                return Err(ParseError::Invalid(format!("bad flag syntax: {argument}")));
            }
            let (name, value) = match body.split_once('=') {
                Some((name, value)) => (name, Some(value.to_owned())),
                None => (body, None),
            };
            let Some(flag) = self.find(name).or_else(|| more.iter().find(|flag| flag.name == name))
            else {
                if matches!(name, "h" | "help") {
                    return Err(ParseError::Help);
                }
                return Err(ParseError::Invalid(self.unknown(name)));
            };
            let value = match (value, flag.value) {
                (Some(value), _) => value,
                // A command without arguments has no other use for the word in `-ui false`.
                (None, Value::Switch(_)) => {
                    let next = rest.as_slice().first().filter(|_| self.arguments.is_empty());
                    if next.is_some_and(|word| parse_bool(word).is_some()) {
                        rest.next().cloned().unwrap_or_default()
                    } else {
                        "true".to_owned()
                    }
                }
                (None, _)
                    if flag.is_optional_bool
                        && rest.as_slice().first().and_then(|next| parse_bool(next)).is_none() =>
                {
                    "true".to_owned()
                }
                (None, _) => match rest.next() {
                    Some(value) => value.clone(),
                    None => {
                        return Err(ParseError::Invalid(format!(
                            "flag needs an argument: -{name}"
                        )));
                    }
                },
            };
            given.push((flag.name, flag.accept(&value)?));
        }
        words.extend(rest.cloned());
        Ok(Parsed { given, arguments: words, has_dashes })
    }

    /// Returns how the command is called, as in `consul kv put [options] KEY [DATA]`.
    pub fn synopsis(&self) -> String {
        let mut text = format!("consul {} [options]", self.name);
        for argument in self.arguments {
            let _ = write!(text, " {}", argument.label);
        }
        text
    }

    /// Returns the first line of the help.
    fn usage(&self) -> String {
        format!("Usage: {}", self.synopsis())
    }

    /// Returns the lines to print after a usage error.
    pub fn hint(&self) -> String {
        format!("{}\nFor more information, try 'consul {} -h'.", self.usage(), self.name)
    }

    /// Returns the help, with these of its flags.
    pub(crate) fn help<'a>(&self, flags: impl Iterator<Item = &'a Flag>) -> String {
        let mut text = self.usage();
        text.push_str("\n\n");
        for paragraph in self.about.split("\n\n") {
            wrap(&mut text, "  ", paragraph);
            text.push('\n');
        }
        text.push_str("Examples:\n\n");
        for line in self.example.lines() {
            let _ = writeln!(text, "      $ {line}");
        }
        if self.visible_flags().next().is_some() {
            text.push_str("\nOptions:\n");
        }
        for flag in flags {
            let _ = match flag.value {
                Value::Switch(_) => write!(text, "\n  -{}\n", flag.name),
                _ => write!(text, "\n  -{}=<{}>\n", flag.name, flag.placeholder),
            };
            wrap(&mut text, "      ", &format!("{}{}", flag.help, value_note(flag.value)));
        }
        text
    }

    /// Returns the flags that `-h` shows.
    pub fn visible_flags(&self) -> impl Iterator<Item = &'static Flag> + use<> {
        all(self.flags).filter(|flag| !flag.hidden)
    }

    /// Returns the flag with this name, also a hidden one.
    pub(crate) fn find(&self, name: &str) -> Option<&'static Flag> {
        all(self.flags).find(|flag| flag.name == name)
    }

    fn unknown(&self, name: &str) -> String {
        let mut text = format!("flag provided but not defined: -{name}");
        let format = (name == "json" && self.find("format").is_some()).then_some("format=json");
        if let Some(near) = format.or_else(|| suggest(name, self.visible_flags().map(Flag::name))) {
            let _ = write!(text, "\ndid you mean -{near}?");
        }
        text
    }
}

impl Parsed {
    /// Returns whether one of these flags is on the command line.
    pub fn has_any(&self, flags: &[Flag]) -> bool {
        self.given_flags().any(|(name, _)| flags.iter().any(|flag| flag.name == name))
    }

    /// Returns the flags on the command line with their values, in order.
    pub fn given_flags(&self) -> impl Iterator<Item = (&'static str, &str)> {
        self.given.iter().map(|(name, text)| (*name, text.as_str()))
    }

    /// Keeps only the flags whose name and value `keeps` accepts.
    pub(crate) fn retain_flags(&mut self, keeps: impl Fn(&str, &str) -> bool) {
        self.given.retain(|(name, text)| keeps(name, text));
    }
}

/// Returns the command or flag that `word` most likely means, ignoring case: one that it abbreviates, one that is spelled
/// nearly the same, or one whose last word it is.
pub(crate) fn suggest<'a>(word: &str, names: impl Iterator<Item = &'a str>) -> Option<&'a str> {
    let word = word.to_lowercase();
    let mut names: Vec<&str> = names.collect();
    names.sort_by_key(|name| name.len());
    let names = || names.iter().copied();
    let abbreviated = names().find(|name| word.len() >= 3 && name.starts_with(&word));
    abbreviated
        .or_else(|| nearest(&word, names()))
        .or_else(|| names().find(|name| name.rsplit([' ', '-']).next() == Some(word.as_str())))
}

fn all(groups: &'static [&'static [Flag]]) -> impl Iterator<Item = &'static Flag> {
    groups.iter().flat_map(|group| group.iter())
}

/// Returns what the help adds to a flag's description: its default, or that it can be repeated.
fn value_note(value: Value) -> String {
    match value {
        Value::Switch(true) => " [default: true]".to_owned(),
        Value::Text(text) | Value::Duration(text) if !text.is_empty() => {
            format!(" [default: {text}]")
        }
        Value::Int(number) if number > 0 => format!(" [default: {number}]"),
        Value::Uint(number) if number > 0 => format!(" [default: {number}]"),
        Value::List => " Can be repeated.".to_owned(),
        Value::Switch(false)
        | Value::Text(_)
        | Value::Duration(_)
        | Value::Int(_)
        | Value::Uint(_) => String::new(),
    }
}

/// Wraps a paragraph at 80 columns.
pub fn paragraph(indent: &str, text: &str) -> String {
    let mut lines = String::new();
    wrap(&mut lines, indent, text);
    lines
}

/// Appends `paragraph` to `text`, wrapped at 80 columns.
fn wrap(text: &mut String, indent: &str, paragraph: &str) {
    const WIDTH: usize = 80;
    let mut column = 0;
    for word in paragraph.split_whitespace() {
        let width = word.chars().count();
        if column == 0 {
            text.push_str(indent);
            column = indent.len();
        } else if column + 1 + width > WIDTH {
            text.push('\n');
            text.push_str(indent);
            column = indent.len();
        } else {
            text.push(' ');
            column += 1;
        }
        text.push_str(word);
        column += width;
    }
    text.push('\n');
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    flags! {
        struct TryFlags {
            /// Agent
            /// address.
            http_addr: String as "addr" = "127.0.0.1:8500",
            /// Allow stale results.
            stale: bool,
            /// Maximum wait.
            wait: GoTime as "time" = "2s",
        }

        struct MoreFlags {
            /// Flags.
            flags: Option<u64> as "number",
            /// Protocol.
            protocol: i64 as "number" = -1,
            /// Agent to join.
            join: Vec<String> as "addr",
            /// Source.
            in_: Ordered as "path",
            /// Other source.
            also: Ordered as "path",
            /// Metadata.
            meta: Pairs as "key=value",
            _rpc_addr: String,
        }
    }

    const SYNTAX: Syntax = Syntax {
        name: "try",
        arguments: &[Argument::word("[THING]")],
        summary: "Try a thing",
        about: "Try a thing.",
        example: "consul try thing",
        flags: &[TryFlags::TABLE, MoreFlags::TABLE],
    };

    fn parse(line: &str) -> Result<Parsed, ParseError> {
        let words: Vec<String> =
            line.split(' ').filter(|w| !w.is_empty()).map(str::to_owned).collect();
        SYNTAX.parse(&words)
    }

    #[test]
    fn parses_every_spelling() {
        let cases = [
            ("-http-addr=a:1 k", "a:1", false, "k"),
            ("-http-addr a:1 k", "a:1", false, "k"),
            ("--http-addr a:1 k", "a:1", false, "k"),
            ("--http-addr=a=b", "a=b", false, ""),
            ("-http-addr= k", "", false, "k"),
            ("-stale k", "127.0.0.1:8500", true, "k"),
            ("-stale=true k", "127.0.0.1:8500", true, "k"),
            ("-stale=F k", "127.0.0.1:8500", false, "k"),
            ("-stale=true -stale=0", "127.0.0.1:8500", false, ""),
            ("-stale true k", "127.0.0.1:8500", true, "true k"),
            ("-- -stale", "127.0.0.1:8500", false, "-stale"),
            ("k -stale", "127.0.0.1:8500", false, "k -stale"),
            ("- -stale", "127.0.0.1:8500", false, "- -stale"),
            ("-http-addr -stale k", "-stale", false, "k"),
        ];
        for (line, address, stale, rest) in cases {
            let parsed = parse(line).unwrap();
            assert_eq!(TryFlags::read(&parsed).http_addr, address, "{line}");
            assert_eq!(TryFlags::read(&parsed).stale, stale, "{line}");
            assert_eq!(parsed.arguments.join(" "), rest, "{line}");
        }
    }

    #[test]
    fn parses_numbers_durations_and_lists() {
        let parsed =
            parse("-flags=0x1f -protocol -3 -wait 1m30s -join a -join=b -rpc-addr x").unwrap();
        let flags = MoreFlags::read(&parsed);
        assert_eq!((flags.flags, flags.protocol), (Some(31), -3));
        assert_eq!(flags.join, ["a", "b"]);
        assert_eq!(TryFlags::read(&parsed).wait.to_std(), Some(Duration::from_secs(90)));

        let in_days = TryFlags::read(&parse("-wait=30d").unwrap());
        assert_eq!(in_days.wait.to_std(), Some(Duration::from_hours(720)));

        let untouched = parse("").unwrap();
        let flags = MoreFlags::read(&untouched);
        assert_eq!((flags.flags, flags.protocol), (None, -1));
        assert_eq!(TryFlags::read(&untouched).wait.to_std(), Some(Duration::from_secs(2)));
        assert!(!untouched.has_any(TryFlags::TABLE) && parsed.has_any(TryFlags::TABLE));
    }

    #[test]
    fn merges_lists_in_order_and_splits_pairs() {
        let flags = MoreFlags::read(&parse("-in=a -meta=k=v=w -also=b -in=c").unwrap());
        let merged: Vec<_> = Ordered::merge([(1, &flags.also), (2, &flags.in_)]).collect();
        assert_eq!(merged, [(2, "a"), (1, "b"), (2, "c")]);
        assert_eq!(flags.meta.unwrap()["k"], "v=w");
        let error = MoreFlags::read(&parse("-meta=k").unwrap()).meta.unwrap_err();
        assert_eq!(error.to_string(), "invalid value \"k\" for flag -meta: expected key=value");
    }

    #[test]
    fn reports_invalid_flags() {
        let cases = [
            ("-x", "flag provided but not defined: -x"),
            ("--xyzzy=1", "flag provided but not defined: -xyzzy"),
            ("-http-adr=x", "flag provided but not defined: -http-adr\ndid you mean -http-addr?"),
            ("-rpc-adr=x", "flag provided but not defined: -rpc-adr"),
            (
                "-flags=-1",
                "invalid value \"-1\" for flag -flags: strconv.ParseUint: parsing \"-1\": invalid syntax",
            ),
            (
                "-flags=99999999999999999999",
                "invalid value \"99999999999999999999\" for flag -flags: strconv.ParseUint: parsing \"99999999999999999999\": value out of range",
            ),
            ("-flags", "flag needs an argument: -flags"),
            (
                "-protocol=two",
                "invalid value \"two\" for flag -protocol: strconv.ParseInt: parsing \"two\": invalid syntax",
            ),
            (
                "-stale=maybe",
                "invalid boolean value \"maybe\" for -stale: strconv.ParseBool: parsing \"maybe\": invalid syntax",
            ),
            ("-wait=5", "invalid value \"5\" for flag -wait: time: missing unit in duration 5"),
            ("---x", "bad flag syntax: ---x"),
            ("-=x", "bad flag syntax: -=x"),
        ];
        for (line, message) in cases {
            assert_eq!(parse(line).unwrap_err(), ParseError::Invalid(message.to_owned()), "{line}");
        }
        for line in ["-h", "-help", "--help", "-stale -h x"] {
            assert_eq!(parse(line).unwrap_err(), ParseError::Help, "{line}");
        }
    }

    #[test]
    fn help_lists_visible_flags() {
        let help = SYNTAX.help(SYNTAX.visible_flags());
        for part in [
            "Usage: consul try [options] [THING]",
            "      $ consul try thing",
            "  -http-addr=<addr>\n      Agent address. [default: 127.0.0.1:8500]",
            "  -stale\n      Allow stale results.",
            "  -join=<addr>\n      Agent to join. Can be repeated.",
        ] {
            assert!(help.contains(part), "{part} in\n{help}");
        }
        assert!(!help.contains("rpc-addr"), "{help}");
    }
}
