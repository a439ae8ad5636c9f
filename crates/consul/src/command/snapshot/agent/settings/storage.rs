//! The settings of a destination: its store and its retention.

use std::path::{self, PathBuf};

use backup::Retention;
use backup::stores::{Azure, AzureCloud, Gcs, S3, StoreSettings};

use super::super::document::Value;
use super::super::keys::{RETENTION, StorageKind};
use super::Storage;
use super::layers::Layers;

impl Layers<'_> {
    pub(super) fn retention(&self) -> Retention {
        // A store never has more than `usize::MAX` snapshots.
        let [newest, hourly, daily, weekly, monthly] =
            RETENTION.map(|key| usize::try_from(self.count(key)).unwrap_or(usize::MAX));
        Retention { newest, hourly, daily, weekly, monthly }
    }

    /// Returns the destination of this kind, if it is configured.
    pub(super) fn storage(&self, kind: StorageKind) -> Result<Option<Storage>, String> {
        let name = required_key(kind);
        if self.text(name).is_empty() {
            // Sample files set the key prefix without a bucket.
            let values = self.layers.iter().flat_map(|layer| layer.iter());
            let orphan_key = values
                .filter(|(_, value)| **value != Value::Switch(false))
                .map(|(key, _)| *key)
                .find(|key| key.starts_with(kind.group()) && !key.ends_with("key_prefix"));
            return match orphan_key {
                Some(key) => Err(format!("{key} requires {name}")),
                None => Ok(None),
            };
        }
        let destination = match kind {
            StorageKind::Local => StoreSettings::Local(PathBuf::from(self.text(name))),
            StorageKind::Aws => StoreSettings::S3(self.s3()),
            StorageKind::Azure => StoreSettings::Azure(self.azure()?),
            StorageKind::Google => StoreSettings::Gcs(self.google()),
        };
        Ok(Some(Storage { destination, retention: self.retention() }))
    }

    pub(super) fn s3(&self) -> S3 {
        let text = |name: &str| self.text(&format!("aws_storage.{name}"));
        let switch = |name: &str| self.switch(&format!("aws_storage.{name}"));
        S3 {
            region: text("s3_region"),
            bucket: text("s3_bucket"),
            key_prefix: text("s3_key_prefix"),
            access_key_id: text("access_key_id"),
            secret_access_key: text("secret_access_key"),
            session_token: text("session_token"),
            endpoint: text("s3_endpoint"),
            force_path_style: switch("s3_force_path_style"),
            server_side_encryption: switch("s3_server_side_encryption"),
            enable_kms: switch("s3_enable_kms"),
            kms_key: text("s3_kms_key"),
            static_snapshot_name: text("s3_static_snapshot_name"),
            role_arn: text("role_arn"),
            role_session_name: text("role_session_name"),
            web_identity_token_file: text("web_identity_token_file"),
            sts_endpoint: text("sts_endpoint"),
            iam_endpoint: text("iam_endpoint"),
        }
    }

    pub(super) fn azure(&self) -> Result<Azure, String> {
        let text = |name: &str| self.text(&format!("azure_blob_storage.{name}"));
        let cloud = text("environment");
        Ok(Azure {
            account_name: text("account_name"),
            account_key: text("account_key"),
            container_name: text("container_name"),
            prefix: text("key_prefix"),
            environment: AzureCloud::parse(&cloud).ok_or_else(|| {
                format!(
                    "azure_blob_storage.environment: unknown cloud {cloud:?}: expected AZUREPUBLICCLOUD, AZURECHINACLOUD, \
                     AZUREGERMANCLOUD or AZUREUSGOVERNMENTCLOUD"
                )
            })?,
            service_principal_id: text("service_principal_id"),
            service_principal_secret: text("service_principal_secret"),
            tenant_id: text("tenant_id"),
            endpoint: text("endpoint"),
        })
    }

    pub(super) fn google(&self) -> Gcs {
        let text = |name: &str| self.text(&format!("google_storage.{name}"));
        Gcs { bucket: text("bucket"), prefix: text("key_prefix"), endpoint: text("endpoint") }
    }
}

/// Returns the key that every destination of this kind needs.
pub(super) fn required_key(kind: StorageKind) -> &'static str {
    match kind {
        StorageKind::Local => "local_storage.path",
        StorageKind::Aws => "aws_storage.s3_bucket",
        StorageKind::Azure => "azure_blob_storage.container_name",
        StorageKind::Google => "google_storage.bucket",
    }
}

/// Rejects two destinations in one location, which would delete each other's snapshots.
///
/// Two spellings of one directory only cause a warning, because earlier releases start with them.
pub(super) fn check_duplicates(all: &[Storage], warnings: &mut Vec<String>) -> Result<(), String> {
    for (position, storage) in all.iter().enumerate() {
        let location = location_of(&storage.destination);
        for earlier in &all[..position] {
            let other = location_of(&earlier.destination);
            if other == location {
                return Err(format!("duplicate destination: {location}"));
            }
            if directory_of(storage).is_some_and(|it| Some(it) == directory_of(earlier)) {
                warnings.push(format!(
                    "destinations {other} and {location} are one directory and delete each other's snapshots; \
                     remove one of them"
                ));
            }
        }
    }
    Ok(())
}

/// Returns the absolute path of a local destination. Links are not followed, because a hanging mount would block the start.
fn directory_of(storage: &Storage) -> Option<PathBuf> {
    let StoreSettings::Local(dir) = &storage.destination else { return None };
    path::absolute(dir).ok()
}

/// Returns the path or URL of a destination.
pub(super) fn location_of(destination: &StoreSettings) -> String {
    match destination {
        StoreSettings::Local(dir) => dir.display().to_string(),
        StoreSettings::S3(s3) => {
            let name = &s3.static_snapshot_name;
            format!("{}s3://{}/{}{name}", s3.endpoint, s3.bucket, directory_prefix(&s3.key_prefix))
        }
        StoreSettings::Gcs(gcs) => {
            format!("{}gs://{}/{}", gcs.endpoint, gcs.bucket, directory_prefix(&gcs.prefix))
        }
        StoreSettings::Azure(azure) => format!(
            "{}az://{}/{}/{}",
            azure.endpoint,
            azure.account_name,
            azure.container_name,
            directory_prefix(&azure.prefix)
        ),
    }
}

fn directory_prefix(prefix: &str) -> String {
    format!("{}/", prefix.trim_matches('/'))
}
