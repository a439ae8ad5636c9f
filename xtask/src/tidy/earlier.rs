//! Keeps the numbers of our releases before 0.6.0 out of the program's source.
//!
//! No agent of those releases takes part in a cluster, so only the readers of their data have a reason to name one. Those are in a
//! module `earlier` of their crate.

use super::{Finding, Tree};

pub(super) fn check(tree: &Tree) -> Vec<Finding> {
    let mut findings = Vec::new();
    for file in tree.ending_in(".rs").filter(|file| applies_to(&file.path)) {
        for (at, line) in file.text.lines().enumerate() {
            if let Some(release) = earlier_release(line) {
                let what = format!(
                    "release {release} may be named only in a module `earlier`, which reads its data"
                );
                findings.push(Finding::new(&file.path, at + 1, what));
            }
        }
    }
    findings
}

fn applies_to(path: &str) -> bool {
    let is_test = path.contains("/tests/") || path.ends_with("tests.rs");
    let is_reader = path.contains("/earlier/") || path.ends_with("/earlier.rs");
    path.starts_with("crates/") && !is_test && !is_reader
}

/// Returns the first number from 0.1.0 to 0.5.9 that is no part of a longer one, such as an address.
fn earlier_release(line: &str) -> Option<&str> {
    let is_numeric = |it: char| it.is_ascii_digit() || it == '.';
    line.match_indices("0.").find_map(|(start, _)| {
        let (number, rest) = line[start..].split_at_checked("0.1.0".len())?;
        let is_earlier = matches!(number.as_bytes(), [_, _, b'1'..=b'5', b'.', b'0'..=b'9']);
        let ends = !rest.starts_with(is_numeric) || rest == "." || rest.starts_with(". ");
        (is_earlier && ends && !line[..start].ends_with(is_numeric)).then_some(number)
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_whole_numbers_of_earlier_releases_are_found() {
        for (line, expected) in [
            ("0.1.0", Some("0.1.0")),
            ("// Servers before 0.5.0 refuse it.", Some("0.5.0")),
            ("/// It is absent from 0.3.2.", Some("0.3.2")),
            ("As in 0.4.0. The rest is new.", Some("0.4.0")),
            (r#"agent("0.6.0", "v0.2.0")"#, Some("0.2.0")),
            ("0.6.0, 0.7.1 and 0.0.4", None),
            ("10.1.0.1, 10.0.1.1, 0.1.2.3 and 0.5.10", None),
            ("0.5 s, 0.…", None),
        ] {
            assert_eq!(earlier_release(line), expected, "{line}");
        }
    }

    #[test]
    fn readers_and_tests_may_name_them() {
        for (path, lines) in [
            ("crates/ops/backup/src/note.rs", &[2][..]),
            ("crates/ops/backup/src/earlier_notes.rs", &[2]),
            ("crates/ops/backup/src/earlier.rs", &[]),
            ("crates/ops/backup/src/earlier/notes.rs", &[]),
            ("crates/ops/backup/src/ownership/tests.rs", &[]),
            ("crates/ops/backup/tests/it/buckets.rs", &[]),
            ("tests/drills/src/rolling.rs", &[]),
        ] {
            let found = check(&Tree::of(&[(path, "\n// As 0.5.0 does.")]));
            assert_eq!(Vec::from_iter(found.iter().map(|it| it.line)), lines, "{path}");
        }
    }
}
