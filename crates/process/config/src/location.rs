//! Finds the file and line of a configuration value, for error messages.
//!
//! Validation runs after all files are merged. A [`Problem`] identifies the invalid value, and its
//! position is looked up only then.

use std::fmt::Write as _;
use std::path::{Path, PathBuf};

use serde_json::Value;

use super::document::{Document, unwrapped};
use super::keys::KEYS;
use super::merge;
use super::syntax::Parsed;

/// One segment of a path into a JSON value.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Step {
    /// The member of an object with this name.
    Member(String),
    /// The element of a list at this index.
    Element(usize),
}

/// A configuration error and the value that caused it.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{why}")]
pub struct Problem {
    /// The error message.
    pub why: String,
    pub(super) key: Option<&'static str>,
    /// The invalid element, if the key holds a list.
    pub(super) element: Option<Value>,
    /// The path from the key or element to the invalid value.
    path: Vec<Step>,
    /// Whether the same value may be accepted later, when the host has its addresses, names and users.
    pub(super) is_transient: bool,
}

impl From<String> for Problem {
    fn from(why: String) -> Self {
        Self { why, key: None, element: None, path: Vec::new(), is_transient: false }
    }
}

impl Problem {
    /// Creates an error for the value of `key`.
    pub(super) fn of(key: &'static str, reason: impl Into<String>) -> Self {
        Self { key: Some(key), ..Self::from(reason.into()) }
    }

    /// Attributes the error to the present state of the host.
    pub(super) fn transient(self) -> Self {
        Self { is_transient: true, ..self }
    }

    /// Prepends `steps` to the path of the invalid value.
    pub(super) fn below(mut self, steps: impl IntoIterator<Item = Step>) -> Self {
        self.path.splice(0..0, steps);
        self
    }

    /// Attributes the error to an element of the list at `key`.
    pub(super) fn in_element(mut self, key: &'static str, element: &Value) -> Self {
        (self.key, self.element) = (Some(key), Some(element.clone()));
        self
    }
}

/// The parsed configuration files, in the order in which they were merged.
#[derive(Debug, Default)]
pub(super) struct Files(Vec<(PathBuf, Parsed)>);

impl Files {
    pub(super) fn add(&mut self, path: &Path, parsed: Parsed) {
        self.0.push((path.to_owned(), parsed));
    }

    /// Returns the files in the order in which they were added.
    pub(super) fn iter(&self) -> impl Iterator<Item = &Parsed> {
        self.0.iter().map(|(_, parsed)| parsed)
    }

    /// Formats an error. Adds key, file and line if the value came from a file and not from a flag.
    pub(super) fn explain(&self, problem: &Problem, flags: &Document) -> String {
        let Problem { why, key, element, .. } = problem;
        let is_from_flag = key.is_some_and(|key| match (flags.get(key), element) {
            (None, _) => false,
            (Some(Value::Array(list)), Some(element)) => list.contains(element),
            (Some(value), _) => !merge::is_silent(key, value),
        });
        match self.locate(problem).filter(|_| !is_from_flag) {
            Some((path, name, line)) => {
                format!("{why} ({name} in {}, line {line})", path.display())
            }
            None => why.clone(),
        }
    }

    /// Returns the file, key and line of an invalid value. The last file that gives a value wins.
    pub(super) fn locate(&self, problem: &Problem) -> Option<(&Path, String, usize)> {
        self.0.iter().rev().find_map(|(path, parsed)| {
            locate(parsed, problem).map(|(name, line)| (path.as_path(), name, line))
        })
    }
}

/// Returns the path of the invalid value in this file, and the line on which it begins.
pub(super) fn locate(parsed: &Parsed, problem: &Problem) -> Option<(String, usize)> {
    let key = problem.key?;
    let aliases = KEYS.iter().filter(|other| other.into == Some(key));
    let mut found = KEYS.find(key).into_iter().chain(aliases).filter_map(|key| {
        let names = key.path.split('.').map(|name| Step::Member(name.to_owned()));
        let mut steps: Vec<Step> = names.collect();
        let (_, value) = lookup(&parsed.root, &steps)?;
        match (&problem.element, value) {
            (None, value) if merge::is_silent(key.path, value) => return None,
            (None, _) => {}
            (Some(element), Value::Array(list)) => {
                let index = list.iter().position(|other| other == element)?;
                steps.push(Step::Element(index));
            }
            (Some(element), value) if value == element => {}
            (Some(_), _) => return None,
        }
        steps.extend(problem.path.iter().cloned());
        let (steps, _) = lookup(&parsed.root, &steps)?;
        Some((format_path(&steps), parsed.line(&steps)?))
    });
    found.next()
}

pub(super) fn format_path(steps: &[Step]) -> String {
    let mut path = String::new();
    for step in steps {
        let _ = match step {
            Step::Member(name) if path.is_empty() => write!(path, "{name}"),
            Step::Member(name) => write!(path, ".{name}"),
            Step::Element(index) => write!(path, "[{index}]"),
        };
    }
    path
}

/// Returns a value and its path, which also has the steps into lists around single blocks.
fn lookup<'a>(root: &'a Value, steps: &[Step]) -> Option<(Vec<Step>, &'a Value)> {
    let (mut path, mut value) = (Vec::new(), root);
    for step in steps {
        value = match step {
            Step::Member(name) => {
                if value.is_array() {
                    path.push(Step::Element(0));
                }
                let members = unwrapped(value).as_object()?;
                let other = || members.iter().find(|(written, _)| names_match(written, name));
                members.get(name).or_else(|| other().map(|(_, value)| value))?
            }
            Step::Element(index) => value.as_array()?.get(*index)?,
        };
        path.push(step.clone());
    }
    Some((path, value))
}

