//! The `consul` binary; see the library of this crate.

use std::process::ExitCode;

fn main() -> ExitCode {
    consul::command::main()
}
