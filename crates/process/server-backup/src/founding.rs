//! What `-init` does for the backup before it makes the cluster: it checks the stores, makes a key, and records the plan.
//!
//! The plan is a file, so that a server that is killed before its first write still carries it out, with or without the flags.

use std::path::{Path, PathBuf};
use std::{fs, io};

use anyhow::{Context as _, Result, anyhow, ensure};
use authority::directory::Directory;
use backup::location::{normalize_store, split_parameters};
use backup::stores::{Store, StoreSettings, as_owner};
use config::Settings;
use platform::file::{Readers, create_parents, replace};
use server::{BackupFounding, CheckSetting as _};
use snapshots::seal::{ExposeSecret as _, Identities, Recipient};
use telemetry::logging::print_notice;

use super::Later;
use super::places::{Places, resolve_links};

/// How long a store has to answer a check.
const STORE_TIMEOUT: std::time::Duration = std::time::Duration::from_secs(30);

/// The lost cluster that `-init -restore` brings back.
#[derive(Debug, Clone, Copy)]
pub struct Rebuild<'a> {
    /// The store or the snapshot to read.
    pub source: &'a str,
    /// Whether it becomes another cluster, which continues no backup.
    pub is_clone: bool,
    /// Whether `backup.stores` has all stores of the new cluster, so that it inherits none.
    pub names_all_stores: bool,
}

pub(super) fn recovery_key(dir: &Path) -> PathBuf {
    let path = dir.join("recovery.key");
    std::path::absolute(&path).unwrap_or(path)
}

fn plan_file(dir: &Path) -> PathBuf {
    Directory::of(dir).path().join("backup.json")
}

/// Reads the plan, if this server has made its cluster with one.
pub(super) fn read(settings: &Settings) -> Result<Option<BackupFounding>> {
    let Some(path) = settings.node.data_dir.as_deref().map(plan_file) else { return Ok(None) };
    let plan = match fs::read(&path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
        read => read.and_then(|bytes| Ok(serde_json::from_slice(&bytes)?)),
    };
    plan.with_context(|| format!("reading {}", path.display()))
}

/// Returns whether this server has made its cluster with `-clone` or `-no-backup`.
pub(super) fn ignores_configured(settings: &Settings, plan: Option<&BackupFounding>) -> bool {
    if plan.is_some_and(|plan| plan.names_all_stores && plan.stores.is_empty()) {
        return true;
    }
    let Some(dir) = &settings.node.data_dir else { return false };
    matches!(Directory::of(dir).load(), Ok(Some(identity)) if identity.is_clone)
}

/// Returns the stores of the configuration, each place once.
fn distinct_stores(settings: &Settings, places: &Places) -> Vec<String> {
    let mut stores = Vec::new();
    let mut resolved = Vec::<String>::new();
    for store in &settings.backup.stores {
        let store = normalize_store(store);
        let real = resolve_links(&store);
        if !resolved.iter().any(|known| places.is_same(known, &real)) {
            resolved.push(real);
            stores.push(store);
        }
    }
    stores
}

/// Plans the backup of the cluster that `-init` is about to make. It does nothing if the data directory has a cluster.
///
/// With `is_declined`, the cluster gets no store, whatever the configuration names.
///
/// # Errors
/// If a store or a recipient is invalid, or a clone would write to the store of its original.
pub fn plan_backup(
    settings: &Settings,
    rebuild: Option<Rebuild<'_>>,
    is_declined: bool,
) -> Result<Option<BackupPlan>> {
    let Some(dir) = &settings.node.data_dir else { return Ok(None) };
    if !settings.identity.init
        || !matches!(Directory::of(dir).load(), Ok(None))
        || data_dir::has_log(dir)
    {
        return Ok(None);
    }
    let path = plan_file(dir);
    // It is left from an attempt that has failed, and would permit that attempt's stores.
    if path.exists() {
        let _lock = data_dir::open(settings)?;
        fs::remove_file(&path).with_context(|| format!("removing {}", path.display()))?;
    }
    let Some(plan) = draft_backup(settings, rebuild, is_declined)? else { return Ok(None) };
    let places = Places::new(settings);
    for store in &plan.0.stores {
        if let StoreSettings::Local(dir) = places.parse(store)? {
            let writable = fs::create_dir_all(&dir).and_then(|()| tempfile::tempfile_in(&dir));
            writable.with_context(|| format!("-backup: cannot write to {store}"))?;
        }
    }
    Ok(Some(plan))
}

