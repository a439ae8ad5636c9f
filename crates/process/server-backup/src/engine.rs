//! Runs the snapshot agent's engine on a thread of its own, for as long as this server leads with the same settings.

use std::sync::Arc;
use std::time::Duration;

use anyhow::Result;
use backup::location::store_arguments;
use backup::stores::Store;
use backup::{Defaulted, Retention};
use futures::FutureExt as _;
use futures::future::{BoxFuture, OptionFuture};
use model::backup::{Rules, Settings};
use server::{BackupAssignment, Backups};
use tokio::sync::oneshot;
use tokio::time::{sleep, timeout};
use uploader::{self as engine, Continuous, Destination, Environment, MonitorUrl, VerifyMode};

use super::places::{PlaceError, Places};

/// How many snapshots are kept by default, as by the snapshot agent.
const RETAIN: u64 = 30;

/// How long an engine has for its last uploads.
const STOP_TIMEOUT: Duration = Duration::from_secs(10);

/// The delay before an engine that has ended is started again.
const RETRY: Duration = Duration::from_secs(15);

/// What the engine needs of its server.
pub(super) struct Host {
    pub(super) node: String,
    pub(super) datacenter: String,
    pub(super) connect: super::Connect,
    pub(super) backups: Backups,
    pub(super) places: Arc<Places>,
    pub(super) monitor: Option<MonitorUrl>,
}

/// Starts and stops the engine until `stopped` completes, and then lets it upload the last changes.
pub(super) async fn supervise(host: Arc<Host>, mut stopped: BoxFuture<'static, ()>) {
    let mut assignment = None::<BackupAssignment>;
    loop {
        let (stop, stopping) = oneshot::channel::<()>();
        let start = |assignment| {
            let host = Arc::clone(&host);
            super::on_thread(async move || run(&host, assignment, stopping).await)
                .map(drop)
                .shared()
        };
        let running = assignment.clone().map(start);
        let ended =
            OptionFuture::from(running.clone().map(|engine| engine.then(|()| sleep(RETRY))));
        let next = tokio::select! {
            biased;
            () = &mut stopped => None,
            next = host.backups.assignment(assignment.as_ref()) => Some(next),
            Some(()) = ended => Some(assignment.clone()),
        };
        drop(stop);
        if timeout(STOP_TIMEOUT, OptionFuture::from(running)).await.is_err() {
            tracing::warn!("the backup has not stopped within {STOP_TIMEOUT:?}");
        }
        let Some(next) = next else { return };
        assignment = next;
    }
}

/// Runs the engine with the stores that this server may use. Its tests put the others into the verdict.
async fn run(host: &Host, assignment: BackupAssignment, stopping: oneshot::Receiver<()>) {
    let settings = &assignment.settings;
    let mut opened = Vec::new();
    for store in &settings.stores {
        if let Ok(destination) = destination(&host.places, &settings.url(store), settings.rules) {
            opened.push((store.clone(), destination));
        }
    }
    let stop = stopping.map(drop).boxed();
    if opened.is_empty() {
        stop.await;
    } else if let Err(error) = save(host, &assignment, opened, stop).await {
        tracing::error!("the backup cannot start: {error:#}");
    }
}

fn destination(places: &Places, store: &str, rules: Rules) -> Result<Destination, PlaceError> {
    let settings = places.parse(store)?;
    let (rules, defaulted) = backup_rules(rules);
    let store = Arc::new(Store::lasting(&settings));
    Ok(Destination::new(store, rules.retention, defaulted, store_arguments(&settings)))
}

/// Returns the rules of the servers' backup with their defaults, and which those are.
pub fn backup_rules(rules: Rules) -> (backup::Rules, Defaulted) {
    let count = |rule: Option<u64>| usize::try_from(rule.unwrap_or(0)).unwrap_or(usize::MAX);
    let retention = Retention {
        newest: count(rules.retain.or(Some(RETAIN))),
        hourly: count(rules.retain_hourly),
        daily: count(rules.retain_daily),
        weekly: count(rules.retain_weekly),
        monthly: count(rules.retain_monthly),
    };
    let defaulted = Defaulted {
        newest: rules.retain.is_none(),
        hourly: rules.retain_hourly.is_none(),
        daily: rules.retain_daily.is_none(),
        weekly: rules.retain_weekly.is_none(),
        monthly: rules.retain_monthly.is_none(),
        continuous: rules.continuous_retain.is_none(),
    };
    let interval = rules.interval.unwrap_or(engine::Settings::default().interval);
    let continuous_retain = rules.continuous_retain.or(Some(Continuous::default().retain));
    (backup::Rules { retention, interval, continuous_retain }, defaulted)
}

async fn save(
    host: &Host,
    BackupAssignment { settings, generation, .. }: &BackupAssignment,
    opened: Vec<(String, Destination)>,
    stop: BoxFuture<'_, ()>,
) -> Result<()> {
    let Settings { stores: all, recipients, rules, .. } = &**settings;
    let client = (host.connect)()?;
    let (stores, destinations): (Vec<_>, _) = opened.into_iter().unzip();
    let defaults = engine::Settings::default();
    let continuous = Continuous::default();
    let retain = rules.continuous_retain.unwrap_or(continuous.retain);
    // An upload holds several copies of its records.
    let queue_bytes = runtime::memory::shares(true).bytes(model::Buffer::JournalQueue);
    let batch_bytes = continuous.batch_bytes.min(queue_bytes / 4);
    let ends = host.backups.timeline_ends().unwrap_or_default();
    let retired = host.backups.retired_recipients();
    let predecessors = (ends.len() > 1 && !recipients.is_empty())
        .then(|| Arc::new(engine::Predecessors::new(ends.clone(), generation.id.0, retired)));
    let settings = engine::Settings {
        interval: rules.interval.unwrap_or(defaults.interval),
        recipients: recipients
            .iter()
            .map(|recipient| recipient.parse())
            .collect::<Result<_, _>>()?,
        predecessors,
        destinations,
        continuous: Some(Continuous { retain, batch_bytes, ..continuous }),
        monitor: host.monitor.clone().filter(|_| stores.len() == all.len()),
        ..defaults
    };
    let environment =
        Environment { verify_mode: VerifyMode::Streamed, ..Environment::system(rand::random()) };
    tracing::info!("backing up to {}", stores.join(", "));
    let backups = host.backups.clone();
    let has_saved = Arc::new(move |store: &str| backups.has_saved(store));
    let timelines = ends.iter().map(|end| end.timeline).collect();
    let generation = (generation.id.0, generation.rank);
    let node = host.node.clone();
    let datacenter = host.datacenter.clone();
    let host = engine::Host { node, datacenter, generation, timelines, stores, has_saved };
    Ok(engine::run_in_server(client, settings, environment, host, stop).await?)
}
