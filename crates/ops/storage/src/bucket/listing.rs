//! Lists a bucket page by page, in the order of its keys.
//!
//! Amazon, Google and Azure list in that order, so a listing can begin behind a key and end early. Others, such as Storj, list in
//! the order of encrypted names, and `start-after` then skips at random. So it is sent only to a service that has shown its order.

use std::collections::BTreeMap;
use std::time::Duration;

use object_store::list::{PaginatedListOptions, PaginatedListResult};
use tokio::time::timeout;

use super::Bucket;
use crate::errors::TimedOut;
use crate::{Entry, Query, StoreError};

/// The timeout of a complete listing, in case the store's pages never end.
const LIST_TIMEOUT: Duration = Duration::from_secs(900);

/// The maximum number of objects in one listing.
const OBJECTS_MAX: usize = 1_000_000;

/// How many keys in ascending order show that a service sorts them.
const EVIDENCE: usize = 32;

/// The size of the first page if only the first few objects are wanted. It has room for the [evidence](EVIDENCE).
const SHORT_PAGE: usize = 100;

const NO_LISTING: &str = "the store returned status 404; check the endpoint and the bucket's name";

/// What the listings so far have shown.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Order {
    Unknown,
    Sorted,
    Other,
}

impl Bucket {
    pub(super) async fn list_below(
        &self,
        root: &str,
        query: &Query,
    ) -> Result<BTreeMap<String, Entry>, StoreError> {
        let what = self.action(&format!("list {}", query.subject));
        let listed = timeout(LIST_TIMEOUT, self.read_pages(root, query, &what)).await;
        listed.unwrap_or_else(|_| Err(StoreError::failed(&what, TimedOut(LIST_TIMEOUT))))
    }

    /// Returns at least the first `query.limit` objects. A service may list an object twice.
    async fn read_pages(
        &self,
        root: &str,
        query: &Query,
        what: &str,
    ) -> Result<BTreeMap<String, Entry>, StoreError> {
        let prefix = format!("{root}{}", query.folder);
        let prefix = Some(prefix.as_str()).filter(|it| !it.is_empty());
        let delimiter = query.folder.is_empty().then_some("/".into());
        let max_keys = (query.after.is_empty() && query.limit < SHORT_PAGE).then_some(SHORT_PAGE);
        let mut options = PaginatedListOptions { delimiter, max_keys, ..Default::default() };
        let (mut found, mut count) = (BTreeMap::new(), 0);
        // The last wanted key since the first page, and the number of such keys.
        let (mut last, mut seen) = (String::new(), 0);
        loop {
            let skips = *self.order.lock() == Order::Sorted && last < query.after;
            let is_misled = *self.order.lock() == Order::Other && options.offset.is_some();
            if is_misled || (skips && options.offset.is_none()) {
                options.offset = skips.then(|| format!("{root}{}", query.after));
                (options.page_token, last, seen) = (None, String::new(), 0);
            }
            let page = || self.store.list_paginated(prefix, options.clone());
            let PaginatedListResult { result, page_token } = match self.send(what, page).await {
                // A prefix without objects has an empty page, so this is no absence.
                Err(StoreError::NotFound(_)) => return Err(StoreError::failed(what, NO_LISTING)),
                page => page?,
            };
            count += result.objects.len() + result.common_prefixes.len();
            if count > OBJECTS_MAX {
                return Err(StoreError::Settings(format!(
                    "{what}: there are more than {OBJECTS_MAX} objects; use a separate prefix for snapshots"
                )));
            }
            let mut order = *self.order.lock();
            for object in result.objects {
                let key = object.location.as_ref().strip_prefix(root);
                let Some(key) = key.filter(|key| (query.select)(key)) else { continue };
                seen += 1;
                order = order.max(match (key < last.as_str(), seen >= EVIDENCE) {
                    (true, _) => Order::Other,
                    (false, true) => Order::Sorted,
                    (false, false) => Order::Unknown,
                });
                key.clone_into(&mut last);
                if last > query.after {
                    let (key, version) = (last.clone(), Some(object.e_tag.unwrap_or_default()));
                    let (size, modified_at) = (object.size, object.last_modified.into());
                    found.insert(
                        last.clone(),
                        Entry { key, size, modified_at, version, is_regular: true },
                    );
                }
            }
            *self.order.lock() = order;
            options.page_token = page_token.filter(|token| !token.is_empty());
            options.max_keys = None;
            let is_done = match order {
                Order::Other if options.offset.is_some() => false,
                Order::Sorted if found.len() >= query.limit => true,
                _ => options.page_token.is_none(),
            };
            if is_done {
                return Ok(found);
            }
        }
    }
}
