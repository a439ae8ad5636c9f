//! The settings of a destination: its store and its retention.

use std::path::PathBuf;

use anyhow::{Context as _, Result, anyhow, bail};
use backup::location::real_path;
use backup::stores::{Azure, AzureCloud, Gcs, S3, StoreSettings};
use backup::{Defaulted, Retention};
use config::field::{Text, Uint};
use config::snapshot_agent::StorageKind;

use super::Storage;
use super::layers::Layers;

impl<'a> Layers<'a> {
    pub(super) fn retention(&self) -> Retention {
        // A store never has more than `usize::MAX` snapshots.
        let count = |field: Uint<'_>| usize::try_from(field.get()).unwrap_or(usize::MAX);
        Retention {
            newest: count(self.values.snapshot_retain),
            hourly: count(self.values.snapshot_retain_hourly),
            daily: count(self.values.snapshot_retain_daily),
            weekly: count(self.values.snapshot_retain_weekly),
            monthly: count(self.values.snapshot_retain_monthly),
        }
    }

    fn defaulted(&self) -> Defaulted {
        Defaulted {
            newest: !self.values.snapshot_retain.is_set(),
            hourly: !self.values.snapshot_retain_hourly.is_set(),
            daily: !self.values.snapshot_retain_daily.is_set(),
            weekly: !self.values.snapshot_retain_weekly.is_set(),
            monthly: !self.values.snapshot_retain_monthly.is_set(),
            continuous: !self.values.continuous_retain.is_set(),
        }
    }

    /// Returns the value that every destination of this kind needs.
    pub(super) fn required(&self, kind: StorageKind) -> Text<'a> {
        match kind {
            StorageKind::Local => self.values.local_storage_path,
            StorageKind::Aws => self.values.aws_storage_s3_bucket,
            StorageKind::Azure => self.values.azure_blob_storage_container_name,
            StorageKind::Google => self.values.google_storage_bucket,
        }
    }

    /// Returns the destination of this kind, if it is configured.
    pub(super) fn storage(&self, kind: StorageKind) -> Result<Option<Storage>> {
        let required = self.required(kind);
        if required.get().is_empty() {
            // Sample files set the key prefix without a bucket.
            let orphan_key = self.first_key(|path, value| {
                kind.has(path) && value.as_bool() != Some(false) && !path.ends_with("key_prefix")
            });
            return match orphan_key {
                Some(key) => Err(anyhow!("{key} requires {}", required.path)),
                None => Ok(None),
            };
        }
        let destination = match kind {
            StorageKind::Local => StoreSettings::Local(local_directory(required)?),
            StorageKind::Aws => StoreSettings::S3(self.s3()),
            StorageKind::Azure => StoreSettings::Azure(self.azure()?),
            StorageKind::Google => StoreSettings::Gcs(self.google()),
        };
        Ok(Some(Storage { destination, retention: self.retention(), defaulted: self.defaulted() }))
    }

    pub(super) fn s3(&self) -> S3 {
        let values = &self.values;
        S3 {
            region: values.aws_storage_s3_region.get().to_owned(),
            bucket: values.aws_storage_s3_bucket.get().to_owned(),
            key_prefix: values.aws_storage_s3_key_prefix.get().to_owned(),
            access_key_id: values.aws_storage_access_key_id.get().to_owned(),
            secret_access_key: values.aws_storage_secret_access_key.get().to_owned(),
            session_token: values.aws_storage_session_token.get().to_owned(),
            endpoint: values.aws_storage_s3_endpoint.get().to_owned(),
            force_path_style: values.aws_storage_s3_force_path_style.get(),
            server_side_encryption: values.aws_storage_s3_server_side_encryption.get(),
            enable_kms: values.aws_storage_s3_enable_kms.get(),
            kms_key: values.aws_storage_s3_kms_key.get().to_owned(),
            static_snapshot_name: values.aws_storage_s3_static_snapshot_name.get().to_owned(),
            role_arn: values.aws_storage_role_arn.get().to_owned(),
            role_session_name: values.aws_storage_role_session_name.get().to_owned(),
            web_identity_token_file: values.aws_storage_web_identity_token_file.get().to_owned(),
            sts_endpoint: values.aws_storage_sts_endpoint.get().to_owned(),
            iam_endpoint: values.aws_storage_iam_endpoint.get().to_owned(),
            ..S3::default()
        }
    }

    pub(super) fn azure(&self) -> Result<Azure> {
        let values = &self.values;
        let cloud = values.azure_blob_storage_environment.get();
        Ok(Azure {
            account_name: values.azure_blob_storage_account_name.get().to_owned(),
            account_key: values.azure_blob_storage_account_key.get().to_owned(),
            container_name: values.azure_blob_storage_container_name.get().to_owned(),
            prefix: values.azure_blob_storage_key_prefix.get().to_owned(),
            environment: AzureCloud::parse(cloud).with_context(|| {
                format!(
                    "azure_blob_storage.environment: unknown cloud {cloud:?}: expected AZUREPUBLICCLOUD, AZURECHINACLOUD, \
                     AZUREGERMANCLOUD or AZUREUSGOVERNMENTCLOUD"
                )
            })?,
            service_principal_id: values.azure_blob_storage_service_principal_id.get().to_owned(),
            service_principal_secret: values.azure_blob_storage_service_principal_secret.get().to_owned(),
            tenant_id: values.azure_blob_storage_tenant_id.get().to_owned(),
            endpoint: values.azure_blob_storage_endpoint.get().to_owned(),
            ..Azure::default()
        })
    }

    pub(super) fn google(&self) -> Gcs {
        let values = &self.values;
        Gcs {
            bucket: values.google_storage_bucket.get().to_owned(),
            prefix: values.google_storage_key_prefix.get().to_owned(),
            endpoint: values.google_storage_endpoint.get().to_owned(),
            ..Gcs::default()
        }
    }
}

