//! The declaration of a command's arguments, and where it lets flags follow them.
//!
//! Go's flags end at the first argument, and scripts rely on that: `consul kv put k -x` stores `-x`. So a command line
//! keeps that reading if its words fit the declared arguments, and is read with flags anywhere otherwise.
//!
//! The command counts its arguments itself, because scripts match its words for a missing or a surplus one.

use super::{Flag, ParseError, Parsed, Syntax};

/// An argument of a command. The last one also stands for all further words.
#[derive(Debug, Clone, Copy)]
pub struct Argument {
    /// How the help shows it, such as `[KEY]`, `ADDRESS...` or `FILE | -`.
    pub(crate) label: &'static str,
    pub(crate) kind: ArgumentKind,
    /// The words that a shell offers for it.
    pub(crate) choices: &'static [&'static str],
}

/// What an argument may be.
#[derive(Debug, Clone, Copy)]
pub(crate) enum ArgumentKind {
    /// A word that isn't empty. After another argument, it can't begin with a dash.
    Word,
    /// A name of a file or a node. It may begin with a dash, unless it is one of the command's flags.
    Name,
    /// Like `Word`, and `/` selects everything.
    Prefix,
    /// Like `Prefix` with `-recurse`. Otherwise it is a key, and the command refuses an empty one itself.
    KeyOrPrefix,
    /// Any text, also an empty one or one that looks like a flag.
    Text,
    /// Like `Text`, but it is taken for a flag unless this function accepts all arguments.
    TextIf(fn(&[String]) -> bool),
    /// The command line of another program, whose flags are its own.
    Program,
}

impl Argument {
    pub(crate) const fn new(label: &'static str, kind: ArgumentKind) -> Self {
        Self { label, kind, choices: &[] }
    }

    pub(crate) const fn word(label: &'static str) -> Self {
        Self::new(label, ArgumentKind::Word)
    }

    pub(crate) const fn name(label: &'static str) -> Self {
        Self::new(label, ArgumentKind::Name)
    }

    pub(crate) const fn prefix(label: &'static str) -> Self {
        Self::new(label, ArgumentKind::Prefix)
    }

    pub(crate) const fn text(label: &'static str) -> Self {
        Self::new(label, ArgumentKind::Text)
    }

    pub(crate) const fn program(label: &'static str) -> Self {
        Self::new(label, ArgumentKind::Program)
    }

    pub(crate) const fn with_choices(self, choices: &'static [&'static str]) -> Self {
        Self { choices, ..self }
    }
}

impl Syntax {
    /// Like [`Self::parse_with`], but flags may also follow arguments.
    pub(crate) fn parse_anywhere(
        &self,
        words: &[String],
        more: &[Flag],
    ) -> Result<Parsed, ParseError> {
        let strict = self.parse_with(words, more)?;
        if strict.has_dashes || self.arguments.is_empty() {
            return Ok(strict);
        }
        if let Some(position) = self.program_position() {
            return self.parse_mixed(words, more, position);
        }
        let mut later_positions = 1..strict.arguments.len();
        if later_positions.all(|position| self.fits(&strict.arguments, position)) {
            return Ok(strict);
        }
        self.parse_mixed(words, more, usize::MAX)
    }

    /// Returns the kind of the word at this position; `None` if the command takes no arguments.
    pub(crate) fn argument_kind(&self, position: usize) -> Option<ArgumentKind> {
        let argument = self.arguments.get(position).or(self.arguments.last())?;
        Some(argument.kind)
    }

    /// Returns the position at which the command line of another program begins.
    pub(crate) fn program_position(&self) -> Option<usize> {
        self.arguments.iter().position(|argument| matches!(argument.kind, ArgumentKind::Program))
    }

