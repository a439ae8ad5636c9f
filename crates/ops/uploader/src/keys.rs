//! The keys to which a snapshot agent without keys of its own encrypts: those of the cluster's backup, or else those of the store.

use backup::Encryption;
use backup::stores::StoreError;
use client::Client;
use snapshots::seal::Recipient;

use super::standing::texts;
use super::take::{STORE_TIMEOUT, within};
use super::{Destination, Settings};

/// Finds the keys of a destination, if the settings leave them open; known ones only `again`.
///
/// # Errors
/// If it is unknown whether the destination must be encrypted, or a key is retired. Nothing may be uploaded then.
pub(super) async fn adopt(
    client: &Client,
    settings: &Settings,
    place: &Destination,
    again: bool,
) -> Result<(), StoreError> {
    Box::pin(super::retired::examine(settings, place)).await?;
    let before = place.adopted.lock().clone();
    if !settings.adopts_keys || !settings.recipients.is_empty() || (!again && before.is_some()) {
        return Ok(());
    }
    let find = async {
        let keys = of_cluster(client, settings).await?;
        if keys.is_empty() { of_store(place).await } else { Ok(Some(keys)) }
    };
    let keys = match within(STORE_TIMEOUT, Box::pin(find)).await {
        Ok(Some(keys)) => keys,
        Ok(None) => before.clone().unwrap_or_default(),
        Err(error @ StoreError::Vanished { .. }) => return Err(error),
        Err(error) => {
            return Err(StoreError::failed(
                "cannot tell whether to encrypt, so nothing is saved without -encrypt-to or -unencrypted",
                error,
            ));
        }
    };
    if !keys.is_empty() && before.as_ref() != Some(&keys) {
        let (store, keys) = (place.store.describe(), texts(&keys).join(", "));
        tracing::info!(
            "{store}: encrypting to {keys}, like the backup; -unencrypted prevents that"
        );
    }
    *place.adopted.lock() = Some(keys);
    Ok(())
}

async fn of_cluster(client: &Client, settings: &Settings) -> Result<Vec<Recipient>, StoreError> {
    let options = settings.reading(settings.consistency());
    let failed = |why: &dyn std::fmt::Display| {
        StoreError::failed("cannot read the keys of the cluster's backup", why)
    };
    let keys = client.backup_settings(&options).await.map_err(|it| failed(&it))?.recipients;
    keys.iter().map(|it| it.parse().map_err(|why| failed(&why))).collect()
}

/// Returns `None` if the credentials permit only uploads.
async fn of_store(place: &Destination) -> Result<Option<Vec<Recipient>>, StoreError> {
    let found = match Encryption::of(&place.store).await {
        Err(StoreError::AccessDenied { .. }) => return Ok(None),
        // From its first snapshot on, the store records the keys itself.
        Ok(Encryption::NoBackup) => Encryption::of_enclosing(&place.enclosing).await?,
        found => Some(found?),
    };
    Ok(Some(found.map(Encryption::into_recipients).unwrap_or_default()))
}
