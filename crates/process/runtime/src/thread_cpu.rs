//! CPU time by thread name, from Linux's `/proc`. Other systems record nothing.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};

/// The unit of times in `/proc`, where `USER_HZ` is 100.
const TICK_MS: u64 = 10;

/// The CPU time that has been recorded so far.
#[derive(Debug, Default)]
pub struct ThreadCpu {
    threads_ms: BTreeMap<PathBuf, u64>,
    total_ms: u64,
}

impl ThreadCpu {
    /// Records the time since the last call. Each step of the event loop reads one thread.
    pub async fn sample(&mut self) {
        let Some((_, process_ms)) = read_stat(Path::new("/proc/self")) else { return };
        let Ok(threads) = fs::read_dir("/proc/self/task") else { return };
        let previous = std::mem::take(&mut self.threads_ms);
        for entry in threads.flatten() {
            let dir = entry.path();
            if let Some((name, ms)) = read_stat(&dir) {
                self.record(name, ms.saturating_sub(previous.get(&dir).copied().unwrap_or(0)));
                self.threads_ms.insert(dir, ms);
            }
            tokio::task::yield_now().await;
        }
        self.record("other".to_owned(), process_ms.saturating_sub(self.total_ms));
    }

    fn record(&mut self, name: String, ms: u64) {
        self.total_ms += ms;
        metrics::counter!("runtime.cpu_ms", "thread" => name).increment(ms);
    }
}

fn read_stat(dir: &Path) -> Option<(String, u64)> {
    parse_stat(&fs::read_to_string(dir.join("stat")).ok()?)
}

/// Returns the name, and user plus system time in milliseconds: fields 2, 14 and 15 of proc_pid_stat(5).
fn parse_stat(text: &str) -> Option<(String, u64)> {
    let (name, rest) = text.split_once('(')?.1.rsplit_once(')')?;
    let mut ticks = rest.split_whitespace().skip(11).map(|field| field.parse::<u64>().ok());
    Some((name.to_owned(), (ticks.next()?? + ticks.next()??) * TICK_MS))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn adds_user_and_system_time() {
        let text = "7 (a) b) S 1 7 7 0 -1 4194304 90 0 0 0 12 3 500 600 20";
        assert_eq!(parse_stat(text), Some(("a) b".to_owned(), 150)));
        assert_eq!(parse_stat("7 (a) S 1"), None);
    }
}
