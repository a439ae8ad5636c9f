//! `consul help`, and the lists of commands that `-h` prints.

mod settings;
pub(crate) mod typos;

use std::fmt::Write as _;

use crate::console::Console;
use crate::flags::{self, Argument, Parsed, Syntax, flags};
use crate::outcome::{Failure, OK, Status};
use crate::usage::outline::{Group, Outline};
use crate::usage::{of_command, unsupported};

flags! {
    /// Flags of `help`.
    struct HelpFlags {
        /// Also describe the flags for the connection and for storage, which many commands share.
        all: bool,
    }
}

pub(super) const SYNTAX: Syntax = Syntax {
    name: "help",
    arguments: &[Argument::name("[COMMAND... | settings [NAME]]")],
    summary: "List the commands or the settings, or describe one",
    about: "List the commands by task. With the name of a command, print its help, as -h does.\n\n\
            With the word settings, list the agent's settings, with their defaults and whether a reload applies \
            them. With the name of a setting or of a block after it, describe that.",
    example: "consul help\nconsul help -all kv put\nconsul help settings dns_config",
    flags: &[HelpFlags::TABLE],
};

/// The word after `help` that asks for the settings, with its summary.
pub(super) const SETTINGS: (&str, &str) = ("settings", "List the settings of the agent");

/// The tasks, each with its commands in the order in which a user meets them.
const TASKS: &[(&str, &[&str])] = &[
    ("See how things are", &["status", "health", "ui", "members", "catalog"]),
    ("Run applications", &["services", "kv", "maint", "watch", "lock", "event", "exec"]),
    (
        "Run agents and the cluster",
        &[
            "setup",
            "agent",
            "validate",
            "configtest",
            "reload",
            "join-token",
            "join",
            "leave",
            "force-leave",
            "operator",
        ],
    ),
    ("Control access", &["acl", "login", "logout", "tls", "keygen", "keyring"]),
    ("Back up, undo and migrate", &["snapshot", "history", "migrate"]),
    ("Find a fault", &["doctor", "monitor", "info", "rtt", "troubleshoot", "debug"]),
    ("About this program", &["help", "completion", "version"]),
];

pub(super) fn run(
    outline: &Outline,
    parsed: &Parsed,
    console: &mut Console<'_>,
) -> Result<Status, Failure> {
    let words = &parsed.arguments;
    if let Some((_, names)) = words.split_first().filter(|(word, _)| *word == SETTINGS.0) {
        console.println(settings::help(names)?);
        return Ok(OK);
    }
    if let Some(error) = unsupported::refuse_command(words) {
        return Err(Failure::new(error));
    }
    console.println(match (outline.command(words), outline.group(words), words.first()) {
        (Some(syntax), ..) => of_command(syntax, HelpFlags::read(parsed).all),
        (None, Some((group, [])), _) => of_group(outline, group),
        (None, Some((group, [word, ..])), _) => {
            return Err(Failure::new(typos::unknown_in(outline, group, word)));
        }
        (None, None, Some(word)) => return Err(Failure::new(typos::unknown_first(outline, word))),
        (None, None, None) => by_task(outline),
    });
    Ok(OK)
}

pub(crate) fn by_task(outline: &Outline) -> String {
    let all = outline.subcommands("");
    let mut text = "Usage: consul <command> [options] [args]\n".to_owned();
    for (task, names) in TASKS {
        let known = names.iter().filter_map(|name| all.iter().find(|(known, _)| known == name));
        let lines: Vec<_> = known.copied().collect();
        let _ = write!(text, "\n{task}:\n{}", listing(&lines, width(&all)));
    }
    text + "\nTo try it out, run 'consul agent -dev'.\n'consul help COMMAND' describes a command.\n'consul help settings' lists the settings."
}

/// Returns the alphabetical list of commands; a group is one entry.
pub(crate) fn usage(outline: &Outline) -> String {
    let all = outline.subcommands("");
    format!(
        "usage: consul [--version] [--help] <command> [<args>]\n\nAvailable commands are:\n{}",
        listing(&all, width(&all))
    )
}

