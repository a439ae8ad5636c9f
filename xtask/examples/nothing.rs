//! Does nothing. `cargo xtask run` builds it, to get the features of the tests for all dependencies.

fn main() {}
