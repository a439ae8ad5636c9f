//! The `consul` binary; see the library of this crate.

use std::process::ExitCode;

use runtime::allocator::Allocator;

#[global_allocator]
static ALLOCATOR: Allocator = Allocator;

fn main() -> ExitCode {
    if std::env::args_os().nth(1).is_some_and(|command| command == "agent")
        && let Err(error) = runtime::allocator::restart_within_mapping_limits()
    {
        telemetry::logging::print_notice(&format!("==> Error starting agent: {error}"));
        return ExitCode::FAILURE;
    }
    runtime::allocator::lift_ban_on_huge_pages();
    consul::dispatch::main()
}
