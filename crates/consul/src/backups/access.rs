//! How a command finds snapshots and stores, reaches them, and decrypts them.

use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use backup::location::parse_store;
use backup::stores::StoreSettings;
use client::QueryOptions;
use wording::{label, labeled};

use super::connection::Target;
use super::source::IdentityFiles;
use super::storage::{StorageFlags, has_storage_settings};
use crate::console::Console;
use crate::flags::Parsed;
use crate::http;

/// How long the cluster has to name its stores. Without a leader, it holds a request for seven seconds.
const CLUSTER_TIMEOUT: Duration = Duration::from_secs(15);

/// What the flags say about that.
pub(crate) struct Access {
    pub(crate) storage: StorageFlags,
    pub(crate) identities: IdentityFiles,
    /// The cluster that is asked for its stores; `None` if flags or files name some.
    pub(crate) cluster: Option<Target>,
}

impl Access {
    pub(crate) fn read(parsed: &Parsed) -> Self {
        let asks_cluster = parsed.arguments.is_empty() && !has_storage_settings(parsed);
        Self {
            storage: StorageFlags::read(parsed),
            identities: IdentityFiles::read(parsed),
            cluster: if asks_cluster { Some(Target::read(parsed)) } else { None },
        }
    }

    /// Returns the stores for a command without a STORE argument: those of the flags and files, or else those of the cluster.
    pub(crate) fn default_stores(&self, console: &mut Console<'_>) -> Result<Vec<StoreSettings>> {
        let Some(cluster) = &self.cluster else {
            return self.storage.load(console)?.destinations().map_err(label::add);
        };
        let urls = self.stores_of(cluster, console).map_err(|why| {
            labeled!("cannot take the store from the cluster: {why:#}. Name it as an argument")
        })?;
        console.eprintln(format_args!("Reading the cluster's backup in {}", urls.join(" and ")));
        let environment = console.env_lookup();
        let parse = |url: &String| {
            parse_store(url, &environment).map_err(|why| labeled!("cannot use {url}: {why}"))
        };
        urls.iter().map(parse).collect()
    }

    fn stores_of(&self, cluster: &Target, console: &mut Console<'_>) -> Result<Vec<String>> {
        let (client, datacenter) = cluster.connect(&self.storage, console)?;
        let options = QueryOptions { datacenter, ..QueryOptions::default() };
        let settings = http::block_on(async {
            let asked = tokio::time::timeout(CLUSTER_TIMEOUT, client.backup_settings(&options));
            Ok(asked.await.context("the servers don't respond")??)
        })?;
        ensure!(!settings.stores.is_empty(), "its servers have no backup");
        Ok(settings.stores)
    }
}
