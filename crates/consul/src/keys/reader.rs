//! The reads of `consul kv get`: of the present, of a point in history, or of a point in a store.

use anyhow::{Context as _, Result};
use backup::history::Built;
use client::history::{HistoryKv, Point};
use client::{Client, KvPair, QueryOptions};

use crate::history::explain;
use crate::http;

/// Reads keys, and explains failures.
pub(crate) enum Reader<'a> {
    /// Asks the servers, for the present or for a point.
    Servers(&'a Client, QueryOptions, Option<Point>),
    /// Reads a state that was built from a store.
    Store(&'a Built),
}

impl Reader<'_> {
    pub(crate) async fn get(&self, key: &str) -> Result<Option<KvPair>> {
        match self {
            Self::Servers(client, options, None) => present(client.kv_get(key, options).await),
            Self::Servers(client, options, Some(at)) => {
                Ok(past(client, options, HistoryKv { key: key.into(), recurse: false, at: *at })
                    .await?
                    .pop())
            }
            Self::Store(built) => Ok(built.entries(key, false).first().map(pair)),
        }
    }

    pub(crate) async fn list(&self, prefix: &str) -> Result<Vec<KvPair>> {
        match self {
            Self::Servers(client, options, None) => present(client.kv_list(prefix, options).await),
            Self::Servers(client, options, Some(at)) => {
                past(client, options, HistoryKv { key: prefix.into(), recurse: true, at: *at })
                    .await
            }
            Self::Store(built) => Ok(built.entries(prefix, true).iter().map(pair).collect()),
        }
    }

    /// Returns the keys with a prefix, each cut after the first separator behind it.
    pub(crate) async fn keys(&self, prefix: &str, separator: &str) -> Result<Vec<String>> {
        if let Self::Servers(client, options, None) = self {
            return present(client.kv_keys(prefix, separator, options).await);
        }
        let cut = |KvPair { mut key, .. }| {
            let rest = key.strip_prefix(prefix).filter(|_| !separator.is_empty());
            if let Some(at) = rest.and_then(|rest| rest.find(separator)) {
                key.truncate(prefix.len() + at + separator.len());
            }
            key
        };
        let mut keys: Vec<String> = self.list(prefix).await?.into_iter().map(cut).collect();
        keys.dedup();
        Ok(keys)
    }
}

async fn past(client: &Client, options: &QueryOptions, request: HistoryKv) -> Result<Vec<KvPair>> {
    explain::outcome(client.history_kv(&request, options).await, explain::NEEDS_KEYS)
}

fn pair(entry: &model::KvEntry) -> KvPair {
    KvPair {
        key: String::from_utf8_lossy(entry.key()).into_owned(),
        create_index: entry.create_index(),
        modify_index: entry.modify_index(),
        lock_index: entry.lock_index(),
        flags: entry.flags(),
        value: entry.value().to_vec().into(),
        session: entry.session().map(|it| it.to_string()).unwrap_or_default(),
    }
}

fn present<T>(result: Result<client::Answer<T>, client::Error>) -> Result<T> {
    Ok(result.context(http::QUERY_ERROR)?.value)
}
