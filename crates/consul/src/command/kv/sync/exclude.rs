//! The patterns of `kv sync -exclude`.
//!
//! A pattern that stops matching uploads a secret, or lets `-prune` delete keys. With the crate `globset` (0.4.22) some would:
//! its `?` stands for one byte, and so not for `é`; its `**` crosses folders only as a whole part of a path; and brackets and
//! braces are syntax there, although names such as `[id].json` have them.

use std::cell::Cell;

use anyhow::{Context as _, Result};
use regex::RegexSet;

/// The keys that `-exclude` leaves alone.
#[derive(Debug, Default)]
pub(super) struct Excluded {
    patterns: RegexSet,
    /// Whether each has matched so far.
    used: Vec<Cell<bool>>,
}

impl Excluded {
    pub(super) fn new(prefix: &str, patterns: &[String]) -> Result<Self> {
        let used = vec![Cell::new(false); patterns.len()];
        let expressions = patterns.iter().map(|pattern| expression(prefix, pattern));
        let patterns = RegexSet::new(expressions).context("Error! Invalid -exclude")?;
        Ok(Self { patterns, used })
    }

    /// Returns whether a pattern matches the key, or a folder above it.
    pub(super) fn has(&self, key: &str) -> bool {
        if self.patterns.is_empty() {
            return false;
        }
        let matches = self.patterns.matches(key);
        for position in &matches {
            self.used[position].set(true);
        }
        matches.matched_any()
    }

    /// Returns whether the pattern at this position has matched a file or a key.
    pub(super) fn is_used(&self, position: usize) -> bool {
        self.used[position].get()
    }
}

/// Returns the regular expression for the keys that a pattern excludes.
///
/// As in `.gitignore`, a pattern with a slash before its end is a path from the top.
fn expression(prefix: &str, pattern: &str) -> String {
    const ANY_FOLDERS: &str = "(?:.*/)?";
    let pattern = pattern.trim_end_matches('/');
    let above = if pattern.contains('/') { "" } else { ANY_FOLDERS };
    let path = regex::escape(pattern.trim_start_matches("./").trim_start_matches('/'))
        .replace(r"\*\*/", ANY_FOLDERS)
        .replace(r"\*\*", ".*")
        .replace(r"\*", "[^/]*")
        .replace(r"\?", "[^/]");
    format!("(?s)^{}{above}{path}(?:/|$)", regex::escape(prefix))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn patterns_mean_what_the_help_says() {
        for (pattern, path, is_excluded) in [
            ("*.key", "a/b.key", true),
            ("a/*.key", "a/b/c.key", false),
            ("a/**/c.key", "a/c.key", true),
            ("a/**.key", "a/b/c.key", true),
            ("cl?.pem", "clé.pem", true),
            ("a?b", "a/b", false),
            ("[id].json", "[id].json", true),
            ("[id].json", "i.json", false),
            ("{{name}}", "{{name}}/a", true),
            ("tmp/", "a/tmp/b", true),
            ("/tmp", "a/tmp/b", false),
        ] {
            let excluded = Excluded::new("app/", &[pattern.to_owned()]).unwrap();
            assert_eq!(excluded.has(&format!("app/{path}")), is_excluded, "{pattern}: {path}");
            assert_eq!(excluded.is_used(0), is_excluded, "{pattern}: {path}");
        }
    }
}
