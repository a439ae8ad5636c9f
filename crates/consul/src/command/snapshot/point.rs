//! The flags `-at` and `-timeline`: the state at a point of a continuous backup.

use std::fs::File;
use std::io::{self, BufWriter, Seek};

use anyhow::{Context as _, Result, anyhow};
use backup::history::{
    self, At, BuildError, Built, Event, Obstacle, ReadError, ShownPoint, ShownTimeline, Source,
    Timelines,
};
use backup::stores::StoreSettings;
use backup::{Conflict, Depth};
use config::reason;
use daemon::snapshot_agent::store_arguments;
use model::history::Point;
use snapshots::seal::DecryptionError;

use super::{printable, source, stores, timelines, wrong_key};
use crate::command::http;
use crate::command::progress::ProgressMeter;
use crate::console::Console;
use crate::flags::{Flag, Parsed, flags};

flags! {
    /// Flag for a point of a continuous backup.
    struct AtFlag {
        /// Use the state at this point of a continuous backup: an index, a time with its zone, an age such as -1d, or latest.
        /// The argument is then a store.
        at: Option<String> as "point",
    }

    /// Flag for the timeline of a continuous backup.
    struct TimelineFlag {
        /// Read this timeline of the store; the first characters of its id suffice. 'consul snapshot list -timelines' lists
        /// them.
        timeline: Option<String> as "id",
    }
}

/// The most states that are tried in search of the furthest one.
const ATTEMPTS_MAX: usize = 64;

pub(super) const AT: &[Flag] = AtFlag::TABLE;
pub(in crate::command) const TIMELINE: &[Flag] = TimelineFlag::TABLE;

/// A store doesn't lead to the point.
#[derive(Debug, thiserror::Error)]
#[error("Error: {}", printable(.why))]
pub(super) struct Unrestorable {
    /// The store.
    pub(super) store: StoreSettings,
    pub(super) why: String,
    /// Whether the identities don't open it.
    pub(super) has_wrong_key: bool,
}

/// The store or this machine has failed while a point was read. That says nothing about the points that the store has.
#[derive(Debug, thiserror::Error)]
#[error("Error: {}", printable(&.why.to_string()))]
pub(super) struct Unread {
    /// The store.
    pub(super) store: StoreSettings,
    pub(super) why: ReadError,
}

/// Returns whether the flags select the store's latest point.
pub(super) fn is_latest(parsed: &Parsed) -> bool {
    matches!(at(parsed), Ok(None | Some(At::Latest))) && chosen_timeline(parsed).is_none()
}

/// Splits what [`describe`] prints into the timeline and the point. Any other text is a point.
fn split_timeline(text: &str) -> (Option<&str>, &str) {
    let parts = text.trim_start().strip_prefix("timeline ").and_then(|it| it.split_once(" to "));
    parts.map_or((None, text), |(timeline, point)| (Some(timeline), point))
}

/// Returns the timeline that `-timeline` names, or else `-at`.
fn chosen_timeline(parsed: &Parsed) -> Option<String> {
    let of_point = || split_timeline(&AtFlag::read(parsed).at?).0.map(str::to_owned);
    TimelineFlag::read(parsed).timeline.or_else(of_point)
}

/// Parses `-at`. `-timeline` alone stands for the end of that timeline.
pub(super) fn at(parsed: &Parsed) -> Result<Option<At>> {
    let Some(text) = AtFlag::read(parsed).at else {
        return Ok(parsed.has_any(TIMELINE).then_some(At::Latest));
    };
    parse(&text).map(Some)
}

fn parse(text: &str) -> Result<At> {
    match api::parse_point(split_timeline(text).1) {
        // A store knows the present only up to its last change.
        Ok(Point::Age(0)) => Ok(At::Latest),
        Ok(point) => Ok(resolve(point)),
        Err(error) => Err(anyhow!("Invalid point {text:?} in -at: {error}")),
    }
}

/// Returns this machine's time in milliseconds since 1970.
pub(super) fn now_ms() -> u64 {
    u64::try_from(jiff::Timestamp::now().as_millisecond()).unwrap_or(0)
}

/// Turns an age into a time, by this machine's clock.
pub(in crate::command) fn resolve(point: Point) -> At {
    match point {
        Point::Index(index) => At::Index(index),
        Point::Time(time_ms) => At::Time(time_ms),
        Point::Age(age_ms) => At::Time(now_ms().saturating_sub(age_ms)),
    }
}

/// Names a point: `timeline 0b9e52c4 to index 5120 (2027-01-12T11:02:57.120Z)`. `-at` takes this text.
pub(super) fn describe(built: &Built) -> String {
    format!("timeline {} to index {}", ShownTimeline(built.timeline), ShownPoint(built.point))
}

