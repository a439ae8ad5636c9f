//! A server's own backup: it runs the snapshot agent's engine while it leads, and tests the stores at all times.
//!
//! Neither touches a store on the event loop, so one that hangs delays no write and no election.
//!
//! Start with [`start`]. [`plan_backup`] decides the backup of a cluster that is about to be made.

mod engine;
mod founding;
mod later;
mod places;
mod probe;
mod removals;

use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context as _, Result};
use backup::location::{normalize_store, parse_store};
use backup::stores::process_env;
use client::Client;
use config::Settings;
use runtime::task_count::Counted;
use runtime::tasks::Tasks;
use server::Backups;
use snapshots::seal::Recipient;
use tokio::sync::oneshot;
use uploader::MonitorUrl;

pub use self::engine::backup_rules;
pub use self::founding::{
    BackupPlan, Rebuild, StoreUse, check_stores, cluster_stores, draft_backup, plan_backup,
};
pub use self::later::Later;
use self::places::Places;
pub use self::places::{OtherStore, open_store, other_stores};
pub use server::recorded_backup;

/// Returns a client of the server's own API, with the rights of its backup.
pub type Connect = Box<dyn Fn() -> Result<Client> + Send + Sync>;

/// Returns a server's own part of the settings of backups.
pub fn server_config(settings: &Settings) -> Result<server::BackupConfig> {
    monitor(settings)?;
    let dir = settings.node.data_dir.as_deref();
    let founding = founding::read(settings)?;
    // What is no public key may be a secret one, and must not leave this server.
    let keys = settings.backup.recipients.iter().map(|key| key.0.to_string().parse::<Recipient>());
    let recipients = keys.collect::<Result<Vec<_>, _>>().unwrap_or_else(|error| {
        tracing::error!("backup.encrypt_to: {error}");
        Vec::new()
    });
    Ok(server::BackupConfig {
        stores: settings.backup.stores.iter().map(|store| shown_store(store)).collect(),
        recipients: recipients.iter().map(Recipient::to_string).collect(),
        ignores_configured: founding::ignores_configured(settings, founding.as_ref()),
        founding,
        check: Some(Arc::new(Places::new(settings))),
        recovery_key: dir.map(founding::recovery_key),
        has_check: true,
    })
}

/// Returns a configured store as the verdict may show it.
fn shown_store(store: &str) -> String {
    match parse_store(store, &process_env) {
        Err(error) if error.has_secret || store.contains('@') => "a URL with a secret".to_owned(),
        Err(_) => store.split('?').next().unwrap_or_default().to_owned(),
        Ok(_) => normalize_store(store),
    }
}

fn monitor(settings: &Settings) -> Result<Option<MonitorUrl>> {
    MonitorUrl::parse(&settings.backup.heartbeat_url.0.to_string()).context("backup.heartbeat_url")
}

/// Starts the tests of the stores, the records of removed ones, and the engine's supervisor.
pub fn start(settings: &Settings, backups: Backups, connect: Connect, tasks: &Tasks) {
    let places = Arc::new(Places::new(settings));
    let probe = probe::Probe { backups: backups.clone(), places: Arc::clone(&places) };
    let recorder = removals::Recorder { backups: backups.clone(), places: Arc::clone(&places) };
    let host = engine::Host {
        node: settings.node.name.clone(),
        datacenter: settings.node.datacenter.clone(),
        connect,
        // The server has not started with an invalid one.
        monitor: monitor(settings).unwrap_or_default(),
        backups,
        places,
    };
    tasks.spawn(Arc::new(probe).run());
    tasks.spawn(recorder.run());
    tasks.add(tokio::spawn(engine::supervise(Arc::new(host), Box::pin(tasks.stopped()))));
}

/// Runs work on a new thread of low priority, with a runtime of its own.
///
/// The result is missing if the thread can't be started.
fn on_thread<T: Send + 'static>(
    work: impl AsyncFnOnce() -> T + Send + 'static,
) -> oneshot::Receiver<T> {
    let (sender, result) = oneshot::channel();
    let run = move || {
        // Elsewhere, it would affect the whole process.
        if cfg!(target_os = "linux") {
            let _ = rustix::process::nice(10);
        }
        let runtime = tokio::runtime::Builder::new_current_thread()
            .on_thread_park(runtime::allocator::collect_if_due)
            // Blocking threads give up their empty pages when they end, which they should do between two uploads.
            .thread_keep_alive(Duration::from_millis(200))
            .enable_all()
            .build();
        match runtime {
            Ok(runtime) => {
                let _counted = Counted::new(&runtime);
                let _ = sender.send(runtime.block_on(Box::pin(work())));
                runtime.shutdown_background();
            }
            Err(error) => tracing::error!("cannot start a runtime for the backup: {error}"),
        }
    };
    if let Err(error) = std::thread::Builder::new().name("backup".to_owned()).spawn(run) {
        tracing::error!("cannot start a thread for the backup: {error}");
    }
    result
}
