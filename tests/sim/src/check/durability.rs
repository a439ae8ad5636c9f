//! Checks durability: an acknowledged write exists at the end, unless a restore followed it.

use super::{Restored, Violation};
use crate::history::{Generation, GlobalAction, History, Moment, seconds};

const PROPERTY: &str = "acknowledged writes survive";

pub(super) fn acknowledged_writes_survive(history: &History, _: Restored) -> Result<(), Violation> {
    let newest = history.samples.iter().max_by_key(|sample| sample.index);
    let last = newest.map_or(0, |sample| sample.generation);
    let restored_by = restored_by(history, last);
    for canary in &history.canaries {
        let is_excused = canary.called <= restored_by;
        if !is_excused && !history.kept.contains(&canary.number) {
            return Err(Violation::new(
                PROPERTY,
                format!(
                    "canary {} was written from {:.6} s to {:.6} s and is gone; the last restore was over by {:.6} s",
                    canary.number,
                    seconds(canary.called),
                    seconds(canary.acknowledged),
                    seconds(restored_by)
                ),
            ));
        }
    }
    Ok(())
}

/// Returns the time by which the restore behind the final state had taken effect; 0 if there was
/// none.
fn restored_by(history: &History, last: Generation) -> Moment {
    if last == 0 {
        return 0;
    }
    let parts = history.global_operations.iter().filter_map(|it| match it.action {
        GlobalAction::RestorePart { generation, .. } => Some(generation),
        GlobalAction::Begin(_) | GlobalAction::End { .. } | GlobalAction::Restore(_) => None,
    });
    if !parts.into_iter().any(|generation| generation == last) {
        return happened_by(history, last);
    }
    // A partial restore leaves the canaries alone, but any full restore may have preceded it.
    let whole = history.global_operations.iter().filter_map(|it| match it.action {
        GlobalAction::Restore(generation) => Some(happened_by(history, generation)),
        GlobalAction::Begin(_) | GlobalAction::End { .. } | GlobalAction::RestorePart { .. } => {
            None
        }
    });
    whole.max().unwrap_or(0)
}

/// Returns the time by which a restore had certainly taken effect; `Moment::MAX` if unknown.
fn happened_by(history: &History, last: Generation) -> Moment {
    let seen =
        history.samples.iter().filter(|sample| sample.generation == last).map(|sample| sample.at);
    let answered = history
        .global_operations
        .iter()
        .filter(|global| global.is_known && global.action == GlobalAction::Restore(last))
        .map(|global| global.returned);
    seen.chain(answered).min().unwrap_or(Moment::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::history::{Canary, GlobalOperation, StateSample};

    fn history(generation: Generation, kept: &[u64]) -> History {
        let canary = |number, called| Canary { number, called, acknowledged: called + 1 };
        let sample = |at, index, generation| StateSample {
            server: 0,
            incarnation: 1,
            at,
            index,
            generation,
            rows: Vec::new(),
        };
        History {
            canaries: vec![canary(1, 10), canary(2, 100)],
            kept: kept.iter().copied().collect(),
            samples: vec![sample(5, 1, 0), sample(60, 9, generation)],
            global_operations: vec![GlobalOperation {
                action: GlobalAction::Restore(1),
                called: 50,
                returned: 0,
                is_known: false,
            }],
            ..History::default()
        }
    }

    fn judge(history: &History) -> bool {
        acknowledged_writes_survive(history, |_, _| None).is_ok()
    }

    #[test]
    fn acknowledged_canaries_must_exist() {
        assert!(judge(&history(0, &[1, 2])));
        assert!(!judge(&history(0, &[2])));
    }

    #[test]
    fn a_partial_restore_does_not_excuse_a_lost_write() {
        let mut history = history(2, &[2]);
        assert!(judge(&history), "a full restore excuses the loss");
        history.global_operations[0].action =
            GlobalAction::RestorePart { generation: 2, merges: false };
        assert!(!judge(&history));
        history.kept = [1, 2].into();
        assert!(judge(&history));
    }

    #[test]
    fn only_a_restore_that_took_place_excuses() {
        assert!(judge(&history(1, &[2])));
        assert!(!judge(&history(1, &[1])), "written after it");
    }
}