/// Builds the state at a point, from the store of the argument or else from the configured ones.
pub(super) fn build(
    store: Option<&str>,
    at: At,
    parsed: &Parsed,
    console: &mut Console<'_>,
) -> Result<Built> {
    build_in(store, (chosen_timeline(parsed), at), parsed, console)
}

/// Like [`build`], for one of several values of `-at`.
pub(super) fn build_named(
    store: Option<&str>,
    text: &str,
    parsed: &Parsed,
    console: &mut Console<'_>,
) -> Result<Built> {
    let timeline =
        split_timeline(text).0.map(str::to_owned).or(TimelineFlag::read(parsed).timeline);
    build_in(store, (timeline, parse(text)?), parsed, console)
}

/// Older objects are listed only when the point needs them.
fn build_in(
    store: Option<&str>,
    (timeline, at): (Option<String>, At),
    parsed: &Parsed,
    console: &mut Console<'_>,
) -> Result<Built> {
    let depth = if at == At::Latest && timeline.is_none() { Depth::Recent } else { Depth::All };
    let stores = stores::list_ends(depth, store, parsed, console)?;
    read_listed(stores, timeline, parsed, console, async |source, report| {
        let refused = match history::build(source, at, &mut *report).await {
            Err(BuildError::Unrestorable(refused)) => refused,
            outcome => return outcome,
        };
        // Without the key, the list of timelines has only the time of the last upload for the last index.
        let is_listed =
            |it: &&history::StoredTimeline| at == At::Time(timelines::listed_end(it).time_ms);
        match source.timelines.get(refused.timeline).filter(is_listed) {
            Some(timeline) if matches!(refused.obstacle, Obstacle::BeyondEnd) => {
                let id = timeline.id.to_string();
                history::build(Source { timeline: Some(&id), ..source }, At::Latest, report).await
            }
            _ => Err(BuildError::Unrestorable(refused)),
        }
    })
}

/// Builds the furthest state that continues a point, if there is one. Also returns why that is not the newest of all.
pub(super) fn build_furthest(
    store: Option<&str>,
    point: &Built,
    parsed: &Parsed,
    console: &mut Console<'_>,
) -> Result<(Option<Built>, Option<String>)> {
    let roots =
        |it: &Built| it.view.trust().authority().map(|it| it.roots.all.clone()).unwrap_or_default();
    let stores = stores::list_ends(Depth::All, store, parsed, console)?;
    read_listed(stores, None, parsed, console, async |source, report| {
        source.timelines.check_latest()?;
        let mut cause = None;
        for (timeline, at) in later_points(source.timelines, point).take(ATTEMPTS_MAX) {
            let source = Source { timeline: Some(&timeline), ..source };
            let mut built = history::build(source, at, &mut *report).await;
            if let Err(BuildError::Unrestorable(refused)) = &built
                && let Some(before) = refused.before
            {
                report(Event::Warning(format!(
                    "what happened after index {} is unknown",
                    ShownPoint(before)
                )));
                built = history::build(source, At::Index(before.index), &mut *report).await;
            }
            match built {
                Ok(it) if it.timeline == point.timeline && it.point.index < point.point.index => {}
                Ok(it) if roots(&it).starts_with(&roots(point)) => return Ok((Some(it), cause)),
                // It is of another cluster.
                Ok(_) => {}
                Err(error @ BuildError::Read(_)) => return Err(error),
                Err(error) => cause = cause.or(Some(error.to_string())),
            }
        }
        Ok((None, cause))
    })
}

/// Returns the end of each timeline from that of a point on, and the indexes before their bases, the latest first.
fn later_points<'a>(
    timelines: &'a Timelines,
    point: &'a Built,
) -> impl Iterator<Item = (String, At)> + 'a {
    let branch = timelines.get(point.timeline).and_then(|it| it.branch);
    let later = Vec::from_iter(timelines.all.iter().skip_while(|it| it.id != point.timeline));
    let later = later
        .into_iter()
        .rev()
        .filter(move |it| timelines.conflict.is_none() || it.branch == branch);
    later.flat_map(|timeline| {
        // A base may be the first object with another key.
        let bases = timeline.bases.iter().skip(1).rev().map(|it| it.record.index.saturating_sub(1));
        let indexes = bases.filter(|it| timeline.id != point.timeline || *it > point.point.index);
        [At::Latest]
            .into_iter()
            .chain(indexes.map(At::Index))
            .map(|at| (timeline.id.to_string(), at))
    })
}

/// Writes a snapshot to an unnamed temporary file, which no failure or signal leaves behind. Returns it at its start.
pub(super) fn to_file(write: impl FnOnce(BufWriter<&mut File>) -> io::Result<()>) -> Result<File> {
    let written = tempfile::tempfile().and_then(|mut file| {
        write(BufWriter::new(&mut file))?;
        file.rewind().map(|()| file)
    });
    written.map_err(scratch_error)
}

