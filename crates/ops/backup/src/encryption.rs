//! What a store shows about the encryption of its backup. Where that is unknown, the result is an error, and never "plain".

use std::fmt::Display;
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;
use std::sync::Arc;

use snapshots::seal::Recipient;

use crate::stores::{Inventory, Store, StoreError, StoreSettings};
use crate::{Name, Note, OwnerRecord, RecordName};

/// The mode of a directory such as `/tmp`, in which every user may leave files.
const STICKY: u32 = 0o1000;

/// How the backup in a folder is encrypted.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Encryption {
    /// The folder has no backup.
    NoBackup,
    /// It is not encrypted.
    Plain,
    /// It is encrypted to these keys.
    To(Vec<Recipient>),
}

impl Encryption {
    /// Reads the keys from the owner record, or else from the note of the newest snapshot.
    ///
    /// # Errors
    /// If the store fails, or has an encrypted backup whose keys can't be read. [`StoreError::AccessDenied`] means that
    /// nothing at all is known of it.
    pub async fn of(store: &Store) -> Result<Self, StoreError> {
        if store.has_static_name() {
            let keys = noted_keys(store, Name { id: 0, encrypted: false }).await?;
            return Ok(keys.map_or(Self::NoBackup, Self::with));
        }
        let Inventory { snapshots, record, .. } = store.inventory().await?;
        let unknown = |why: &dyn Display| {
            StoreError::failed("it has encrypted snapshots, whose keys are unknown", why)
        };
        if let Some(name) = record {
            match recorded_keys(store, name).await {
                Ok(keys) if keys.is_empty() => {}
                Ok(keys) => return Ok(Self::To(keys)),
                // The bucket policy in HashiCorp's manual permits a listing, and no read.
                Err(denied @ StoreError::AccessDenied { .. }) => {
                    let is_plain = snapshots.iter().all(|it| !it.name.encrypted);
                    return if is_plain { Ok(Self::Plain) } else { Err(unknown(&denied)) };
                }
                Err(error) => return Err(error),
            }
        }
        if let Some(newest) = snapshots.last().filter(|it| it.name.encrypted) {
            let keys = noted_keys(store, newest.name).await.map_err(|it| unknown(&it))?;
            let keys = keys.filter(|it| !it.is_empty());
            return keys.map(Self::To).ok_or_else(|| unknown(&"no note names them"));
        }
        let has_backup = record.is_some() || snapshots.iter().any(|it| it.has_note);
        Ok(if has_backup { Self::Plain } else { Self::NoBackup })
    }

    /// Returns that of the first of these folders that has an encrypted backup.
    ///
    /// # Errors
    /// As [`Self::of`], but a folder that denies access is passed over: credentials are often limited to one prefix.
    pub async fn of_enclosing(folders: &[Arc<Store>]) -> Result<Option<Self>, StoreError> {
        for folder in folders {
            match Self::of(folder).await {
                Ok(found @ Self::To(_)) => return Ok(Some(found)),
                Ok(Self::NoBackup | Self::Plain) | Err(StoreError::AccessDenied { .. }) => {}
                Err(error) => return Err(StoreError::failed(folder.describe(), error)),
            }
        }
        Ok(None)
    }

    /// Returns the keys; none unless it is encrypted.
    pub fn into_recipients(self) -> Vec<Recipient> {
        match self {
            Self::NoBackup | Self::Plain => Vec::new(),
            Self::To(keys) => keys,
        }
    }

    fn with(keys: Vec<Recipient>) -> Self {
        if keys.is_empty() { Self::Plain } else { Self::To(keys) }
    }
}

/// Returns the folders above a store, the nearest first. It leaves out those in which any user could plant a key.
pub fn enclosing(store: &StoreSettings) -> Vec<StoreSettings> {
    let StoreSettings::Local(folder) = store else {
        let above = Path::new(store.prefix().trim_matches('/')).ancestors().skip(1);
        return above.map(|it| store.clone().with_prefix(&it.to_string_lossy())).collect();
    };
    // The store's own directory may not exist yet.
    let folder = std::path::absolute(folder).unwrap_or_else(|_| folder.clone());
    let existing = folder.ancestors().find_map(|it| Some((it == folder, it.canonicalize().ok()?)));
    let Some((is_own, nearest)) = existing else { return Vec::new() };
    let is_public = |it: &Path| it.metadata().is_ok_and(|it| it.permissions().mode() & STICKY != 0);
    let above = nearest.ancestors().skip(is_own.into()).filter(|it| !is_public(it));
    above.map(|it| StoreSettings::Local(it.to_owned())).collect()
}

