//! The stores that this server may use.
//!
//! A management token chooses the stores, but must not be able to write to any directory of a server, or to send a server's
//! credentials to any host. So a directory, and a URL that chooses a host or credentials, need the server's consent.

use std::path::{Component, Path, PathBuf};
use std::sync::Arc;

use backup::location::{
    InvalidLocation, normalize_store, parse_store, real_path, split_parameters,
};
use backup::stores::{Store, StoreError, StoreSettings, Timeouts, process_env as env};
use config::Settings;
use futures::future::BoxFuture;
use server::{CheckSetting, InvalidSetting};
use snapshots::seal::Recipient;

/// The domains of Azure's own storage accounts; see "Endpoints" in Microsoft's guides to its national clouds.
const AZURE_DOMAINS: [&str; 3] =
    ["blob.core.windows.net", "blob.core.chinacloudapi.cn", "blob.core.usgovcloudapi.net"];

/// Why this server can't use a store.
#[derive(Debug, thiserror::Error)]
pub(super) enum PlaceError {
    #[error(transparent)]
    Invalid(#[from] InvalidLocation),
    #[error("a directory needs an absolute path")]
    Relative,
    #[error(
        "its own configuration doesn't allow it; start the server with -backup or backup.allow for it, with the same parameters"
    )]
    NotAllowed,
    #[error(transparent)]
    Store(#[from] StoreError),
}

/// Returns a store without the symbolic links of its path. It may block for 2 s.
pub(super) fn resolve_links(store: &str) -> String {
    if store.starts_with('/') {
        real_path(Path::new(store)).display().to_string()
    } else {
        store.to_owned()
    }
}

/// Returns what the spellings of a store have in common: its service with the bucket, and its path there.
fn place_of(store: &str) -> (String, PathBuf) {
    let Ok(settings) = parse_store(store, &env) else {
        return (split_parameters(store).0.trim_end_matches('/').to_owned(), PathBuf::new());
    };
    let bucket = match &settings {
        StoreSettings::Local(dir) => return (String::new(), dir.clone()),
        StoreSettings::S3(s3) => format!("s3://{}", s3.bucket),
        StoreSettings::Gcs(gcs) => format!("gs://{}", gcs.bucket),
        StoreSettings::Azure(azure) => {
            let is_usual = azure.endpoint.ends_with(AZURE_DOMAINS[0]);
            let host = if is_usual { "" } else { &azure.endpoint };
            format!("{host} az://{}/{}", azure.account_name, azure.container_name)
        }
    };
    let parameters = settings.parameters();
    let endpoint = parameters.get("endpoint").unwrap_or_default().trim_end_matches('/');
    (format!("{endpoint} {bucket}"), settings.prefix().trim_matches('/').into())
}

/// A store that may know more than the source of a rebuild.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct OtherStore {
    /// Its URL or its directory.
    pub url: String,
    /// Whether the lost cluster has saved there. Otherwise the configuration may name a new store.
    pub was_used: bool,
    /// Whether this server may read it. It sends its credentials only where it may write.
    pub is_allowed: bool,
}

/// Returns the stores of the configuration and of the `lost` cluster's settings, apart from the `source` of the rebuild.
pub fn other_stores(
    settings: &Settings,
    source: &str,
    lost: &model::backup::Settings,
) -> Vec<OtherStore> {
    let places = Places::new(settings);
    let source = normalize_store(source);
    let used = Vec::from_iter(lost.stores.iter().map(|store| lost.url(store)));
    let mut stores = Vec::<OtherStore>::new();
    for url in settings.backup.stores.iter().map(|store| normalize_store(store)).chain(used.clone())
    {
        let is_same = |other: &String| places.is_same(other, &url);
        if !is_same(&source) && !stores.iter().any(|other| is_same(&other.url)) {
            let was_used = used.iter().any(is_same);
            let is_allowed = url.starts_with('/') || places.parse(&url).is_ok();
            stores.push(OtherStore { url, was_used, is_allowed });
        }
    }
    stores
}

