//! Keeps the first parts of the manual about the one set-up that they recommend.

use super::documents::documents;
use super::{File, Finding, Tree};

/// The parts that a new reader gets through in one evening.
const FIRST_PARTS: [&str; 3] = ["docs/start/", "docs/concepts/", "docs/guides/"];

/// Words that belong into "Coming from Consul", in lower case.
const OLD_TERMS: [&str; 5] =
    ["0.7.1", "the original", "a current consul", "behavior_version", "behavior-version"];

pub(super) fn check(tree: &Tree) -> Vec<Finding> {
    let is_first = |file: &&File| FIRST_PARTS.iter().any(|part| file.path.starts_with(part));
    documents(tree).filter(is_first).flat_map(old_terms).collect()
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
        ] {
            let found = check(&Tree::of(&[(path, text)]));
            assert_eq!(Vec::from_iter(found.iter().map(|it| it.line)), lines, "{path}: {text}");
        }
    }
}
