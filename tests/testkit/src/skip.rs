//! Skips a test whose tool is missing, except in CI.

use std::fs::File;
use std::io::Write as _;

/// Reports that the calling test returns early, because this machine lacks a tool.
///
/// # Panics
/// With `CI=true`, where a skipped test would pass for one that ran.
#[track_caller]
#[allow(clippy::print_stdout, reason = "the output explains why a test was skipped")]
pub fn skip(reason: impl std::fmt::Display) {
    let is_ci = std::env::var_os("CI").is_some_and(|value| value == "true");
    assert!(!is_ci, "{reason}, and no test may be skipped with CI=true");
    println!("skipped: {reason}");
    // `cargo xtask test` prints this list, since the output of a test that passes is hidden.
    if let Some(list) = std::env::var_os("SKIPPED_TESTS") {
        let (thread, reason) = (std::thread::current(), reason.to_string().replace('\n', " "));
        let line = format!("{}: {reason}\n", thread.name().unwrap_or("a test"));
        let written = File::options()
            .append(true)
            .open(list)
            .and_then(|mut it| it.write_all(line.as_bytes()));
        written.expect("the list of skipped tests is writable");
    }
}
