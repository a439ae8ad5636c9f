//! The reads of `consul kv get`: of the present, or with `-at` of a point in history.

use anyhow::{Context as _, Result};
use client::history::{HistoryKv, Point};
use client::{Client, KvPair, QueryOptions};

use crate::command::history::explain;
use crate::command::http;

/// Reads keys, and explains failures.
pub(super) struct Reader<'a> {
    pub(super) client: &'a Client,
    pub(super) options: QueryOptions,
    pub(super) at: Option<Point>,
}

impl Reader<'_> {
    pub(super) async fn get(&self, key: &str) -> Result<Option<KvPair>> {
        match self.at {
            Some(at) => Ok(self.past(key, false, at).await?.pop()),
            None => present(self.client.kv_get(key, &self.options).await),
        }
    }

    pub(super) async fn list(&self, prefix: &str) -> Result<Vec<KvPair>> {
        match self.at {
            Some(at) => self.past(prefix, true, at).await,
            None => present(self.client.kv_list(prefix, &self.options).await),
        }
    }

    /// Returns the keys with a prefix, each cut after the first separator behind it.
    pub(super) async fn keys(&self, prefix: &str, separator: &str) -> Result<Vec<String>> {
        if self.at.is_none() {
            return present(self.client.kv_keys(prefix, separator, &self.options).await);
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

    async fn past(&self, key: &str, recurse: bool, at: Point) -> Result<Vec<KvPair>> {
        let request = HistoryKv { key: key.into(), recurse, at };
        explain::outcome(self.client.history_kv(&request, &self.options).await, explain::NEEDS_KEYS)
    }
}

fn present<T>(result: Result<client::Answer<T>, client::Error>) -> Result<T> {
    Ok(result.context(http::QUERY_ERROR)?.value)
}
