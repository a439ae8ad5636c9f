//! Decides to which keys a command encrypts the snapshot that it writes.
//!
//! A snapshot in a store gets the keys of its cluster's backup, or else those of that store. Every bucket counts as a store, and
//! so does a directory at or below a backup. Any other file stays plain, as in Consul 0.7.1.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context as _, Result, anyhow, ensure};
use backup::location::parse_store;
use backup::stores::StoreSettings;
use backup::{Encryption, Location, enclosing};
use client::{BackupSettings, Client, QueryOptions};
use snapshots::seal::Recipient;
use wording::{cause, label, labeled};

use crate::backups::storage::StorageFlags;
use crate::backups::stores;
use crate::console::Console;
use crate::flags::{Flag, Parsed, flags};

flags! {
    /// Flags for the recipients of an encrypted snapshot.
    struct EncryptFlags {
        /// Encrypt the snapshot to this age public key (age1…). Any of several recipients can decrypt it. In a bucket or in the
        /// directory of a backup, the default is the keys of the cluster's backup.
        encrypt_to: Vec<String> as "recipient",
        /// Don't encrypt, even in a bucket or in the directory of a backup.
        unencrypted: bool,
    }
}

pub(super) const ENCRYPT_TO: &[Flag] = EncryptFlags::TABLE;

/// How long the servers have to name the keys of their backup.
const SETTINGS_TIMEOUT: Duration = Duration::from_secs(20);

/// Parses the recipients of `-encrypt-to`; `None` leaves them to [`default_recipients`].
pub(super) fn given_recipients(parsed: &Parsed) -> Result<Option<Vec<Recipient>>> {
    let EncryptFlags { encrypt_to, unencrypted } = EncryptFlags::read(parsed);
    ensure!(!unencrypted || encrypt_to.is_empty(), "-unencrypted excludes -encrypt-to");
    let given = encrypt_to
        .iter()
        .map(|text| text.parse().map_err(|error| anyhow!("Error in -encrypt-to: {error}")));
    (unencrypted || !encrypt_to.is_empty()).then(|| given.collect()).transpose()
}

/// Where a snapshot comes from.
#[derive(Clone, Copy)]
pub(super) enum Origin<'a> {
    /// A running cluster.
    Cluster(&'a Client, &'a QueryOptions),
    /// The backup in the store of the argument, or else in those that the flags select.
    Backup(Option<&'a str>, &'a StorageFlags),
    /// Another file, which is plain.
    File,
    /// Another file, which is encrypted. It doesn't name its keys.
    EncryptedFile,
}

impl Origin<'_> {
    /// Returns the keys to which the cluster's backup is encrypted.
    async fn recipients(self, console: &mut Console<'_>) -> Result<Vec<Recipient>> {
        match self {
            Self::Cluster(client, options) => {
                let keys = settings(client, options).await?.recipients;
                keys.iter().map(|it| Ok(it.parse()?)).collect()
            }
            Self::Backup(argument, storage) => {
                for store in sources(argument, storage, console)? {
                    let found = Encryption::of(&stores::open(&store, console)?).await?;
                    if let Encryption::To(keys) = found {
                        return Ok(keys);
                    }
                }
                Ok(Vec::new())
            }
            Self::File | Self::EncryptedFile => Ok(Vec::new()),
        }
    }

    /// Returns whether the servers are known to back up to this directory or to one above it, whatever that shows so far.
    async fn saves_to(self, folder: &Path) -> bool {
        let Self::Cluster(client, options) = self else { return false };
        let Ok(BackupSettings { stores, .. }) = settings(client, options).await else {
            return false;
        };
        let real = |store: &String| Path::new(store).canonicalize();
        stores.iter().any(|it| real(it).is_ok_and(|store| folder.starts_with(store)))
    }
}

async fn settings(client: &Client, options: &QueryOptions) -> Result<BackupSettings> {
    let asked = tokio::time::timeout(SETTINGS_TIMEOUT, client.backup_settings(options)).await;
    Ok(asked.context("the servers don't respond")??)
}

fn sources(
    argument: Option<&str>,
    storage: &StorageFlags,
    console: &Console<'_>,
) -> Result<Vec<StoreSettings>> {
    let storage = storage.load(console)?;
    let Some(text) = argument else { return storage.destinations() };
    let (store, fallback) = storage.complete(parse_store(text, &storage.env_lookup())?)?;
    Ok([store].into_iter().chain(fallback).collect())
}

/// Returns the keys for a snapshot in this location, and names them.
///
/// # Errors
/// If the location is or may be in a store, and it is unknown whether its backup is encrypted; or if an encrypted file
/// would become a plain one in a store.
pub(super) async fn default_recipients(
    location: &Location,
    origin: Origin<'_>,
    console: &mut Console<'_>,
) -> Result<Vec<Recipient>> {
    let keys = find(location, origin, console).await.map_err(|error| {
        let why = label::shown(&error);
let message = format!(
            "cannot tell whether {location} must be encrypted: {why}. Nothing was written; try again, or add \
             -encrypt-to or -unencrypted"
        );
        label::add(cause::reword(message, error))
    })?;
    let Some(keys) = keys else { return Ok(Vec::new()) };
    ensure!(
        !keys.is_empty() || !matches!(origin, Origin::EncryptedFile),
        labeled!(
            "the source is encrypted, but the store of {location} records no key. Nothing was written; add -encrypt-to or \
         -unencrypted"
        )
    );
    for key in &keys {
        console.eprintln(format_args!(
            "Encrypting to {key}, like the backup; -unencrypted prevents that"
        ));
    }
    Ok(keys)
}

/// Returns the keys of the store that the location is in; `None` outside a store.
async fn find(
    location: &Location,
    origin: Origin<'_>,
    console: &mut Console<'_>,
) -> Result<Option<Vec<Recipient>>> {
    match location {
        Location::Standard => Ok(None),
        Location::Object(object) => {
            let keys = origin.recipients(console).await?;
            Ok(Some(match keys.is_empty() {
                true => examine(&object.folder(), console).await?.into_recipients(),
                false => keys,
            }))
        }
        Location::File(path) => {
            // The file may be a link into a store.
            let path = path.canonicalize().unwrap_or_else(|_| path.clone());
            let folder = platform::file::parent(&path).canonicalize()?;
            let found = examine(&StoreSettings::Local(folder.clone()), console).await;
            let has_backup = matches!(found, Ok(Encryption::Plain | Encryption::To(_)));
            if has_backup || origin.saves_to(&folder).await {
                let keys = origin.recipients(console).await?;
                if !keys.is_empty() {
                    return Ok(Some(keys));
                }
            }
            let keys = found?.into_recipients();
            Ok(has_backup.then_some(keys))
        }
    }
}

/// Returns the encryption of the backup in a folder, or of one above it.
async fn examine(folder: &StoreSettings, console: &Console<'_>) -> Result<Encryption> {
    let own = Encryption::of(&stores::open(folder, console)?).await?;
    if matches!(own, Encryption::To(_)) {
        return Ok(own);
    }
    let above =
        enclosing(folder).into_iter().map(|above| stores::open(&above, console).map(Arc::new));
    Ok(Encryption::of_enclosing(&above.collect::<Result<Vec<_>>>()?).await?.unwrap_or(own))
}
