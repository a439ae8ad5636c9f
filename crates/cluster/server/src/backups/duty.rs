//! The leader's duty: it asks for the servers' tests, logs the verdict, shows it as a check, and keeps the copy of the settings current.
//!
//! The check belongs to a service of its own on the leader's node, since a failing check of the node would take that server out of
//! discovery. A cluster whose servers don't save has the service only while its backup fails.

use std::time::Duration;

use model::backup::{DATA_ONLY, SERVICE, State, Status};
use model::{
    CRITICAL, CatalogNode, Check, Command, DeregisterTarget, Deregistration, Error, HealthService,
    PASSING, Registration, RegistrationMode, Service, Text,
};
use state::{Read as _, View, WatchSet};
use tokio::time::Instant;

use super::verdict::GRACE_MS;
use super::{ASK_INTERVAL, BackupTracker, carrier, configured, store_tests};

/// Runs while this server leads. Never returns.
pub(crate) async fn run(backups: &BackupTracker) {
    tokio::join!(biased; publish(backups), configured::run(backups));
}

async fn publish(backups: &BackupTracker) {
    let (started, mut logged, mut last_error) = (Instant::now(), Vec::new(), None);
    let mut asked = None::<(Instant, State)>;
    loop {
        let status = observe(backups, &mut asked).await;
        // The check stays as it is while a new leader waits for reports.
        let is_settled = match status.state {
            _ if started.elapsed() >= Duration::from_millis(GRACE_MS) => true,
            State::None | State::Ok => true,
            State::Starting => status.destinations.iter().any(|it| it.snapshot == 0),
            State::Failing => false,
        };
        let problems = status.all_problems();
        if is_settled && problems != logged {
            for problem in problems.iter().filter(|it| !logged.contains(*it)) {
                tracing::warn!("backup: {problem}");
            }
            if problems.is_empty() {
                tracing::info!("backup: no problem remains");
            }
            logged = problems;
        }
        let error = Box::pin(step(backups, is_settled.then_some(&status))).await.err();
        if let Some(error) = error.as_ref().filter(|_| error != last_error) {
            tracing::warn!("cannot publish the state of backups: {error}");
        }
        last_error = error;
        super::tick(backups).await;
    }
}

/// Returns the current verdict. `asked` says when the other servers were last asked, and which verdict they were told.
async fn observe(backups: &BackupTracker, asked: &mut Option<(Instant, State)>) -> Status {
    {
        let (view, now_ms) = (backups.local.state.view(), backups.local.clock.now_ms());
        backups.sample(view.history());
        if let Some(settings) = view.backup() {
            backups.update(|table| table.follow(&settings.stores, now_ms));
        }
    }
    let status = super::status(backups);
    let is_recent =
        asked.is_some_and(|(at, state)| at.elapsed() < ASK_INTERVAL && state == status.state);
    if is_recent || !super::is_in_use(backups) {
        return status;
    }
    *asked = Some((Instant::now(), status.state));
    Box::pin(store_tests::ask_all(backups)).await;
    super::status(backups)
}

async fn step(backups: &BackupTracker, status: Option<&Status>) -> Result<(), Error> {
    carrier::update(backups).await?;
    super::record(backups).await?;
    let config = &backups.local.config;
    let commands = {
        let view = backups.local.state.view();
        let shown = status.filter(|_| config.backup.has_check);
        let checks = shown.map(|it| plan(&view, &config.node_name.as_str().into(), it));
        Vec::from_iter(checks.into_iter().flatten())
    };
    for command in commands {
        backups.proposer.propose(command).await?;
    }
    Ok(())
}

/// Returns the status and the output of the check; `None` if there is to be none.
fn wanted(status: &Status) -> Option<(&'static str, String)> {
    match status.state {
        State::Failing => Some((CRITICAL, status.all_problems().join("\n"))),
        _ if status.settings.stores.is_empty() => None,
        State::Ok if status.is_data_only => {
            Some((PASSING, format!("Every destination is up to date. Note: {DATA_ONLY}.")))
        }
        State::Ok => Some((PASSING, "Every destination is up to date.".to_owned())),
        State::None | State::Starting => Some(("warning", "The backup is starting.".to_owned())),
    }
}

/// Returns the commands that leave the catalog with the wanted check, on this node only.
fn plan(view: &View, node: &Text, status: &Status) -> Vec<Command> {
    let mut wanted = wanted(status);
    let (is_wanted, mut commands) = (wanted.is_some(), Vec::new());
    let request = HealthService { service: SERVICE.into(), tag: None, passing_only: false };
    let instances = request.read(view, &mut WatchSet::disabled()).response;
    for instance in instances.iter().filter(|it| it.service.id == SERVICE) {
        if is_wanted && instance.node.name.to_lowercase() == node.to_lowercase() {
            let check = instance.checks.iter().find(|it| it.check_id == SERVICE);
            wanted.take_if(|(status, output)| {
                check.is_some_and(|it| it.status == *status && it.output == output.as_str())
            });
        } else {
            let target = DeregisterTarget::Service(SERVICE.into());
            commands.push(Command::Deregister(Deregistration {
                node: instance.node.name.clone(),
                target,
            }));
        }
    }
    let row = CatalogNode { node: node.clone() }.read(view, &mut WatchSet::disabled()).response;
    if let Some(((status, output), row)) = wanted.zip(row) {
        let check = Check {
            node: row.node.name.clone(),
            check_id: SERVICE.into(),
            name: "Consul Backup".into(),
            status: status.into(),
            notes: "Whether a disaster would be survived; see 'consul snapshot status'.".into(),
            output: output.into(),
            service_id: SERVICE.into(),
            ..Check::default()
        };
        let registration = Registration {
            node: (*row.node).clone(),
            service: Some(Service {
                id: SERVICE.into(),
                name: SERVICE.into(),
                ..Service::default()
            }),
            checks: vec![check],
            mode: RegistrationMode::KeepNode,
            ..Registration::default()
        };
        // First, so that monitors never see no check at all.
        commands.insert(0, Command::Register(Box::new(registration)));
    }
    commands
}
