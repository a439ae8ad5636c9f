//! The snapshot agent's settings as other commands use them, to find its stores and its cluster.

use std::fmt;
use std::io::Write;

use anyhow::Result;
use backup::stores::{Azure, Gcs, S3, StoreSettings};
use client::Client;
use config::snapshot_agent::StorageKind;
use credentials::client_env;

use super::layers::Layers;
use super::{Arguments, RawSettings};

/// The configuration files and storage flags on a command line.
pub struct StorageSettings {
    raw: RawSettings,
}

impl fmt::Debug for StorageSettings {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        // The settings contain secrets.
        f.debug_struct("StorageSettings").finish_non_exhaustive()
    }
}

impl StorageSettings {
    /// Reads the flags and files.
    ///
    /// # Errors
    /// If one of them is invalid.
    pub fn read(arguments: &Arguments<'_>) -> Result<Self> {
        Ok(Self { raw: RawSettings::read(arguments)? })
    }

    /// Returns the settings of the destination with this bucket, or else of the first one of its kind.
    fn layers_of(&self, kind: StorageKind, bucket: Option<&str>) -> Layers<'_> {
        let blocks = self.raw.files.destinations.iter().filter(|block| block.kind == kind);
        let all = blocks.map(|block| self.raw.layers().with_block(block));
        let best = all.min_by_key(|layers| Some(layers.required(kind).get()) != bucket);
        best.unwrap_or_else(|| self.raw.layers())
    }

    /// Returns the environment for parsing URLs, in which a configured Azure account takes precedence.
    pub fn env_lookup(&self) -> impl Fn(&str) -> Option<String> {
        let account = self
            .layers_of(StorageKind::Azure, None)
            .values
            .azure_blob_storage_account_name
            .get()
            .to_owned();
        move |name| {
            let is_account = name == "AZURE_STORAGE_ACCOUNT_NAME" && !account.is_empty();
            let value = if is_account { Some(&account) } else { self.raw.env.get(name) };
            value.filter(|value| !value.is_empty()).cloned()
        }
    }

    /// Returns the stores that the snapshot agent would use.
    ///
    /// # Errors
    /// If the settings of one are invalid.
    pub fn destinations(&self) -> Result<Vec<StoreSettings>> {
        let all = self.raw.destinations(&self.raw.layers(), &mut Vec::new())?;
        Ok(all.into_iter().map(|storage| storage.destination).collect())
    }

    /// Adds the configured endpoint and credentials to the store of a URL. If the URL has no prefix, it also returns the store
    /// with the agent's prefix.
    ///
    /// # Errors
    /// If the Azure cloud is unknown.
    pub fn complete(&self, url: StoreSettings) -> Result<(StoreSettings, Option<StoreSettings>)> {
        let or =
            |first: &str, second: String| if first.is_empty() { second } else { first.to_owned() };
        Ok(match url {
            StoreSettings::Local(_) => (url, None),
            StoreSettings::S3(url) => {
                let own = self.layers_of(StorageKind::Aws, Some(&url.bucket)).s3();
                let own = S3 { bucket: url.bucket, parameters: url.parameters, ..own };
                let fallback = url.key_prefix.is_empty().then(|| StoreSettings::S3(own.clone()));
                (StoreSettings::S3(S3 { key_prefix: url.key_prefix, ..own }), fallback)
            }
            StoreSettings::Gcs(url) => {
                let own = self.layers_of(StorageKind::Google, Some(&url.bucket)).google();
                let own = Gcs {
                    bucket: url.bucket,
                    endpoint: or(&own.endpoint, url.endpoint),
                    parameters: url.parameters,
                    ..own
                };
                let fallback = url.prefix.is_empty().then(|| StoreSettings::Gcs(own.clone()));
                (StoreSettings::Gcs(Gcs { prefix: url.prefix, ..own }), fallback)
            }
            StoreSettings::Azure(url) => {
                let layers = self.layers_of(StorageKind::Azure, Some(&url.container_name));
                let own = layers.azure()?;
                let has_cloud = layers.values.azure_blob_storage_environment.is_set();
                let own = Azure {
                    account_name: url.account_name,
                    container_name: url.container_name,
                    parameters: url.parameters,
                    endpoint: or(&own.endpoint, url.endpoint),
                    environment: if has_cloud { own.environment } else { url.environment },
                    ..own
                };
                let fallback = url.prefix.is_empty().then(|| StoreSettings::Azure(own.clone()));
                (StoreSettings::Azure(Azure { prefix: url.prefix, ..own }), fallback)
            }
        })
    }

    /// Returns a client of the snapshot agent's Consul agent, and the datacenter. Warnings go to `stderr`.
    ///
    /// # Errors
    /// If the address or the settings of a login are invalid, or a file can't be read.
    pub fn connection(&self, stderr: &mut dyn Write) -> Result<(Client, String)> {
        let layers = self.raw.layers();
        let config = client_env::apply(layers.client()?, &self.raw.env, stderr);
        let client = layers.token_origin()?.attach(Client::new(config)?);
        Ok((client, layers.values.datacenter.get().to_owned()))
    }
}
