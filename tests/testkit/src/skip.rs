//! Skips a test whose tool is missing, except in CI.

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
}
