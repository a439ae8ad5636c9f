//! Checks that `docs/reference/cli.md` matches the command table. `UPDATE_DOCS=1` regenerates it.

use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::path::Path;

use consul::command::Command;
use consul::flags::{Flag, Value};

/// Flags that at least this many commands have are described once, at the end.
const SHARED: usize = 10;

const HEAD: &str = "# Commands

`consul COMMAND -h` prints the help of one command. `consul completion` prints a shell completion script.
A flag may be written `-name=value`, `-name value` or `--name=value`; a switch is turned off with `-name=false`.
The exit status is 0 when the command succeeded, 1 when it failed, and 2 in the cases that a command's description lists.

This page is generated. After changing a command, run `UPDATE_DOCS=1 cargo test -p consul --test it cli_page`.
";

fn flag_rows(page: &mut String, flags: &[&Flag]) {
    page.push_str("\n| flag | meaning | default |\n| --- | --- | --- |\n");
    for flag in flags {
        let default = match flag.value() {
            Value::Switch(true) => "`true`".to_owned(),
            Value::Text(text) | Value::Duration(text) if !text.is_empty() => format!("`{text}`"),
            Value::Int(number) if number != 0 => format!("`{number}`"),
            Value::Uint(number) if number != 0 => format!("`{number}`"),
            _ => String::new(),
        };
        let help = flag.help().replace('|', "\\|");
        let _ = writeln!(page, "| `-{}` | {help} | {default} |", flag.name());
    }
}

fn page() -> String {
    let commands = || Command::ALL.iter().map(|command| command.syntax());
    let mut uses = BTreeMap::new();
    for flag in commands().flat_map(|syntax| syntax.visible_flags()) {
        *uses.entry((flag.name(), flag.help())).or_insert(0) += 1;
    }
    let is_shared = |flag: &&Flag| uses[&(flag.name(), flag.help())] >= SHARED;

    let mut page = HEAD.to_owned();
    page.push_str("\n| command | summary |\n| --- | --- |\n");
    for syntax in commands() {
        let anchor = syntax.name.replace(' ', "-");
        let _ = writeln!(page, "| [`{}`](#{anchor}) | {} |", syntax.name, syntax.summary);
    }
    let mut shared: Vec<&Flag> = Vec::new();
    for syntax in commands() {
        let _ = writeln!(page, "\n## {}\n\n{}\n", syntax.name, syntax.about.replace('<', "\\<"));
        let usage = format!("consul {} [options] {}", syntax.name, syntax.arguments);
        let _ = writeln!(page, "```text\n{}\n```\n", usage.trim_end());
        let _ = writeln!(page, "```sh\n{}\n```", syntax.example.trim_end());
        let (common, own): (Vec<&Flag>, Vec<&Flag>) = syntax.visible_flags().partition(is_shared);
        if !own.is_empty() {
            flag_rows(&mut page, &own);
        }
        if !common.is_empty() {
            page.push_str("\nAlso the [shared flags](#shared-flags).\n");
        }
        for flag in common {
            if !shared.iter().any(|known| known.name() == flag.name()) {
                shared.push(flag);
            }
        }
    }
    page.push_str(
        "\n## Shared flags\n\nCommands that connect to an agent accept some or all of these.\n",
    );
    flag_rows(&mut page, &shared);
    page
}

#[test]
fn the_cli_reference_is_up_to_date() {
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../docs/reference/cli.md");
    let page = page();
    if std::env::var_os("UPDATE_DOCS").is_some() {
        std::fs::write(&path, &page).unwrap();
    }
    let written = std::fs::read_to_string(&path).unwrap();
    let differs = written.lines().zip(page.lines()).find(|(written, page)| written != page);
    assert!(written == page, "run this test with UPDATE_DOCS=1: {differs:?}");
}
