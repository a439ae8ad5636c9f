//! The flag `-max-age`: a store whose uploads have ended still rebuilds a cluster, but not the present one.

use std::time::Duration;

use anyhow::{Result, bail};
use backup::stores::StoreSettings;
use backup::{Depth, Listed};
use gocompat::GoDuration;
use wording::labeled;

use crate::backups::{point, stores};
use crate::console::Console;
use crate::flags::{Flag, GoTime, Parsed, flags};

flags! {
    /// Flag for the age of the rehearsed state.
    struct AgeFlag {
        /// Fail if the state is older than this; 0 for no limit. The latest point of a store may by default be as old as a day
        /// or two intervals, whichever is longer. A file and an earlier point have no default.
        max_age: Option<GoTime> as "duration",
    }
}

pub(super) const MAX_AGE: &[Flag] = AgeFlag::TABLE;

const DAY: Duration = Duration::from_secs(24 * 3600);

/// Returns the value of the flag.
pub(super) fn given(parsed: &Parsed) -> Result<Option<Duration>, &'static str> {
    let age = AgeFlag::read(parsed).max_age;
    age.map(|it| it.to_std().ok_or("-max-age can't be negative")).transpose()
}

/// Fails if the rehearsed point, with this time, is too old. `store` is the one whose latest point it is.
pub(super) fn check(
    given: Option<Duration>,
    store: Option<&StoreSettings>,
    point_ms: u64,
    console: &Console<'_>,
) -> Result<()> {
    let latest = store.filter(|it| !stores::is_of_the_past(it));
    let age_of = |time_ms| Duration::from_secs(point::now_ms().saturating_sub(time_ms) / 1000);
    let Some(mut limit) = given.or(latest.map(|_| DAY)).filter(|it| !it.is_zero()) else {
        return Ok(());
    };
    let mut age = age_of(point_ms);
    if let Some(store) = latest.filter(|_| age > limit) {
        let snapshots = stores::read(store.clone(), Depth::Recent, console)?.metadata.snapshots;
        // The last write of an idle cluster is old, and each later snapshot shows that it is still the last.
        age = snapshots.last().map_or(age, |it| age.min(age_of(it.stored.name.id / 1_000_000)));
        limit = given.unwrap_or(DAY.max(interval(&snapshots).saturating_mul(2)));
    }
    if age > limit {
        let (age, limit) = (GoDuration::from(age), GoDuration::from(limit));
        bail!(labeled!(
            "the rebuilt state is {age} old, which is more than the -max-age of {limit}. The uploads may have ended, \
             so run: consul snapshot status"
        ));
    }
    Ok(())
}

/// Returns the interval that the newest note has. A job that saves single snapshots has none, so its last pause counts.
fn interval(snapshots: &[Listed]) -> Duration {
    let noted = snapshots
        .iter()
        .rev()
        .find_map(|it| Some(it.note.present()?.rules?.interval).filter(|it| !it.is_zero()));
    noted.unwrap_or(match snapshots {
        [.., before, last] => Duration::from_nanos(last.stored.name.id - before.stored.name.id),
        _ => Duration::ZERO,
    })
}
