//! The sizes of tests that would be slow with their largest input.

/// Returns `full` in `cargo xtask test --full`, which a release runs, and `quick` otherwise.
///
/// The quick size must still reach everything that the test asserts.
pub fn size<T>(quick: T, full: T) -> T {
    if std::env::var_os("FULL_TESTS").is_some() { full } else { quick }
}
