//! History: stamps, settings, reads, access, undo and revert.

mod access;
mod erasure;
mod reads;
mod restores;
mod reverts;
mod settings;
mod undos;

use std::sync::Arc;
use std::time::Duration;

use model::history::{
    Change, ChangeFilter, Changes, Configure, Cursor, HistoryChanges, HistoryKv, HistoryOp,
    HistoryStatus, Image, Kind, MissingReason, Point, Position, Purge, Refusal, RevertRequest,
    RevertTarget, Reverted, ShownImage, Status,
};
use model::{
    AclToken, Command, CommandResponse, DefaultPolicy, Error, Index, KvVerb, Text, TokenKind,
    TypedRead, operation,
};
use rpc::{Cluster, OperateOptions, ReadOptions, WriteOptions};
use server::{Acl, BootstrapMode, Config};
use tokio::time::Instant;

use crate::access::kv;
use crate::servers::{TestServers, server_config};
use crate::setup::{SingleServer, config, set};
use crate::summary::PausedClock;

const SECOND: Duration = Duration::from_secs(1);

fn with_history(mut config: Config) -> Config {
    config.history.bootstrap = true;
    config
}

fn acl() -> Acl {
    Acl {
        datacenter: "dc1".to_owned(),
        master_token: "root".to_owned(),
        default_policy: DefaultPolicy::Deny,
        enforce_version_8: true,
        ..Acl::default()
    }
}

/// Starts a new server with history, and returns a client with the master token.
///
/// The test must have `start_paused`, on which the clock of the server runs.
async fn start(acl: Acl) -> (SingleServer, Client) {
    let config = with_history(Config { acl, ..config("one") });
    let clock = Arc::new(PausedClock(Instant::now()));
    tokio::time::sleep(SECOND).await;
    let server = Box::pin(SingleServer::start_with_clock(config, clock)).await;
    let root = Client::new(server.cluster.clone());
    (server, root)
}

