//! Merges the versions of a source file into one, in which a variable selects the version at run time.
//!
//! One build then serves all planted bugs, where a build for each takes more than an hour. A function that a bug changes begins
//! with a branch that holds its changed body.
//!
//! Functions are found by the layout that rustfmt gives them, since a parser would be the largest dependency of this program.

use std::fmt::Write as _;
use std::ops::Range;

use anyhow::{Result, ensure};

/// The variable that names the active bug.
pub(super) const VARIABLE: &str = "PLANTED_BUG";

/// The content of a file with one bug.
#[derive(Debug)]
pub(super) struct Version {
    pub(super) bug: String,
    pub(super) text: String,
}

/// Returns `original` with a branch for each function that a version changes.
pub(super) fn merge(original: &str, versions: &[Version]) -> Result<String> {
    let original = Split::of(original);
    let mut branches = vec![String::new(); original.bodies.len()];
    for Version { bug, text } in versions {
        let changed = Split::of(text);
        ensure!(changed.between == original.between, "{bug} changes more than bodies of functions");
        for ((body, before), out) in changed.bodies.iter().zip(&original.bodies).zip(&mut branches)
        {
            if body != before {
                let is_named =
                    format!("::std::env::var_os({VARIABLE:?}).is_some_and(|it| it == {bug:?})");
                writeln!(
                    out,
                    "{{ use ::std::sync::LazyLock as Lazy; static ACTIVE: Lazy<bool> = Lazy::new(|| {is_named});\n\
                     #[allow(unreachable_code, reason = \"a body may be an endless loop\")]\n\
                     if *ACTIVE {{ return {{\n{body}}}; }} }}"
                )?;
            }
        }
    }
    let functions = original.between.iter().zip(branches).zip(&original.bodies);
    let mut merged: String =
        functions.map(|((head, branches), body)| format!("{head}{branches}{body}")).collect();
    merged.extend(original.between.last().copied());
    Ok(merged)
}

/// A file, cut at the bodies of its outermost functions.
struct Split<'a> {
    bodies: Vec<&'a str>,
    /// The text before each body, and that after the last.
    between: Vec<&'a str>,
}

impl<'a> Split<'a> {
    fn of(mut text: &'a str) -> Self {
        let mut split = Self { bodies: Vec::new(), between: Vec::new() };
        while let Some(body) = first_body(text) {
            split.between.push(&text[..body.start]);
            split.bodies.push(&text[body.clone()]);
            text = &text[body.end..];
        }
        split.between.push(text);
        split
    }
}

/// Returns the lines between the braces of the first function whose body has lines of its own.
fn first_body(text: &str) -> Option<Range<usize>> {
    let mut indentation = None;
    let mut offset = 0;
    for line in text.split_inclusive('\n') {
        offset += line.len();
        let code = line.trim();
        if indentation.is_none() && begins_function(code) {
            indentation = Some(&line[..line.len() - line.trim_start().len()]);
        }
        match (indentation, code.chars().last()) {
            (Some(indentation), Some('{')) => {
                let length = text[offset - 1..].find(&format!("\n{indentation}}}\n"))?;
                return Some(offset..offset + length);
            }
            (Some(_), Some(';' | '}')) => indentation = None,
            (Some(_) | None, _) => {}
        }
    }
    None
}

fn begins_function(code: &str) -> bool {
    let mut words = code.split(' ').skip_while(|word| word.starts_with("pub") || *word == "async");
    words.next() == Some("fn")
}

#[cfg(test)]
mod tests {
    use super::*;

    const FILE: &str = "\
const LIMIT: u8 = 1;

trait Shape {
    fn area(&self) -> u8;
}

impl Square {
    pub(crate) async fn side(
        &self,
    ) -> u8 {
        if self.is_empty {
            return 0;
        }
        2
    }
}

fn main() {
    run(3);
}
";

    fn version(bug: &str, from: &str, to: &str) -> Version {
        Version { bug: bug.to_owned(), text: FILE.replace(from, to) }
    }

    #[test]
    fn a_file_is_cut_at_the_bodies_of_its_functions() {
        let side = "        if self.is_empty {\n            return 0;\n        }\n        2\n";
        assert_eq!(Split::of(FILE).bodies, [side, "    run(3);\n"]);
        assert_eq!(merge(FILE, &[]).unwrap(), FILE);
    }

    #[test]
    fn each_changed_body_stands_before_the_original_one() {
        let versions = [version("a", "run(3)", "run(4)"), version("b", "run(3)", "run(5)")];
        let merged = merge(FILE, &versions).unwrap();
        let (before, main) = merged.split_once("fn main").unwrap();
        assert!(FILE.starts_with(before));
        let places =
            ["\"a\"", "run(4)", "\"b\"", "run(5)", "run(3)"].map(|it| main.find(it).unwrap());
        assert!(places.is_sorted(), "{main}");
    }

    #[test]
    fn a_change_outside_of_a_function_is_refused() {
        let error = merge(FILE, &[version("a", "u8 = 1", "u8 = 2")]).unwrap_err();
        assert_eq!(error.to_string(), "a changes more than bodies of functions");
    }
}
