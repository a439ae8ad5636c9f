//! The benchmarks and drills of `cargo xtask`, which starts this program. They need epoll or `/proc`, so only Linux has them.
#![allow(clippy::disallowed_types, reason = "the checked locks are a crate of the program")]
#![allow(
    clippy::print_stdout,
    clippy::print_stderr,
    reason = "a command-line program prints its progress and results"
)]

#[cfg(target_os = "linux")]
mod applications;
#[cfg(target_os = "linux")]
mod bench;
#[cfg(target_os = "linux")]
mod disasters;
#[cfg(target_os = "linux")]
mod issuer;
#[cfg(target_os = "linux")]
mod rolling;
#[cfg(target_os = "linux")]
mod soak;
#[cfg(target_os = "linux")]
mod takeover;
#[cfg(target_os = "linux")]
mod training;
#[cfg(target_os = "linux")]
mod unnoticed;
#[cfg(target_os = "linux")]
mod writer;

fn main() -> std::process::ExitCode {
    // The benchmarks start this program again for each process of their relay.
    #[cfg(target_os = "linux")]
    if std::env::args().nth(1).as_deref() == Some(bench::relay::COMMAND) {
        let words = Vec::from_iter(std::env::args().skip(2));
        let Err(error) = bench::relay::main(&Vec::from_iter(words.iter().map(String::as_str)))
        else {
            return std::process::ExitCode::SUCCESS;
        };
        eprintln!("relay: {error}");
        return std::process::ExitCode::FAILURE;
    }
    #[cfg(not(target_os = "linux"))]
    let drills = [];
    #[cfg(target_os = "linux")]
    let drills: [(_, xtask::Run); _] = [
        ("applications", applications::applications),
        ("bench", bench::bench),
        ("drill", disasters::drill),
        ("mixed-pool", takeover::pool::mixed_pool),
        ("rolling", rolling::rolling),
        ("soak", soak::soak),
        ("takeover", takeover::takeover),
        ("train", training::train),
        ("unnoticed", unnoticed::unnoticed),
    ];
    xtask::main(&drills)
}
