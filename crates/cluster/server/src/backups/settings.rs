//! Changes the replicated settings: for an operator, and when a cluster is founded.

use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use model::backup::{Change, Rules, Settings};
use model::history::{Configure, HistoryOp};
use model::{Command, Error};
use rpc::Consistency;

use super::destinations::{self, DESTINATIONS_MAX, Destinations, NAME_MAX};
use super::spellings::Spellings;
use super::{BackupTracker, carrier, trial};
use crate::local::config::BackupFounding;
use crate::proposer::stamp::Author;

/// The most stores, and the most recipients.
const STORES_MAX: usize = 8;
const RECIPIENTS_MAX: usize = 32;

/// Applies an operator's change. One that leaves the settings as they are writes no entry.
pub(super) async fn configure(
    backups: &BackupTracker,
    change: &Change,
    author: &Author,
) -> Result<(), Error> {
    let _only = backups.configuring.lock().await;
    backups.leadership.ensure_consistency(Consistency::Consistent).await?;
    let status = super::status(backups);
    let (mut settings, mut forgotten) = (status.settings.clone(), Vec::new());
    let named =
        change.add.iter().take(STORES_MAX + 1).chain(change.remove.iter().take(DESTINATIONS_MAX));
    let spellings = spellings(backups, named.cloned().collect(), &settings).await;
    for wanted in &change.remove {
        let mut known = status.destinations.iter();
        let exact = known.clone().find(|it| {
            [Some(&it.id), Some(&it.name.name()), it.store.as_ref()].contains(&Some(wanted))
        });
        let shown = known.clone().find(|known| known.name.to_string() == *wanted);
        let is_wanted = |store: &String| spellings.is_same(&status.settings.url(store), wanted);
        let respelled = known.find(|known| known.store.as_ref().is_some_and(is_wanted));
        let found = exact.or(shown).or(respelled);
        let found = found.ok_or_else(|| {
            let wanted = destinations::name(wanted);
            Error::Invalid(format!(
                "there is no destination {wanted:?}; 'consul snapshot status' lists them"
            ))
        })?;
        found.store.iter().for_each(|store| settings.remove(store));
        forgotten.push(found.key());
    }
    let (mut added, mut used) = (Vec::new(), Vec::new());
    for store in change.add.iter().take(STORES_MAX + 1) {
        if !settings.stores.contains(store) {
            check_store(backups, store)?;
            // Two entries for one place would remove each other's snapshots.
            if let Some(old) =
                settings.stores.iter().find(|it| spellings.is_same(&settings.url(it), store))
            {
                let is_used = |table: &Destinations| {
                    table.of_store(old).is_some_and(|it| it.is_used || it.snapshot > 0)
                };
                used.extend(backups.read(is_used).then_some(store));
                settings.remove(&old.clone());
            }
            settings.add(store);
            added.push(store);
        }
    }
    if let Some(recipients) = &change.recipients {
        check_recipients(backups, recipients)?;
        settings.recipients.clone_from(recipients);
    }
    settings.rules = change.rules.or(settings.rules);
    check_limits(&settings)?;
    let agents = backups.read(|table| {
        let agents = table.live().filter(|(key, it)| {
            it.own_name.is_none() && !forgotten.contains(key) && !table.is_superseded(key, it)
        });
        agents.count()
    });
    if agents + settings.stores.len() > DESTINATIONS_MAX {
        return Err(destinations::too_many());
    }
    trial::try_stores(backups, &added).await?;
    if settings != status.settings {
        // It comes first, so that no failure leaves a new key that passes for rehearsed.
        if settings.recipients != status.settings.recipients
            && backups.local.has(protocol::Feature::RecordedBackupKeys)
        {
            let now_ms = backups.local.clock.now_ms();
            backups.update(|it| it.change_keys(now_ms));
            super::record(backups).await?;
        }
        write(backups, settings, author).await?;
        // The leader's duty repeats it.
        drop(carrier::update(backups).await);
    }
    let now_ms = backups.local.clock.now_ms();
    let stores =
        backups.local.state.view().backup().map(|it| it.stores.clone()).unwrap_or_default();
    {
        let number = &mut backups.tests.lock().number;
        *number = destinations::next_version(*number, now_ms);
    }
    backups.update(|table| {
        forgotten.iter().for_each(|key| table.remove(key, now_ms));
        table.follow(&stores, now_ms);
        used.iter().for_each(|store| table.inherit(store, now_ms));
    });
    Ok(())
}