/// Decides what [`plan_backup`] would, and changes nothing.
///
/// # Errors
/// As [`plan_backup`], apart from a directory that can't be written.
pub fn draft_backup(
    settings: &Settings,
    rebuild: Option<Rebuild<'_>>,
    is_declined: bool,
) -> Result<Option<BackupPlan>> {
    let given = &settings.backup;
    let places = Places::new(settings);
    let stores = if is_declined { Vec::new() } else { distinct_stores(settings, &places) };
    if let Some(clone) = rebuild.filter(|rebuild| rebuild.is_clone) {
        let source = resolve_links(&normalize_store(clone.source));
        ensure!(
            !stores.iter().any(|store| places.is_same(&resolve_links(store), &source)),
            "a clone can't back up to {}, the store of its original; remove it from -backup and backup.stores",
            clone.source
        );
    }
    let rebuild = rebuild.filter(|rebuild| !rebuild.is_clone);
    if stores.is_empty() && rebuild.is_none() && !is_declined {
        ensure!(given.recipients.is_empty(), "backup.encrypt_to needs -backup");
        return Ok(None);
    }
    for store in &stores {
        places.open(store).context("-backup")?;
    }
    let recipients = given.recipients.iter().map(|key| key.0.to_string().parse::<Recipient>());
    let recipients: Result<Vec<_>, _> = recipients.collect();
    let recipients = recipients.map_err(|why| anyhow!("backup.encrypt_to: {why}"))?;
    let names_all_stores = is_declined || rebuild.is_some_and(|rebuild| rebuild.names_all_stores);
    let source = rebuild.map(|rebuild| rebuild.source);
    let source = source.filter(|source| !names_all_stores && is_store(source));
    Ok(Some(BackupPlan(BackupFounding {
        stores,
        recipients: texts(&recipients),
        default_recipients: Vec::new(),
        is_rebuild: rebuild.is_some(),
        restored_from: source.map(normalize_store),
        names_all_stores,
        knows_parameters: true,
        inherited: None,
    })))
}

/// What a server is about to do with the stores of its configuration.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum StoreUse {
    /// Begin a new cluster's backup.
    Found,
    /// Write to them.
    Write,
    /// Continue the backup that they have.
    Continue,
    /// Continue the backup that a rebuild has read, which no test may change.
    Inherit,
    /// Read the buckets among them, in a dry run. The real run may still have to make a directory.
    Read,
    /// Look for a backup in them, and begin or continue it.
    Join,
    /// Claim the first of them for a recovery without a person.
    Claim,
}

/// Checks the stores of `backup.stores`.
///
/// # Errors
/// If one can't be used in that way.
pub async fn check_stores(settings: &Settings, wanted: StoreUse) -> Result<()> {
    let places = &Places::new(settings);
    let check = async |store: String| {
        let opened = places.open(&store).with_context(|| format!("{store} can't be used"))?;
        let checked = tokio::time::timeout(STORE_TIMEOUT, check_store(&opened, &store, wanted));
        checked.await.map_err(|_| anyhow!("{store} doesn't respond within {STORE_TIMEOUT:?}"))?
    };
    let count = if wanted == StoreUse::Claim { 1 } else { usize::MAX };
    let checks =
        settings.backup.stores.iter().take(count).map(|store| check(normalize_store(store)));
    let failures = futures::future::join_all(checks).await.into_iter().filter_map(Result::err);
    let failures = Vec::from_iter(failures.map(|failure| format!("{failure:#}")));
    ensure!(failures.is_empty(), "{}", failures.join("; "));
    Ok(())
}

async fn check_store(store: &Store, name: &str, wanted: StoreUse) -> Result<()> {
    let is_empty = async || {
        let found = store.inventory().await.with_context(|| format!("{name} can't be read"))?;
        anyhow::Ok(found.snapshots.is_empty())
    };
    let unwritable = || format!("{name} can't be written");
    let lacks_backup = || format!("{name} doesn't have the cluster's snapshots; is it mounted?");
    match wanted {
        StoreUse::Found => ensure!(is_empty().await?, "{name} has the backup of a cluster"),
        StoreUse::Write => store.test_write().await.with_context(unwritable)?,
        StoreUse::Continue => {
            // The credentials for a bucket may permit only uploads.
            ensure!(store.directory().is_none() || !is_empty().await?, lacks_backup());
            store.test_write().await.with_context(unwritable)?;
        }
        StoreUse::Inherit => {
            ensure!(!is_empty().await?, lacks_backup());
            if store.directory().is_some() {
                let access = rustix::fs::access(name, rustix::fs::Access::WRITE_OK);
                access.map_err(io::Error::from).with_context(unwritable)?;
            }
        }
        StoreUse::Read => {
            if store.directory().is_none() {
                is_empty().await?;
            }
        }
        StoreUse::Join => {
            // A write would create a missing directory, and so hide a lost mount.
            if store.directory().is_none() || Path::new(name).is_dir() {
                is_empty().await?;
                store.test_write().await.with_context(unwritable)?;
            }
        }
        StoreUse::Claim => {
            // The running server tests a directory, once it knows that the share is mounted.
            if store.directory().is_none() {
                let has_create = Box::pin(store.has_conditional_create()).await;
                ensure!(
                    has_create.with_context(unwritable)?,
                    "{name} has no conditional create; put a store that has one first"
                );
            }
        }
    }
    Ok(())
}

