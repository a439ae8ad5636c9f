//! Generates the tables of keys for the manual's site.

use crate::key::{Effect, Key, Shape, Table};
use crate::reload::Reload;
use crate::{keys, snapshot_agent};

/// Makes a table with these columns for each section of `table`.
fn check(page: &str, columns: &[&str], table: &Table, cells: fn(&Key) -> Vec<String>) {
    let row = |cells: String| format!("| {cells} |\n");
    let head = row(columns.join(" | ")) + &row(vec!["---"; columns.len()].join(" | "));
    for section in table.chunk_by(|one, other| one.section == other.section) {
        let rows: String = section.iter().map(|key| row(cells(key).join(" | "))).collect();
        manual::include(page, section[0].section, &(head.clone() + &rows));
    }
}

fn code(text: &str) -> String {
    if text.is_empty() { String::new() } else { format!("`{text}`") }
}

fn effect_word(effect: Effect) -> &'static str {
    match effect {
        Effect::Supported => "acts",
        Effect::Unimplemented => "later",
        Effect::Ignored => "ignored",
        Effect::Refused => "refused",
        Effect::NoOp => "nothing to do",
    }
}

fn shape_word(shape: Shape) -> &'static str {
    match shape {
        Shape::Text => "text",
        Shape::Int | Shape::Uint => "number",
        Shape::Float => "fraction",
        Shape::Bool => "switch",
        Shape::Duration => "duration",
        Shape::List => "list of texts",
        Shape::Map => "object of texts",
        Shape::DurationMap => "object of durations",
        Shape::Definitions => "list of objects",
        Shape::Definition => "object",
        Shape::Any => "anything",
    }
}

fn meaning(key: &Key) -> String {
    let target = key.into.map_or(key, |path| keys::KEYS.find(path).unwrap());
    let text = match key.into {
        Some(path) if key.shape == target.shape => format!("alias of `{path}`"),
        Some(path) => format!("one element of `{path}`"),
        None => key.text.to_owned(),
    };
    let is_live = matches!(target.reload, Some(Reload::Live(_)));
    let is_secret = target.is_secret && target.effect == Effect::Supported;
    text + if is_live { "; **live**" } else { "" } + if is_secret { "; **secret**" } else { "" }
}

#[test]
fn the_page_of_the_agent_includes_all_keys() {
    let columns = ["key", "value", "default", "effect", "meaning"];
    check("configuration", &columns, &keys::KEYS, |key| {
        let (shape, effect) =
            (shape_word(key.shape).to_owned(), effect_word(key.effect).to_owned());
        vec![code(key.path), shape, code(key.default), effect, meaning(key)]
    });
}

#[test]
fn the_page_of_the_snapshot_agent_includes_all_keys() {
    let columns = ["key", "flag", "environment", "default", "meaning"];
    check("snapshot-agent", &columns, &snapshot_agent::KEYS, |key| {
        let variables = Vec::from_iter(key.env_vars.iter().map(|name| code(name))).join(" ");
        // The variables have their own column.
        let text = match key.text.split_once(" [env: ") {
            Some((before, after)) if !key.env_vars.is_empty() => {
                format!("{before}{}", after.split_once(']').unwrap().1)
            }
            _ => key.text.to_owned(),
        };
        let meaning = format!("{text} {}", key.note).trim_end().to_owned();
        let flag = format!("`-{}`", key.flag.unwrap().0);
        vec![code(key.path), flag, variables, code(key.default), meaning]
    });
}
