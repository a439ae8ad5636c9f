//! The command `test` of the README. It needs only rustup and a C compiler.

use std::collections::BTreeSet;
use std::process::Command;

use anyhow::{Context as _, Result};

use crate::arguments::Arguments;
use crate::cargo::{self, cargo, has};
use crate::steps::Steps;

/// The variable that names the file in which `testkit::skip` lists the skipped tests.
const SKIPPED_TESTS: &str = "SKIPPED_TESTS";

/// The variable that makes `testkit::size` return the full size.
pub(crate) const FULL_TESTS: &str = "FULL_TESTS";

/// Runs all tests, and names those that lack a tool.
pub(crate) fn test(mut arguments: Arguments) -> Result<()> {
    let is_full = arguments.switch("--full");
    arguments.expect_no_operands()?;
    let skipped = tempfile::NamedTempFile::new().context("creating a temporary file")?;
    let run = |words: &[&str]| {
        let mut command = cargo(words);
        command.args(["--workspace", "--locked", "--no-fail-fast"]);
        if is_full {
            command.env(FULL_TESTS, "1");
        }
        cargo::run(never_write(&mut command).env(SKIPPED_TESTS, skipped.path()))
    };
    let mut steps = Steps::default();
    // nextest runs the test programs at the same time, but no example in documentation. The examples come first, since their
    // long output would push that of a failed test out of a shortened log.
    steps.run("examples in documentation", || run(&["test", "--doc", "--quiet"]));
    steps.run("tests", || {
        run(if has("nextest") { &["nextest", "run"] } else { &["test", "--all-targets"] })
    });
    let outcome = steps.finish();
    let listed = std::fs::read_to_string(skipped.path()).context("reading the skipped tests")?;
    println!("\n{}", skipped_summary(&listed));
    outcome
}

fn skipped_summary(listed: &str) -> String {
    let tests = BTreeSet::from_iter(listed.lines());
    if tests.is_empty() {
        return "No test was skipped.".to_owned();
    }
    let lines = String::from_iter(tests.iter().map(|test| format!("\n  {test}")));
    format!("These tests were skipped; CONTRIBUTING.md lists the tools that they need:{lines}")
}

/// Keeps insta and proptest from writing files beside the sources.
pub(crate) fn never_write(command: &mut Command) -> &mut Command {
    command.env("INSTA_UPDATE", "no").env("PROPTEST_DISABLE_FAILURE_PERSISTENCE", "true")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_skipped_test_is_named_once() {
        assert_eq!(skipped_summary(""), "No test was skipped.");
        let summary = skipped_summary("b: no dig\na: no jq\nb: no dig\n");
        assert!(summary.ends_with("need:\n  a: no jq\n  b: no dig"), "{summary}");
    }
}
