//! The lines of `consul history list -diff` and `consul kv sync -dry-run`: what differs between two versions.

use std::time::{Duration, Instant};

use client::history::Change;
use serde_json::Value;
use similar::{Algorithm, ChangeTag};
use telemetry::escape;

/// The number of unchanged lines around a change.
const CONTEXT: usize = 2;

/// The time after which a correct difference is taken in place of the shortest.
const SEARCH_MAX: Duration = Duration::from_millis(200);

/// The number of bytes of a binary value that are shown.
const BINARY_MAX: usize = 32;

/// The fields that differ in each version, or repeat the object's name.
const BOOKKEEPING: [&str; 5] = ["CreateIndex", "ModifyIndex", "LockIndex", "Hash", "Key"];

/// Returns the lines to print for a change. They have no control characters but tabs.
pub(crate) fn lines(change: &Change) -> Vec<String> {
    let [before, after] = [&change.before, &change.after].map(|it| it.as_ref().map(image_lines));
    let note = match change.withheld.as_str() {
        "" => return difference(&before.unwrap_or_default(), &after.unwrap_or_default()),
        "purged" => "(a purge has removed a version)",
        _ => "(earlier versions need write access)",
    };
    // Against a missing version, every line would look added.
    let known = after.or(before).unwrap_or_default();
    [note.to_owned()].into_iter().chain(known.iter().map(|line| format!("  {line}"))).collect()
}

/// Like [`lines`], for two values of a key, one of which may be missing.
pub(crate) fn of_values(before: Option<&[u8]>, after: Option<&[u8]>) -> Vec<String> {
    let [before, after] = [before, after].map(|value| text_lines(value.unwrap_or_default()));
    if before.is_empty() && after.is_empty() { Vec::new() } else { difference(&before, &after) }
}

fn difference(before: &[String], after: &[String]) -> Vec<String> {
    let deadline = Some(Instant::now() + SEARCH_MAX);
    let operations =
        similar::capture_diff_slices_deadline(Algorithm::Myers, before, after, deadline);
    let mut lines = Vec::new();
    for group in similar::group_diff_ops(operations, CONTEXT) {
        if !lines.is_empty() {
            lines.push("  ...".to_owned());
        }
        for line in group.iter().flat_map(|operation| operation.iter_changes(before, after)) {
            let sign = match line.tag() {
                ChangeTag::Delete => '-',
                ChangeTag::Insert => '+',
                ChangeTag::Equal => ' ',
            };
            let text = if sign == ' ' { line.value() } else { revealed(&line.value()) };
            lines.push(format!("{sign} {text}"));
        }
    }
    if lines.is_empty() {
        lines.push("(no difference in content)".to_owned());
    }
    lines
}

/// Shows what a terminal doesn't: a byte-order mark, unusual blanks, and any blank at the end of the line.
fn revealed(line: &str) -> String {
    let end = line.trim_end().len();
    let shown = |(at, c): (usize, char)| match c {
        ' ' if at >= end => r"\x20".to_owned(),
        '\t' if at >= end => r"\t".to_owned(),
        '\u{feff}' | '\u{a0}' | '\u{2000}'..='\u{200f}' | '\u{202f}' | '\u{2060}' | '\u{3000}' => {
            format!(r"\u{:04x}", u32::from(c))
        }
        c => c.into(),
    };
    line.char_indices().map(shown).collect()
}

/// Returns a line for each field that is set, and then the lines of a key's value or a policy's rules.
fn image_lines(image: &Value) -> Vec<String> {
    let (mut lines, mut text) = (Vec::new(), Vec::new());
    for (name, value) in image.as_object().into_iter().flatten() {
        match (name.as_str(), value) {
            ("Value", Value::String(encoded)) => {
                text = base64_simd::STANDARD.decode_to_vec(encoded).unwrap_or_default();
            }
            ("Rules", Value::String(rules)) => text = rules.clone().into_bytes(),
            (name, _) if BOOKKEEPING.contains(&name) => {}
            (name, value) => push_field(name, value, &mut lines),
        }
    }
    lines.extend(text_lines(&text));
    lines
}

fn push_field(path: &str, value: &Value, lines: &mut Vec<String>) {
    match value {
        Value::Object(fields) => {
            for (name, value) in fields {
                push_field(&format!("{path}.{name}"), value, lines);
            }
        }
        Value::Array(items) => items.iter().for_each(|item| push_field(path, item, lines)),
        Value::Null => {}
        _ if *value == "" || (path == "Flags" && *value == 0) => {}
        _ => lines.push(escape::field(&format!("{path}: {value}")).into_owned()),
    }
}

fn text_lines(bytes: &[u8]) -> Vec<String> {
    match str::from_utf8(bytes) {
        Ok("") => Vec::new(),
        Ok(text) if !text.contains('\0') => {
            // The line after a final line break is empty, so that its removal is a difference.
            text.split('\n').map(|line| escape::line(line).into_owned()).collect()
        }
        _ => {
            let start = bytes[..bytes.len().min(BINARY_MAX)].escape_ascii();
            let mut sum = flate2::Crc::new();
            sum.update(bytes);
            vec![format!("binary, {} bytes, CRC-32 {:08x}: {start}", bytes.len(), sum.sum())]
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn key(value: &[u8]) -> Option<Value> {
        let value = base64_simd::STANDARD.encode_to_string(value);
        Some(json!({"Key": "k", "Flags": 0, "ModifyIndex": value.len(), "Value": value}))
    }

    #[test]
    fn shows_the_lines_that_differ_and_no_control_character() {
        let policy = |name, rules| Some(json!({"Name": name, "Hash": rules, "Rules": rules}));
        let service =
            |tags: &[&str]| Some(json!({"Tags": tags, "Meta": {"a": "b"}, "Address": ""}));
        for (before, after, withheld, expected) in [
            (None, key(b"red"), "", "+ red"),
            (key(b"red"), key(b"blue"), "", "- red|+ blue"),
            (key(b"red"), key(b"red"), "", "(no difference in content)"),
            (key(b"a b"), key(b"\xef\xbb\xbfa\xc2\xa0b \t"), "", r"- a b|+ \ufeffa\u00a0b\x20\t"),
            (key(b"red\n"), key(b"red"), "", "  red|- "),
            (
                key(b"a\n1\n2\n3\n4\n5\nz"),
                key(b"A\n1\n2\n3\n4\n5"),
                "",
                "- a|+ A|  1|  2|  ...|  4|  5|- z",
            ),
            (key(b"\x1b[2J\r"), None, "", r"- \x1b[2J\r"),
            (None, key(b"\xff"), "", r"+ binary, 1 bytes, CRC-32 ff000000: \xff"),
            (policy("p", "a\nb"), policy("p", "a\nc"), "", r#"  Name: "p"|  a|- b|+ c"#),
            (service(&["x"]), service(&["x", "y"]), "", r#"  Meta.a: "b"|  Tags: "x"|+ Tags: "y""#),
            (None, key(b"new"), "acl", "(earlier versions need write access)|  new"),
            (None, None, "purged", "(a purge has removed a version)"),
        ] {
            let mut change = Change::default();
            (change.before, change.after, change.withheld) = (before, after, withheld.to_owned());
            assert_eq!(lines(&change).join("|"), expected);
        }
    }
}
