//! Logs the requests that were denied, with their token and machine. Servers and agents both deny, so they share this.
//!
//! The lines of a minute are limited for each machine of a token, then for each token, and only last for all. So a noisy
//! token hides no other token, and a noisy machine no other user of the same token.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Weak};

use locks::Mutex;
use model::Uuid;
use tokio::task::JoinSet;
use tokio::time::{Duration, sleep};

/// The target of the lines. Its first part is the component that operators see in the log.
const TARGET: &str = "rpc::refusals";

/// The period of the limits.
const PERIOD: Duration = Duration::from_secs(60);

/// The most lines for a token at one machine.
const MACHINE_LINES_MAX: usize = 5;

/// The most lines for a token.
const TOKEN_LINES_MAX: usize = 25;

/// The number of lines after which each token gets only its first.
const LINES_MAX: usize = 200;

/// The most tokens that get a line.
const TOKENS_MAX: usize = 1000;

/// The most characters of a reason, which quotes a name of the request.
const REASON_MAX: usize = 400;

/// A denied request. It never has the token's secret.
#[derive(Debug, Clone, Copy)]
pub struct Refusal<'a> {
    /// The kind of the request.
    pub request: &'a str,
    /// The accessor of its token, if that is known.
    pub accessor: Option<Uuid>,
    /// Where it came from.
    pub machine: &'a str,
    /// The missing right.
    pub reason: &'a str,
}

/// The log of denied requests.
#[derive(Debug, Default)]
pub struct RefusalLog(Arc<Mutex<Option<Period>>>);

#[derive(Debug, Default)]
struct Period {
    tokens: BTreeMap<Option<Uuid>, TokenLines>,
    lines: usize,
    /// The denials of the tokens beyond [`TOKENS_MAX`].
    omitted: u64,
    /// The task that ends the period.
    end: JoinSet<()>,
}

#[derive(Debug, Default)]
struct TokenLines {
    /// The logged lines, each after its machine.
    logged: BTreeSet<(String, String)>,
    omitted: u64,
}

impl RefusalLog {
    /// Counts a denial, and logs it unless it repeats one or exceeds a limit. It needs a runtime.
    pub fn write(&self, refusal: Refusal<'_>) {
        metrics::counter!("consul.acl.denied").increment(1);
        let mut current = self.0.lock();
        let period = current.get_or_insert_with(|| {
            let mut period = Period::default();
            period.end.spawn(end_period(Arc::downgrade(&self.0)));
            period
        });
        let line = period.admit(refusal);
        drop(current);
        if let Some(line) = line {
            tracing::info!(target: TARGET, "{line}");
        }
    }
}

impl Period {
    /// Returns the line for a denial, or counts the denial as omitted.
    fn admit(&mut self, refusal: Refusal<'_>) -> Option<String> {
        let Refusal { request, accessor, machine, reason } = refusal;
        if self.tokens.len() >= TOKENS_MAX && !self.tokens.contains_key(&accessor) {
            self.omitted += 1;
            return None;
        }
        let token = self.tokens.entry(accessor).or_default();
        let lines_max = if self.lines < LINES_MAX { TOKEN_LINES_MAX } else { 1 };
        let of_machine = token.logged.iter().filter(|(other, _)| other == machine).count();
        if token.logged.len() < lines_max && of_machine < MACHINE_LINES_MAX {
            let line = format!(
                "{request} was refused to {} from {}: {reason:.REASON_MAX$}",
                describe(accessor),
                machine.escape_debug()
            );
            if token.logged.insert((machine.to_owned(), line.clone())) {
                self.lines += 1;
                return Some(line);
            }
        }
        token.omitted += 1;
        None
    }
}

fn describe(accessor: Option<Uuid>) -> String {
    match accessor {
        Some(accessor) => format!("accessor {accessor}"),
        None => "an unidentified token".to_owned(),
    }
}

/// Waits for the end of the period, and logs how many denials it has omitted.
async fn end_period(current: Weak<Mutex<Option<Period>>>) {
    sleep(PERIOD).await;
    let Some(period) = current.upgrade().and_then(|current| current.lock().take()) else { return };
    let tokens = period.tokens.iter().map(|(accessor, token)| (describe(*accessor), token.omitted));
    for (who, omitted) in tokens.chain([("other tokens".to_owned(), period.omitted)]) {
        if omitted > 0 {
            tracing::info!(
                target: TARGET,
                "{omitted} more requests were refused to {who} in the last minute"
            );
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn noise_is_counted_and_hides_no_other_token_or_machine() {
        let (captured, log) = (testkit::Log::begin(TARGET), RefusalLog::default());
        let deny = |token: usize, machine: usize, reason: &str| {
            let before = captured.lines().len();
            let accessor = Some(Uuid::from_u128(token as u128));
            log.write(Refusal {
                request: "KvGet",
                accessor,
                machine: &format!("m{machine}"),
                reason,
            });
            captured.lines().len() - before
        };
        assert_eq!([deny(1, 0, "a"), deny(1, 0, "a")], [1, 0]);
        let many_keys: usize = (0..100).map(|key| deny(1, 0, &format!("key {key}"))).sum();
        assert_eq!(many_keys, MACHINE_LINES_MAX - 1);
        let many_machines: usize = (1..=100).map(|machine| deny(1, machine, "a")).sum();
        assert_eq!(many_machines, TOKEN_LINES_MAX - MACHINE_LINES_MAX);
        let long = "k".repeat(5000);
        for token in 2..=TOKENS_MAX {
            assert_eq!(deny(token, 0, &long), 1);
        }
        assert_eq!([deny(2, 1, "b"), deny(TOKENS_MAX + 1, 0, "a")], [0, 0]);
        assert!(captured.lines().iter().all(|line| line.len() < 2 * REASON_MAX));

        sleep(PERIOD + Duration::from_secs(1)).await;
        let noisy = format!("177 more requests were refused to accessor {}", Uuid::from_u128(1));
        assert_eq!(captured.count(&noisy), 1);
        assert_eq!(captured.count("1 more requests were refused to other tokens"), 1);
        assert_eq!(captured.count("more requests"), 3);
        assert_eq!(deny(1, 0, "a"), 1);
    }
}