/// Whether two names differ in case and underscores only.
pub(super) fn names_match(one: &str, other: &str) -> bool {
    let letters = |name: &str| {
        let letters = name.bytes().filter(|byte| *byte != b'_');
        letters.map(|byte| byte.to_ascii_lowercase()).collect::<Vec<_>>()
    };
    letters(one) == letters(other)
}

/// The line, counted from 1, on which the value at the end of `steps` begins. The text must begin with a JSON value.
pub(super) fn line(text: &str, steps: &[Step]) -> Option<usize> {
    let text = text.as_bytes();
    let at = steps.iter().try_fold(skip_whitespace(text, 0), |at, step| match step {
        Step::Member(name) => member(text, at, name),
        Step::Element(index) => element(text, at, *index),
    })?;
    let before = text.get(..at)?;
    Some(1 + before.iter().filter(|byte| **byte == b'\n').count())
}

/// Returns the offset of the value of `name` in the object at `at`. The last duplicate wins, as in
/// decoding.
fn member(text: &[u8], at: usize, name: &str) -> Option<usize> {
    let (mut exact, mut similar) = (None, None);
    let mut at = skip_whitespace(text, at + 1);
    while text.get(at) == Some(&b'"') {
        let name_end = end_of_string(text, at);
        let written: String = serde_json::from_slice(text.get(at..name_end)?).ok()?;
        // Skip the colon.
        let value = skip_whitespace(text, skip_whitespace(text, name_end) + 1);
        if written == name {
            exact = Some(value);
        } else if names_match(&written, name) {
            similar = Some(value);
        }
        at = skip_value(text, value);
    }
    exact.or(similar)
}

/// Returns the offset of element `index` in the array at `at`.
fn element(text: &[u8], at: usize, index: usize) -> Option<usize> {
    let first = skip_whitespace(text, at + 1);
    let at = (0..index).fold(first, |at, _| skip_value(text, at));
    (at < text.len()).then_some(at)
}

/// Skips the value at `at`. Returns the offset of the next member, element or closing bracket.
fn skip_value(text: &[u8], at: usize) -> usize {
    let mut at = at;
    let mut depth = 0_usize;
    while let Some(byte) = text.get(at) {
        match byte {
            b'"' => {
                at = end_of_string(text, at);
                continue;
            }
            b'{' | b'[' => depth += 1,
            b'}' | b']' if depth == 0 => return at,
            b'}' | b']' => depth -= 1,
            b',' if depth == 0 => return skip_whitespace(text, at + 1),
            _ => {}
        }
        at += 1;
    }
    at
}

fn end_of_string(text: &[u8], at: usize) -> usize {
    let mut at = at + 1;
    while let Some(byte) = text.get(at) {
        match byte {
            b'"' => return at + 1,
            b'\\' => at += 2,
            _ => at += 1,
        }
    }
    text.len()
}

fn skip_whitespace(text: &[u8], at: usize) -> usize {
    let rest = text.get(at..).unwrap_or_default();
    at + rest.iter().take_while(|byte| byte.is_ascii_whitespace()).count()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn member(name: &str) -> Step {
        Step::Member(name.to_owned())
    }

    #[test]
    fn lines_of_values() {
        let text = "\n{\n \"a\": [1, \"]}\\\"\",\n  {\"b\": {}, \"c\":\n 5}],\n\"B_c\"\n:\n7, \"bc\": 8,\n\"\\u0064\": null\n} {\"e\": 1}";
        for (steps, expected) in [
            (vec![], Some(2)),
            (vec![member("a")], Some(3)),
            (vec![member("a"), Step::Element(1)], Some(3)),
            (vec![member("a"), Step::Element(2)], Some(4)),
            (vec![member("a"), Step::Element(2), member("b")], Some(4)),
            (vec![member("a"), Step::Element(2), member("c")], Some(5)),
            (vec![member("B_c")], Some(8)),
            (vec![member("bc")], Some(8)),
            (vec![member("d")], Some(9)),
            (vec![member("e")], None),
        ] {
            assert_eq!(line(text, &steps), expected, "{steps:?}");
        }
    }

    #[test]
    fn errors_name_the_file_that_takes_precedence() {
        let mut files = Files::default();
        let mut add = |path: &str, text: &str| {
            files.add(Path::new(path), Parsed::new(text.as_bytes(), crate::Format::Json).unwrap());
        };
        add("/a", "{\"log_level\": \"x\",\n\"recursors\": [\"y\"]}");
        add("/b", "{\n\n\"Log_Level\": \"x\",\n\"recursor\": \"z\", \"ports\": {\n\"http\": 1}}");
        add("/c", r#"{"log_level": ""}"#);
        let explain = |problem: Problem| files.explain(&problem, &Document::new());
        assert_eq!(explain(Problem::of("log_level", "bad")), "bad (log_level in /b, line 3)");
        assert_eq!(explain(Problem::of("ports.http", "bad")), "bad (ports.http in /b, line 5)");
        let element = |text: &str| {
            let problem = Problem::from("bad".to_owned());
            explain(problem.in_element("recursors", &Value::from(text)))
        };
        assert_eq!(element("y"), "bad (recursors[0] in /a, line 2)");
        assert_eq!(element("z"), "bad (recursor in /b, line 4)");
        assert_eq!(element("w"), "bad");
        assert_eq!(explain(Problem::of("domain", "bad")), "bad");
        // A flag wins over all files.
        let mut flags = Document::new();
        flags.set_text("log_level", "x").unwrap();
        let problem = Problem::of("log_level", "bad");
        assert_eq!(files.explain(&problem, &flags), "bad");
    }
}