fn check_store(backups: &BackupTracker, store: &str) -> Result<(), Error> {
    if !(1..=NAME_MAX).contains(&store.len()) || store.contains(char::is_control) {
        return Err(Error::Invalid(format!("a store must have 1 to {NAME_MAX} bytes of text")));
    }
    let config = &backups.local.config;
    let checked = config.backup.check.as_ref().map_or(Ok(()), |check| check.store(store));
    // What is refused may have a secret, in a parameter or before the host.
    let shown = store.split('?').next().filter(|it| !it.contains('@')).unwrap_or("the store");
    checked.map_err(|why| Error::Invalid(format!("{} cannot use {shown}: {why}", config.node_name)))
}

/// Resolves the `named` stores, and those of the settings with which they are compared.
async fn spellings(
    backups: &BackupTracker,
    mut named: Vec<String>,
    settings: &Settings,
) -> Spellings {
    if !named.is_empty() {
        named.extend(settings.stores.iter().map(|store| settings.url(store)));
    }
    Spellings::resolve(backups.local.config.backup.check.clone(), named).await
}

fn check_recipients(backups: &BackupTracker, recipients: &[String]) -> Result<(), Error> {
    if recipients.len() > RECIPIENTS_MAX {
        return Err(Error::Invalid(format!("there may be at most {RECIPIENTS_MAX} recipients")));
    }
    let Some(check) = &backups.local.config.backup.check else { return Ok(()) };
    // The error omits the value, which could be a secret key in the wrong place.
    let checked = recipients.iter().try_for_each(|it| check.recipient(it));
    checked.map_err(|why| Error::Invalid(why.to_string()))
}

fn check_limits(Settings { stores, rules, .. }: &Settings) -> Result<(), Error> {
    if stores.len() > STORES_MAX {
        return Err(Error::Invalid(format!("the servers can save to at most {STORES_MAX} stores")));
    }
    if rules.interval.is_some_and(|it| !Rules::INTERVALS.contains(&it)) {
        return Err(Error::invalid("the interval must be between a second and a year"));
    }
    Ok(())
}

/// Writes the settings, after it has enabled the history that a continuous backup is made of.
async fn write(backups: &BackupTracker, settings: Settings, author: &Author) -> Result<(), Error> {
    let BackupTracker { local, proposer, .. } = backups;
    if !settings.stores.is_empty() && local.state.view().history().is_none() {
        let timeline = local.ids.generate();
        let enable = Configure { enabled: Some(true), timeline, ..Configure::default() };
        let command = Command::History(Box::new(HistoryOp::Configure(enable)));
        proposer.propose_for(author, command).await?;
    }
    let stores = settings.stores.join(", ");
    let command = match author {
        Author::Client { .. } if local.has(protocol::Feature::RecordedBackupSettings) => {
            Command::History(Box::new(HistoryOp::SetBackup(settings)))
        }
        Author::Client { .. } | Author::Leader => Command::BackupSet(Box::new(settings)),
    };
    let written = proposer.propose_for(author, command).await;
    backups.notify();
    written?;
    tracing::info!("the servers' backup has new settings; its stores are [{stores}]");
    Ok(())
}

