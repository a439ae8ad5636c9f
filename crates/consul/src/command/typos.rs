//! Hints for mistyped command lines. They follow the usual output, so that they stay on the screen.

use super::{Command, GROUPS, Group, exec, lock, subcommands, watch};
use crate::flags::{self, Parsed, Syntax};

/// Describes an unknown first word of a command line.
pub(super) fn unknown_first(word: &str) -> String {
    // Most restores are into a running cluster.
    let names = Command::ALL.iter().map(|command| command.syntax().name);
    let names = names.filter(|name| *name != super::setup::RESTORE.name);
    unknown_command("", word, names.chain(GROUPS.iter().map(|group| group.name)))
}

/// Describes an unknown subcommand.
pub(super) fn unknown_in(group: &Group, word: &str) -> String {
    let names = subcommands(group.name).into_iter().map(|(name, _)| name);
    unknown_command(&format!("{} ", group.name), word, names)
}

/// Describes an unknown command, with the most similar known one. `parent` is empty or ends in a blank.
fn unknown_command<'a>(parent: &str, word: &str, names: impl Iterator<Item = &'a str>) -> String {
    let near = flags::suggest(word, names);
    let hint = near.map(|near| format!(", did you mean 'consul {parent}{near}'?"));
    format!("unknown command 'consul {parent}{word}'{}", hint.unwrap_or_default())
}

/// Describes a flag without a command. Its value is omitted, since it may be a secret.
pub(super) fn flag_without_command(argument: &str) -> String {
    let name = flag_name(argument).unwrap_or_default();
    match flags::nearest(name, ["version", "help"].into_iter()) {
        Some(near) => format!("unknown flag -{name}, did you mean --{near}?"),
        None => format!("a command must come before the flag -{name}"),
    }
}

/// Lists flags without their values, which may be secrets.
pub(super) fn without_values(flags: &[String]) -> String {
    flags.iter().filter_map(|flag| flag.split('=').next()).collect::<Vec<_>>().join(" ")
}

/// Describes the first argument that looks like one of the command's flags.
pub(super) fn flag_among_arguments(syntax: &Syntax, parsed: &Parsed) -> Option<String> {
    // These pass their arguments to another program.
    if [exec::SYNTAX.name, lock::SYNTAX.name, watch::SYNTAX.name].contains(&syntax.name) {
        return None;
    }
    parsed.arguments.iter().find_map(|argument| {
        let name = flag_name(argument)?;
        syntax.visible_flags().find(|flag| flag.name() == name)?;
        let advice = if argument.starts_with('-') {
            "put flags before the arguments"
        } else {
            "replace its typographic dash with '-'"
        };
        Some(format!("-{name} was read as an argument; {advice}"))
    })
}

fn flag_name(argument: &str) -> Option<&str> {
    const DASHES: [char; 3] = ['-', '–', '—'];
    argument.strip_prefix(DASHES)?.trim_start_matches(DASHES).split('=').next()
}

#[cfg(test)]
mod tests {
    use crate::console::tests::consul;

    #[test]
    fn a_mistake_is_named_with_its_correction() {
        for (line, hint) in [
            ("snap save", "did you mean 'consul snapshot'?"),
            ("KV get", "did you mean 'consul kv'?"),
            ("kv del", "did you mean 'consul kv delete'?"),
            ("restore", "did you mean 'consul snapshot restore'?"),
            ("operator raft list-peer", "did you mean 'consul operator raft list-peers'?"),
            ("--verison", "unknown flag -verison, did you mean --version?"),
            ("-token=secret", "a command must come before the flag -token"),
            ("-token secret members", "a command must come before the flag -token"),
            ("kv -token=secret get a", "a command must come before the flag -token"),
            ("-token=secret members", "put -token after 'members'"),
            ("members -addr=x", "did you mean -http-addr?"),
            ("agent -data", "did you mean -data-dir?"),
            ("kv get a -recures", "did you mean -recurse?"),
            ("kv get –recurse a", "replace its typographic dash with '-'"),
        ] {
            let printed = consul(&Vec::from_iter(line.split(' ')), b"", &[]);
            assert_eq!(printed.status, 1, "{line}");
            assert!(
                printed.stderr.lines().rev().take(3).any(|it| it.ends_with(hint)),
                "{line}: {}",
                printed.stderr
            );
        }
    }

    #[test]
    fn a_file_to_import_needs_its_at_sign() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let path = file.path().to_str().unwrap();
        let printed = consul(&["kv", "import", path], b"", &[]);
        assert!(printed.error().ends_with(&format!("; to read the file, pass @{path}\n")));
    }
}
