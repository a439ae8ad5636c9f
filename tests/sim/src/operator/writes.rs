//! One write of every kind, which a healthy majority must complete.

use model::{
    AclOp, AclPolicy, AclWritten, CatalogRow, CatalogVerb, Command, CommandResponse,
    DeregisterTarget, Deregistration, KvOp, KvVerb, Lane, Node, PreparedQuery, QueryService,
    QuerySet, Registration, Service, Session, Text, Token, TxnOp, Weights,
};
use rpc::{RestoreOptions, WriteOptions};

use crate::archive::archive;
use crate::clients::{chunks, kv, part, stream};
use crate::world::{ServerHandle, TIMEOUT, World, answer};

/// The management token.
pub(super) const MASTER_TOKEN: &str = "master";

/// Makes one write of every kind through a server. May be repeated after a failure.
pub(super) async fn write_every_kind(world: &World, handle: &ServerHandle) -> Result<(), String> {
    let token = Text::from(MASTER_TOKEN);
    let options = WriteOptions { token: token.clone(), ..WriteOptions::default() };
    let write = async |command: Command| {
        let name = command.name();
        let call = Box::pin(handle.cluster.write(command, options.clone()));
        answer(world.call(handle, TIMEOUT, call).await).map_err(|why| format!("{name}: {why}"))
    };
    for command in commands(world.value()) {
        if let Some(deletion) = deletion(&command, &write(command.clone()).await?) {
            write(deletion).await?;
        }
    }
    let options = RestoreOptions { token, part: Some(part(true)), ..RestoreOptions::default() };
    let call = Box::pin(handle.cluster.restore(options, stream(chunks(&archive(2)))));
    let restored = answer(world.call(handle, TIMEOUT, call).await);
    restored.map(drop).map_err(|why| format!("restore: {why}"))
}

fn commands(unique: u64) -> Vec<Command> {
    let name = Text::from(format!("name-{unique}"));
    let node = Node { name: name.clone(), address: Text::from("10.1.0.1"), ..Node::default() };
    let mut service = Service { id: name.clone(), name: name.clone(), ..Service::default() };
    service.set_weights(Weights { passing: 3, warning: 1 });
    let registration =
        Registration { node: node.clone(), service: Some(service), ..Registration::default() };
    let query = PreparedQuery {
        name: name.clone(),
        service: QueryService { service: name.clone(), ..QueryService::default() },
        ..PreparedQuery::default()
    };
    let set = KvOp { verb: KvVerb::Set, key: Text::from("kind"), value: name.clone(), flags: 0 };
    let policy = AclPolicy { name: name.clone(), ..AclPolicy::default() };
    vec![
        Command::Txn(vec![set]),
        kv(KvVerb::Delete, "kind", ""),
        Command::Register(Box::new(registration)),
        Command::CatalogTxn(vec![TxnOp::Catalog(
            CatalogVerb::Set,
            Box::new(CatalogRow::Node(node)),
        )]),
        Command::SessionCreate(Box::new(Session { node: name.clone(), ..Session::default() })),
        Command::QuerySet(Box::new(QuerySet { query, create: true })),
        Command::Deregister(Deregistration { node: name, target: DeregisterTarget::Node }),
        Command::Acl(Box::new(AclOp::PolicyCreate(policy))),
        Command::Acl(Box::new(AclOp::TokenCreate { token: Token::default(), ttl: None })),
        Command::LimitsSet(vec![(Lane::Keys, 0)]),
        Command::FinishUpgrade(model::upgrade::Finish::default()),
    ]
}

/// Returns the command that deletes what `command` has created, if the response has its id.
fn deletion(command: &Command, response: &CommandResponse) -> Option<Command> {
    match (command, response) {
        (Command::SessionCreate(_), CommandResponse::Id(id)) => {
            model::parse_uuid(id).map(Command::SessionDestroy)
        }
        (Command::QuerySet(_), CommandResponse::Id(id)) => {
            model::parse_uuid(id).map(Command::QueryDelete)
        }
        (_, CommandResponse::Acl(AclWritten::Policy(policy))) => {
            Some(Command::Acl(Box::new(AclOp::PolicyDelete(policy.id))))
        }
        (_, CommandResponse::Acl(AclWritten::Token(token))) => {
            Some(Command::Acl(Box::new(AclOp::TokenDelete(token.details.accessor))))
        }
        _ => None,
    }
}