/// Returns the path of a local destination. A URL would become a directory such as `./s3:`, and no backup would leave the machine.
fn local_directory(setting: Text<'_>) -> Result<PathBuf> {
    let url = setting.get().split_once("://").filter(|(scheme, _)| !scheme.contains('/'));
    let Some((scheme, _)) = url else { return Ok(PathBuf::from(setting.get())) };
    let advice = match scheme.to_ascii_lowercase().as_str() {
        "s3" => "use -aws-s3-bucket and -aws-s3-key-prefix",
        "gs" => "use -gcs-bucket and -gcs-key-prefix",
        "az" => "use -azure-blob-container-name and -azure-blob-key-prefix",
        _ => "for a bucket, use -aws-s3-bucket, -gcs-bucket or -azure-blob-container-name",
    };
    // The error omits the URL, which may contain a secret.
    bail!("{}: expected a directory, not a URL; {advice}", setting.path)
}

/// Leaves one destination of each store, because two would delete each other's snapshots. It keeps what either would keep.
pub(super) fn merge_duplicates(all: Vec<Storage>, warnings: &mut Vec<String>) -> Vec<Storage> {
    let mut merged = Vec::<(String, Storage)>::new();
    for storage in all {
        let place = match &storage.destination {
            StoreSettings::Local(dir) => real_path(dir).display().to_string(),
            bucket => location_of(bucket),
        };
        let Some((_, first)) = merged.iter_mut().find(|(known, _)| *known == place) else {
            merged.push((place, storage));
            continue;
        };
        warnings.push(format!(
            "the destinations {} and {} are one store, which gets each snapshot once and the longer retention",
            location_of(&first.destination),
            location_of(&storage.destination)
        ));
        first.retention = first.retention.at_least(storage.retention);
        if first.defaulted != storage.defaulted {
            // The recorded rules could be shorter than the explicit ones.
            first.defaulted =
                Defaulted { continuous: first.defaulted.continuous, ..Defaulted::default() };
        }
    }
    merged.into_iter().map(|(_, storage)| storage).collect()
}

/// Returns the path or URL of a destination.
pub(super) fn location_of(destination: &StoreSettings) -> String {
    match destination {
        StoreSettings::Local(dir) => dir.display().to_string(),
        StoreSettings::S3(s3) => {
            let name = &s3.static_snapshot_name;
            let endpoint = s3.endpoint.trim_end_matches('/');
            format!("{endpoint}s3://{}/{}{name}", s3.bucket, directory_prefix(&s3.key_prefix))
        }
        StoreSettings::Gcs(gcs) => {
            format!(
                "{}gs://{}/{}",
                gcs.endpoint.trim_end_matches('/'),
                gcs.bucket,
                directory_prefix(&gcs.prefix)
            )
        }
        StoreSettings::Azure(azure) => format!(
            "{}az://{}/{}/{}",
            azure.endpoint.trim_end_matches('/'),
            azure.account_name,
            azure.container_name,
            directory_prefix(&azure.prefix)
        ),
    }
}

fn directory_prefix(prefix: &str) -> String {
    format!("{}/", prefix.trim_matches('/'))
}
