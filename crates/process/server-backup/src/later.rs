//! The settings of the backup after a rebuild at a point. What was retired since stays so, and what was added may be an
//! intruder's.

use anyhow::{Result, ensure};
use model::backup::{Rules, Settings};
use server::BackupFounding;

use super::backup_rules;

/// The settings of a lost cluster at two times.
#[derive(Debug, Clone, Default)]
pub struct Later {
    /// Those at the point.
    pub at_point: Settings,
    /// The newest.
    pub newest: Settings,
    /// The recipients of the operator's identities.
    pub matched: Vec<String>,
    /// Whether the operator wants the stores and recipients that were added.
    pub keeps_added: bool,
}

impl Later {
    /// Returns the settings that the new cluster inherits, and warnings. `is_named` says whether the operator has named a store.
    pub(super) fn settle(
        &self,
        plan: &BackupFounding,
        is_named: &dyn Fn(&str) -> bool,
    ) -> Result<(Settings, Vec<String>)> {
        let Self { at_point, newest, matched, keeps_added } = self;
        let mut settings =
            Settings { rules: longest(at_point.rules, newest.rules), ..newest.clone() };
        let mut warnings = Vec::new();
        let mut judge = |what: &str, name: &str, is_known: bool| {
            let stays = is_known || *keeps_added;
            let fate = if stays { "stays" } else { "is left out; -keep-later-settings keeps it" };
            warnings.push(format!("the {what} {name:?} was added after the point, and {fate}"));
            stays
        };
        for store in newest.stores.iter().filter(|store| !at_point.stores.contains(store)) {
            if !judge("store", store, is_named(&newest.url(store))) {
                settings.remove(store);
            }
        }
        settings.recipients.retain(|recipient| {
            at_point.recipients.contains(recipient)
                || judge(
                    "recipient",
                    recipient,
                    matched.contains(recipient) || plan.recipients.contains(recipient),
                )
        });
        let was_encrypted =
            !newest.recipients.is_empty() || (!at_point.recipients.is_empty() && !keeps_added);
        ensure!(
            !was_encrypted || !settings.recipients.is_empty() || !plan.recipients.is_empty(),
            "the backup's keys were changed after the point, perhaps by an intruder, and no recipient is left. Set \
             backup.encrypt_to to a key from 'consul keygen -snapshot', or add the -identity of the newest key"
        );
        let is_retired = |recipient: &&String| {
            at_point.recipients.contains(recipient) && !newest.recipients.contains(recipient)
        };
        let retired = plan.recipients.iter().filter(is_retired);
        warnings.extend(
            retired.map(|key| {
                format!("backup.encrypt_to has {key}, which was retired after the point")
            }),
        );
        let dropped =
            at_point.recipients.iter().filter(is_retired).filter(|_| plan.recipients.is_empty());
        warnings.extend(dropped.map(|key| {
            format!("the recipient {key} was removed after the point, so its key won't open the new backups; backup.encrypt_to chooses others")
        }));
        Ok((settings, warnings))
    }
}

/// Returns rules that keep all that either does, with the interval of the first.
fn longest(one: Rules, other: Rules) -> Rules {
    if one == other {
        return one;
    }
    // A rule that is left open would take what the store has recorded last.
    let [one, other] = [one, other].map(|rules| backup_rules(rules).0);
    let keeps_all = one.retention.keeps_all() || other.retention.keeps_all();
    let most = |rule: fn(backup::Retention) -> usize| {
        Some(if keeps_all { 0 } else { rule(one.retention).max(rule(other.retention)) as u64 })
    };
    Rules {
        interval: Some(one.interval),
        retain: most(|retention| retention.newest),
        retain_hourly: most(|retention| retention.hourly),
        retain_daily: most(|retention| retention.daily),
        retain_weekly: most(|retention| retention.weekly),
        retain_monthly: most(|retention| retention.monthly),
        continuous_retain: one.continuous_retain.max(other.continuous_retain),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn words(text: &str) -> Vec<String> {
        text.split_whitespace().map(str::to_owned).collect()
    }

    #[test]
    fn nothing_retired_returns_and_nothing_unknown_is_added() {
        // The same words serve as stores and as recipients. The operator knows `new`.
        for (at_point, newest, keeps_added, expected) in [
            ("old", "old", false, Some("old")),
            ("old", "new", false, Some("new")),
            ("old", "old evil", false, Some("old")),
            ("old", "old evil", true, Some("old evil")),
            ("old", "evil", false, None),
            ("old", "", false, None),
            ("old", "", true, Some("")),
            ("", "evil", false, None),
        ] {
            let [at_point, newest] = [at_point, newest].map(|text| Settings {
                stores: words(text),
                recipients: words(text),
                ..Settings::default()
            });
            let later = Later { at_point, newest, matched: words("old new"), keeps_added };
            let settled = later.settle(&BackupFounding::default(), &|store| store == "new").ok();
            let found = settled.map(|(settings, _)| [settings.stores, settings.recipients]);
            assert_eq!(found, expected.map(|text| [words(text), words(text)]), "{later:?}");
        }
    }

    #[test]
    fn retention_is_never_shortened() {
        let retain = |retain, retain_daily| Rules { retain, retain_daily, ..Rules::default() };
        for (one, other, expected) in [
            (retain(None, None), retain(None, None), (None, None)),
            (retain(None, None), retain(Some(1), None), (Some(30), Some(0))),
            (retain(Some(5), Some(9)), retain(Some(7), Some(0)), (Some(7), Some(9))),
            (retain(Some(0), None), retain(Some(7), Some(1)), (Some(0), Some(0))),
        ] {
            let rules = longest(one, other);
            assert_eq!((rules.retain, rules.retain_daily), expected, "{one:?} {other:?}");
        }
    }
}
