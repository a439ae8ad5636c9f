//! The names and descriptions of all commands, without their code.
//!
//! `help` and `completion` get it as an argument, because the list of commands imports them.

use super::strip_name;
use crate::flags::Syntax;

/// All commands and their groups.
pub(crate) struct Outline {
    pub(crate) commands: Vec<&'static Syntax>,
    pub(crate) groups: &'static [Group],
}

/// A command with subcommands, such as `kv`.
pub(crate) struct Group {
    pub(crate) name: &'static str,
    pub(crate) summary: &'static str,
    pub(crate) about: &'static str,
}

impl Outline {
    /// Returns the command with whose name the words begin.
    pub(crate) fn command(&self, words: &[String]) -> Option<&'static Syntax> {
        self.commands.iter().copied().find(|syntax| strip_name(words, syntax.name).is_some())
    }

    /// Returns the innermost group with whose name the words begin, and the words after it.
    pub(crate) fn group<'a>(&self, words: &'a [String]) -> Option<(&'static Group, &'a [String])> {
        let groups = self.groups.iter();
        let named = groups.filter_map(|group| Some((group, strip_name(words, group.name)?)));
        named.min_by_key(|(_, rest)| rest.len())
    }

    /// Returns the full names and the summaries of the commands, and then of the groups.
    pub(crate) fn entries(&self) -> impl Iterator<Item = (&'static str, &'static str)> {
        let commands = self.commands.iter().map(|syntax| (syntax.name, syntax.summary));
        let groups = self.groups.iter().map(|group| (group.name, group.summary));
        commands.chain(groups)
    }

    /// Returns the sorted names and summaries of the commands and groups directly below `parent`, which may be empty.
    pub(crate) fn subcommands(&self, parent: &str) -> Vec<(&'static str, &'static str)> {
        let mut below = Vec::new();
        for (name, summary) in self.entries() {
            let (before, last) = name.rsplit_once(' ').unwrap_or(("", name));
            if before == parent {
                below.push((last, summary));
            }
        }
        below.sort_unstable();
        below
    }
}
