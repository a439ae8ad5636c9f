//! Checks the form of commit subjects, and that the patches of `cargo xtask planted` apply.

use std::process::{Command, Stdio};

use super::{Finding, Tree};
use crate::cargo::root;

/// The commit after which the rule applies.
const FIRST: &str = "4e3f7cf238";

/// The longest subject that code hosts show in full.
const SUBJECT_LENGTH_MAX: usize = 72;

/// Checks the subjects of all commits since [`FIRST`]; in a shallow clone without it, only that of the last commit.
pub(super) fn check() -> Vec<Finding> {
    let range = format!("{FIRST}..HEAD");
    let log = git(&["log", "--no-merges", "--format=%h %s", &range]);
    let log = log.or_else(|| git(&["log", "--no-merges", "--format=%h %s", "-1"]));
    // An unpacked archive has no git history to check.
    log.unwrap_or_default().lines().filter_map(subject).collect()
}

fn subject(line: &str) -> Option<Finding> {
    let (commit, subject) = line.split_once(' ')?;
    let length = subject.chars().count();
    let is_unfinished = ["WIP", "fixup!", "squash!"].iter().any(|start| subject.starts_with(start));
    let what = if length > SUBJECT_LENGTH_MAX {
        format!("the subject has {length} characters; the limit is {SUBJECT_LENGTH_MAX}")
    } else if is_unfinished || subject.ends_with('.') {
        "the subject must be an imperative sentence without a full stop".to_owned()
    } else {
        return None;
    };
    Some(Finding::new(&format!("commit {commit}"), 0, what))
}

/// Checks that the patch of each deliberate bug applies.
pub(super) fn planted(tree: &Tree) -> Vec<Finding> {
    let patches =
        tree.ending_in(".patch").filter(|file| file.path.starts_with("tests/sim/planted/"));
    let stale = patches.filter(|file| {
        let mut command = Command::new("git");
        command.args(["apply", "--check", &file.path]).current_dir(root());
        command.stderr(Stdio::null()).status().is_ok_and(|status| !status.success())
    });
    stale.map(|file| Finding::new(&file.path, 0, "the patch doesn't apply to this tree")).collect()
}

fn git(words: &[&str]) -> Option<String> {
    let output = Command::new("git").args(words).current_dir(root()).output().ok()?;
    output.status.success().then(|| String::from_utf8_lossy(&output.stdout).into_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn subjects() {
        let long = format!("1a2b3c4 {}", "x".repeat(73));
        for (line, is_fine) in [
            ("1a2b3c4 Reject snapshots with trailing data", true),
            ("1a2b3c4 Reject snapshots with trailing data.", false),
            ("1a2b3c4 WIP", false),
            (long.as_str(), false),
            (&long[..long.len() - 1], true),
        ] {
            assert_eq!(subject(line).is_none(), is_fine, "{line}");
        }
    }
}