    /// Returns whether the word at this position can be an argument, and so needn't be a flag.
    fn fits(&self, arguments: &[String], position: usize) -> bool {
        let word = &arguments[position];
        if !word.starts_with('-') {
            return true;
        }
        match self.argument_kind(position) {
            Some(ArgumentKind::Name) => !self.is_flag(word),
            Some(ArgumentKind::Text) => arguments.len() <= self.arguments.len(),
            Some(ArgumentKind::TextIf(accepts)) => accepts(arguments),
            Some(ArgumentKind::Program) => true,
            Some(ArgumentKind::Word | ArgumentKind::Prefix | ArgumentKind::KeyOrPrefix) | None => {
                false
            }
        }
    }

    /// Returns whether a word that begins with a dash is one of the command's flags, asks for help, or ends the flags.
    fn is_flag(&self, word: &str) -> bool {
        let body = word.trim_start_matches('-');
        let name = body.split_once('=').map_or(body, |(name, _)| name);
        word == "--" || matches!(name, "h" | "help") || self.find(name).is_some()
    }
}

#[cfg(test)]
mod tests {
    use crate::testing::mock_agent::{MockAgent, MockResponse};
    use crate::testing::{consul, parse};

    #[test]
    fn flags_follow_arguments_unless_the_line_is_valid_without_that() {
        for (line, flags, arguments) in [
            ("kv get a -recurse", "recurse", "a"),
            ("kv get -keys a -separator : -stale", "keys separator stale", "a"),
            ("kv get a -namespace=default", "namespace", "a"),
            ("kv get -- a -recurse", "", "a -recurse"),
            ("kv put k v -flags=3", "flags", "k v"),
            ("kv put k -flags=3 -", "flags", "k -"),
            ("kv put k -5 -flags=3", "flags", "k -5"),
            ("kv put k -base64 -- -cas", "base64", "k -cas"),
            ("kv put k -flags=3", "", "k -flags=3"),
            ("kv put k --", "", "k --"),
            ("kv sync dir -prune app/", "prune", "dir app/"),
            ("acl set-agent-token default -x", "", "default -x"),
            ("acl why kv read -stale", "", "kv read -stale"),
            ("acl why kv read a -stale", "stale", "kv read a"),
            ("acl why kv -stale read a", "stale", "kv read a"),
            ("acl why operator read -stale", "stale", "operator read"),
            ("operator raft list-peers -stale", "stale", "list-peers"),
            ("validate a -b.hcl", "", "a -b.hcl"),
            ("validate a --quiet b", "quiet", "a b"),
            ("validate a -- -quiet", "", "a -quiet"),
            ("rtt a -wan", "wan", "a"),
            ("snapshot redact a -b.snap", "", "a -b.snap"),
            ("lock p -n=2 grep -n x", "n", "p grep -n x"),
            ("lock p grep -verbose", "", "p grep -verbose"),
            ("exec ls -verbose", "", "ls -verbose"),
            ("watch cat -type=x", "", "cat -type=x"),
        ] {
            let parsed = parse(line);
            let given = Vec::from_iter(parsed.given_flags().map(|(name, _)| name));
            assert_eq!(given.join(" "), flags, "{line}");
            assert_eq!(parsed.arguments.join(" "), arguments, "{line}");
        }
    }

    #[test]
    fn a_mistyped_flag_writes_nothing_and_a_stored_one_is_pointed_out() {
        let mock = MockAgent::tcp(|_| MockResponse::ok("true"));
        let refused = "flag provided but not defined: -flgs\ndid you mean -flags?\n";
        assert_eq!(mock.run("kv put", "k -flgs=3 -base64"), (1, refused.to_owned()));
        assert!(mock.requests().is_empty());
        let printed =
            consul(&["kv", "put", "k", "-cas"], b"", &[("CONSUL_HTTP_ADDR", &mock.address)]);
        assert_eq!((printed.status, &mock.requests()[0].body[..]), (0, &b"-cas"[..]));
        assert!(printed.stderr.contains("-cas was read as an argument"), "{printed:?}");
    }
}
