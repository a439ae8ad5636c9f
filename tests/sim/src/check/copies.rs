//! Checks key replication: copies follow the source, and nothing else is touched.

use super::Violation;
use crate::history::datacenters::{
    Datacenter, EXCLUDED, Keys, LOCAL_KEYS, Period, SOURCE_PREFIX, SourceChange, TARGET_PREFIX,
    TargetSample, WanHistory,
};
use crate::history::{Moment, Value, seconds};

const UNTOUCHED: &str = "replication leaves local keys alone";
const COPIED: &str = "replication writes only copies of source keys";
const DELETED: &str = "a copy is deleted only after its source key";

/// Checks every sampled state of the target.
///
/// # Errors
/// Returns the first violated property.
pub fn check_copies(history: &WanHistory) -> Result<(), Violation> {
    let mut previous: Option<&TargetSample> = None;
    for sample in history.target_samples.iter().filter(|it| !history.is_replaced(it.period)) {
        let TargetSample { period, keys } = sample;
        let violation = |property, key: &str| {
            let what = format!("{key} is {:?} at {:.3} s", keys.get(key), seconds(period.to));
            Err(Violation::new(property, what))
        };
        let lacks_cause =
            |key, value| cause(history, key, value).is_none_or(|change| change.called > period.to);
        if let Some(key) = LOCAL_KEYS.into_iter().find(|key| keys.get(*key) != Some(&0)) {
            return violation(UNTOUCHED, key);
        }
        if let Some((key, _)) = copies(keys).find(|(key, value)| lacks_cause(*key, Some(*value))) {
            return violation(COPIED, key);
        }
        if let Some(earlier) = previous.replace(sample)
            && !history.is_replaced(Period { from: earlier.period.from, ..*period })
            && let Some((key, _)) = copies(&earlier.keys)
                .find(|(key, _)| !keys.contains_key(*key) && lacks_cause(*key, None))
        {
            return violation(DELETED, key);
        }
    }
    Ok(())
}

/// Describes how the copies differ from the source, if they do.
///
/// If `held_for` names the source, a copy may outlast a restore or rebuild of it.
pub fn copies_difference(
    history: &WanHistory,
    source: &Keys,
    target: &Keys,
    held_for: Option<Datacenter>,
) -> Option<String> {
    let expected: Keys = source
        .iter()
        .filter_map(|(key, value)| Some((key.strip_prefix(SOURCE_PREFIX)?, value)))
        .filter(|(suffix, _)| !suffix.starts_with(EXCLUDED))
        .map(|(suffix, value)| (format!("{TARGET_PREFIX}{suffix}"), *value))
        .collect();
    if let Some((key, value)) = expected.iter().find(|(key, it)| target.get(*key) != Some(it)) {
        return Some(format!("{key} is {:?} instead of {value}", target.get(key)));
    }
    let is_held = |key, value| {
        held_for.zip(cause(history, key, Some(value))).is_some_and(|(datacenter, change)| {
            history.is_replaced(Period { datacenter, from: change.called, to: Moment::MAX })
        })
    };
    copies(target)
        .find(|(key, value)| !expected.contains_key(*key) && !is_held(*key, *value))
        .map(|(key, value)| format!("{key} is {value}, but the source lacks it"))
}

/// Returns the keys that only replication can have written.
fn copies(keys: &Keys) -> impl Iterator<Item = (&str, Value)> {
    let all = keys.iter().map(|(key, value)| (key.as_str(), *value));
    all.filter(|(key, _)| !LOCAL_KEYS.contains(key))
}

/// Returns the first change at the source that explains this state of a copy.
fn cause<'a>(history: &'a WanHistory, key: &str, value: Option<Value>) -> Option<&'a SourceChange> {
    let suffix = key.strip_prefix(TARGET_PREFIX).filter(|it| !it.starts_with(EXCLUDED))?;
    history.source_changes.iter().find(|change| change.value == value && change.suffix == suffix)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn keys(pairs: &[(&str, Value)]) -> Keys {
        let all = LOCAL_KEYS.map(|key| (key, 0)).into_iter().chain(pairs.iter().copied());
        all.map(|(key, value)| (key.to_owned(), value)).collect()
    }

    fn history() -> WanHistory {
        let changes = [("a", Some(1)), ("b", Some(2)), ("b", None), ("private/1", Some(3))]
            .map(|(suffix, value)| SourceChange { suffix: suffix.to_owned(), value, called: 1 });
        WanHistory { source_changes: changes.to_vec(), ..WanHistory::default() }
    }

    #[test]
    fn every_change_at_the_target_needs_a_cause() {
        let sample = |at, pairs: &[(&str, Value)]| TargetSample {
            period: Period { datacenter: 1, from: at, to: at },
            keys: keys(pairs),
        };
        for (later, expected) in [
            (("copy/a", 1), None),
            (("copy/b", 2), Some(DELETED)),
            (("copy/a", 2), Some(COPIED)),
            (("app/a", 1), Some(COPIED)),
            (("copy/private/1", 3), Some(COPIED)),
            (("copy/local", 1), Some(UNTOUCHED)),
        ] {
            let target_samples =
                vec![sample(5, &[("copy/a", 1), ("copy/b", 2)]), sample(6, &[later])];
            let found = check_copies(&WanHistory { target_samples, ..history() }).err();
            assert_eq!(found.map(|it| it.property), expected, "{later:?}");
        }
    }

    #[test]
    fn only_a_replaced_source_excuses_a_surplus_copy() {
        let mut history = history();
        let source = keys(&[("app/a", 1), ("app/private/1", 3)]);
        let surplus = keys(&[("copy/a", 1), ("copy/b", 2)]);
        assert_eq!(copies_difference(&history, &source, &keys(&[("copy/a", 1)]), None), None);
        assert!(copies_difference(&history, &source, &keys(&[]), None).is_some());
        assert!(copies_difference(&history, &source, &surplus, Some(0)).is_some());
        history.replacements.push(Period { datacenter: 0, from: 2, to: 3 });
        assert_eq!(copies_difference(&history, &source, &surplus, Some(0)), None);
        assert!(copies_difference(&history, &source, &surplus, None).is_some());
    }
}
