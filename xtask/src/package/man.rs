//! Man pages, converted from the help that the program prints from its command table.

use std::path::Path;
use std::process::Command;

use anyhow::{Context, Result, ensure};

use super::NAME;

/// The most words in the name of a command, including `consul`.
const WORDS_MAX: usize = 6;

/// The page of one command or group of commands.
pub(super) struct Page {
    /// The name, such as `consul-kv-get`.
    pub(super) name: String,
    pub(super) roff: String,
    /// The names and summaries of its subcommands.
    subcommands: Vec<(String, String)>,
}

#[derive(Clone, Copy)]
enum Section {
    Description,
    Commands,
    Examples,
    Options,
}

/// Returns the pages of the program and of all its commands.
pub(super) fn pages(binary: &Path, version: &str) -> Result<Vec<Page>> {
    let summary = "Service discovery, health checks and key/value storage";
    let mut pending = vec![("consul".to_owned(), summary.to_owned())];
    let mut pages = Vec::new();
    while let Some((command, summary)) = pending.pop() {
        ensure!(command.split(' ').count() <= WORDS_MAX, "`{command}` is nested too deeply");
        let ask = |before: &[&str], after: &[&str]| -> Result<String> {
            let words = command.split(' ').skip(1);
            let printed = Command::new(binary).args(before).args(words).args(after).output()?;
            Ok(String::from_utf8(printed.stdout)?)
        };
        // The test of upgrades packages an earlier release, which has no `help -all`.
        let all = if command == "consul" { String::new() } else { ask(&["help", "-all"], &[])? };
        let help = if all.is_empty() { ask(&[], &["-h"])? } else { all };
        let mut page = convert(&command, &summary, &help, version)
            .with_context(|| format!("the help of `{command}` has an unknown layout:\n{help}"))?;
        pending.append(&mut page.subcommands);
        pages.push(page);
    }
    Ok(pages)
}

fn convert(command: &str, summary: &str, help: &str, version: &str) -> Option<Page> {
    let name = command.replace(' ', "-");
    let mut lines = help.lines();
    let (_, usage) = lines.next()?.split_once(": ").filter(|(_, it)| it.starts_with(command))?;
    let mut roff = format!(
        ".TH {} 1 \"\" \"{NAME} {version}\"\n.nh\n.ad l\n.SH NAME\n{name} \\- {}\n.SH SYNOPSIS\n{}\n",
        name.to_uppercase(),
        escape(summary),
        escape(usage)
    );
    let mut subcommands = Vec::new();
    let mut section = Section::Description;
    // The macro in front of the next line of the description.
    let mut separator = ".SH DESCRIPTION\n";
    for line in lines.skip(1) {
        if let Some((next, title)) = heading(line) {
            section = next;
            roff.push_str(&format!(".SH {title}\n"));
            continue;
        }
        let text = escape(line.trim());
        if text.is_empty() {
            separator = ".PP\n";
            continue;
        }
        roff.push_str(&match section {
            Section::Description => format!("{}{text}\n", std::mem::take(&mut separator)),
            Section::Commands => {
                let (word, summary) = line.trim().split_once("  ")?;
                subcommands.push((format!("{command} {word}"), summary.trim().to_owned()));
                let page = escape(&format!("{name}-{word}"));
                format!(".TP\n.BR {page} (1)\n{}\n", escape(summary.trim()))
            }
            Section::Examples => format!(".EX\n{text}\n.EE\n"),
            Section::Options if line.starts_with("  -") => format!(".TP\n\\fB{text}\\fR\n"),
            Section::Options => format!("{text}\n"),
        });
    }
    if let Some((parent, _)) = command.rsplit_once(' ') {
        roff.push_str(&format!(".SH SEE ALSO\n.BR {} (1)\n", escape(&parent.replace(' ', "-"))));
    }
    Some(Page { name, roff, subcommands })
}

fn heading(line: &str) -> Option<(Section, &'static str)> {
    match line {
        "Available commands are:" | "Subcommands:" => Some((Section::Commands, "COMMANDS")),
        "Examples:" => Some((Section::Examples, "EXAMPLES")),
        "Options:" => Some((Section::Options, "OPTIONS")),
        _ => None,
    }
}

/// Escapes a line, so that roff neither interprets it nor substitutes typographic characters.
fn escape(line: &str) -> String {
    let text = line.replace('\\', "\\e").replace('-', "\\-").replace('\'', "\\(aq");
    let text = text.replace('`', "\\(ga").replace('~', "\\(ti").replace('^', "\\(ha");
    if text.starts_with('.') { format!("\\&{text}") } else { text }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn help_becomes_roff() {
        let help = "Usage: consul kv put KEY\n\n  Reads\n  .json files.\n\n  More.\n\nExamples:\n\n      \
                    $ consul kv put 'a\\b'\n\nOptions:\n\n  -cas\n      Needs\n      -index.\n";
        let expected = r#".TH CONSUL-KV-PUT 1 "" "consul-rs 1.2.3"
.nh
.ad l
.SH NAME
consul-kv-put \- Set a key
.SH SYNOPSIS
consul kv put KEY
.SH DESCRIPTION
Reads
\&.json files.
.PP
More.
.SH EXAMPLES
.EX
$ consul kv put \(aqa\eb\(aq
.EE
.SH OPTIONS
.TP
\fB\-cas\fR
Needs
\-index.
.SH SEE ALSO
.BR consul\-kv (1)
"#;
        assert_eq!(convert("consul kv put", "Set a key", help, "1.2.3").unwrap().roff, expected);
        assert!(convert("consul agent", "", help, "1.2.3").is_none());
    }

    #[test]
    fn groups_name_their_subcommands() {
        let help = "Usage: consul kv <subcommand>\n\nSubcommands:\n\n    put     Set a key\n";
        let page = convert("consul kv", "Keys", help, "1.2.3").unwrap();
        assert_eq!(page.subcommands, [("consul kv put".to_owned(), "Set a key".to_owned())]);
    }
}
