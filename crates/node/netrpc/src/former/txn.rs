//! Transactions: the methods of `Txn`.

use std::sync::Arc;

use model::{CatalogRow, CatalogVerb, Check, Error, Service, Text, TxnError, TxnOp, TxnRow};
use rpc::Meta;

use super::QueryOptions;
use super::catalog::{Node, NodeService};
use super::health::{HealthCheck, registered_check};
use super::kv::DirEntry;

records! {
    /// The request of `Txn.Apply` and `Txn.Read`.
    TxnRequest {
        ops: Vec<Op> = "Ops",
        ..options: QueryOptions,
    }

    /// An operation, of which one field is set.
    Op {
        kv: Option<Box<KeyOp>> = "KV",
        node: Option<Box<NodeOp>> = "Node",
        service: Option<Box<ServiceOp>> = "Service",
        check: Option<Box<CheckOp>> = "Check",
    }

    /// An operation on keys.
    KeyOp {
        verb: Text = "Verb",
        entry: DirEntry = "DirEnt",
    }

    /// An operation on a node.
    NodeOp {
        verb: Text = "Verb",
        node: PeerNode = "Node",
    }

    /// An operation on a service.
    ServiceOp {
        verb: Text = "Verb",
        node: Text = "Node",
        service: PeerService = "Service",
    }

    /// An operation on a check.
    CheckOp {
        verb: Text = "Verb",
        check: PeerCheck = "Check",
    }

    /// The node of an operation, with the peer that it belongs to.
    PeerNode {
        peer: Text = "PeerName",
        ..row: Node,
    }

    /// The service of an operation, with the peer that it belongs to.
    PeerService {
        peer: Text = "PeerName",
        ..row: NodeService,
    }

    /// The check of an operation, with the peer that it belongs to.
    PeerCheck {
        peer: Text = "PeerName",
        ..row: HealthCheck,
    }

    /// The response. That of a write has no metadata.
    TxnResponse {
        results: Option<Vec<Row>> = "Results",
        errors: Option<Vec<OpError>> = "Errors",
        ..meta: Meta,
    }

    /// A result, of which one field is set.
    Row {
        kv: Option<DirEntry> = "KV",
        node: Option<Box<Node>> = "Node",
        service: Option<Arc<Service>> = "Service",
        check: Option<Arc<Check>> = "Check",
    }

    /// The error of one operation.
    OpError {
        op_index: usize = "OpIndex",
        what: String = "What",
    }
}

impl Op {
    /// Returns the peers that its rows name; empty ones stand for this cluster.
    pub fn peers(&self) -> impl Iterator<Item = &Text> {
        (self.node.iter().map(|op| &op.node.peer))
            .chain(self.service.iter().map(|op| &op.service.peer))
            .chain(self.check.iter().map(|op| &op.check.peer))
    }
}

impl From<&TxnOp> for Op {
    fn from(op: &TxnOp) -> Self {
        let (verb, row) = match op {
            TxnOp::Kv(op) => {
                let (verb, entry) = DirEntry::of_op(op);
                return Self { kv: Some(Box::new(KeyOp { verb, entry })), ..Self::default() };
            }
            TxnOp::Catalog(verb, row) => (verb, row),
        };
        let (verb, modify_index) = match *verb {
            CatalogVerb::Get => ("get".into(), 0),
            CatalogVerb::Set => ("set".into(), 0),
            CatalogVerb::Cas(index) => ("cas".into(), index),
            CatalogVerb::Delete => ("delete".into(), 0),
            CatalogVerb::DeleteCas(index) => ("delete-cas".into(), index),
        };
        let (mut op, peer) = (Self::default(), Text::default());
        match &**row {
            CatalogRow::Node(node) => {
                let row = Node { modify_index, ..Node::new(node, &Text::default()) };
                let node = PeerNode { peer, row };
                op.node = Some(Box::new(NodeOp { verb, node }));
            }
            CatalogRow::Service(node, service) => {
                let service =
                    PeerService { peer, row: NodeService { modify_index, ..service.into() } };
                op.service = Some(Box::new(ServiceOp { verb, node: node.clone(), service }));
            }
            CatalogRow::Check(check) => {
                let check = PeerCheck { peer, row: HealthCheck { modify_index, ..check.into() } };
                op.check = Some(Box::new(CheckOp { verb, check }));
            }
        }
        op
    }
}

impl TryFrom<Op> for TxnOp {
    type Error = Error;

    fn try_from(op: Op) -> Result<Self, Error> {
        let (kind, verb, index, row) = match op {
            Op { kv: Some(op), .. } => return op.entry.into_op(&op.verb).map(Self::Kv),
            Op { node: Some(op), .. } => {
                ("Node", op.verb, op.node.row.modify_index, CatalogRow::Node(op.node.row.into()))
            }
            Op { service: Some(op), .. } => {
                let index = op.service.row.modify_index;
                (
                    "Service",
                    op.verb,
                    index,
                    CatalogRow::Service(op.node, op.service.row.registered()?),
                )
            }
            Op { check: Some(op), .. } => {
                let index = op.check.row.modify_index;
                ("Check", op.verb, index, CatalogRow::Check(registered_check(op.check.row.into())))
            }
            _ => return Err(Error::invalid("expected an operation on KV, Node, Service or Check")),
        };
        let verb = match verb.as_bytes() {
            b"get" => CatalogVerb::Get,
            b"set" => CatalogVerb::Set,
            b"cas" => CatalogVerb::Cas(index),
            b"delete" => CatalogVerb::Delete,
            b"delete-cas" => CatalogVerb::DeleteCas(index),
            _ => return Err(Error::Invalid(format!("unknown {kind} verb {verb:?}"))),
        };
        Ok(Self::Catalog(verb, Box::new(row)))
    }
}

impl Row {
    /// Converts a result of a transaction in this datacenter.
    pub fn new(row: TxnRow, datacenter: &Text) -> Self {
        let mut shown = Self::default();
        match row {
            TxnRow::Kv(result) => {
                let entry = shown.kv.insert((&result.entry).into());
                entry.value.take_if(|_| !result.with_value);
            }
            TxnRow::Node(node) => shown.node = Some(Box::new(Node::new(&node, datacenter))),
            TxnRow::Service(service) => shown.service = Some(service),
            TxnRow::Check(check) => shown.check = Some(check),
        }
        shown
    }

    /// Converts it back; `None` if no field is set.
    pub fn into_row(self) -> Option<TxnRow> {
        let key = |entry: DirEntry| {
            TxnRow::Kv(model::TxnResult { with_value: entry.value.is_some(), entry: entry.into() })
        };
        (self.kv.map(key))
            .or(self.node.map(|node| TxnRow::Node(Arc::new((*node).into()))))
            .or(self.service.map(TxnRow::Service))
            .or(self.check.map(TxnRow::Check))
    }
}

impl From<TxnError> for OpError {
    fn from(TxnError { op_index, what }: TxnError) -> Self {
        Self { op_index, what }
    }
}

impl From<OpError> for TxnError {
    fn from(OpError { op_index, what }: OpError) -> Self {
        Self { op_index, what }
    }
}
