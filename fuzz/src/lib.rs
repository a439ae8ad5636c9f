//! Large inputs and limits on time and memory, for the targets that look for costly inputs.

use std::time::{Duration, Instant};

/// The time limit of a step in the program, without instrumentation.
const TIME_MAX: Duration = Duration::from_millis(200);

/// The most that one step may raise the peak of resident memory, in KiB.
const GROWTH_KIB_MAX: u64 = 384 << 10;

/// Expands a short input to at most `size_max` bytes: in parts that tabs separate, a leading digit N repeats the rest 4^N times.
pub fn amplify(bytes: &[u8], size_max: usize) -> Vec<u8> {
    let parts = bytes.split(|byte| *byte == b'\t').flat_map(|part| {
        let (count, text) = match part {
            [digit @ b'0'..=b'9', text @ ..] if !text.is_empty() => {
                (1 << (2 * (digit - b'0')), text)
            }
            _ => (1, part),
        };
        std::iter::repeat_n(text, count).flatten().copied()
    });
    parts.take(size_max).collect()
}

/// Runs one step.
///
/// # Panics
/// If it takes too much time or, on Linux, memory.
pub fn bounded<T>(what: &str, step: impl FnOnce() -> T) -> T {
    let (peak, started) = (peak_kib(), Instant::now());
    let result = step();
    let (took, growth) = (started.elapsed(), peak_kib().saturating_sub(peak));
    assert!(took <= TIME_MAX * slowdown(), "{what} took {took:?}");
    assert!(growth <= GROWTH_KIB_MAX, "{what} took {growth} KiB");
    result
}

/// Returns about how many times slower this build is than the program.
///
/// Compiling an expression of 64 KiB takes 0.1 s in the program, and over 2 s with the sanitizer.
fn slowdown() -> u32 {
    // cargo-fuzz passes the sanitizer in this variable (its `src/project.rs`), and `cfg(sanitize)` is unstable.
    let flags = option_env!("RUSTFLAGS").unwrap_or_default();
    if flags.contains("-Zsanitizer=address") { 20 } else { 10 }
}

fn peak_kib() -> u64 {
    let status = std::fs::read_to_string("/proc/self/status").unwrap_or_default();
    let value = status.lines().find_map(|line| line.strip_prefix("VmHWM:")?.strip_suffix("kB"));
    value.and_then(|value| value.trim().parse().ok()).unwrap_or(0)
}
