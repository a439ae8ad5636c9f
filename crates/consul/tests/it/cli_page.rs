//! Generates `docs/generated/commands.md` from the help.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write as _;

use consul::command::Command;
use consul::flags::{Flag, Syntax, Value};
use consul::usage::unsupported;

/// Flags that at least this many commands have are described once.
const SHARED: usize = 10;

const HEAD: &str = "# Commands and flags

[The command line](cli.md) has the rules for all commands.

";

const SHARED_FLAGS: &str = "
## Shared flags

Commands that connect to an agent accept some or all of these. [Further variables](cli.md#the-agents-address) apply to them too.

";

const NOT_SUPPORTED: &str = "
## Not supported

These commands and flags of HashiCorp's Consul 1.21 belong to features that this program lacks. A flag that is empty or false is accepted.

";

fn flag_table<'a>(flags: impl IntoIterator<Item = &'a Flag>) -> String {
    let rows = flags.into_iter().map(|flag| {
        let default = match flag.value() {
            Value::Switch(true) => "`true`".to_owned(),
            Value::Text(text) | Value::Duration(text) if !text.is_empty() => format!("`{text}`"),
            Value::Int(number) if number > 0 => format!("`{number}`"),
            Value::Uint(number) if number != 0 => format!("`{number}`"),
            _ => String::new(),
        };
        vec![format!("`-{}`", flag.name()), flag.help().to_owned(), default]
    });
    manual::table(&["flag", "meaning", "default"], rows)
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

fn contents() -> String {
    let mut list = String::new();
    for syntax in commands() {
        let anchor = syntax.name.replace(' ', "-");
        let _ = writeln!(list, "- [`{}`](#{anchor}): {}", syntax.name, syntax.summary);
    }
    list
}

fn descriptions(shared: &[&Flag]) -> String {
    let is_shared =
        |flag: &&Flag| shared.iter().any(|it| (it.name(), it.help()) == (flag.name(), flag.help()));
    let mut page = String::new();
    for syntax in commands() {
        let _ = writeln!(page, "\n## {}\n\n{}\n", syntax.name, manual::prose(syntax.about));
        let _ = writeln!(page, "```text\n{}\n```\n", syntax.synopsis());
        let _ = writeln!(page, "```sh\n{}\n```", syntax.example.trim_end());
        let (common, own): (Vec<&Flag>, Vec<&Flag>) = syntax.visible_flags().partition(is_shared);
        if !own.is_empty() {
            let _ = write!(page, "\n{}", flag_table(own));
        }
        if !common.is_empty() {
            page.push_str("\nAlso the [shared flags](#shared-flags).\n");
        }
    }
    page
}

fn unsupported_table() -> String {
    let rows = unsupported::ALL.iter().map(|entry| {
        let commands = format!("`{}`", entry.commands.join("`, `"));
        let flags = entry.flags.iter().map(|flag| format!("`-{}`", flag.name()));
        let flags: Vec<_> = flags.chain(entry.variable.map(|name| format!("`{name}`"))).collect();
        let effect = match entry.accepted {
            _ if entry.is_ignored => "a warning".to_owned(),
            Some(value) => format!("refused, except `{value}`"),
            None => "refused".to_owned(),
        };
        vec![commands, flags.join(", "), effect, entry.reason.to_owned()]
    });
    manual::table(&["commands", "flags", "effect", "reason"], rows)
}

#[test]
fn generated_commands_are_current() {
    let shared = shared_flags();
    let mut names = BTreeSet::new();
    let page = [
        HEAD,
        &contents(),
        SHARED_FLAGS,
        &flag_table(shared.iter().copied().filter(|it| names.insert(it.name()))),
        &descriptions(&shared),
        NOT_SUPPORTED,
        &unsupported_table(),
    ];
    manual::assert_generated("commands", &page.concat());
}
