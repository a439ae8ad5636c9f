//! Decides whether a response is reported as filtered by ACLs.

use crate::{
    Access, Filter, KvOp, KvVerb, Permissions, ReadRequest, ReadResponse, Resource, TxnOp,
};

impl ReadResponse {
    /// Filters the response to `request`, and returns whether it is a list that may lack results.
    pub fn filter_for(&mut self, request: &ReadRequest, permissions: &Permissions) -> bool {
        let before = self.list_len();
        self.filter(permissions);
        if permissions.is_unlimited() {
            return false;
        }
        let permissions = permissions.unobserved();
        let hides = |resource, name: &[u8]| !permissions.allows(resource, name, Access::Read);
        let hides_below =
            |resource, prefix: &[u8]| !permissions.allows_prefix(resource, prefix, Access::Read);
        let hides_keys = |op: &KvOp| match op.verb {
            KvVerb::GetTree => hides_below(Resource::Key, &op.key),
            _ => hides(Resource::Key, &op.key),
        };
        match (request, &*self) {
            // For keys the rules decide, not the rows. Otherwise a caller could spell out hidden names prefix by prefix.
            (ReadRequest::KvList(list), _) => hides_below(Resource::Key, &list.prefix),
            (ReadRequest::KvKeys(list), _) => hides_below(Resource::Key, &list.prefix),
            (ReadRequest::TxnRead(txn), _) => txn.ops.iter().any(hides_keys),
            (ReadRequest::CatalogTxnRead(txn), _) => {
                self.list_len() < before
                    || txn.ops.iter().any(|op| matches!(op, TxnOp::Kv(op) if hides_keys(op)))
            }
            // The store selects among the visible instances, without counting the others.
            (_, Self::QueryExecute(Ok(result)) | Self::QueryExecuteRemote(Ok(result))) => {
                hides(Resource::Service, &result.service) || hides_below(Resource::Node, b"")
            }
            _ => self.list_len() < before,
        }
    }

    fn list_len(&self) -> usize {
        match self {
            Self::CatalogNode(Some(node)) => node.services.len(),
            Self::CatalogTxnRead(outcome) => outcome.results.len(),
            other => other.row_count(),
        }
    }
}
