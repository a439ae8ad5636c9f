//! Keeps the first parts of the manual about the one set-up that they recommend, and the code's own words away from users.

use super::documents::documents;
use super::{File, Finding, Tree};

/// The parts that a new reader gets through in one evening.
const FIRST_PARTS: [&str; 3] = ["docs/start/", "docs/concepts/", "docs/guides/"];

/// Words that belong into "Coming from Consul", in lower case.
const OLD_TERMS: [&str; 5] =
    ["0.7.1", "the original", "a current consul", "behavior_version", "behavior-version"];

/// The pages for users beside the first parts. The generated ones have the help of each command and setting.
const LATER_PARTS: [&str; 3] = ["docs/reference/", "docs/coming-from-consul/", "docs/generated/"];

/// Words of the code that no user needs, in lower case, each with what a user reads instead.
const INTERNAL_TERMS: [(&str, &str); 3] =
    [("verdict", "status"), ("survivor", "remaining server"), ("founding", "creating")];

pub(super) fn check(tree: &Tree) -> Vec<Finding> {
    let mut findings = Vec::new();
    for file in documents(tree) {
        let is_in = |parts: &[&str]| parts.iter().any(|part| file.path.starts_with(part));
        if is_in(&FIRST_PARTS) {
            findings.extend(old_terms(file));
        }
        if is_in(&FIRST_PARTS) || is_in(&LATER_PARTS) {
            findings.extend(internal_terms(file));
        }
    }
    findings
}

fn internal_terms(file: &File) -> impl Iterator<Item = Finding> {
    file.text.lines().zip(1..).filter_map(|(line, at)| {
        let line = line.to_lowercase();
        let (term, plain) = INTERNAL_TERMS.iter().find(|(term, _)| line.contains(*term))?;
        Some(Finding::new(&file.path, at, format!("{term:?} is a word of the code; say {plain:?}")))
    })
}

fn old_terms(file: &File) -> impl Iterator<Item = Finding> {
    file.text.lines().zip(1..).filter_map(|(line, at)| {
        let line = line.to_lowercase();
        let term = OLD_TERMS.iter().find(|term| line.contains(**term))?;
        Some(Finding::new(&file.path, at, format!("{term:?} belongs into docs/coming-from-consul")))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_part_has_its_rules() {
        for (path, text, lines) in [
            ("docs/reference/a.md", "Unlike 0.7.1", &[][..]),
            ("docs/coming-from-consul/a.md", "`consul agent -dev` is like the original", &[]),
            ("docs/start/a.md", "`consul agent -dev -behavior-version=1.22`", &[1]),
            ("docs/guides/a.md", "0.7.1\nThe original\nnew\n`behavior_version`", &[1, 2, 4]),
            ("docs/generated/commands.md", "Show the status\nShow the verdict", &[2]),
            ("docs/internals/a.md", "The verdict", &[]),
        ] {
            let found = check(&Tree::of(&[(path, text)]));
            assert_eq!(Vec::from_iter(found.iter().map(|it| it.line)), lines, "{path}: {text}");
        }
    }
}
