//! Finds out on a healthy day what would make the setting `recovery` fail in a disaster.

use std::time::Duration;

use snapshots::seal::Identities;
use tokio::task::spawn_blocking;
use tokio::time::{Instant, timeout};

use super::survivor::SurvivorSurroundings;
use crate::commanded::configured_stores;
use crate::rebuild::configured_keys;

/// How long the arbiter has for its test, and the time until a test without a result is repeated.
const ARBITER_TIMEOUT: Duration = Duration::from_secs(20);
const ARBITER_RETRY: Duration = Duration::from_mins(5);

/// The tests, with what needs no repetition.
#[derive(Debug, Default)]
pub(super) struct Drill {
    /// The arbiter, and whether it has a conditional create.
    arbiter: Option<(String, bool)>,
    tried_at: Option<Instant>,
}

impl Drill {
    /// Returns the problems of this server's `recovery`, which is set.
    pub(super) async fn run(&mut self, surroundings: &SurvivorSurroundings) -> Vec<String> {
        let settings = &surroundings.survivor.settings;
        let summary = surroundings.survivor.summary();
        let mut causes = Vec::new();
        if settings.server.voters.is_none() {
            causes.push("it needs the setting voters".to_owned());
        }
        if surroundings.meetings.token().await.is_none() {
            causes.push(
                "it needs a token from 'consul join-token create -server -lasting' in join_token_file".to_owned(),
            );
        }
        let configured = configured_stores(settings);
        if configured.is_empty() {
            causes
                .push("it needs backup.stores, where an empty server finds the backup".to_owned());
        }
        for store in summary.stores() {
            if let Err(cause) = server_backup::open_store(settings, &store) {
                causes.push(format!("an empty server could not read {store}: {cause}"));
            }
        }

        let own = std::sync::Arc::clone(settings);
        let keys = spawn_blocking(move || configured_keys(&own)).await;
        match keys.unwrap_or_else(|error| Err(error.to_string())) {
            Ok(keys) if opens(keys.as_ref(), &summary.backup.recipients) => {}
            Ok(Some(_)) => {
                causes.push("the key in recovery.identity_file doesn't open the backup".to_owned())
            }
            Ok(None) => causes
                .push("the backup is encrypted, and recovery.identity_file is not set".to_owned()),
            Err(cause) => causes.push(cause),
        }

        if let Some(store) = self.test_arbiter(surroundings, &configured).await {
            causes
                .push(format!("{store} has no conditional create; put a store that has one first"));
        }
        let problem = |cause| format!("a recovery without a person would fail: {cause}");
        causes.into_iter().map(problem).collect()
    }

    /// Returns the arbiter if it lacks a conditional create. The verdict on the backup reports one that is away.
    async fn test_arbiter(
        &mut self,
        surroundings: &SurvivorSurroundings,
        configured: &[String],
    ) -> Option<String> {
        let survivor = &surroundings.survivor;
        let backup = survivor.summary().backup;
        // The test must not create the directory of a share that isn't mounted.
        let backups = survivor.server.backups();
        let saved = backup.stores.iter().filter(|store| backups.has_saved(store));
        let saved = Vec::from_iter(saved.map(|store| backup.url(store)));
        let url = configured.first().filter(|first| saved.contains(first)).or(saved.first())?;

        let is_known = self.arbiter.as_ref().is_some_and(|(tested, _)| tested == url);
        if !is_known && self.tried_at.is_none_or(|at| at.elapsed() >= ARBITER_RETRY) {
            self.tried_at = Some(Instant::now());
            let store = server_backup::open_store(&survivor.settings, url).ok()?;
            store.expect_backup(true);
            let test = timeout(ARBITER_TIMEOUT, Box::pin(store.has_conditional_create()));
            self.arbiter = Some((url.clone(), test.await.ok()?.ok()?));
        }
        let (tested, has_create) = self.arbiter.as_ref()?;
        (tested == url && !has_create).then(|| url.clone())
    }
}

/// Returns whether some keys open a backup with these recipients.
pub(super) fn opens(keys: Option<&Identities>, recipients: &[String]) -> bool {
    let own = keys.map(Identities::recipients).unwrap_or_default();
    recipients.is_empty() || own.iter().any(|key| recipients.contains(&key.to_string()))
}
