//! Decides whether a response is reported as filtered by ACLs, and whether it must conceal what was requested.

use crate::{
    Access, CheckList, Filter, KvOp, KvVerb, NodeSummaries, Permissions, ReadRequest, ReadResponse,
    Resource, Row, Text, TxnOp,
};

impl ReadRequest {
    /// Returns whether it asks for a node, service or status whose rows the rules hide.
    fn asks_for_hidden(&self, permissions: &Permissions) -> bool {
        let hides_nodes = || !permissions.allows_some(Resource::Node, b"", Access::Read);
        let hides_service = |name: &Text| {
            let is_open = *name == crate::CONSUL && !permissions.enforces_version_8();
            hides_nodes() || (!is_open && permissions.hides(Resource::Service, name))
        };
        match self {
            Self::CatalogService(it) => hides_service(&it.service),
            Self::HealthService(it) => hides_service(&it.service),
            Self::HealthChecks(it) => hides_service(&it.service),
            Self::NodeSummaries(NodeSummaries::Service(name)) => hides_service(name),
            Self::MatchingChecks(it) => match &it.list {
                CheckList::Service(list) => hides_service(&list.service),
                CheckList::State(_) => hides_nodes(),
            },
            Self::HealthState(_) => hides_nodes(),
            Self::CatalogNode(it) => permissions.hides(Resource::Node, &it.node),
            Self::HealthNode(it) => permissions.hides(Resource::Node, &it.node),
            Self::NodeSummaries(NodeSummaries::Node(it)) => permissions.hides(Resource::Node, it),
            Self::SessionNode(it) => permissions.hides(Resource::Session, &it.node),
            _ => false,
        }
    }
}

impl ReadResponse {
    /// Returns whether the response to `request` must not depend on whether the requested name exists, and then marks
    /// a summary as filtered. Call it before [`filter_for`](Self::filter_for).
    pub fn conceal_for(&mut self, request: &ReadRequest, permissions: &Permissions) -> bool {
        fn shows<R: Row>(rows: &[R], permissions: &Permissions) -> bool {
            rows.iter().any(|row| row.is_visible(permissions))
        }
        if permissions.is_unlimited() {
            return false;
        }
        let permissions = &permissions.unobserved();
        // Rules and names may differ in case, so a visible row decides first.
        let has_visible = match &*self {
            Self::CatalogService(rows) | Self::HealthService(rows) => shows(rows, permissions),
            Self::HealthNode(rows)
            | Self::HealthChecks(rows)
            | Self::HealthState(rows)
            | Self::MatchingChecks(rows) => shows(rows, permissions),
            Self::CatalogNode(node) => shows(node.as_slice(), permissions),
            Self::SessionNode(rows) => shows(rows, permissions),
            Self::NodeSummaries(summary) => !summary.rows.is_empty(),
            _ => return false,
        };
        let conceals = !has_visible && request.asks_for_hidden(permissions);
        if let Self::NodeSummaries(summary) = self {
            summary.is_filtered |= conceals;
        }
        conceals
    }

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
            (ReadRequest::KvListPage(list), _) => hides_below(Resource::Key, &list.prefix),
            (ReadRequest::KvUsage(usage), _) => hides_below(Resource::Key, &usage.prefix),
            (ReadRequest::TxnRead(txn), _) => txn.ops.iter().any(hides_keys),
            (ReadRequest::CatalogTxnRead(txn), _) => txn.ops.iter().any(|op| match op {
                TxnOp::Kv(op) => hides_keys(op),
                TxnOp::Catalog(_, row) => row.may_be_hidden(&permissions),
            }),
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
            other => other.row_count(),
        }
    }
}
