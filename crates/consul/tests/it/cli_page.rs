//! Checks that `docs/reference/cli.md` matches the command table. `UPDATE_DOCS=1` regenerates it.

use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::path::Path;

use consul::command::{Command, unsupported};
use consul::flags::{Flag, Value};

/// Flags that at least this many commands have are described once, at the end.
const SHARED: usize = 10;

const HEAD: &str = "# Commands

`consul help` lists the commands by task, and `consul COMMAND -h` prints the help of one. `consul completion` prints a shell completion script.
A flag may be written `-name=value`, `-name value` or `--name=value`; a switch is turned off with `-name=false`.
The exit status is 0 when the command succeeded, 1 when it failed, and 2 in the cases that a command's description lists.
Standard output has only results; errors and warnings go to standard error.
The agent's [`behavior_version`](../coming-from-consul/behavior.md) decides the layout of some results.
The other commands and flags of HashiCorp's Consul 1.21 are [not supported](#not-supported), and say so.

Flags may follow the arguments, as in `consul kv get app/ -recurse`, and `--` ends them.
A word that is valid as an argument stays one: `consul kv put k -cas` stores the value `-cas`, and the words after the program of `exec`, `lock` and `watch` are that program's.

With `-format=json`, standard output has one JSON document; `exec`, `monitor`, `history follow` and `snapshot decode` print one on each line.
Errors stay text on standard error, as do the instructions of `migrate` and `operator recover`.

Commands that create a secret take `-save-secret=FILE`, as in `consul acl token create -policy-name=web -save-secret=web.token`.
They never replace a file, and check it before they create the secret. If it can't be written after all, they print the secret and exit with 1.

This page is generated. After changing a command, run `UPDATE_DOCS=1 cargo test -p consul --test it cli_page`.
";

const ENVIRONMENT: &str = "
An address with a scheme may end in the path below which a proxy serves the API.
`CONSUL_HTTP_SSL=true` selects HTTPS, and `CONSUL_HTTP_AUTH=user:password` adds basic authentication.
`CONSUL_GRPC_*` belong to commands that are not supported.

Commands that had `-rpc-addr` in Consul 0.7 send their requests to the HTTP API on its host, with the scheme and port of `CONSUL_HTTP_ADDR` or else on port 8500.
`-http-addr` overrides it. `CONSUL_RPC_ADDR` counts only if no other address is given.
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
    page.push_str(ENVIRONMENT);
    unsupported_rows(&mut page);
    page
}

fn unsupported_rows(page: &mut String) {
    page.push_str(
        "\n## Not supported\n\nA flag that is empty or false is accepted.\n\n\
         | commands | flags | effect | reason |\n| --- | --- | --- | --- |\n",
    );
    for entry in unsupported::ALL {
        let commands = entry.commands.join("`, `");
        let flags = entry.flags.iter().map(|flag| format!("`-{}`", flag.name()));
        let flags: Vec<_> = flags.chain(entry.variable.map(|name| format!("`{name}`"))).collect();
        let effect = match entry.accepted {
            _ if entry.is_ignored => "a warning".to_owned(),
            Some(value) => format!("refused, except `{value}`"),
            None => "refused".to_owned(),
        };
        let _ =
            writeln!(page, "| `{commands}` | {} | {effect} | {} |", flags.join(", "), entry.reason);
    }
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
