//! Reads the clock of a bucket's service from the header `Date` of a response (RFC 9110, 6.6.1).

use std::time::SystemTime;

use object_store::list::PaginatedListOptions;

use super::Bucket;
use crate::StoreError;
use crate::http::with_date;

impl Bucket {
    /// Asks for the shortest listing, which every reader of a backup may do.
    pub(super) async fn read_clock(&self) -> Result<Option<SystemTime>, StoreError> {
        let prefix = Some(self.root.as_str()).filter(|root| !root.is_empty());
        let options = PaginatedListOptions {
            delimiter: Some("/".into()),
            max_keys: Some(1),
            ..PaginatedListOptions::default()
        };
        let what = self.action("read the time");
        let listing = self.send(&what, || self.store.list_paginated(prefix, options.clone()));
        let (listed, date) = with_date(listing).await;
        listed?;
        Ok(date)
    }
}
