//! `consul snapshot rehearse`: proves that a cluster can be rebuilt from its backup, and measures how long that takes.

mod age;

use std::collections::BTreeMap;
use std::io::{BufReader, Seek as _};
use std::path::PathBuf;
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, anyhow};
use backup::history::{ReadError, ShownTime};
use backup::stores::{StoreError, StoreLocation, StoreSettings};
use client::{Rehearsal, WriteOptions};
use formation::{Rehearsed, State};
use gocompat::GoDuration;
use model::history::RecordId;
use serde_json::json;
use snapshots::TokenRule;
use wording::{label, labeled, printable};

use crate::backups::access::Access;
use crate::backups::connection::Target;
use crate::backups::rebuild::{self, Chosen, RebuildRequest};
use crate::backups::{point, source, storage, stores};
use crate::console::Console;
use crate::flags::{Argument, Parsed, Syntax};
use crate::http::{self, long_running};
use crate::outcome::{Failure, OK, Status};
use crate::output::progress::ProgressMeter;
use crate::output::table::Table;
use crate::output::{FORMAT, pretty_json, wants_json};

pub(crate) const REHEARSE: Syntax = Syntax {
    name: "snapshot rehearse",
    arguments: &[Argument::word("[STORE | FILE]")],
    summary: "Rehearse the rebuild of a lost cluster",
    about: "Rebuild a first server from a backup, as 'consul agent -server -init -restore' does, start it from that data, \
            and print the age and the contents of its state and how long all that took. It opens no port and writes \
            nothing to the store. It reports a rehearsal of the latest point to the agent at -http-addr, for \
            'consul snapshot status'. That needs operator write; if it fails, it is only a warning.\n\n\
            The data directory is a temporary one in TMPDIR, which needs room for up to three times the uncompressed \
            state. It has the cluster's secrets, and is removed at the end; only SIGKILL leaves a consul-rehearsal-* behind.\n\n\
            STORE is as for 'consul snapshot list'. Without -at, its newest state is used.",
    example: "consul snapshot rehearse -identity=recovery.key s3://backups/prod\n\
              consul snapshot rehearse -at=1d -format=json /var/backups/consul",
    flags: &[
        FORMAT,
        point::AT,
        point::TIMELINE,
        age::MAX_AGE,
        source::IDENTITY,
        http::AGENT,
        http::DATACENTER,
        storage::FILES,
        storage::STORAGE_FLAGS,
    ],
};

/// How long the report to the cluster may take. A rehearsal needs no cluster.
const REPORT_TIMEOUT: Duration = Duration::from_secs(10);

/// A rehearsal that has succeeded.
struct Report {
    /// The store and its location; `None` for a single snapshot.
    store: Option<(StoreSettings, StoreLocation)>,
    /// The time is 0 if a snapshot doesn't name it.
    point: RecordId,
    /// The point as `-at` takes it.
    description: String,
    counts: BTreeMap<&'static str, u64>,
    duration: Duration,
    rehearsed: Rehearsed,
}

pub(crate) fn rehearse(parsed: &Parsed, console: &mut Console<'_>) -> Result<Status, Failure> {
    let request = RebuildRequest {
        backup: stores::argument(parsed).map_err(Failure::usage)?,
        wish: point::wish(parsed).map_err(Failure::usage)?.unwrap_or(point::LATEST),
        token_rule: TokenRule::KeepDeleted,
        access: Access::read(parsed),
    };
    let (target, is_latest) = (Target::read(parsed), request.wish.is_latest());
    let max_age = age::given(parsed).map_err(Failure::usage)?;
    let as_json = wants_json(parsed)?;
    let report = run(&request, console).inspect_err(|error| {
        if let Some((store, failure)) = finding(error).filter(|_| is_latest) {
            record(store, &failure, &target, &request.access, console);
        }
    })?;
    for warning in &report.rehearsed.warnings {
        console.eprintln(format_args!("Warning: {}", printable(warning)));
    }
    console.println(if as_json { report.json() } else { report.text() });
    age::check(
        max_age,
        report.store.as_ref().map(|it| &it.0).filter(|_| is_latest),
        report.point.time_ms,
        console,
    )?;
    // An earlier point may have had another key, so it says nothing about the present backup.
    if let Some((store, _)) = report.store.as_ref().filter(|_| is_latest) {
        let rehearsal = Rehearsal::new(report.point.index, report.point.time_ms, report.duration);
        record(store, &rehearsal, &target, &request.access, console);
    }
    Ok(OK)
}

/// Returns what an error has shown about a store. This machine's disk, its credentials and an outage show nothing.
fn finding(error: &anyhow::Error) -> Option<(&StoreSettings, Rehearsal)> {
    if let Some(point::Unrestorable { store, why, has_wrong_key }) = label::downcast_ref(error) {
        let failed = if *has_wrong_key { Rehearsal::with_wrong_key } else { Rehearsal::failed };
        return Some((store, failed(why.clone())));
    }
    let point::Unread { store, why } = label::downcast_ref(error)?;
    // Such as an object in an archive, or on a bad sector.
    let is_lasting = matches!(why, ReadError::Store(StoreError::Failed { .. }));
    is_lasting.then(|| (store, Rehearsal::failed(why.to_string())))
}

