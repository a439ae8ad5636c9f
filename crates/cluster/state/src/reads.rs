//! The execution of read requests, by subject.
//!
//! Each response has two indexes: that of the header, which is computed as in Consul 0.7.1 (often from a whole table), and that of the last change of exactly what was read, which decides whether a blocking query returns.
//! A new read request is an `impl Read` in the file of its subject.

use model::Index;

use crate::changes::{ChangeKey, ChangeKind};
use crate::tables::Table;
use crate::view::{IndexedResponse, View};
use crate::watch::WatchSet;

mod acl;
mod acl_token;
mod catalog;
mod catalog_filter;
mod coordinate;
mod criteria;
mod external;
mod health;
mod key_path;
mod kv;
mod kv_replication;
mod lookup;
mod matches;
mod query;
mod selection;
mod session;
mod summary;
mod txn;
mod usage;

pub use criteria::RowSelection;
pub use matches::{MatchedTable, Matches};

impl<A> IndexedResponse<A> {
    /// Creates a response that depends on whole tables.
    fn for_tables(view: &View, watch: &mut WatchSet, tables: &[Table], response: A) -> Self {
        for table in tables {
            watch.table(*table);
        }
        let index = view.state().indexes.max(tables);
        Self::new(view, response, index, index)
    }

    /// Creates a response that depends on an object whose changes are recorded by name, even if it doesn't exist.
    fn for_name(
        view: &View,
        watch: &mut WatchSet,
        subject: &ChangeKey,
        header: Index,
        response: A,
    ) -> Self {
        watch.subject(subject);
        match view.state().changes.get(subject) {
            Some(changed) => Self::new(view, response, header, changed),
            None => Self::new_with_reaped(view, response, header, 0),
        }
    }

    /// Creates a response that depends on one row. An existing row contains the index of its last change; only deletions
    /// are recorded.
    fn for_row(
        view: &View,
        watch: &mut WatchSet,
        (kind, id): (ChangeKind, &[u8]),
        table: Table,
        (response, modified): (A, Option<Index>),
    ) -> Self {
        let subject = ChangeKey::new(kind, id);
        let header = view.state().indexes.get(table);
        match modified {
            Some(modified) => {
                watch.subject(&subject);
                Self::new(view, response, header, modified)
            }
            None => Self::for_name(view, watch, &subject, header, response),
        }
    }
}