pub(super) fn scratch_error(error: io::Error) -> anyhow::Error {
    anyhow!(
        "Error writing snapshot file: write {}: {}; TMPDIR names another directory",
        tempfile::env::temp_dir().display(),
        reason(&error)
    )
}

/// Runs `work` on all of the history of a store.
pub(in crate::command) fn read_whole<T>(
    store: Option<&str>,
    parsed: &Parsed,
    console: &mut Console<'_>,
    work: impl AsyncFnOnce(Source<'_>, &mut dyn FnMut(Event)) -> Result<T, BuildError>,
) -> Result<T> {
    read_listed(
        stores::list_timelines(store, parsed, console)?,
        chosen_timeline(parsed),
        parsed,
        console,
        work,
    )
}

/// Runs `work` on the history of a store, with `-identity` and a chosen timeline, and prints what it reports.
fn read_listed<T>(
    stores: Vec<(StoreSettings, Timelines)>,
    timeline: Option<String>,
    parsed: &Parsed,
    console: &mut Console<'_>,
    work: impl AsyncFnOnce(Source<'_>, &mut dyn FnMut(Event)) -> Result<T, BuildError>,
) -> Result<T> {
    let identities = source::identities(parsed, console)?;
    let (settings, timelines) = most_recent_store(stores, console)?;
    let (store, environment) = (stores::open(&settings, console)?, console.env_lookup());
    let source = Source {
        store: &*store,
        timelines: &timelines,
        timeline: timeline.as_deref(),
        identities: identities.as_ref(),
    };
    let mut reporter = Reporter { console, progress: None, first: None };
    let done = http::block_on(async { Ok(work(source, &mut |it| reporter.report(it)).await) })?;
    done.map_err(|error| {
        let message = format!("Error: {}", printable(&error.to_string()));
        match error {
            BuildError::Conflict(why @ Conflict::Heads(_)) => {
                anyhow!("Error: {}", super::printable_lines(&why.to_string()))
            }
            BuildError::UnknownTimeline(_)
            | BuildError::Conflict(_)
            | BuildError::SeveralTimelines
            | BuildError::LaterSnapshot(_) => {
                anyhow!(
                    "{message}\n\n{}",
                    timelines::text(&timelines, &timelines::LastTimes::new())
                )
            }
            BuildError::Read(why) => Unread { store: settings, why }.into(),
            BuildError::Unrestorable(why) => {
                Unrestorable { store: settings, why: why.to_string(), has_wrong_key: false }.into()
            }
            BuildError::Identity(why @ DecryptionError::WrongIdentity) => {
                let keys = wrong_key::of_store(&settings, identities.as_ref(), &environment);
                Unrestorable { store: settings, why: format!("{why}{keys}"), has_wrong_key: true }
                    .into()
            }
            BuildError::NoHistory | BuildError::Identity(_) | BuildError::AmbiguousTime(..) => {
                anyhow!(message)
            }
        }
    })
}

/// Of several configured stores, returns the first one that has the highest index.
fn most_recent_store(
    stores: Vec<(StoreSettings, Timelines)>,
    console: &mut Console<'_>,
) -> Result<(StoreSettings, Timelines)> {
    let has_several = stores.len() > 1;
    let chosen =
        stores.into_iter().rev().max_by_key(|(_, it)| (!it.all.is_empty(), it.highest_index));
    let chosen = chosen.context("Error: no store is configured")?;
    if has_several {
        console.eprintln(format_args!("Reading the store {}", store_arguments(&chosen.0)));
    }
    Ok(chosen)
}

/// Prints warnings at once, and the progress of the current phase.
struct Reporter<'a, 'c> {
    console: &'a mut Console<'c>,
    progress: Option<ProgressMeter>,
    /// The index at which the reading of changes has begun.
    first: Option<u64>,
}

impl Reporter<'_, '_> {
    fn report(&mut self, event: Event) {
        let (phase, percent) = match event {
            Event::Warning(text) => {
                self.progress = None;
                return self.console.eprintln(format_args!("Warning: {}", printable(&text)));
            }
            Event::Loading(percent) => ("Loading the snapshot", percent),
            Event::Reading(index, last) => {
                let first = index.min(*self.first.get_or_insert(index));
                let all = last.saturating_sub(first).max(1);
                ("Reading changes", ((index - first).saturating_mul(100) / all).min(100))
            }
        };
        let start = || ProgressMeter::in_percent(phase, self.console);
        self.progress.get_or_insert_with(start).reach(phase, percent);
    }
}

#[cfg(test)]
mod tests;
