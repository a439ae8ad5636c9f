//! Generates `docs/reference/cli.md`, and the parts that its site includes. `UPDATE_DOCS=1` writes them.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write as _;
use std::path::Path;

use consul::command::{Command, unsupported};
use consul::flags::{Flag, Syntax, Value};

/// Flags that at least this many commands have are described once.
const SHARED: usize = 10;

const HEAD: &str = "# Commands

`consul help` lists the commands by task. `consul COMMAND -h` prints the help of one command, and `consul help -all COMMAND` adds the flags that many commands share.

```sh
consul help kv get
consul kv get -recurse -format=json app/
```
";

const RULES: &str = "
## Flags and arguments

Write a flag as `-name=value`, `-name value` or `--name=value`. Turn a switch off with `-name=false`.

Flags may follow the arguments, as in `consul kv get app/ -recurse`. The word `--` ends the flags.
A word that is valid as an argument stays an argument, so `consul kv put k -cas` stores the value `-cas`.
The commands `exec`, `lock` and `watch` run a program, and pass all words after its name to that program.

An empty flag or argument is an error if it selects a source or a part, since it usually comes from a variable that isn't set. For the default, leave the flag out. For all keys, pass `/`.

## Output and exit status

The exit status is 0 when the command has succeeded, and 1 when it has failed. It is 2 in the cases that the command's description lists.
Standard output has only results. Errors and warnings go to standard error.

With `-format=json`, standard output has one JSON document. The commands `exec`, `monitor`, `history follow` and `snapshot decode` print one document on each line.
Errors remain text on standard error, and so do the instructions of `migrate` and `operator recover`.

## Saving a secret

A command that creates a secret can write it to a file, instead of printing it:

```sh
consul acl token create -policy-name=web -save-secret=web.token
```

The command never replaces a file, and it checks the path before it creates the secret. If the write fails after all, the command prints the secret and exits with 1.
";

fn flag_rows(page: &mut String, flags: &[&Flag]) {
    page.push_str("\n| flag | meaning | default |\n| --- | --- | --- |\n");
    for flag in flags {
        let default = match flag.value() {
            Value::Switch(true) => "`true`".to_owned(),
            Value::Text(text) | Value::Duration(text) if !text.is_empty() => format!("`{text}`"),
            Value::Int(number) if number > 0 => format!("`{number}`"),
            Value::Uint(number) if number != 0 => format!("`{number}`"),
            _ => String::new(),
        };
        let help = flag.help().replace('|', "\\|");
        let _ = writeln!(page, "| `-{}` | {help} | {default} |", flag.name());
    }
}

fn commands() -> impl Iterator<Item = &'static Syntax> {
    Command::ALL.iter().map(|command| command.syntax())
}

/// Returns the flags that many commands have, in the order of their first use.
fn shared_flags() -> Vec<&'static Flag> {
    let flags = || commands().flat_map(Syntax::visible_flags);
    let mut uses = BTreeMap::new();
    for flag in flags() {
        *uses.entry((flag.name(), flag.help())).or_insert(0) += 1;
    }
    let is_first_use =
        |flag: &&Flag| uses.remove(&(flag.name(), flag.help())).is_some_and(|it| it >= SHARED);
    flags().filter(is_first_use).collect()
}

const INCLUDED: &str = "
## Shared flags

Commands that connect to an agent accept some or all of these.

{{#include ../../target/manual/cli-shared.md}}

An address with a scheme may end in the path below which a proxy serves the API.
`CONSUL_HTTP_SSL=true` selects HTTPS, and `CONSUL_HTTP_AUTH=user:password` adds basic authentication.
`CONSUL_GRPC_*` belong to commands that are not supported.

Commands that had `-rpc-addr` in Consul 0.7 send their requests to the HTTP API on its host, with the scheme and port of `CONSUL_HTTP_ADDR` or else on port 8500.
`-http-addr` overrides it. `CONSUL_RPC_ADDR` counts only if no other address is given.

## Not supported

These commands and flags of HashiCorp's Consul 1.21 belong to features that this program lacks. A flag that is empty or false is accepted.

{{#include ../../target/manual/cli-unsupported.md}}

{{#include ../../target/manual/cli-commands.md}}
";

fn page() -> String {
    let mut page = format!("{HEAD}\n");
    for syntax in commands() {
        let anchor = syntax.name.replace(' ', "-");
        let _ = writeln!(page, "- [`{}`](#{anchor}): {}", syntax.name, syntax.summary);
    }
    page + RULES + INCLUDED
}

fn descriptions(shared: &[&Flag]) -> String {
    let is_shared =
        |flag: &&Flag| shared.iter().any(|it| (it.name(), it.help()) == (flag.name(), flag.help()));
    let mut page = String::new();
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
    }
    page
}

fn unsupported_rows() -> String {
    let mut page = "| commands | flags | effect | reason |\n| --- | --- | --- | --- |\n".to_owned();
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
    page
}

#[test]
fn generated_parts_are_current() {
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../docs/reference/cli.md");
    if std::env::var_os("UPDATE_DOCS").is_some() {
        std::fs::write(&path, page()).unwrap();
    }
    assert!(std::fs::read_to_string(&path).unwrap() == page(), "run this test with UPDATE_DOCS=1");
    let (shared, mut names, mut rows) = (shared_flags(), BTreeSet::new(), String::new());
    flag_rows(
        &mut rows,
        &Vec::from_iter(shared.iter().copied().filter(|it| names.insert(it.name()))),
    );
    manual::include("cli", "shared", &rows);
    manual::include("cli", "unsupported", &unsupported_rows());
    manual::include("cli", "commands", &descriptions(&shared));
}
