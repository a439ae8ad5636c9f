//! Checks that a blocking query returns soon after its server has applied a change to the key.

use super::{Restored, Violation};
use crate::history::{History, Moment, StateSample, Waiting, seconds};

const PROPERTY: &str = "waiters are woken";

/// How long a query may stay blocked after the change, not counting pauses. Only task scheduling
/// delays it.
const DELAY_MAX: Moment = 6_000_000_000;

pub(super) fn waiters_are_woken(history: &History, _: Restored) -> Result<(), Violation> {
    for wait in &history.waits {
        let seen = history.samples.iter().find(|sample| {
            (sample.server, sample.incarnation) == (wait.server, wait.incarnation)
                && (wait.called..wait.returned).contains(&sample.at)
                && unpaused_time(history, wait.server, sample.at, wait.returned) > DELAY_MAX
                && shows_change(sample, wait)
        });
        if let Some(sample) = seen {
            return Err(Violation::new(
                PROPERTY,
                format!(
                    "at server {} a query blocked until {:.6} s for key {} after {}, but the server had the change at {:.6} s",
                    wait.server,
                    seconds(wait.returned),
                    wait.key,
                    wait.index,
                    seconds(sample.at)
                ),
            ));
        }
    }
    Ok(())
}

/// Returns how long a server was not paused in this period. Its pauses never overlap.
fn unpaused_time(history: &History, server: usize, from: Moment, to: Moment) -> Moment {
    let pauses = history.pauses.iter().filter(|pause| pause.server == server);
    let paused: Moment =
        pauses.map(|pause| pause.to.min(to).saturating_sub(pause.from.max(from))).sum();
    (to - from).saturating_sub(paused)
}

fn shows_change(sample: &StateSample, wait: &Waiting) -> bool {
    let row = sample.rows.iter().find(|(key, _)| *key == wait.key);
    match row {
        Some((_, row)) => row.modify > wait.index,
        None => wait.existed,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::history::{Pause, Row};

    const SECOND: Moment = 1_000_000_000;

    fn judge(returned: Moment, modify: Option<u64>) -> bool {
        judge_paused(returned, modify, &[])
    }

    /// `pauses` holds `(server, from, to)`, in seconds.
    fn judge_paused(returned: Moment, modify: Option<u64>, pauses: &[(usize, u64, u64)]) -> bool {
        let row = |modify| Row { value: 1, modify, session: None, lock_index: 0 };
        let history = History {
            waits: vec![Waiting {
                server: 0,
                incarnation: 1,
                key: 3,
                index: 10,
                existed: true,
                called: 0,
                returned,
            }],
            samples: vec![StateSample {
                server: 0,
                incarnation: 1,
                at: SECOND,
                index: 20,
                generation: 0,
                rows: modify.map(|modify| (3, row(modify))).into_iter().collect(),
            }],
            pauses: pauses
                .iter()
                .map(|&(server, from, to)| Pause { server, from: from * SECOND, to: to * SECOND })
                .collect(),
            ..History::default()
        };
        waiters_are_woken(&history, |_, _| None).is_ok()
    }

    #[test]
    fn a_query_that_blocks_past_a_change_is_found() {
        assert!(judge(20 * SECOND, Some(10)), "no change");
        assert!(judge(2 * SECOND, Some(11)), "woken");
        assert!(!judge(20 * SECOND, Some(11)));
        assert!(!judge(20 * SECOND, None), "deleted");
    }

    #[test]
    fn pauses_do_not_count_as_delay() {
        let judge = |pauses: &[_]| judge_paused(20 * SECOND, Some(11), pauses);
        assert!(judge(&[(0, 2, 17)]), "four seconds awake");
        assert!(judge(&[(0, 0, 8), (0, 9, 30)]), "one second awake");
        assert!(!judge(&[(0, 2, 14)]), "seven seconds awake");
        assert!(!judge(&[(1, 2, 17)]), "another server");
        assert!(!judge(&[(0, 0, 1), (0, 20, 40)]), "before and after");
    }
}