pub(crate) fn of_group(outline: &Outline, group: &Group) -> String {
    let members = outline.subcommands(group.name);
    format!(
        "Usage: consul {} <subcommand> [options] [args]\n\n{}\nSubcommands:\n\n{}",
        group.name,
        flags::paragraph("  ", group.about),
        listing(&members, width(&members))
    )
}

fn width(lines: &[(&str, &str)]) -> usize {
    lines.iter().map(|(name, _)| name.len()).max().unwrap_or(0)
}

fn listing(lines: &[(&str, &str)], width: usize) -> String {
    lines.iter().map(|(name, summary)| format!("    {name:width$}    {summary}\n")).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::{Output, consul, outline};

    fn run(line: &str) -> Output {
        consul(&Vec::from_iter(line.split_whitespace()), b"", &[])
    }

    #[test]
    fn every_command_belongs_to_one_task() {
        let mut listed = Vec::from_iter(TASKS.iter().flat_map(|(_, names)| *names).copied());
        listed.sort_unstable();
        assert_eq!(
            listed,
            Vec::from_iter(outline().subcommands("").into_iter().map(|(name, _)| name))
        );
        assert!(run("help").stdout.contains("\n\nRun applications:\n    services  "));
    }

    #[test]
    fn help_that_is_asked_for_is_a_result() {
        let list = "usage: consul [--version] [--help] <command> [<args>]\n\nAvailable commands are:\n    acl";
        for (line, beginning) in [
            ("-h", list),
            ("--help", list),
            ("help", "Usage: consul <command>"),
            ("help members", "Usage: consul members [options]"),
            ("help acl token", "Usage: consul acl token <subcommand>"),
            ("help operator raft list-peers", "Usage: consul operator raft [options]"),
            ("-help members -wan", "Usage: consul members [options]"),
            ("-x --help snapshot save", "Usage: consul snapshot save"),
            ("--help kv", "Usage: consul kv <subcommand>"),
            ("kv -h", "Usage: consul kv <subcommand>"),
            ("kv help", "Usage: consul kv <subcommand>"),
            ("kv get a -h", "Usage: consul kv get [options]"),
            ("operator raft list-peers -h", "Usage: consul operator raft [options]"),
        ] {
            let printed = run(line);
            assert_eq!((printed.status, printed.stderr.as_str()), (0, ""), "{line}");
            assert!(printed.stdout.starts_with(beginning), "{line}: {}", printed.stdout);
        }
    }

    #[test]
    fn shared_flags_are_folded_unless_all_are_asked_for() {
        let (short, long) =
            (run("snapshot restore -h").stdout, run("help -all snapshot restore").stdout);
        assert!(short.trim_end().ends_with("consul help -all snapshot restore"), "{short}");
        let place = |help: &str, flag| help.find(&format!("\n  -{flag}="));
        for flag in ["token", "aws-s3-bucket"] {
            assert!(
                place(&short, flag).is_none() && place(&long, flag) > place(&long, "identity"),
                "{flag}"
            );
        }
        assert!(place(&short, "identity").is_some(), "{short}");
    }

    /// Scripts use `consul --help WORD` to find out whether WORD is a command.
    #[test]
    fn a_missing_or_unknown_command_is_an_error() {
        for (line, part) in [
            ("", "\nRun applications:\n"),
            ("agnet", "did you mean 'consul agent'?"),
            ("--help nonsense", "'consul help' lists the commands"),
            ("-h kv nonsense", "'consul help kv' lists the commands"),
            ("help kv gte", "did you mean 'consul kv get'?"),
            ("help agnet", "did you mean 'consul agent'?"),
            ("help connect", "there is no service mesh"),
        ] {
            let printed = run(line);
            assert_eq!((printed.status, printed.stdout.as_str()), (1, ""), "{line}");
            assert!(printed.stderr.contains(part), "{line}: {}", printed.stderr);
        }
    }
}
