//! The flags `-at` and `-timeline`: the state at a point of a continuous backup.

#[cfg(test)]
mod tests;

use std::fs::File;
use std::io::{self, BufWriter, Seek};

use anyhow::{Result, anyhow};
use backup::history::{At, BuildError, Built, Event, ReadError, ShownPoint, ShownTimeline, Source};
use backup::location::store_arguments;
use backup::rebuild::{Failure, Plan, Reader, Wish};
use backup::stores::StoreSettings;
use backup::{Conflict, Depth};
use gocompat::reason;
use model::history::Point;
use snapshots::seal::DecryptionError;
use wording::{label, printable};

use super::access::Access;
use super::stores::{self, Listing};
use super::{timelines, wrong_key};
use crate::console::Console;
use crate::flags::{Flag, Parsed, flags};
use crate::http;
use crate::output::progress::ProgressMeter;

flags! {
    /// Flag for a point of a continuous backup.
    struct AtFlag {
        /// Use the state at this point of a continuous backup: an index, a time with its zone, an age such as 1d, or latest.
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

pub(crate) const AT: &[Flag] = AtFlag::TABLE;
pub(crate) const TIMELINE: &[Flag] = TimelineFlag::TABLE;

/// A store doesn't lead to the point.
#[derive(Debug, thiserror::Error)]
#[error("{}", printable(.why))]
pub(crate) struct Unrestorable {
    /// The store.
    pub(crate) store: StoreSettings,
    pub(crate) why: String,
    /// Whether the identities don't open it.
    pub(crate) has_wrong_key: bool,
}

/// The store or this machine has failed while a point was read. That says nothing about the points that the store has.
#[derive(Debug, thiserror::Error)]
#[error("{}", printable(&.why.to_string()))]
pub(crate) struct Unread {
    /// The store.
    pub(crate) store: StoreSettings,
    pub(crate) why: ReadError,
}

/// The point that no flag has chosen.
pub(crate) const LATEST: Wish = Wish { at: At::Latest, timeline: None };

/// Splits what [`describe`] prints into the timeline and the point. Any other text is a point.
fn split_timeline(text: &str) -> (Option<&str>, &str) {
    let parts = text.trim_start().strip_prefix("timeline ").and_then(|it| it.split_once(" to "));
    parts.map_or((None, text), |(timeline, point)| (Some(timeline), point))
}

/// Parses `-timeline`.
pub(crate) fn timeline(parsed: &Parsed) -> Option<String> {
    TimelineFlag::read(parsed).timeline
}

/// Parses `-at` and `-timeline`; `None` without both.
pub(crate) fn wish(parsed: &Parsed) -> Result<Option<Wish>> {
    wish_of(AtFlag::read(parsed).at.as_deref(), timeline(parsed))
}

/// Like [`wish`], for the values of the flags. A timeline alone stands for its end, and overrides one that `at` names.
pub(super) fn wish_of(at: Option<&str>, timeline: Option<String>) -> Result<Option<Wish>> {
    let Some(text) = at else {
        return Ok(timeline.is_some().then_some(Wish { at: At::Latest, timeline }));
    };
    let timeline = timeline.or_else(|| split_timeline(text).0.map(str::to_owned));
    Ok(Some(Wish { at: parse(text)?, timeline }))
}

/// Parses one of a command's points. A timeline that it names overrides `-timeline`.
pub(crate) fn named(text: &str, parsed: &Parsed) -> Result<Wish> {
    let timeline = split_timeline(text).0.map(str::to_owned).or_else(|| timeline(parsed));
    Ok(Wish { at: parse(text)?, timeline })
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
pub(crate) fn now_ms() -> u64 {
    u64::try_from(jiff::Timestamp::now().as_millisecond()).unwrap_or(0)
}

/// Turns an age into a time, by this machine's clock.
pub(crate) fn resolve(point: Point) -> At {
    match point {
        Point::Index(index) => At::Index(index),
        Point::Time(time_ms) => At::Time(time_ms),
        Point::Age(age_ms) => At::Time(now_ms().saturating_sub(age_ms)),
    }
}

/// Names a point: `timeline 0b9e52c4 to index 5120 (2027-01-12T11:02:57.120Z)`. `-at` takes this text.
pub(crate) fn describe(built: &Built) -> String {
    format!("timeline {} to index {}", ShownTimeline(built.timeline), ShownPoint(built.point))
}

/// Returns which notes a point needs.
pub(super) fn depth(wish: &Wish) -> Depth {
    if wish.is_latest() { Depth::Recent } else { Depth::All }
}

/// Builds the state at a point, from the store of the argument or else from the configured ones.
///
/// Older objects are listed only when the point needs them.
pub(crate) fn build(
    store: Option<&str>,
    wish: &Wish,
    access: &Access,
    console: &mut Console<'_>,
) -> Result<Built> {
    let mut stores = stores::list(depth(wish), store, access, console)?;
    stores.iter_mut().try_for_each(|it| it.list_ends(console))?;
    build_from(&stores, wish, access, console)
}

/// Builds a point from stores whose ends are listed.
pub(super) fn build_from(
    stores: &[Listing],
    wish: &Wish,
    access: &Access,
    console: &mut Console<'_>,
) -> Result<Built> {
    let (used, built) = read(stores, access, console, async |reader, report| {
        reader.build(&Plan::new(reader.contents, wish)?, report).await
    })?;
    if stores.len() > 1 {
        console.eprintln(format_args!(
            "Reading the store {}",
            store_arguments(&stores[used].settings)
        ));
    }
    Ok(built)
}

/// Writes a snapshot to an unnamed temporary file, which no failure or signal leaves behind. Returns it at its start.
pub(crate) fn to_file(write: impl FnOnce(BufWriter<&mut File>) -> io::Result<()>) -> Result<File> {
    let written = tempfile::tempfile().and_then(|mut file| {
        write(BufWriter::new(&mut file))?;
        file.rewind().map(|()| file)
    });
    written.map_err(scratch_error)
}

pub(crate) fn scratch_error(error: io::Error) -> anyhow::Error {
    anyhow!(
        "Error writing snapshot file: write {}: {}; set TMPDIR to another directory",
        tempfile::env::temp_dir().display(),
        reason(&error)
    )
}

/// Runs `work` on all of the history of a store, or on one timeline.
pub(crate) fn read_whole<T>(
    store: &str,
    timeline: Option<&str>,
    access: &Access,
    console: &mut Console<'_>,
    work: impl AsyncFnOnce(Source<'_>, &mut dyn FnMut(Event)) -> Result<T, BuildError>,
) -> Result<T> {
    let stores = stores::list_timelines(Some(store), access, console)?;

    read(&stores, access, console, async |Reader { stores, contents, identities }, report| {
        let source = Source { store: &stores[0], timelines: contents[0], timeline, identities };
        work(source, report).await.map_err(|error| Failure { store: 0, error })
    })
}

/// Runs `work` on at least one listed store, with `-identity`, and prints what it reports.
pub(super) fn read<T>(
    stores: &[Listing],
    access: &Access,
    console: &mut Console<'_>,
    work: impl AsyncFnOnce(Reader<'_>, &mut dyn FnMut(Event)) -> Result<T, Failure>,
) -> Result<T> {
    let (identities, environment) = (access.identities.load(console)?, console.env_lookup());
    let opened =
        stores.iter().map(|it| stores::open(&it.settings, console)).collect::<Result<Vec<_>>>()?;
    let contents = stores::contents(stores);
    let reader = Reader { stores: &opened, contents: &contents, identities: identities.as_ref() };
    let mut reporter = Reporter { console, progress: None, first: None };
    let done = http::block_on(async { Ok(work(reader, &mut |it| reporter.report(it)).await) })?;
    done.map_err(|Failure { store, error }| {
        let (settings, timelines) = (stores[store].settings.clone(), &stores[store].timelines);
        let message = printable(&error.to_string());
        label::add(match error {
            BuildError::Conflict(why @ Conflict::Heads(_)) => anyhow!("{why}"),
            BuildError::UnknownTimeline(_)
            | BuildError::Conflict(_)
            | BuildError::SeveralTimelines
            | BuildError::LaterSnapshot(_) => {
                anyhow!("{message}\n\n{}", timelines::text(timelines, &timelines::LastTimes::new()))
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
        })
    })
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
