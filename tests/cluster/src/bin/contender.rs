//! Contends for a lock and reports when it holds it, so that a test can detect two holders at once.
//!
//! The line `held <fence> <nanoseconds>` claims that the lock was held at that time. The clock is
//! read before the lock is checked, so a pause in between cannot falsify the claim. The line `lost`
//! reports the loss of the lock.

use std::io::Write as _;
use std::time::Duration;

use client::{Client, Config, Lock, LockOptions};
use rustix::time::{ClockId, clock_gettime};

/// The interval between two `held` lines.
const REPORT_INTERVAL: Duration = Duration::from_millis(5);

type BoxError = Box<dyn std::error::Error>;

fn main() -> Result<(), BoxError> {
    let args: Vec<String> = std::env::args().skip(1).collect();
    let [address, key, ttl, lock_delay] = args.as_slice() else {
        return Err("usage: contender ADDRESS KEY TTL_MS LOCK_DELAY_MS".into());
    };
    let client = Client::new(Config { address: address.parse()?, ..Config::default() })?;
    let mut options = LockOptions::new(key);
    options.new_session.ttl = Some(Duration::from_millis(ttl.parse()?));
    options.new_session.lock_delay = Some(Duration::from_millis(lock_delay.parse()?));
    options.retry_time = Duration::from_millis(200);
    let lock = Lock::new(&client, options);
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    runtime.block_on(contend(&lock))
}

async fn contend(lock: &Lock) -> Result<(), BoxError> {
    let mut out = std::io::stdout();
    loop {
        let held = lock.acquire().await?;
        loop {
            let now = now();
            if !held.is_held() {
                break;
            }
            writeln!(out, "held {} {now}", held.fence())?;
            tokio::time::sleep(REPORT_INTERVAL).await;
        }
        writeln!(out, "lost")?;
        // The release fails if the servers are unreachable.
        drop(held.release().await);
    }
}

fn now() -> i128 {
    let time = clock_gettime(ClockId::Boottime);
    i128::from(time.tv_sec) * 1_000_000_000 + i128::from(time.tv_nsec)
}
