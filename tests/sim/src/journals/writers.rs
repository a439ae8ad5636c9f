//! The clients that change keys, the catalog, sessions, policies, roles, tokens and queries.

use model::history::{Image, Kind};
use model::{
    AclLink, AclOp, AclPolicy, AclRole, Behavior, CatalogRow, CatalogVerb, Check, Command,
    CommandResponse, DeregisterTarget, Deregistration, KvOp, KvVerb, Node, PreparedQuery,
    Privileges, QueryService, QuerySet, Registration, Service, Session, Text, Token, TxnOp, Uuid,
};
use rand::RngExt;

use super::FOLDERS;
use super::caller::Caller;

/// The number of keys in a folder.
const KEYS: u32 = 5;

/// The nodes of the workload. History has their names in lower case.
const NODES: [&str; 2] = ["Web", "db"];

/// The name of the objects that the workload may change or delete. Its own tokens have another.
const OWN: &str = "own-";

/// The most objects of a kind that the workload keeps.
const OBJECTS_MAX: usize = 3;

impl Caller {
    /// Writes until the faults are over.
    pub(super) async fn write_all(mut self, command: fn(&mut Self) -> Command, pause_ms: u64) {
        while self.pause(1..pause_ms).await {
            let command = command(&mut self);
            let has_failed = match self.write(command).await {
                Some(CommandResponse::Txn(outcome)) => !outcome.errors.is_empty(),
                Some(CommandResponse::CatalogTxn(outcome)) => !outcome.errors.is_empty(),
                _ => false,
            };
            if has_failed {
                self.run.count("rollbacks");
            }
        }
    }