/// Reports the rehearsal of a store to the servers, or warns that this fails.
fn record(
    store: &StoreSettings,
    rehearsal: &Rehearsal,
    target: &Target,
    access: &Access,
    console: &mut Console<'_>,
) {
    if stores::is_of_the_past(store) {
        return;
    }
    // The servers know a directory by the path that its uploader was given.
    let mut spellings = vec![store.clone()];
    if let StoreSettings::Local(dir) = store {
        let absolute = std::path::absolute(dir).map(|it| PathBuf::from_iter(it.components()));
        spellings
            .extend([absolute, dir.canonicalize()].into_iter().flatten().map(StoreSettings::Local));
    }
    let names = Vec::from_iter(
        spellings.iter().flat_map(|it| stores::open(it, console)).map(|it| it.describe().name()),
    );
    let recorded = target.connect(&access.storage, console).and_then(|(client, datacenter)| {
        let options = WriteOptions { datacenter, ..WriteOptions::default() };
        long_running::block_on(&client, console, async |_| {
            let mut outcome = Ok(());
            for name in &names {
                let reported = client.backup_report_rehearsal(name, rehearsal, &options);
                outcome = tokio::time::timeout(REPORT_TIMEOUT, reported)
                    .await
                    .context("the agent didn't respond")?;
                if !matches!(outcome, Err(client::Error::Unexpected { code: 400, .. })) {
                    break;
                }
            }
            match outcome {
                // HashiCorp's agents and servers have no verdict that could show it.
                Err(client::Error::Unexpected { code: 404 | 501, .. }) => Ok(()),
                outcome => Ok(outcome?),
            }
        })
    });
    if let Err(error) = recorded {
        let cause = printable(&label::shown(&error));
        console.eprintln(format_args!(
            "Warning: 'consul snapshot status' won't show this rehearsal: {cause}"
        ));
    }
}

fn run(request: &RebuildRequest<'_>, console: &mut Console<'_>) -> Result<Report> {
    let started = Instant::now();
    let Chosen { fetched, point, store, .. } = rebuild::fetch(request, None, console)?;
    let (counts, file) = match &fetched.state {
        State::Built(view, _) => (Some(view.item_counts()), None),
        State::Archive(file) => (None, Some(file.try_clone()?)),
    };
    let progress = ProgressMeter::new("Writing the state and starting from it", None, console);
    let rehearsed = formation::rehearse(fetched)?;
    drop(progress);
    let duration = started.elapsed();
    let ((point, description), counts) = match point.zip(counts) {
        Some(built) => built,
        None => {
            let mut file = file.ok_or_else(|| labeled!("nothing was restored"))?;
            file.rewind()?;
            let contents = snapshots::digest(BufReader::new(file));
            let contents =
                contents.map_err(|error| anyhow!("Error counting the contents: {error}"))?;
            // The id of a snapshot is its term, its index and its time.
            let time_ms = contents.meta.id.rsplit('-').next().and_then(|it| it.parse().ok());
            let point = RecordId { index: contents.meta.index, time_ms: time_ms.unwrap_or(0) };
            ((point, format!("the snapshot of index {}", point.index)), contents.digest.counts)
        }
    };
    let store = store
        .map(|it| stores::open(&it, console).map(|store| (it, store.describe())))
        .transpose()?;
    Ok(Report { store, point, description, counts, duration, rehearsed })
}

impl Report {
    /// Returns the time since the point, in whole seconds.
    fn age(&self) -> Option<Duration> {
        let time_ms = Some(self.point.time_ms).filter(|it| *it > 0)?;
        Some(Duration::from_secs(point::now_ms().saturating_sub(time_ms) / 1000))
    }

    fn text(&self) -> String {
        let age = self.age().map_or("unknown".to_owned(), |it| GoDuration::from(it).to_string());
        let counts = self.counts.iter().map(|(what, count)| format!("{count} {what}"));
        let cluster = match &self.rehearsed.datacenter {
            Some(name) => format!("datacenter {}, with its authority", printable(name)),
            None => "without an authority; bring it back with 'consul snapshot restore'".to_owned(),
        };
        let mut table = Table::default();
        if let Some((_, store)) = &self.store {
            table.row(["Store", &store.to_string()]);
        }
        table.row(["Cluster", &cluster]);
        table.row(["Age", &age]);
        table.row(["Contents", &Vec::from_iter(counts).join(", ")]);
        table.row(["Duration", &format!("{:.1}s", self.duration.as_secs_f64())]);
        format!("Rebuilt {}\n\n{table}", self.description)
    }

    fn json(&self) -> String {
        let age = self.age();
        let value = json!({
            "Store": self.store.as_ref().map(|(_, it)| it.name()),
            "Index": self.point.index,
            "Time": age.map(|_| ShownTime(self.point.time_ms).to_string()),
            "AgeSeconds": age.map(|it| it.as_secs()),
            "Datacenter": self.rehearsed.datacenter,
            "Counts": self.counts,
            "DurationSeconds": self.duration.as_secs_f64(),
            "Warnings": self.rehearsed.warnings,
        });
        pretty_json(&value, b"   ")
    }
}