/// Returns the stores that a server is going to use: those that its cluster had when it joined, founded or rebuilt it.
///
/// # Errors
/// If its plan can't be read.
pub fn cluster_stores(
    settings: &Settings,
    cluster: &model::trust::ClusterSettings,
) -> Result<Vec<String>> {
    let plan = read(settings)?.unwrap_or_default();
    let recorded = plan.inherited.as_ref().or(cluster.backup.as_deref());
    let recorded = recorded.filter(|_| !plan.names_all_stores);
    let recorded = recorded.iter().flat_map(|all| all.stores.iter().map(|store| all.url(store)));
    let stores = plan.stores.iter().chain(&plan.restored_from).cloned().chain(recorded);
    Ok(Vec::from_iter(std::collections::BTreeSet::from_iter(stores)))
}

/// A checked plan, of which nothing is in the data directory yet.
#[derive(Debug)]
pub struct BackupPlan(BackupFounding);

impl BackupPlan {
    /// Lets the stores that the operator has given be encrypted to the keys of the rebuild, unless the backup has recipients.
    pub fn default_to(&mut self, keys: &Identities) {
        if self.0.is_rebuild && !self.0.stores.is_empty() {
            self.0.default_recipients = texts(&keys.recipients());
        }
    }

    /// Lets the backup go on in this store, instead of the one that the operator has named as the source.
    pub fn replace_source(&mut self, store: &str) {
        if let Some(source) = &mut self.0.restored_from {
            *source = normalize_store(store);
        }
    }

    /// Leaves out the recipients of `backup.encrypt_to` that the lost cluster has retired, and says so.
    pub fn retire(&mut self, retired: &[String]) {
        for key in self.0.recipients.extract_if(.., |key| retired.contains(key)) {
            print_notice(&format!(
                "==> WARNING: backup.encrypt_to has {key}, which the lost cluster has retired, so it is left out"
            ));
        }
    }

    /// Decides what a rebuild at a point inherits, and says what it leaves out.
    ///
    /// # Errors
    /// If no recipient is left.
    pub fn settle(&mut self, settings: &Settings, later: &Later) -> Result<()> {
        let (Self(plan), places) = (self, Places::new(settings));
        let is_source =
            |store: &str| plan.restored_from.iter().any(|source| places.is_same(source, store));
        let (inherited, warnings) =
            later.settle(plan, &|store| places.names(store) || is_source(store))?;
        warnings.iter().for_each(|warning| print_notice(&format!("==> WARNING: {warning}")));
        plan.inherited = Some(inherited);
        Ok(())
    }

    /// Writes the plan into `dir`, and makes a key if it has none.
    ///
    /// Call it when nothing can refuse the start any more: a key that decrypts nothing could be taken for the real one.
    pub fn record(self, dir: &Path, settings: &Settings) -> Result<()> {
        let Self(mut plan) = self;
        if !plan.stores.is_empty()
            && plan.recipients.is_empty()
            && plan.default_recipients.is_empty()
        {
            // The operator is told to keep this key, so it takes precedence over inherited ones.
            plan.recipients =
                texts(&make_key(&recovery_key(settings.node.data_dir.as_deref().unwrap_or(dir)))?);
        }
        let path = plan_file(dir);
        let bytes = serde_json::to_vec(&plan)?;
        let written = create_parents(&path).and_then(|()| replace(&path, &bytes, Readers::Owner));
        written.with_context(|| format!("writing {}", path.display()))
    }
}

fn texts(keys: &[Recipient]) -> Vec<String> {
    keys.iter().map(Recipient::to_string).collect()
}

/// Returns whether the source of a rebuild is a store, and neither one snapshot nor the past of a bucket.
fn is_store(source: &str) -> bool {
    if source.contains("://") {
        let (place, parameters) = split_parameters(source);
        ![".snap", ".age", ".tgz", ".gz"].iter().any(|ending| place.ends_with(ending))
            && !parameters.split(['?', '&']).any(|parameter| parameter.starts_with("as_of="))
    } else {
        as_owner(Path::new(source), || fs::metadata(source)).is_ok_and(|metadata| metadata.is_dir())
    }
}

/// Makes the key of the backup. An existing one is kept, since it may be the only copy.
fn make_key(path: &Path) -> Result<Vec<Recipient>> {
    if !path.exists() {
        let text = Identities::generate().to_file(jiff::Timestamp::now());
        replace(path, text.expose_secret().as_bytes(), Readers::Owner)
            .with_context(|| format!("writing {}", path.display()))?;
    }
    print_notice(&format!(
        "==> The backup can only be read with {}. Move that file to a safe place.",
        path.display()
    ));
    let keys =
        Identities::from_file(path).with_context(|| format!("reading {}", path.display()))?;
    Ok(keys.recipients())
}
