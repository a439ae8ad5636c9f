//! Hints for mistyped command lines.

use crate::flags::{self, Parsed, Syntax};
use crate::usage::outline::{Group, Outline};

/// The words that people try, and the commands that do what they mean. They are no aliases.
const MEANT: &[(&[&str], &str)] = &[
    (
        &["undo", "rollback"],
        "To find a write and take it back:\n    consul history list\n    consul history undo INDEX",
    ),
    (
        &["backup", "backups"],
        "To check the backup, to set it up, or to save one file:\n    consul snapshot status\n    \
         consul snapshot configure\n    consul snapshot save FILE",
    ),
    (
        &["restore", "recover", "rebuild"],
        "Into a running cluster, or after the loss of all servers:\n    consul snapshot restore\n    consul setup restore",
    ),
    (&["log", "logs"], "To follow the log of an agent:\n    consul monitor"),
    (&["setting", "settings"], "To list the settings of an agent:\n    consul help settings"),
    (&["kv ls", "kv list"], "To list keys:\n    consul kv get -keys [PREFIX]"),
    (&["kv rm", "kv remove"], "To delete a key:\n    consul kv delete KEY"),
    (&["kv set", "kv write"], "To write a key:\n    consul kv put KEY VALUE"),
    (&["services ls", "services list"], "To list services:\n    consul catalog services"),
];

/// Describes an unknown first word of a command line.
pub(crate) fn unknown_first(outline: &Outline, word: &str) -> String {
    unknown_command("", word, outline.entries().map(|(name, _)| name))
}

/// Describes an unknown subcommand.
pub(crate) fn unknown_in(outline: &Outline, group: &Group, word: &str) -> String {
    let names = outline.subcommands(group.name).into_iter().map(|(name, _)| name);
    unknown_command(&format!("{} ", group.name), word, names)
}

/// Describes an unknown command, with the one that is probably meant. `parent` is empty or ends in a blank.
fn unknown_command<'a>(parent: &str, word: &str, names: impl Iterator<Item = &'a str>) -> String {
    let typed = format!("{parent}{word}");
    let meant =
        MEANT.iter().find(|(words, _)| words.iter().any(|it| it.eq_ignore_ascii_case(&typed)));
    let hint = match (meant, flags::suggest(word, names)) {
        (Some((_, advice)), _) => format!("\n{advice}"),
        (None, Some(near)) => format!(", did you mean 'consul {parent}{near}'?"),
        (None, None) => {
            format!("; '{}' lists the commands", format!("consul help {parent}").trim_end())
        }
    };
    format!("unknown command 'consul {typed}'{hint}")
}

/// Describes a flag without a command. Its value is omitted, since it may be a secret.
pub(crate) fn flag_without_command(argument: &str) -> String {
    let name = flag_name(argument).unwrap_or_default();
    match flags::nearest(name, ["version", "help"].into_iter()) {
        Some(near) => format!("unknown flag -{name}, did you mean --{near}?"),
        None if name == "json" => "a command must come first, and then -format=json".to_owned(),
        None => format!("a command must come before the flag -{name}"),
    }
}

/// Lists flags without their values, which may be secrets.
pub(crate) fn without_values(flags: &[String]) -> String {
    let names = flags.iter().filter_map(|flag| flag.split('=').next());
    Vec::from_iter(names.map(|it| if flag_name(it) == Some("json") { "-format=json" } else { it }))
        .join(" ")
}

/// Describes the first argument that looks like one of the command's flags.
pub(crate) fn flag_among_arguments(syntax: &Syntax, parsed: &Parsed) -> Option<String> {
    if syntax.program_position().is_some() {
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
    use crate::testing::consul;

    #[test]
    fn a_mistake_is_named_with_its_correction() {
        for (line, hint) in [
            ("snap save", "did you mean 'consul snapshot'?"),
            ("KV get", "did you mean 'consul kv'?"),
            ("kv del", "did you mean 'consul kv delete'?"),
            ("restore", "    consul snapshot restore"),
            ("undo", "    consul history undo INDEX"),
            ("backup", "    consul snapshot status"),
            ("logs", "    consul monitor"),
            ("kv ls", "    consul kv get -keys [PREFIX]"),
            ("rehearse", "did you mean 'consul snapshot rehearse'?"),
            ("members --json", "did you mean -format=json?"),
            ("--json members", "put -format=json after 'members'"),
            ("--json", "and then -format=json"),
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
            assert!(printed.stderr.lines().count() <= 5, "{line}: {}", printed.stderr);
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
