//! Decides which settings of the backup a rebuilt cluster takes over, and which recipients it must never encrypt to.
//!
//! A recipient is usually replaced because its key has leaked. The rebuilt state may be older than that replacement, and the
//! new machine's configuration may still name the old key. So the notes in all stores count, and not only the state.

use model::backup::Settings;
use model::history::TimelineEnd;

use super::KeyHistory;

/// What the backup of a rebuilt cluster gets from the lost one.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Inheritance {
    /// The settings in the rebuilt state.
    pub at_point: Settings,
    /// The newest settings, without the retired recipients; `None` if no state records any.
    pub newest: Option<Settings>,
    /// The recipients that the stores show to be retired.
    pub retired: Vec<String>,
}

impl Inheritance {
    /// Decides for the latest state. It has the newest settings, so each other recipient of a snapshot is retired.
    pub fn of_latest(recorded: Option<Settings>, keys: &KeyHistory) -> Self {
        let at_point = recorded.clone().unwrap_or_default();
        let mut retired = Vec::new();
        // A state without recipients may be one whose snapshot agent had the keys.
        if !at_point.recipients.is_empty() {
            retired.extend(keys.used().filter(|key| !at_point.recipients.contains(key)).cloned());
        }
        Self { at_point, newest: recorded, retired }
    }

    /// Decides for a point that an operator has chosen.
    ///
    /// `newest` are the settings of the furthest state that continues the point, and that state has the timelines up to
    /// `followed`. A store may know more, as when the point's timeline is one side of a conflict.
    pub fn of_earlier_point(
        at_point: Option<Settings>,
        newest: Option<Settings>,
        followed: &[TimelineEnd],
        keys: &KeyHistory,
    ) -> Self {
        let retired = keys.retired_after(followed, None);
        let mut newest = newest.or_else(|| at_point.clone());
        if let Some(settings) = &mut newest {
            settings.recipients.retain(|key| !retired.contains(key));
        }
        Self { at_point: at_point.unwrap_or_default(), newest, retired }
    }
}
