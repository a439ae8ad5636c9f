//! Keeps a command that destroys by prefix from taking the neighbours of a folder.
//!
//! To the servers, `app` is a prefix of `app/db` and of `app-billing/rate`. An operator who types it usually means the folder.

use std::collections::BTreeSet;

use anyhow::{Context as _, Result, bail};
use client::history::Point;
use client::{Client, QueryOptions};
use wire::shell::quote;

use super::reader::Reader;
use super::strip_slash;
use crate::http;

/// The number of neighbours that a refusal names.
const SHOWN_MAX: usize = 3;

/// What a prefix without a final slash matches.
pub(crate) struct Matches {
    prefix: String,
    has_folder: bool,
    /// The first few other names, each up to its next slash.
    neighbours: BTreeSet<String>,
}

impl Matches {
    /// Returns an empty set; `None` if the prefix ends with a slash or stands for all names.
    pub(crate) fn of(prefix: &str) -> Option<Self> {
        if prefix.is_empty() || prefix.ends_with('/') {
            return None;
        }
        Some(Self { prefix: prefix.to_owned(), has_folder: false, neighbours: BTreeSet::new() })
    }

    /// Notes a name, if it has the prefix. A key that equals the prefix belongs to its folder.
    pub(crate) fn add(&mut self, name: &str) {
        let Some(rest) = strip_slash(name).strip_prefix(strip_slash(&self.prefix)) else {
            return;
        };
        match rest.split_inclusive('/').next() {
            Some("/") => self.has_folder = true,
            Some(end) if self.neighbours.len() < SHOWN_MAX => {
                self.neighbours.insert(format!("{}{end}", self.prefix));
            }
            Some(_) | None => {}
        }
    }

    /// Notes the keys that the cluster has now.
    pub(crate) async fn add_present(
        &mut self,
        client: &Client,
        options: &QueryOptions,
    ) -> Result<()> {
        let listed = client.kv_keys(&self.prefix, "/", options).await;
        for key in listed.context(http::QUERY_ERROR)?.value {
            self.add(&key);
        }
        Ok(())
    }

    /// Notes the keys that the cluster had at a point in history.
    pub(crate) async fn add_past(
        &mut self,
        client: &Client,
        options: &QueryOptions,
        at: Point,
    ) -> Result<()> {
        let reader = Reader::Servers(client, options.clone(), Some(at));
        for key in reader.keys(&self.prefix, "/").await? {
            self.add(&key);
        }
        Ok(())
    }

    /// Fails if the prefix matches a folder and other names too.
    pub(crate) fn refuse_neighbours(&self) -> Result<()> {
        if !self.has_folder || self.neighbours.is_empty() {
            return Ok(());
        }
        let prefix = &self.prefix;
        let folder = format!("{prefix}/");
        let neighbours = Vec::from_iter(self.neighbours.iter().map(|name| format!("{name:?}")));
        bail!(
            "Error! The prefix {prefix:?} matches the folder {folder:?}, but also names such as {}, so nothing was changed\n\
             Name each of those that you mean on its own. For the folder, pass {}",
            neighbours.join(", "),
            quote(&folder)
        )
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_prefix_is_refused_if_it_matches_a_folder_and_other_names() {
        for (prefix, names, is_refused) in [
            ("app", &["app/db", "app-billing/rate"][..], true),
            ("app", &["app/", "apple"], true),
            ("/team/app", &["team/app/db", "team/app2/db"], true),
            ("app", &["app", "app/db", "other/app"], false),
            ("tmp-", &["tmp-1/a", "tmp-2/a", "tmp-3"], false),
            ("app", &[], false),
        ] {
            let mut matches = Matches::of(prefix).unwrap();
            for name in names {
                matches.add(name);
            }
            assert_eq!(matches.refuse_neighbours().is_err(), is_refused, "{prefix}: {names:?}");
        }
        assert!(Matches::of("app/").is_none() && Matches::of("").is_none());
    }
}