/// Opens a store with this server's credentials. It sends no request.
///
/// # Errors
/// If this server may not use it.
pub fn open_store(settings: &Settings, store: &str) -> Result<Store, String> {
    Places::new(settings).open(store).map_err(|error| error.to_string())
}

/// The places that this server's operator has allowed.
#[derive(Debug, Default)]
pub(super) struct Places {
    allowed: Vec<String>,
    /// The server's own directory, which is no place for a backup.
    pub(super) data_dir: Option<PathBuf>,
}

impl Places {
    pub(super) fn new(settings: &Settings) -> Self {
        // The command line of a rebuild has named them, and needs not be repeated.
        let founding = super::founding::read(settings).ok().flatten().unwrap_or_default();
        let named = founding.stores.iter().chain(&founding.restored_from);
        let given = settings.backup.stores.iter().chain(&settings.backup.allowed);
        let allowed = given.chain(named).map(|store| normalize_store(store)).collect();
        Self { allowed, data_dir: settings.node.data_dir.clone() }
    }

    /// Returns whether a store is at or below an allowed place, and has its host and credentials.
    fn allows(&self, store: &str, settings: &StoreSettings) -> bool {
        let is_below = |place: &String| {
            let rest = Path::new(split_parameters(store).0).strip_prefix(split_parameters(place).0);
            rest.is_ok_and(|rest| {
                rest.components().all(|component| matches!(component, Component::Normal(_)))
            }) && parse_store(place, &env).is_ok_and(|allowed| {
                allowed.parameters().privileged() == settings.parameters().privileged()
            })
        };
        self.allowed.iter().any(is_below)
    }

    /// Returns whether the configuration names a store, or a place above it.
    pub(super) fn names(&self, store: &str) -> bool {
        parse_store(store, &env).is_ok_and(|settings| self.allows(store, &settings))
    }

    /// Returns the settings of a store, if this server may use it.
    pub(super) fn parse(&self, store: &str) -> Result<StoreSettings, PlaceError> {
        let settings = parse_store(store, &env)?;
        let place = split_parameters(store).0;
        let authority = place.split_once("://").and_then(|(_, rest)| rest.split('/').next());
        let is_azures = |(account, domain): (&str, &str)| {
            account.bytes().all(|byte| byte.is_ascii_alphanumeric())
                && AZURE_DOMAINS.contains(&domain)
        };
        let needs_consent = match &settings {
            StoreSettings::Local(dir) if dir.is_relative() => return Err(PlaceError::Relative),
            StoreSettings::Local(_) => true,
            _ if !settings.parameters().privileged().is_empty() => true,
            // The name of a bucket or a container may become part of a host name or a URL.
            _ if authority.is_some_and(|host| host.contains(['?', '#', ':', '\\', '%'])) => true,
            StoreSettings::Azure(_) => authority
                .and_then(|host| host.split_once('.'))
                .is_some_and(|parts| !is_azures(parts)),
            StoreSettings::S3(_) | StoreSettings::Gcs(_) => false,
        };
        if needs_consent && !self.allows(store, &settings) {
            return Err(PlaceError::NotAllowed);
        }
        Ok(settings)
    }

    /// Opens a store with this server's credentials. It sends no request.
    pub(super) fn open(&self, store: &str) -> Result<Store, PlaceError> {
        Ok(Store::open(&self.parse(store)?, &env, Timeouts::lasting())?)
    }
}

impl CheckSetting for Places {
    fn store(&self, store: &str) -> Result<(), InvalidSetting> {
        Ok(self.open(store).map(drop)?)
    }

