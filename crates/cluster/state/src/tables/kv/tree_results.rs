//! The bound on the keys that a writing transaction returns.
//!
//! Every server builds the response, and 128 `get-tree` operations would list each key 128 times.

use model::{ApplyResult, Command, CommandResponse, Error, KvOp, KvVerb, Text, TxnOp};

use crate::apply::Applier;
use crate::view::View;

/// The most keys in the trees of a transaction that the leader proposes.
const PROPOSED_MAX: usize = 1_000_000;

/// The most that a server lists. It leaves room for the keys that are written between proposal and commit.
pub(crate) const LISTED_MAX: usize = 1 << 20;

/// The prefixes of the `get-tree` operations of a command.
#[derive(Debug)]
pub struct TreeReads(Vec<Text>);

impl TreeReads {
    /// Returns those of a command; `None` if they can't exceed the bound in this view.
    pub fn to_check(command: &Command, view: &View) -> Option<Self> {
        let prefix = |op: &KvOp| (op.verb == KvVerb::GetTree).then(|| op.key.clone());
        let of_any = |op: &TxnOp| if let TxnOp::Kv(op) = op { prefix(op) } else { None };
        let prefixes: Vec<Text> = match command {
            Command::Txn(ops) => ops.iter().filter_map(prefix).collect(),
            Command::CatalogTxn(ops) => ops.iter().filter_map(of_any).collect(),
            _ => return None,
        };
        (prefixes.len().saturating_mul(view.key_count()) > PROPOSED_MAX).then_some(Self(prefixes))
    }

    /// Counts their keys, up to a million.
    ///
    /// # Errors
    /// [`Error::Invalid`] if they are more.
    pub fn check(&self, view: &View) -> Result<(), Error> {
        let mut keys = self.0.iter().flat_map(|prefix| view.state().kv.with_prefix(prefix));
        if keys.nth(PROPOSED_MAX).is_none() {
            return Ok(());
        }
        Err(Error::Invalid(format!(
            "a transaction that writes may return at most {PROPOSED_MAX} keys with get-tree; nothing was changed. \
             Read the trees in a request of their own"
        )))
    }
}

impl Applier<'_> {
    /// Returns the response of a transaction, unless it lacks keys. The entry has its effect either way.
    pub(crate) fn unless_truncated(&self, response: CommandResponse) -> ApplyResult {
        let has_results = match &response {
            CommandResponse::Txn(outcome) => outcome.errors.is_empty(),
            CommandResponse::CatalogTxn(outcome) => outcome.errors.is_empty(),
            _ => false,
        };
        if !has_results || !self.tree_results.is_exceeded() {
            return Ok(response);
        }
        Err(Error::Internal(format!(
            "the transaction was applied, but its trees have more than {PROPOSED_MAX} keys, which it cannot return. \
             Read them in a request of their own"
        )))
    }
}