async fn recorded_keys(store: &Store, name: RecordName) -> Result<Vec<Recipient>, StoreError> {
    let record = OwnerRecord::decode(&store.read_record(name).await?);
    parse(record.map_err(|it| invalid(&name, &it))?.recipients(), &name)
}

async fn noted_keys(store: &Store, name: Name) -> Result<Option<Vec<Recipient>>, StoreError> {
    let Some(text) = store.read_note(name).await? else { return Ok(None) };
    let note = Note::decode(&text).map_err(|it| invalid(&"the newest note", &it))?;
    parse(&note.recipients, &"the newest note").map(Some)
}

fn parse(keys: &[String], source: &dyn Display) -> Result<Vec<Recipient>, StoreError> {
    keys.iter().map(|it| it.parse().map_err(|why| invalid(source, &why))).collect()
}

fn invalid(source: &dyn Display, why: &dyn Display) -> StoreError {
    StoreError::failed(format_args!("cannot read the keys in {source}"), why)
}

#[cfg(test)]
mod tests {
    use std::fs;
    use std::time::SystemTime;

    use snapshots::seal::Identities;

    use super::*;
    use crate::stores::{Store, StoredSnapshot};

    const SNAPSHOT: &str = "consul-1479503772206993731.snap";
    const RECORD: &str = "owner-0000000001-0000000000000001.json";

    fn record(keys: &str) -> String {
        let branch = format!(r#"{{"Generation": "00000001", "Recipients": [{keys}]}}"#);
        format!(r#"{{"Version": 1, "Snapshot": "1", "HighestIndex": 1, "Branches": [{branch}]}}"#)
    }

    #[tokio::test]
    async fn a_store_is_plain_only_if_nothing_in_it_says_otherwise() {
        let keys = Identities::generate().recipients();
        let (sealed, noted) = (format!("{SNAPSHOT}.age"), format!("{SNAPSHOT}.age.json"));
        let name = sealed.parse().unwrap();
        let stored =
            StoredSnapshot { name, size: 0, modified_at: SystemTime::UNIX_EPOCH, has_note: true };
        let blank = Note::unverified(&stored, jiff::Timestamp::UNIX_EPOCH);
        let note = Note { recipients: vec![keys[0].to_string()], ..blank }.encode();
        let (note, encrypted) = (String::from_utf8(note).unwrap(), Encryption::To(keys.clone()));
        for (files, expected) in [
            (vec![], Some(Encryption::NoBackup)),
            (vec![(SNAPSHOT, String::new())], Some(Encryption::NoBackup)),
            (vec![(RECORD, record(""))], Some(Encryption::Plain)),
            (vec![(RECORD, record(&format!("\"{}\"", keys[0])))], Some(encrypted.clone())),
            (vec![(&*sealed, String::new()), (&*noted, note)], Some(encrypted)),
            (vec![(&*sealed, String::new())], None),
            (vec![(&*sealed, String::new()), (RECORD, record(""))], None),
            (vec![(RECORD, record("\"age1\""))], None),
            (vec![(RECORD, "{".to_owned())], None),
        ] {
            let folder = tempfile::tempdir().unwrap();
            files.iter().for_each(|it| fs::write(folder.path().join(it.0), &it.1).unwrap());
            let found = Encryption::of(&Store::local(folder.path())).await;
            assert_eq!(found.ok(), expected, "{files:?}");
        }
    }

    #[test]
    fn the_folders_above_a_store_are_those_that_really_contain_it() {
        let bucket = crate::location::parse_store("s3://b/p/q", &|_| None).unwrap();
        let above = Vec::from_iter(enclosing(&bucket).iter().map(|it| it.prefix().to_owned()));
        assert_eq!(above, ["p", ""]);

        let top = tempfile::tempdir().unwrap();
        let top = top.path().canonicalize().unwrap();
        fs::create_dir_all(top.join("store/public/manual")).unwrap();
        fs::set_permissions(top.join("store/public"), fs::Permissions::from_mode(0o1777)).unwrap();
        std::os::unix::fs::symlink(top.join("store/public/manual"), top.join("link")).unwrap();
        for (folder, nearest) in [("link", "store"), ("link/new/newer", "store/public/manual")] {
            let above = enclosing(&StoreSettings::Local(top.join(folder)));
            assert_eq!(above[0], StoreSettings::Local(top.join(nearest)), "{folder}");
        }
    }
}
