//! The replicated state: tables, indexes, versions, watches, applying commands, saving and restoring snapshots.
//!
//! It reads no clock, uses no random numbers, spawns no tasks and doesn't know the log: the same commands give the same state, byte for byte.
//!
//! Start with [`Store`] (the one writer) and [`StoreReader`] (all readers).
//! Commands are applied in `tables/` and read requests are executed in `reads/`, in the file of their subject.
//! A new read request needs an `impl Read` there. A new table is a file in `tables/`; the compiler then reports what else it needs.
//!
//! ```
//! use model::{Command, KvGet, KvOp, KvVerb, LogEntry, Text};
//! use state::{Read, Store, WatchSet};
//!
//! let mut store = Store::new();
//! let reader = store.reader();
//!
//! // Read a key, and record what the response depends on.
//! let view = reader.view();
//! let mut watch = WatchSet::enabled();
//! let request = KvGet { key: Text::from("config/db") };
//! assert!(request.read(&view, &mut watch).response.is_none());
//! let subscription = reader.subscribe(&view, &watch);
//!
//! // Apply a log entry, and make it visible to readers.
//! let op = KvOp { verb: KvVerb::Set, key: request.key.clone(), value: Text::from("x"), flags: 0 };
//! let applied = store.apply(1, 1, LogEntry::new(0, Command::Kv(op)));
//! assert!(applied.result.is_ok());
//! store.publish();
//!
//! // The subscription has fired, and the response has changed.
//! assert!(subscription.has_changed());
//! let found = request.read(&reader.view(), &mut WatchSet::disabled());
//! assert!(found.is_newer_than(view.index().max(1) - 1));
//! assert_eq!(found.index, applied.index);
//! ```

mod store;

mod apply;
mod changes;
mod cost;
mod digest;
mod earlier;
mod restore;
mod size;
mod state;
mod tables;

mod budget;
mod reads;
mod state_lookup;
mod view;
mod watch;

pub mod archive;
pub mod checkpoint;
pub mod diff;
pub mod history;
pub mod kv_replication;
mod template;

pub use apply::Effect;
pub use budget::RowBudget;
pub use checkpoint::LoadError;
pub use digest::Digest;
pub use reads::{MatchedTable, Matches, RowSelection};
pub use size::key_size;
pub use store::{Applied, Store};
pub use tables::acl_policy::AclDefinitions;
pub use tables::acl_replica::AclReplica;
pub use tables::kv::tree_results::TreeReads;
pub use tables::trust::TrustTable;
pub use template::{check_saved_template, check_template_size, has_recent_regexp};
pub use view::{IndexedResponse, Read, ReadContext, StoreReader, View};
pub use watch::{Subscription, Wakeups, WatchSet};
