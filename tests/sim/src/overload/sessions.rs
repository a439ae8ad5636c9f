//! Sessions that each hold a lock and are renewed in time. No fault may end one.

use std::collections::BTreeSet;

use futures::future::try_join_all;
use model::{
    Command, CommandResponse, KvEntry, KvOp, KvVerb, Node, Operation, OperationResponse,
    Registration, Session, Text, Uuid,
};
use rand::RngExt;
use rpc::{Cluster, OperateOptions};

use super::client::Client;
use crate::check::Violation;
use crate::history::overload::Kind;

const SESSIONS: usize = 1_000;
const NODE: &str = "holder";
const TTL_MS: u64 = 10_000;

const PROPERTY: &str = "a session that is renewed in time keeps its lock";

/// Creates all sessions and acquires their locks.
pub(super) async fn create(client: &mut Client) -> Result<Vec<Uuid>, Violation> {
    let node = Node { name: NODE.into(), address: "10.1.0.1".into(), ..Node::default() };
    let registration = Registration { node, ..Registration::default() };
    client.ensure(Command::Register(Box::new(registration))).await?;
    try_join_all((0..SESSIONS).map(|_| create_one(client.fork()))).await
}

async fn create_one(mut client: Client) -> Result<Uuid, Violation> {
    let ttl = format!("{TTL_MS}ms").into();
    let session = Session { node: NODE.into(), ttl, ..Session::default() };
    let response = client.ensure(Command::SessionCreate(Box::new(session))).await?;
    if let CommandResponse::Id(id) = &response
        && let Some(id) = model::parse_uuid(id)
    {
        client.ensure(acquire(id)).await?;
        return Ok(id);
    }
    Err(Violation::new("a new session has an id", format!("{response:?}")))
}

fn acquire(id: Uuid) -> Command {
    let (verb, key) = (KvVerb::Lock(id.to_string().into()), format!("locks/{id}").into());
    Command::Kv(KvOp { verb, key, value: Text::default(), flags: 0 })
}

/// Renews a session within its TTL, and retries until that is acknowledged.
pub(super) async fn renew(mut client: Client, id: Uuid) {
    let send = move |cluster: Cluster| async move {
        cluster.operate(Operation::SessionRenew(id), OperateOptions::default()).await
    };
    client.pause(0..TTL_MS / 2).await;
    while !client.world.is_stopping() {
        match client.call(Kind::Renewal, send).await {
            Some(OperationResponse::Session(Some(_))) => {
                client.pause(TTL_MS / 2..TTL_MS * 3 / 4).await
            }
            Some(other) => return report_loss(&client, id, &other),
            None => {}
        }
    }
}

/// Writes to the locks of random sessions, as their holder.
pub(super) async fn write_locks(mut client: Client, ids: Vec<Uuid>) {
    while !client.world.is_stopping() {
        let id = ids[client.rng.random_range(0..ids.len())];
        match client.write(Kind::Lock, acquire(id)).await {
            Some(CommandResponse::Applied(true)) | None => client.pause(100..700).await,
            Some(other) => return report_loss(&client, id, &other),
        }
    }
}

fn report_loss(client: &Client, id: Uuid, response: &dyn std::fmt::Debug) {
    let now = crate::history::seconds(client.world.now());
    let what = format!("session {id} gets {response:?} at {now:.3} s");
    client.world.report_violation(Violation::new(PROPERTY, what));
}

/// Checks that each session holds a lock among these entries.
pub(super) fn check_holders(ids: &[Uuid], entries: &[KvEntry]) -> Result<(), Violation> {
    let holders: BTreeSet<Uuid> = entries.iter().filter_map(KvEntry::session).collect();
    match ids.iter().find(|id| !holders.contains(id)) {
        Some(id) => Err(Violation::new(PROPERTY, format!("session {id} holds no lock at the end"))),
        None => Ok(()),
    }
}