    fn test(self: Arc<Self>, store: String) -> BoxFuture<'static, Result<(), InvalidSetting>> {
        Box::pin(async { Ok(super::probe::test_new(self, store).await?) })
    }

    fn is_empty(
        self: Arc<Self>,
        store: String,
    ) -> BoxFuture<'static, Result<bool, InvalidSetting>> {
        Box::pin(async { Ok(super::probe::is_empty(self, store).await?) })
    }

    fn resolve(&self, store: String) -> BoxFuture<'static, String> {
        Box::pin(async {
            let given = store.clone();
            super::on_thread(async move || resolve_links(&given)).await.unwrap_or(store)
        })
    }

    fn is_same(&self, one: &str, other: &str) -> bool {
        place_of(one) == place_of(other)
    }

    fn is_within(&self, store: &str, place: &str) -> bool {
        let (service, path) = place_of(store);
        let (outer_service, outer_path) = place_of(place);
        service == outer_service && path.starts_with(outer_path)
    }

    fn recipient(&self, recipient: &str) -> Result<(), InvalidSetting> {
        Ok(recipient.parse::<Recipient>().map(drop)?)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn directories_and_foreign_hosts_need_the_consent_of_the_server() {
        let allowed = ["/mnt/backups", "az://a.example.org/box", "s3://b/p?profile=off&region=a"];
        let places = Places { allowed: allowed.map(str::to_owned).into(), data_dir: None };
        for (store, is_allowed) in [
            ("s3://bucket/prod", true),
            ("gs://bucket", true),
            ("/mnt/backups", true),
            ("/mnt/backups/prod", true),
            ("az://acme.blob.core.windows.net/box", true),
            ("az://a.example.org/box/prod", true),
            ("s3://bucket?region=eu-west-1&sse=AES256", true),
            ("s3://b/p/q?profile=off", true),
            ("s3://bucket/p?endpoint=http://a.test?", true),
            ("s3://b/q?profile=off", false),
            ("s3://b/p?profile=other", false),
            ("s3://b/p?profile=off&endpoint=http://a.test", false),
            ("gs://b?credentials_file=/etc/shadow", false),
            ("/mnt/backups2", false),
            ("/mnt/backups/../other", false),
            ("backups", false),
            ("az://b.example.org/box", false),
            ("az://acme.blob.core.windows.net.example.org/box", false),
            ("s3://example.org#/prod", false),
            ("s3://key:secret@bucket", false),
            ("http://example.org/x", false),
        ] {
            assert_eq!(places.parse(store).is_ok(), is_allowed, "{store}");
        }
    }

    #[test]
    fn one_store_has_one_spelling() {
        assert_eq!(normalize_store("/mnt//backups/./"), "/mnt/backups");
        assert_eq!(normalize_store("s3://bucket/prod/"), "s3://bucket/prod");
        assert_eq!(normalize_store("s3://b/p/?region=a"), "s3://b/p?region=a");
        let is_same = |other| Places::default().is_same("s3://b/p", other);
        assert!(is_same("s3://b/p/?region=a") && !is_same("s3://b/p?endpoint=http://a.test"));
        assert!(Path::new(&normalize_store("backups")).is_absolute());
    }

    #[test]
    fn stores_are_compared_by_their_place() {
        let places = Places::default();
        for (one, other, is_same, is_within) in [
            ("/a/b/", "/a//b", true, true),
            ("/a/b", "/a", false, true),
            ("/ab", "/a", false, false),
            ("s3://b/p?region=a&profile=c", "s3://b/p/?profile=c&region=a", true, true),
            ("s3://b/p?endpoint=http://a.test/", "s3://b/p?endpoint=http://a.test", true, true),
            ("s3://b/p", "s3://b", false, true),
            ("s3://b/p", "gs://b/p", false, false),
            ("az://acme.blob.core.windows.net/box/p", "az://box/p?account=acme", true, true),
            ("az://acme.example.org/box/p", "az://box/p?account=acme", false, false),
        ] {
            let found = (places.is_same(one, other), places.is_within(one, other));
            assert_eq!(found, (is_same, is_within), "{one} {other}");
        }
    }
}
