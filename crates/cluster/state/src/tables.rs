//! The tables of the state.
//!
//! A table consists of rows and the indexes over them. The commands on a table are in its file, in `impl Applier`, even if they change other tables, too.
//! A new table is a file here, a field of [`State`](crate::state::State), and a variant of [`Table`].

use model::Index;

pub(crate) mod acl;
pub(crate) mod acl_accessor;
mod acl_links;
pub(crate) mod acl_login;
pub(crate) mod acl_policy;
pub(crate) mod acl_replica;
pub(crate) mod acl_token;
mod autopilot;
mod backup;
pub(crate) mod catalog;
pub(crate) mod coordinate;
pub(crate) mod kv;
pub(crate) mod kv_replication;
mod lanes;
pub(crate) mod lock_delay;
mod op_error;
pub(crate) mod packed;
pub(crate) mod query;
pub(crate) mod removed_tokens;
mod reversed_name;
pub(crate) mod rows;
pub(crate) mod session;
mod takeover;
pub(crate) mod tombstone;
pub(crate) mod trust;
pub(crate) mod upgrade;

/// The tables whose last change the API shows as an index.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
#[repr(u8)]
pub(crate) enum Table {
    Nodes,
    Services,
    Checks,
    Kvs,
    Tombstones,
    Sessions,
    Acls,
    Coordinates,
    Queries,
}

impl Table {
    /// All tables. Their order is part of checkpoints and must never change.
    pub(crate) const ALL: [Self; 9] = [
        Self::Nodes,
        Self::Services,
        Self::Checks,
        Self::Kvs,
        Self::Tombstones,
        Self::Sessions,
        Self::Acls,
        Self::Coordinates,
        Self::Queries,
    ];
}

/// The index of the last change of each table.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(crate) struct Indexes([Index; Table::ALL.len()]);

impl Indexes {
    /// Returns the index of the table's last change; 0 for never.
    pub(crate) fn get(&self, table: Table) -> Index {
        self.0[table as usize]
    }

    /// Records a change. A lower index than the current one is ignored.
    pub(crate) fn raise(&mut self, table: Table, index: Index) {
        let slot = &mut self.0[table as usize];
        *slot = index.max(*slot);
    }

    /// Returns the index of the last change of any table.
    pub(crate) fn newest(&self) -> Index {
        self.max(&Table::ALL)
    }

    /// Returns the index of the last change of these tables.
    pub(crate) fn max(&self, tables: &[Table]) -> Index {
        tables.iter().map(|table| self.get(*table)).max().unwrap_or(0)
    }
}
