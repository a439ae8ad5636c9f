//! Judges what the users have seen of an event.

use std::fmt;
use std::time::Duration;

use super::users::Attempt;

/// What an event may cost the users. Each time is that of the longest interruption.
#[derive(Debug, Clone, Copy)]
pub(super) struct Limits {
    /// With zero, the primary must also stay the same process.
    pub(super) commits: Duration,
    /// The number of acknowledged commits that may be missing afterwards.
    pub(super) lost_commits: usize,
    pub(super) requests: Duration,
    /// For the name `primary.db.service.consul`.
    pub(super) lookups: Duration,
    /// With zero, the job must also stay the same process.
    pub(super) job: Duration,
}

/// The limits of an event that nobody may notice.
pub(super) const UNNOTICED: Limits = Limits {
    commits: Duration::ZERO,
    lost_commits: 0,
    requests: Duration::ZERO,
    lookups: Duration::ZERO,
    job: Duration::ZERO,
};

#[derive(Debug, Default)]
pub(super) struct Verdict {
    pub(super) figures: Vec<String>,
    /// Each way in which an invariant was broken.
    pub(super) faults: Vec<String>,
    /// Whether everything works again.
    pub(super) has_recovered: bool,
}

impl Verdict {
    /// Adds a fault unless a condition holds.
    pub(super) fn require(&mut self, holds: bool, fault: impl fmt::Display) {
        if !holds {
            self.faults.push(fault.to_string());
        }
    }

    /// Judges the requests of one user. An interruption lasts from a failed request until one has succeeded.
    pub(super) fn judge(&mut self, what: &str, attempts: &[Attempt], limit: Duration) {
        let mut longest = Duration::ZERO;
        let mut failing_since = None;
        for attempt in attempts {
            if attempt.result.is_err() {
                failing_since.get_or_insert(attempt.began);
            }
            if let Some(since) = failing_since {
                longest = longest.max(attempt.ended - since);
            }
            if attempt.result.is_ok() {
                failing_since = None;
            }
        }
        let errors = Vec::from_iter(attempts.iter().filter_map(|one| one.result.as_ref().err()));
        let Some(first) = errors.first() else {
            return self.figures.push(format!("{} {what}", attempts.len()));
        };
        let figure =
            format!("{} of {} {what} failed for {longest:.1?}", errors.len(), attempts.len());
        self.require(
            longest < limit,
            format_args!("{figure}, and the limit is {limit:?}: {first}"),
        );
        self.figures.push(figure);
    }
}

impl fmt::Display for Verdict {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.figures.join(", "))?;
        self.faults.iter().try_for_each(|fault| write!(f, "\n  FAILED {fault}"))
    }
}

#[cfg(test)]
mod tests {
    use std::time::Instant;

    use super::*;

    #[test]
    fn an_interruption_lasts_until_the_next_success() {
        // Each request takes a second, and `x` is one that fails.
        for (results, limit, is_right) in [
            ("....", 0, true),
            ("...x", 0, false),
            (".xx.", 3, false),
            (".xx.", 4, true),
            ("x.x.x.", 3, true),
            (".xxxx", 4, false),
        ] {
            let start = Instant::now();
            let attempts = (0..).zip(results.chars()).map(|(second, result)| Attempt {
                began: start + Duration::from_secs(second),
                ended: start + Duration::from_secs(second + 1),
                result: if result == 'x' { Err(String::new()) } else { Ok(String::new()) },
            });
            let mut verdict = Verdict::default();
            verdict.judge("requests", &Vec::from_iter(attempts), Duration::from_secs(limit));
            assert_eq!(verdict.faults.is_empty(), is_right, "{results} {limit}");
        }
    }
}
