//! Read-only transactions.

use model::{TxnOutcome, TxnRead};

use crate::tables::kv::read_only_txn;
use crate::view::{IndexedResponse, Read, View};
use crate::watch::WatchSet;

impl Read for TxnRead {
    /// There are no blocking queries for transactions, so the response has no index of its own.
    fn read(&self, view: &View, _: &mut WatchSet) -> IndexedResponse<TxnOutcome> {
        IndexedResponse::new(view, read_only_txn(&view.state().kv, &self.ops), 0, 0)
    }
}
