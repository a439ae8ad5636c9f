//! How a command is called: the words of its name, and its help.

pub(crate) mod outline;
pub mod unsupported;

use crate::backups::storage;
use crate::flags::{self, Flag, Syntax};
use crate::http;

/// Returns the words after the name of a command or group, if they begin with it.
pub(crate) fn strip_name<'a>(words: &'a [String], name: &str) -> Option<&'a [String]> {
    let (first, rest) = words.split_at_checked(name.split(' ').count())?;
    first.iter().eq(name.split(' ')).then_some(rest)
}

/// Returns the help of a command: its own flags, and then the shared ones or a line that stands for them.
pub(crate) fn of_command(syntax: &Syntax, shows_all: bool) -> String {
    // The snapshot agent is about its storage.
    let storage = if syntax.name == "snapshot agent" { &[] } else { storage::STORAGE_FLAGS };
    let shared = |group: &'static [Flag]| {
        syntax.visible_flags().filter(move |flag| group.iter().any(|it| it.name() == flag.name()))
    };
    let groups = [("the connection", http::AGENT), ("storage", storage)];
    let all = || groups.iter().flat_map(|(_, group)| shared(group));
    let own = syntax.visible_flags().filter(|flag| all().all(|it| it.name() != flag.name()));
    // A single one is the command's own use of that name.
    if shows_all || all().count() < 3 {
        return syntax.help(own.chain(all()));
    }
    let folded = groups.iter().filter_map(|(subject, group)| {
        let names = Vec::from_iter(shared(group).take(2).map(|it| format!("-{}", it.name())));
        (!names.is_empty()).then(|| format!("for {subject} ({}, ...)", names.join(", ")))
    });
    let line = format!("Further flags {}:", Vec::from_iter(folded).join(" and "));
    format!(
        "{}\n{}      consul help -all {}\n",
        syntax.help(own),
        flags::paragraph("  ", &line),
        syntax.name
    )
}