    pub(super) fn folder(&mut self) -> &'static str {
        FOLDERS[self.rng.random_range(0..FOLDERS.len())]
    }

    pub(super) fn key(&mut self) -> Text {
        Text::from(format!("{}{}", self.folder(), self.rng.random_range(0..KEYS)))
    }

    /// Returns an operation with a value that no other has, and that [`values_in`] finds.
    fn op(&mut self, verb: KvVerb, key: Text) -> KvOp {
        let padding = if self.happens(0.05) { self.rng.random_range(0..2_000) } else { 0 };
        let value = format!("<value {}>{}", self.run.world.value(), ".".repeat(padding));
        KvOp { verb, key, value: Text::from(value), flags: self.rng.random_range(0..2) }
    }

    fn key_op(&mut self) -> KvOp {
        let (key, folder) = (self.key(), Text::from(self.folder()));
        match self.rng.random_range(0..24) {
            0 => self.op(KvVerb::DeleteTree, folder),
            1..=3 => self.op(KvVerb::Delete, key),
            4..=5 => self.op(KvVerb::Cas(0), key),
            _ => self.op(KvVerb::Set, key),
        }
    }

    /// Returns a write of a key, or a transaction that may write a key twice or fail at its end.
    pub(super) fn key_command(&mut self) -> Command {
        if self.happens(0.7) {
            return Command::Kv(self.key_op());
        }
        let mut ops: Vec<_> = (0..self.rng.random_range(1..6)).map(|_| self.key_op()).collect();
        if self.happens(0.3) {
            let key = self.key();
            ops.push(self.op(KvVerb::CheckIndex(1), key));
        }
        Command::Txn(ops)
    }

    /// Returns a change of the catalog, of a session or of a lock. Many of them invalidate sessions.
    pub(super) fn catalog_command(&mut self) -> Command {
        let node = Text::from(NODES[self.rng.random_range(0..NODES.len())]);
        let sessions = self.own_objects(Kind::Session);
        let session = self.pick(&sessions);
        let key = Text::from(format!("lock/{}", self.rng.random_range(0..KEYS)));
        let (service, check) = (Text::from("Api"), Text::from("alive"));
        match (self.rng.random_range(0..20), session) {
            (0, _) => {
                let targets = [
                    DeregisterTarget::Node,
                    DeregisterTarget::Service(service),
                    DeregisterTarget::Check(check),
                ];
                let target = targets[self.rng.random_range(0..targets.len())].clone();
                Command::Deregister(Deregistration { node, target })
            }
            (1, _) => {
                let row = CatalogRow::Node(Node { name: node, ..Node::default() });
                let last = if self.happens(0.7) { KvVerb::CheckIndex(1) } else { KvVerb::Set };
                let delete = TxnOp::Catalog(CatalogVerb::Delete, Box::new(row));
                Command::CatalogTxn(vec![delete, TxnOp::Kv(self.op(last, key))])
            }
            (2..=7, _) => Command::Register(Box::new(self.registration(node, service, check))),
            (8, Some(id)) => Command::SessionDestroy(id),
            (9, Some(id)) => Command::Kv(self.op(KvVerb::Unlock(id.to_string().into()), key)),
            (10..=16, Some(id)) => Command::Kv(self.op(KvVerb::Lock(id.to_string().into()), key)),
            _ => Command::SessionCreate(Box::new(Session {
                name: self.own_name(),
                node,
                checks: if self.happens(0.5) { vec![check] } else { Vec::new() },
                lock_delay: self.rng.random_range(0..2) * 1_000_000_000,
                behavior: if self.happens(0.5) { Behavior::Delete } else { Behavior::Release },
                ttl: Text::from(if self.happens(0.5) { "2s" } else { "" }),
                ..Session::default()
            })),
        }
    }

    /// Often nothing but the output of the check differs from the catalog.
    fn registration(&mut self, node: Text, service: Text, check: Text) -> Registration {
        let check = Check {
            node: node.clone(),
            check_id: check.clone(),
            name: check,
            status: Text::from(if self.happens(0.15) { "critical" } else { "passing" }),
            output: self.own_name(),
            service_id: service.clone(),
            ..Check::default()
        };
        let name = Text::from(if self.happens(0.2) { "api-2" } else { "api" });
        let address = Text::from(if self.happens(0.2) { "10.1.0.2" } else { "10.1.0.1" });
        Registration {
            node: Node { name: node, address, ..Node::default() },
            service: Some(Service { id: service, name, ..Service::default() }),
            checks: vec![check],
            ..Registration::default()
        }
    }

    /// Returns a change of a policy, a role, a token or a query.
    pub(super) fn definition_command(&mut self) -> Command {
        let kinds = [Kind::Policy, Kind::Role, Kind::Token, Kind::Query];
        let kind = kinds[self.rng.random_range(0..kinds.len())];
        let (existing, name) = (self.own_objects(kind), self.own_name());
        let is_new = existing.len() < OBJECTS_MAX && self.happens(0.6);
        let id = self.pick(&existing).filter(|_| !is_new);
        let policies = self.own_objects(Kind::Policy);
        let policies = self.pick(&policies).map(AclLink::by_id).into_iter().collect();
        let privileges = Privileges { policies, ..Privileges::default() };
        let deletes = self.happens(0.5);
        let op = match (kind, id) {
            (Kind::Policy, Some(id)) if deletes => AclOp::PolicyDelete(id),
            (Kind::Policy, Some(id)) => {
                AclOp::PolicyUpdate(AclPolicy { id, name, ..Default::default() })
            }
            (Kind::Policy, None) => AclOp::PolicyCreate(AclPolicy { name, ..Default::default() }),
            (Kind::Role, Some(id)) => AclOp::RoleDelete(id),
            (Kind::Role, None) => {
                AclOp::RoleCreate(AclRole { name, privileges, ..Default::default() })
            }
            (Kind::Token, Some(id)) if deletes => AclOp::TokenDelete(id),
            (Kind::Token, id) => {
                let mut token = Token { description: name, ..Token::default() };
                token.details.accessor = id.unwrap_or_default();
                token.details.privileges = privileges;
                if id.is_some() {
                    AclOp::TokenUpdate(token)
                } else {
                    AclOp::TokenCreate { token, ttl: None }
                }
            }
            (_, Some(id)) => return Command::QueryDelete(id),
            (_, None) => return self.query(name),
        };
        Command::Acl(Box::new(op))
    }

    /// A query with a session is deleted with it.
    fn query(&mut self, name: Text) -> Command {
        let sessions = self.own_objects(Kind::Session);
        let query = PreparedQuery {
            name,
            session: self.pick(&sessions),
            service: QueryService { service: Text::from("api"), ..QueryService::default() },
            ..PreparedQuery::default()
        };
        Command::QuerySet(Box::new(QuerySet { query, create: true }))
    }

    fn own_name(&self) -> Text {
        Text::from(format!("{OWN}{}", self.run.world.value()))
    }

    /// Returns the objects of a kind that the workload has created and that exist.
    fn own_objects(&self, kind: Kind) -> Vec<Uuid> {
        self.run.truth(|truth| {
            let rows = truth.steps[truth.newest()].rows.iter();
            let own = rows.filter(|(object, image)| object.0 == kind && is_own(image));
            own.filter_map(|((_, id), _)| model::parse_uuid(id)).collect()
        })
    }
}

/// Returns whether the workload has created this object.
pub(super) fn is_own(image: &Image) -> bool {
    let name = match image {
        Image::Kv(row) => return FOLDERS.iter().any(|it| row.key().starts_with(it.as_bytes())),
        Image::Session(row) => &row.name,
        Image::Policy(row) => &row.name,
        Image::Role(row) => &row.name,
        Image::Token(row) => &row.name,
        Image::Query(row) => &row.name,
        _ => return false,
    };
    name.starts_with(OWN.as_bytes())
}

/// Returns the numbers of the workload's values that occur in these bytes.
pub(super) fn values_in(bytes: &[u8]) -> impl Iterator<Item = u64> {
    bytes.split(|byte| *byte == b'<').skip(1).filter_map(|rest| {
        let rest = rest.strip_prefix(b"value ")?;
        let end = rest.iter().position(|byte| *byte == b'>')?;
        str::from_utf8(&rest[..end]).ok()?.parse().ok()
    })
}