/// Gives a cluster that this server founds its first settings. The leader calls it before it serves requests.
pub(crate) async fn found(backups: &BackupTracker) {
    let config = &backups.local.config;
    let founding = config.backup.founding.as_ref().filter(|_| config.trust.founding.is_some());
    let Some(founding) = founding.filter(|_| !backups.has_founded.load(Relaxed)) else {
        return;
    };
    if !founding.is_rebuild && founding.stores.is_empty() {
        return;
    }
    while backups.local.state.view().backup().is_none() {
        let recorded = || carrier::recorded_backup(&backups.local.state.view());
        let inherited =
            founding.inherited.clone().or_else(recorded).filter(|_| founding.is_rebuild);
        let named = founding.stores.iter().chain(&founding.restored_from).cloned().collect();
        let spellings = spellings(backups, named, &inherited.clone().unwrap_or_default()).await;
        let is_same = |one: &str, other: &str| spellings.is_same(one, other);
        let lost = inherited.as_ref().map(|it| it.stores.clone()).unwrap_or_default();
        let Some(settings) = first_settings(founding, inherited, &is_same) else {
            tracing::warn!(
                "the servers don't back up this rebuilt cluster; start its snapshot agent, or run 'consul snapshot configure'"
            );
            break;
        };
        let is_named = |it: &&String| {
            founding.stores.contains(it) || founding.restored_from.as_ref() == Some(*it)
        };
        for store in settings.stores.iter().filter(|it| !is_named(it)) {
            let fate = match check_store(backups, &settings.url(store)) {
                Ok(()) => "where the backup goes on".to_owned(),
                Err(why) => format!("which gets no backup while {why}"),
            };
            tracing::warn!("the lost cluster also saved to {store}, {fate}");
        }
        let now_ms = backups.local.clock.now_ms();
        // A configuration outlives a disaster, so it doesn't say that a store of the lost cluster is to begin anew.
        let was_used = |store: &&String| {
            !founding.stores.contains(store) || (!founding.names_all_stores && lost.contains(store))
        };
        for store in settings.stores.iter().filter(was_used) {
            backups.update(|table| table.inherit(store, now_ms));
        }
        if let Err(error) = write(backups, settings, &Author::Leader).await {
            tracing::error!("cannot configure the backup: {error}");
            if !matches!(error, Error::NoLeader | Error::OutcomeUnknown) {
                return;
            }
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
    }
    backups.has_founded.store(true, Relaxed);
}

/// Combines the command line with the settings of the lost cluster.
fn first_settings(
    founding: &BackupFounding,
    inherited: Option<Settings>,
    is_same: &dyn Fn(&str, &str) -> bool,
) -> Option<Settings> {
    let source = founding.restored_from.as_ref();
    let lost = inherited.clone().unwrap_or_default();
    let mut settings =
        Settings { recipients: lost.recipients.clone(), rules: lost.rules, ..Settings::default() };
    founding.stores.iter().for_each(|store| settings.add(store));
    if settings.stores.is_empty() && !founding.names_all_stores {
        settings.add(inherited.and(source)?);
    } else if settings.recipients.is_empty() {
        settings.recipients.clone_from(&founding.default_recipients);
    }
    settings.with_parameters.retain(|_| founding.knows_parameters);
    if !founding.recipients.is_empty() {
        settings.recipients.clone_from(&founding.recipients);
    }
    // An only store that was read under another name has moved.
    let mut others = lost.stores.clone();
    others
        .retain(|old| !settings.stores.iter().any(|it| is_same(&lost.url(old), &settings.url(it))));
    let has_source = source.is_some_and(|it| settings.stores.contains(it));
    let continues = others.len() < lost.stores.len() || (has_source && others.len() > 1);
    if others.is_empty() {
        return Some(settings);
    }
    if continues && !founding.names_all_stores {
        others.truncate(STORES_MAX.saturating_sub(settings.stores.len()));
        settings
            .with_parameters
            .extend(lost.with_parameters.into_iter().filter(|it| others.contains(it)));
        settings.stores.append(&mut others);
    } else {
        tracing::warn!(
            "the lost cluster saved to {}, but this one doesn't; 'consul snapshot configure' adds a store",
            others.join(", ")
        );
    }
    Some(settings)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn list(text: &str) -> Vec<String> {
        text.split_whitespace().map(str::to_owned).collect()
    }

    #[test]
    fn a_rebuild_that_names_all_stores_inherits_only_the_keys() {
        let lost = Settings { stores: list("a b"), recipients: list("old"), ..Settings::default() };
        for given in ["", "a", "c"] {
            let founding = BackupFounding {
                stores: list(given),
                names_all_stores: true,
                ..BackupFounding::default()
            };
            let found = first_settings(&founding, Some(lost.clone()), &|one, other| one == other);
            assert_eq!(found, Some(Settings { stores: list(given), ..lost.clone() }));
        }
    }

    #[test]
    fn a_rebuilt_cluster_inherits_what_its_command_line_does_not_say() {
        // The given stores, the store that was read, those of the lost cluster, and the result.
        for (given, source, lost, expected) in [
            ("a", None, None, Some(("a", "default"))),
            ("", Some("a"), None, None),
            ("", None, Some("a"), None),
            ("", Some("a"), Some("a"), Some(("a", "old"))),
            ("", Some("moved"), Some("a"), Some(("moved", "old"))),
            ("", Some("b"), Some("a b"), Some(("b a", "old"))),
            ("c", Some("a"), Some("a b"), Some(("c", "old"))),
            ("a", Some("a"), Some("a b"), Some(("a b", "old"))),
            ("a", Some("b"), Some("a b"), Some(("a b", "old"))),
            ("a c", None, Some("a b"), Some(("a c b", "old"))),
            ("moved", Some("moved"), Some("a"), Some(("moved", "old"))),
            ("moved", Some("moved"), Some("a b"), Some(("moved a b", "old"))),
        ] {
            let founding = BackupFounding {
                stores: list(given),
                default_recipients: list("default"),
                restored_from: source.map(str::to_owned),
                ..BackupFounding::default()
            };
            let settings = |(stores, recipients)| Settings {
                stores: list(stores),
                recipients: list(recipients),
                ..Settings::default()
            };
            let inherited = lost.map(|stores| settings((stores, "old")));
            assert_eq!(
                first_settings(&founding, inherited, &|one, other| one == other),
                expected.map(settings)
            );
        }
    }
}
