//! The snapshot agent's settings as other commands use them, to find its stores and its cluster.

use std::collections::BTreeMap;
use std::path;

use anyhow::{Context as _, Result, anyhow};
use backup::stores::{Azure, Gcs, S3, StoreSettings};
use client::Client;
use config::snapshot_agent::{self, StorageKind};

use super::super::{FILES, STORAGE_FLAGS};
use super::RawSettings;
use super::layers::Layers;

use crate::command::http;
use crate::console::Console;
use crate::flags::Parsed;

/// The configuration files and storage flags on a command line.
pub(in crate::command::snapshot) struct StorageSettings {
    raw: RawSettings,
    env: BTreeMap<String, String>,
    /// The keys that `env` sets.
    from_env: config::Document,
}

impl StorageSettings {
    /// Returns whether the command line has a configuration file or a storage flag.
    pub(in crate::command::snapshot) fn is_given(parsed: &Parsed) -> bool {
        parsed.has_any(FILES) || parsed.has_any(STORAGE_FLAGS)
    }

    pub(in crate::command::snapshot) fn read(
        parsed: &Parsed,
        console: &Console<'_>,
    ) -> Result<Self> {
        let is_given = Self::is_given(parsed);
        let raw = RawSettings::with_flags(parsed, parsed.given_flags().filter(|_| is_given));
        let (raw, env) = (raw.map_err(|why| anyhow!("Error: {why}"))?, console.env.clone());
        Ok(Self { raw, from_env: snapshot_agent::from_env(&env), env })
    }

    fn layers(&self) -> Layers<'_> {
        self.raw.layers(&self.from_env)
    }

    /// Returns the settings of the destination with this bucket, or else of the first one of its kind.
    fn layers_of(&self, kind: StorageKind, bucket: Option<&str>) -> Layers<'_> {
        let blocks = self.raw.files.destinations.iter().filter(|block| block.kind == kind);
        let all = blocks.map(|block| self.layers().with_block(block));
        let best = all.min_by_key(|layers| Some(layers.required(kind).get()) != bucket);
        best.unwrap_or_else(|| self.layers())
    }

    /// Returns the environment for parsing URLs, in which a configured Azure account takes precedence.
    pub(in crate::command::snapshot) fn env_lookup(&self) -> impl Fn(&str) -> Option<String> {
        let account = self
            .layers_of(StorageKind::Azure, None)
            .values
            .azure_blob_storage_account_name
            .get()
            .to_owned();
        move |name| {
            let is_account = name == "AZURE_STORAGE_ACCOUNT_NAME" && !account.is_empty();
            let value = if is_account { Some(&account) } else { self.env.get(name) };
            value.filter(|value| !value.is_empty()).cloned()
        }
    }

    /// Returns the stores that the snapshot agent would use.
    pub(in crate::command::snapshot) fn destinations(&self) -> Result<Vec<StoreSettings>> {
        let all = self.raw.destinations(&self.layers(), &mut Vec::new());
        let all = all.context("Error")?;
        Ok(all.into_iter().map(|storage| storage.destination).collect())
    }

    /// Adds the configured endpoint and credentials to the store of a URL. If the URL has no prefix, it also returns the store
    /// with the agent's prefix.
    pub(in crate::command::snapshot) fn complete(
        &self,
        url: StoreSettings,
    ) -> Result<(StoreSettings, Option<StoreSettings>)> {
        let or =
            |first: &str, second: String| if first.is_empty() { second } else { first.to_owned() };
        Ok(match url {
            StoreSettings::Local(_) => (url, None),
            StoreSettings::S3(url) => {
                let own = self.layers_of(StorageKind::Aws, Some(&url.bucket)).s3();
                let own = S3 { bucket: url.bucket, ..own };
                let fallback = url.key_prefix.is_empty().then(|| StoreSettings::S3(own.clone()));
                (StoreSettings::S3(S3 { key_prefix: url.key_prefix, ..own }), fallback)
            }
            StoreSettings::Gcs(url) => {
                let own = self.layers_of(StorageKind::Google, Some(&url.bucket)).google();
                let own =
                    Gcs { bucket: url.bucket, endpoint: or(&own.endpoint, url.endpoint), ..own };
                let fallback = url.prefix.is_empty().then(|| StoreSettings::Gcs(own.clone()));
                (StoreSettings::Gcs(Gcs { prefix: url.prefix, ..own }), fallback)
            }
            StoreSettings::Azure(url) => {
                let layers = self.layers_of(StorageKind::Azure, Some(&url.container_name));
                let own = layers.azure().context("Error")?;
                let has_cloud = layers.values.azure_blob_storage_environment.is_set();
                let own = Azure {
                    account_name: url.account_name,
                    container_name: url.container_name,
                    endpoint: or(&own.endpoint, url.endpoint),
                    environment: if has_cloud { own.environment } else { url.environment },
                    ..own
                };
                let fallback = url.prefix.is_empty().then(|| StoreSettings::Azure(own.clone()));
                (StoreSettings::Azure(Azure { prefix: url.prefix, ..own }), fallback)
            }
        })
    }

    /// Returns a client of the snapshot agent's Consul agent, and the datacenter.
    pub(in crate::command::snapshot) fn connect(
        &self,
        console: &mut Console<'_>,
    ) -> Result<(Client, String)> {
        let config = self.layers().client().context("Error")?;
        let client = Client::new(http::apply_env(config, console));
        Ok((client.context(http::CONNECT_ERROR)?, self.layers().values.datacenter.get().to_owned()))
    }
}

/// Returns the arguments that select a store on the command line, without its credentials.
pub(in crate::command::snapshot) fn store_arguments(store: &StoreSettings) -> String {
    let flag = |name: &str, value: &str| (!value.is_empty()).then(|| format!("-{name}={value}"));
    let words = match store {
        StoreSettings::Local(dir) => {
            let dir = path::absolute(dir).unwrap_or_else(|_| dir.clone());
            [None, None, Some(dir.display().to_string())]
        }
        StoreSettings::S3(s3) => [
            flag("aws-s3-region", &s3.region),
            flag("aws-s3-endpoint", &s3.endpoint),
            Some(format!("s3://{}/{}", s3.bucket, s3.key_prefix)),
        ],
        StoreSettings::Gcs(gcs) => [
            None,
            flag("gcs-endpoint", &gcs.endpoint),
            Some(format!("gs://{}/{}", gcs.bucket, gcs.prefix)),
        ],
        StoreSettings::Azure(azure) => [
            flag("azure-blob-account-name", &azure.account_name),
            flag("azure-blob-endpoint", &azure.endpoint),
            Some(format!("az://{}/{}", azure.container_name, azure.prefix)),
        ],
    };
    let quote = |word: String| if word.contains(' ') { format!("{word:?}") } else { word };
    words.into_iter().flatten().map(quote).collect::<Vec<_>>().join(" ")
}
