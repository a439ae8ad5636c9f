//! `consul help settings`: the keys of the agent's configuration, from their declarations.

use std::fmt::Write as _;

use config::key::{Effect, Key};
use config::keys::KEYS;
use config::reference::{describe, explain};

use crate::flags::paragraph;
use crate::outcome::Failure;
use crate::output::table::Table;

const AFTER_LIST: &str = "\
A dot stands for a block: ports.http is written ports { http = 8500 }.
'consul reload' applies the settings with 'reload'; the others need a restart.
A setting without a listed default is unset, or depends on others.
'consul help settings NAME' describes a setting, or all of a block.
'consul snapshot agent -h' has those of the snapshot agent.";

/// Returns the list of all settings, or the descriptions of those with a name.
pub(super) fn help(arguments: &[String]) -> Result<String, Failure> {
    match arguments {
        [] => Ok(list()),
        [name] => named(name),
        _ => Err(Failure::usage("'consul help settings' takes at most one name")),
    }
}

/// Lists the keys that have an effect. Their sections share the widths of the columns.
fn list() -> String {
    let mut table = Table::new(["Setting", "Change needs", "Default"]);
    let keys = Vec::from_iter(KEYS.iter().filter(|key| key.effect == Effect::Supported));
    for section in keys.chunk_by(|one, other| one.section == other.section) {
        table.row([""]);
        for key in section {
            let description = describe(key);
            table.row([key.path, needs(description.is_live), description.default]);
        }
    }
    format!("{table}\n\n{AFTER_LIST}")
}

fn needs(is_live: bool) -> &'static str {
    if is_live { "reload" } else { "restart" }
}

/// Describes the key with this name, and the keys in the block with this name. Case doesn't matter, as in files.
fn named(name: &str) -> Result<String, Failure> {
    let name = name.to_ascii_lowercase();
    let is_named = |key: &&Key| {
        let path = key.path.to_ascii_lowercase();
        path.strip_prefix(&name).is_some_and(|rest| rest.is_empty() || rest.starts_with('.'))
    };
    let found = Vec::from_iter(KEYS.iter().filter(is_named).map(details));
    if found.is_empty() {
        let hint = match config::spelling::nearest_key(&name) {
            Some(near) => format!(", did you mean {near}?"),
            None => "; 'consul help settings' lists the settings".to_owned(),
        };
        return Err(Failure::new(format!("unknown setting {name:?}{hint}")));
    }
    Ok(found.join("\n\n"))
}

fn details(key: &Key) -> String {
    let description = describe(key);
    let (meaning, pages) = without_links(&description.meaning);
    let mut text = format!("{}\n", key.path);
    if key.effect != Effect::Supported {
        text += &paragraph("  ", explain(key.effect));
    }
    if !meaning.is_empty() {
        text += &paragraph("  ", &meaning);
    }
    let mut field = |label: &str, value: &str| {
        let _ = writeln!(text, "  {label:14}{value}");
    };
    if key.effect == Effect::Supported {
        let secret = if description.is_secret { ", which the agent never shows" } else { "" };
        field("Value:", &format!("{}{secret}", description.value));
        if !description.default.is_empty() {
            field("Default:", description.default);
        }
        field("Change needs:", needs(description.is_live));
    }
    for page in pages {
        field("Manual:", &page);
    }
    text.trim_end().to_owned()
}

/// Returns a text of the manual with only the labels of its links, and their targets as paths that begin with `docs`.
fn without_links(mut markdown: &str) -> (String, Vec<String>) {
    let (mut text, mut pages) = (String::new(), Vec::new());
    while let Some((before, after)) = markdown.split_once("](")
        && let Some((before, label)) = before.rsplit_once('[')
        && let Some((target, rest)) = after.split_once(')')
    {
        text.extend([before, label]);
        pages.push(match target.strip_prefix("../") {
            Some(page) => format!("docs/{page}"),
            None => format!("docs/reference/{target}"),
        });
        markdown = rest;
    }
    (text + markdown, pages)
}

#[cfg(test)]
mod tests {
    use crate::testing::{Output, consul};

    fn run(names: &[&str]) -> Output {
        consul(&[&["help", "settings"], names].concat(), b"", &[])
    }

    #[test]
    fn the_list_has_the_defaults_and_what_a_reload_applies() {
        let printed = run(&[]).stdout;
        let row = |name: &str| {
            let rows = printed.lines().map(|line| Vec::from_iter(line.split_whitespace()));
            rows.into_iter().find(|row| row.first() == Some(&name))
        };
        assert_eq!(row("log_level").unwrap(), ["log_level", "reload", "INFO"]);
        assert_eq!(row("ports.http").unwrap(), ["ports.http", "restart", "8500"]);
        assert_eq!(row("recursor").unwrap(), ["recursor", "reload"]);
        assert_eq!(row("auto_config"), None);
    }

    #[test]
    fn a_name_selects_a_setting_or_a_block() {
        assert_eq!(
            run(&["History.Max_Age"]).stdout,
            "history.max_age\n  age beyond which a server removes the oldest part of its journal; at least\n  `1s`\n  \
             Value:        duration\n  Default:      168h\n  Change needs: reload\n  \
             Manual:       docs/internals/journal.md#retention\n"
        );
        let ports = run(&["ports"]).stdout;
        assert!(ports.contains("ports.dns\n") && ports.contains("\n\nports.http\n"), "{ports}");
        assert!(!run(&["ui"]).stdout.contains("\nui_dir\n"));
        let refused = run(&["auto_config"]).stdout;
        assert!(refused.contains("doesn't start") && !refused.contains("restart"), "{refused}");
    }

    #[test]
    fn an_unknown_name_is_an_error() {
        for (names, part) in [
            (&["log_levle"][..], "did you mean log_level?"),
            (&["only_passing"], "did you mean dns_config.only_passing?"),
            (&["nonsense-of-all-kinds"], "'consul help settings' lists the settings"),
            (&["ports", "http"], "at most one name"),
        ] {
            let printed = run(names);
            assert_eq!((printed.status, printed.stdout.as_str()), (1, ""), "{names:?}");
            assert!(printed.stderr.contains(part), "{names:?}: {}", printed.stderr);
        }
    }
}
