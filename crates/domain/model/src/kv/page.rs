//! Listings of keys in pages, which a client asks for one by one.

use serde::{Deserialize, Serialize};

use crate::{Filter, KvEntry, Permissions, Text};

/// Lists one page of what [`KvList`](crate::KvList) or [`KvKeys`](crate::KvKeys) would return.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct KvListPage {
    /// The prefix; empty for all keys.
    pub prefix: Text,
    /// What each row is.
    pub form: KvRowForm,
    /// The page has only names that sort after this one; empty for the first page.
    pub after: Text,
    /// The most rows, up to [`Self::SIZE_MAX`].
    pub size: usize,
}

impl KvListPage {
    /// The size of a page if the client names none.
    pub const SIZE_DEFAULT: usize = 1000;
    /// The most rows of a page.
    pub const SIZE_MAX: usize = 10_000;
    /// A page ends with the row at which its keys and values reach this many bytes.
    pub const BYTES_MAX: usize = 4 << 20;
}

/// What the rows of a page are.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum KvRowForm {
    /// Whole entries.
    Entries,
    /// Keys, each truncated after the first occurrence of this separator behind the prefix, unless it is empty.
    Keys(Text),
}

/// The response to [`KvListPage`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct KvListed {
    /// The rows, sorted by name.
    pub rows: KvRows,
    /// The `after` of the next page; `None` if the caller may read no further key.
    pub next: Option<Text>,
}

/// The rows of a page, in the form that the request has named.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum KvRows {
    /// Whole entries.
    Entries(Vec<KvEntry>),
    /// Keys, and common prefixes of keys.
    Keys(Vec<Text>),
}

impl Filter for KvListed {
    fn filter(&mut self, permissions: &Permissions) {
        match &mut self.rows {
            KvRows::Entries(entries) => entries.filter(permissions),
            KvRows::Keys(keys) => keys.filter(permissions),
        }
    }
}