/// Starts a new cluster of three servers with history.
async fn start_three(acl: Acl) -> TestServers {
    let mut env = TestServers::pool(1);
    for id in 1..=3 {
        let config = with_history(Config { acl: acl.clone(), ..server_config(id) });
        Box::pin(env.run_with_config(config, id, BootstrapMode::Expect(3))).await;
        env.join(id).await;
    }
    env.voters(3).await;
    // Tests take the last record for that of their own write, so the leader must have registered the servers.
    let root = Client::new(env.cluster(1));
    let registered = async {
        while !root.read(model::CatalogNodes).await.is_ok_and(|nodes| nodes.len() == 3) {
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    };
    tokio::time::timeout(120 * SECOND, registered).await.unwrap();
    env
}

fn history(op: HistoryOp) -> Command {
    Command::History(Box::new(op))
}

pub(crate) fn configure(enabled: Option<bool>, prefixes: Option<&[&str]>) -> Command {
    let exclude_prefixes = prefixes.map(|all| all.iter().map(|it| Text::from(*it)).collect());
    history(HistoryOp::Configure(Configure { enabled, exclude_prefixes, ..Configure::default() }))
}

pub(crate) fn purge(kind: Kind, name: &str) -> Command {
    history(HistoryOp::Purge(Purge { index: 0, kind, name: name.into(), is_prefix: false }))
}

fn delete_tree(prefix: &str) -> Command {
    Command::Kv(kv(KvVerb::DeleteTree, prefix))
}

fn of_kind(kind: Kind) -> HistoryChanges {
    let filter = ChangeFilter { kinds: vec![kind], ..ChangeFilter::default() };
    HistoryChanges { filter, limit: 1000, ..HistoryChanges::default() }
}

fn of_keys(prefix: &str) -> HistoryChanges {
    let mut request = of_kind(Kind::Kv);
    request.filter.prefix = prefix.into();
    request
}

fn after(cursor: Cursor, request: HistoryChanges) -> HistoryChanges {
    HistoryChanges { after: Some(Position::Cursor(cursor)), ..request }
}

fn reason<T: std::fmt::Debug>(outcome: Result<T, Refusal>) -> MissingReason {
    match outcome {
        Err(Refusal::Missing(missing)) => missing.reason,
        other => panic!("nothing is missing: {other:?}"),
    }
}

fn names(changes: &[Change]) -> Vec<String> {
    changes.iter().map(|change| change.name.to_string()).collect()
}

/// Returns `name before>after` with the values of a key, and why one is withheld.
fn describe(change: &Change) -> String {
    let value = |image: &Option<ShownImage>| match image {
        Some(ShownImage::Row(Image::Kv(entry))) => Text::from(entry.value()).to_string(),
        Some(_) => "*".to_owned(),
        None => "-".to_owned(),
    };
    let withheld = change.withheld.map(|it| format!(" {it:?}")).unwrap_or_default();
    format!("{} {}>{}{withheld}", change.name, value(&change.before), value(&change.after))
}

/// Sends requests with one token.
#[derive(Clone)]
struct Client {
    cluster: Cluster,
    options: ReadOptions,
}

impl Client {
    fn new(cluster: Cluster) -> Self {
        Self { cluster, options: ReadOptions { token: "root".into(), ..ReadOptions::default() } }
    }

    fn with(&self, change: impl FnOnce(&mut ReadOptions)) -> Self {
        let mut client = self.clone();
        change(&mut client.options);
        client
    }

    fn waiting(&self, wait: Duration) -> Self {
        self.with(|it| (it.index, it.wait) = (1, wait))
    }

    /// Creates or replaces a legacy token, and returns a client with it.
    async fn token(&self, secret: &str, rules: &str) -> Self {
        let (id, name, rules) = (secret.into(), format!("{secret}'s").into(), rules.into());
        let token = AclToken { id, name, kind: TokenKind::Client, rules, ..AclToken::default() };
        self.write(Command::AclSet(Box::new(token))).await.unwrap();
        self.with(|it| it.token = secret.into())
    }

    async fn write(&self, command: Command) -> Result<CommandResponse, Error> {
        let ReadOptions { token, datacenter, .. } = self.options.clone();
        self.cluster.write(command, WriteOptions { token, datacenter }).await
    }

    /// Executes a command, and returns the index of the newest record.
    async fn apply(&self, command: Command) -> Index {
        self.write(command).await.unwrap();
        self.with(|it| it.token = "root".into()).status().await.last.index
    }

    async fn put(&self, key: &str, value: &str) -> Index {
        self.apply(set(key, value)).await
    }

    async fn read<Q: TypedRead>(&self, request: Q) -> Result<Q::Response, Error> {
        Ok(self.cluster.read(request, self.options.clone()).await?.response)
    }

    async fn status(&self) -> Status {
        self.read(HistoryStatus).await.unwrap()
    }

    async fn end(&self) -> Cursor {
        let status = self.status().await;
        Cursor::after(status.timeline.unwrap().id, status.last)
    }

    async fn page(&self, request: HistoryChanges) -> Changes {
        self.read(request).await.unwrap().unwrap()
    }

    async fn list(&self, request: HistoryChanges) -> Vec<String> {
        self.page(request).await.changes.iter().map(describe).collect()
    }

    /// Returns `key=value` for the keys with a prefix at a point.
    async fn past(&self, prefix: &str, at: Point) -> Result<Vec<String>, Refusal> {
        let entries =
            self.read(HistoryKv { key: prefix.into(), recurse: true, at }).await.unwrap()?;
        Ok(entries
            .iter()
            .map(|it| format!("{}={}", Text::from(it.key()), Text::from(it.value())))
            .collect())
    }

    async fn revert(
        &self,
        target: RevertTarget,
        dry_run: bool,
    ) -> Result<Result<Reverted, Refusal>, Error> {
        let ReadOptions { token, datacenter, .. } = self.options.clone();
        let options = OperateOptions { token, datacenter, stale: false };
        let operation = operation::Revert(Box::new(RevertRequest { target, dry_run }));
        Ok(*self.cluster.operate(operation, options).await?)
    }

    async fn undo(&self, index: Index, force: bool) -> Result<Result<Reverted, Refusal>, Error> {
        self.revert(RevertTarget::Record { index, force }, false).await
    }
}
