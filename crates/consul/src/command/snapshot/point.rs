//! The flags `-at` and `-timeline`: the state at a point of a continuous backup.

use std::fs::File;
use std::io::{self, BufWriter, Seek};
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, anyhow};
use backup::history::{
    self, At, BuildError, Built, Event, ShownPoint, ShownTimeline, Source, Timelines,
};
use backup::stores::StoreSettings;
use config::reason;
use daemon::snapshot_agent::store_arguments;
use model::history::Point;

use super::{printable, source, stores, timelines};
use crate::command::http;
use crate::console::Console;
use crate::flags::{Flag, Parsed, flags};

flags! {
    /// Flag for a point of a continuous backup.
    struct AtFlag {
        /// Use the state at this point of a continuous backup: an index, an RFC 3339 time, an age such as -10m, or latest. The
        /// argument is then a store.
        at: Option<String> as "point",
    }

    /// Flag for the timeline of a continuous backup.
    struct TimelineFlag {
        /// Read this timeline of the store; the first characters of its id suffice. 'consul snapshot list -timelines' lists
        /// them.
        timeline: Option<String> as "id",
    }
}

pub(super) const AT: &[Flag] = AtFlag::TABLE;
pub(in crate::command) const TIMELINE: &[Flag] = TimelineFlag::TABLE;

/// Parses `-at`.
pub(super) fn at(parsed: &Parsed) -> Result<Option<At>> {
    match AtFlag::read(parsed).at.as_deref() {
        None if parsed.has_any(TIMELINE) => Err(anyhow!("-timeline requires -at")),
        None => Ok(None),
        Some("latest") => Ok(Some(At::Latest)),
        Some(text) => match api::parse_point(text) {
            Ok(point) => Ok(Some(resolve(point))),
            Err(_) => Err(anyhow!(
                "Invalid point {text:?} in -at: expected an index, an RFC 3339 time, an age such as -10m, or latest"
            )),
        },
    }
}

/// Turns an age into a time, by this machine's clock.
pub(in crate::command) fn resolve(point: Point) -> At {
    let now_ms = || u64::try_from(jiff::Timestamp::now().as_millisecond()).unwrap_or(0);
    match point {
        Point::Index(index) => At::Index(index),
        Point::Time(time_ms) => At::Time(time_ms),
        Point::Age(age_ms) => At::Time(now_ms().saturating_sub(age_ms)),
    }
}

/// Names a point: `timeline 0b9e52c4 to index 5120 (2027-01-12T11:02:57Z)`.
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
    read(store, parsed, console, async |source, report| history::build(source, at, report).await)
}

/// Writes a snapshot to an unnamed temporary file, which no failure or signal leaves behind. Returns it at its start.
pub(super) fn to_file(write: impl FnOnce(BufWriter<&mut File>) -> io::Result<()>) -> Result<File> {
    let written = tempfile::tempfile().and_then(|mut file| {
        write(BufWriter::new(&mut file))?;
        file.rewind().map(|()| file)
    });
    written.map_err(|error| {
        let folder = std::env::temp_dir();
        anyhow!("Error writing snapshot file: write {}: {}", folder.display(), reason(&error))
    })
}

/// Runs `work` on the history of a store, with `-identity` and `-timeline`, and prints what it reports.
pub(in crate::command) fn read<T>(
    store: Option<&str>,
    parsed: &Parsed,
    console: &mut Console<'_>,
    work: impl AsyncFnOnce(Source<'_>, &mut dyn FnMut(Event)) -> Result<T, BuildError>,
) -> Result<T> {
    let identities = source::identities(parsed)?;
    let (settings, timelines) = most_recent_store(store, parsed, console)?;
    let (store, timeline) =
        (stores::open(&settings, console)?, TimelineFlag::read(parsed).timeline);
    let source = Source {
        store: &*store,
        timelines: &timelines,
        timeline: timeline.as_deref(),
        identities: identities.as_ref(),
    };
    let mut reporter = Reporter::new(console);
    let done = http::block_on(async { Ok(work(source, &mut |it| reporter.report(it)).await) })?;
    done.map_err(|error| {
        let message = format!("Error: {}", printable(&error.to_string()));
        match error {
            BuildError::UnknownTimeline(_)
            | BuildError::SeveralTimelines
            | BuildError::RebuiltCluster => {
                anyhow!("{message}\n\n{}", timelines::text(&timelines))
            }
            BuildError::NoHistory
            | BuildError::Identity(_)
            | BuildError::AmbiguousTime(..)
            | BuildError::Unrestorable(_) => anyhow!(message),
        }
    })
}

/// Of several configured stores, returns the first one that has the highest index.
fn most_recent_store(
    store: Option<&str>,
    parsed: &Parsed,
    console: &mut Console<'_>,
) -> Result<(StoreSettings, Timelines)> {
    let stores = stores::list_timelines(store, parsed, console)?;
    let has_several = stores.len() > 1;
    let chosen =
        stores.into_iter().rev().max_by_key(|(_, it)| (!it.all.is_empty(), it.highest_index));
    let chosen = chosen.context("Error: no store is configured")?;
    if has_several {
        console.eprintln(format_args!("Reading the store {}", store_arguments(&chosen.0)));
    }
    Ok(chosen)
}

/// Prints warnings at once, and a line of progress now and then.
struct Reporter<'a, 'c> {
    console: &'a mut Console<'c>,
    due: Instant,
}

impl<'a, 'c> Reporter<'a, 'c> {
    fn new(console: &'a mut Console<'c>) -> Self {
        Self { console, due: Instant::now() + Duration::from_secs(2) }
    }

    fn report(&mut self, event: Event) {
        let line = match event {
            Event::Warning(text) => {
                return self.console.eprintln(format_args!("Warning: {}", printable(&text)));
            }
            _ if Instant::now() < self.due => return,
            Event::Loading(name, percent) => format!("Loading {name}: {percent}%"),
            Event::Reading(index, last) => format!("Reading changes: index {index} of {last}"),
        };
        self.console.eprintln(line);
        let pause = if self.console.stderr_is_terminal { 2 } else { 10 };
        self.due = Instant::now() + Duration::from_secs(pause);
    }
}

#[cfg(test)]
mod tests;
