use futures::FutureExt as _;
use futures::future::{BoxFuture, join_all};
use locks::watch;
use model::subscription::{ListOutcome, ListUpdate, ListVersion, Recency};
use model::{Command, CommandResponse, KvKeys, Operation, OperationResponse, ReadRequest};
use protocol::subscription::Published;
use tokio::time::sleep;

use super::*;
use crate::{
    ByteStream, Cluster, Listed, OperateOptions, RestoreOptions, RestoreSummary, SaveOptions,
    SnapshotStream, WithMeta, WriteOptions,
};

const SECOND: Duration = Duration::from_secs(1);
const ONE_WAY: Duration = Duration::from_millis(10);

/// Servers with one list, which has as many keys as its index says, and the tokens of the calls that have ended.
#[derive(Clone, Default)]
struct Servers(watch::Sender<Remote>, Arc<Mutex<Vec<Text>>>);

/// Notes the end of a call with this token.
struct Call(Servers, Text);

impl Drop for Call {
    fn drop(&mut self) {
        self.0.1.lock().push(self.1.clone());
    }
}

#[derive(Clone, Default)]
struct Remote {
    index: u64,
    error: Option<Error>,
    declines: bool,
    lacks_leader: bool,
    expires: Option<Instant>,
    /// What they claim as the list's size.
    bytes: usize,
    plain: usize,
    checks: usize,
    polls: usize,
}

impl Servers {
    fn start() -> (Self, Cluster) {
        let servers = Self::default();
        servers.change(|remote| remote.index = 2);
        (servers.clone(), Cluster::new(servers))
    }

    fn change(&self, change: impl FnOnce(&mut Remote)) {
        self.0.send_modify(change);
    }

    /// Returns the numbers of plain reads, checks and polls since the last call.
    fn take_calls(&self) -> [usize; 3] {
        let mut calls = [0; 3];
        self.change(|it| {
            calls = [&mut it.plain, &mut it.checks, &mut it.polls].map(std::mem::take)
        });
        calls
    }

    async fn answer(
        self,
        request: ReadRequest,
        options: ReadOptions,
    ) -> Result<WithMeta<ReadResponse>, Error> {
        let _call = Call(self.clone(), options.token.clone());
        sleep(ONE_WAY).await;
        let ReadRequest::ListChanges(request) = request else {
            self.change(|remote| remote.plain += 1);
            let Remote { index, error, .. } = self.0.borrow().clone();
            let meta = Meta { index, ..Meta::default() };
            return error
                .map_or(Ok(WithMeta { response: ReadResponse::KvKeys(keys(index)), meta }), Err);
        };
        self.change(|it| *if options.index > 0 { &mut it.polls } else { &mut it.checks } += 1);
        let (known, mut changes) =
            (request.known.map(|it| it.recency.last_change), self.0.subscribe());
        let changed = changes
            .wait_for(|it| Some(it.index) != known || it.error.is_some() || it.lacks_leader)
            .map(drop);
        let _ = tokio::time::timeout(options.wait, changed).await;
        let Remote { index, error, declines, expires, bytes, lacks_leader, .. } =
            self.0.borrow().clone();
        let expires_in = expires.map(|at| at - Instant::now());
        sleep(ONE_WAY).await;
        error.map_or(Ok(()), Err)?;
        let mut list = Published::new(&request.query);
        list.replace(Rows::Keys(keys(index)), usize::MAX).unwrap();
        let (splices, starts_over) = list.changes(&request, usize::MAX).unwrap();
        let recency = Recency { last_change: index, ..Recency::default() };
        let version = ListVersion { digest: list.digest(), recency };
        let update =
            ListUpdate { version, applied: index, bytes, starts_over, splices, expires_in };
        let outcome = if declines { ListOutcome::Declined } else { ListOutcome::Update(update) };
        Ok(WithMeta {
            response: ReadResponse::ListChanges(outcome),
            meta: Meta { index, known_leader: !lacks_leader, ..Meta::default() },
        })
    }
}

type Pending<T> = BoxFuture<'static, Result<T, Error>>;

fn refused<T: Send + 'static>() -> Pending<T> {
    std::future::ready(Err(Error::AclNotFound)).boxed()
}

impl Backend for Servers {
    fn read(&self, request: ReadRequest, options: ReadOptions) -> Pending<WithMeta<ReadResponse>> {
        self.clone().answer(request, options).boxed()
    }

    fn subscribes(&self, _: &ReadOptions) -> bool {
        true
    }

    fn write(&self, _: Command, _: WriteOptions) -> Pending<CommandResponse> {
        refused()
    }

    fn save(&self, _: SaveOptions) -> Pending<SnapshotStream> {
        refused()
    }

    fn restore(&self, _: RestoreOptions, _: ByteStream) -> Pending<RestoreSummary> {
        refused()
    }

    fn operate(&self, _: Operation, _: OperateOptions) -> Pending<OperationResponse> {
        refused()
    }
}

fn keys(count: u64) -> Vec<Text> {
    (0..count).map(|number| Text::from(format!("{number:04}"))).collect()
}

/// Returns the index of the list, and its age in seconds if no server was asked.
async fn read(
    agent: &Cluster,
    token: &str,
    index: u64,
    cache: Option<CacheControl>,
) -> Result<(u64, bool), Error> {
    let options =
        ReadOptions { token: token.into(), index, wait: 60 * SECOND, ..ReadOptions::default() };
    let request = KvKeys { prefix: Text::default(), separator: Text::default() };
    let listed = agent.read_list(request, options, cache).await?;
    let is_cached = matches!(&listed, Listed::Subscribed(found) if found.is_cached);
    let WithMeta { response, meta } = listed.into_own::<KvKeys>().await?;
    assert_eq!(response, keys(meta.index));
    Ok((meta.index, is_cached))
}

async fn cached(agent: &Cluster, token: &str) -> Result<(u64, bool), Error> {
    read(agent, token, 0, Some(CacheControl::default())).await
}

#[tokio::test(start_paused = true)]
async fn watchers_share_one_poll_which_ends_after_them() {
    let (servers, agent) = Servers::start();
    let change = async {
        sleep(SECOND).await;
        servers.change(|remote| remote.index = 3);
    };
    let (answers, ()) = tokio::join!(join_all((0..500).map(|_| read(&agent, "", 2, None))), change);
    assert!(answers.iter().all(|answer| *answer == Ok((3, false))));
    assert_eq!(servers.take_calls(), [0, 1, 1]);

    // A watcher that has waited in vain asks once more.
    assert_eq!(read(&agent, "", 3, None).await, Ok((3, false)));
    assert_eq!(servers.take_calls(), [0, 1, 1]);
    sleep(ONE_WAY).await;
    assert_eq!(servers.0.receiver_count(), 0, "the poll was cancelled");
}

#[tokio::test(start_paused = true)]
async fn a_watcher_that_comes_back_gets_a_change_with_one_call() {
    let (servers, agent) = Servers::start();
    for known in 2..6 {
        if known == 5 {
            // It waits in vain first.
            assert_eq!(read(&agent, "", known, None).await, Ok((known, false)));
            servers.take_calls();
        }
        sleep(SECOND).await;
        assert_eq!(servers.take_calls(), [0, 0, 0]);
        let change = async {
            sleep(SECOND).await;
            servers.change(|remote| remote.index = known + 1);
            Instant::now()
        };
        let (answer, changed) = tokio::join!(read(&agent, "", known, None), change);
        assert_eq!((answer, changed.elapsed()), (Ok((known + 1, false)), ONE_WAY));
        let first_checks = usize::from(known == 2);
        assert_eq!(servers.take_calls(), [0, first_checks, 1]);
    }

    // A change while it was away takes no further call either.
    servers.change(|remote| remote.index = 7);
    assert_eq!(read(&agent, "", 6, None).await, Ok((7, false)));
    assert_eq!(servers.take_calls(), [0, 0, 1]);
}

#[tokio::test(start_paused = true)]
async fn a_watcher_outlasts_a_change_that_is_not_new_to_it() {
    let (servers, agent) = Servers::start();
    let changes = async {
        for index in 3..=4 {
            sleep(SECOND).await;
            servers.change(|remote| remote.index = index);
        }
    };
    let began = Instant::now();
    assert_eq!(tokio::join!(read(&agent, "", 3, None), changes).0, Ok((4, false)));
    assert_eq!(began.elapsed(), 2 * SECOND + ONE_WAY);
}

#[tokio::test(start_paused = true)]
async fn tokens_share_a_list_while_they_get_the_same_rows() {
    let (servers, agent) = Servers::start();
    // A blocking query subscribes at once, and this index is old.
    let list = async |token: &str, datacenter: &str| {
        let (token, datacenter) = (token.into(), datacenter.into());
        let options = ReadOptions { token, datacenter, index: 1, ..ReadOptions::default() };
        let request = KvKeys { prefix: Text::default(), separator: Text::default() };
        let Ok(Listed::Subscribed(found)) = agent.read_list(request, options, None).await else {
            panic!("the read has no subscription");
        };
        assert_eq!(found.copy::<KvKeys>().unwrap().response, keys(found.meta.index));
        found.list
    };
    let (old, same) = tokio::join!(list("a", ""), list("b", ""));
    assert!(Arc::ptr_eq(&old, &same));
    assert!(!Arc::ptr_eq(&old, &list("a", "dc2").await));

    servers.change(|remote| remote.index = 3);
    let new = list("a", "").await;
    assert_eq!((old.rows.count(), new.rows.count()), (2, 3));
    // One has the old list, and the other has none.
    for token in ["b", "c"] {
        assert!(Arc::ptr_eq(&new, &list(token, "").await), "{token}");
    }

    assert_eq!(agent.subscriptions.lists.count(), 2);
    sleep(31 * SECOND).await;
    assert_eq!(agent.subscriptions.lists.count(), 0);
}

#[tokio::test(start_paused = true)]
async fn an_agent_that_ends_cancels_its_polls_in_a_fixed_order() {
    let (servers, agent) = Servers::start();
    let tokens = ["h", "a", "g", "b", "f", "c", "e", "d"];
    for token in tokens {
        cached(&agent, token).await.unwrap();
        sleep(SECOND).await;
    }
    servers.1.lock().clear();
    drop(agent);
    sleep(SECOND).await;
    assert_eq!(*servers.1.lock(), tokens.map(Text::from));
}

#[tokio::test(start_paused = true)]
async fn a_read_shares_only_a_check_that_is_sent_after_it_arrives() {
    let (servers, agent) = Servers::start();
    for calls in [[1, 0, 0], [0, 1, 0]] {
        assert_eq!(read(&agent, "", 0, None).await, Ok((2, false)));
        assert_eq!(servers.take_calls(), calls);
    }
    let late = async {
        // The answer to the first read is on its way back.
        sleep(ONE_WAY * 3 / 2).await;
        servers.change(|remote| remote.index = 3);
        join_all((0..10).map(|_| read(&agent, "", 0, None))).await
    };
    let (first, late) = tokio::join!(read(&agent, "", 0, None), late);
    assert_eq!((first, late), (Ok((2, false)), vec![Ok((3, false)); 10]));
    assert_eq!(servers.take_calls(), [0, 2, 0]);
}

#[tokio::test(start_paused = true)]
async fn cached_reads_ask_no_server_while_the_list_is_followed() {
    let (servers, agent) = Servers::start();
    assert_eq!(cached(&agent, "a").await, Ok((2, false)));
    servers.change(|remote| remote.index = 3);
    sleep(SECOND).await;
    assert_eq!(cached(&agent, "a").await, Ok((3, true)));
    let revalidates = CacheControl { max_age: Some(Duration::ZERO), ..CacheControl::default() };
    assert_eq!(read(&agent, "a", 0, Some(revalidates)).await, Ok((3, false)));

    // Only the agent's copies outlast the servers.
    servers.change(|remote| remote.error = Some(Error::NoServers));
    sleep(100 * SECOND).await;
    assert_eq!(cached(&agent, "a").await, Err(Error::NoServers));

    servers.change(|remote| (remote.error, remote.index) = (None, 4));
    sleep(2 * SECOND).await;
    assert_eq!(cached(&agent, "a").await, Ok((4, true)));
}

#[tokio::test(start_paused = true)]
async fn nothing_is_cached_past_an_expiry_or_a_known_revocation() {
    let (servers, agent) = Servers::start();
    for token in ["revoked", "other"] {
        cached(&agent, token).await.unwrap();
    }
    servers.change(|remote| remote.expires = Some(Instant::now() + 60 * SECOND));
    cached(&agent, "expiring").await.unwrap();
    let is_cached = async |token| cached(&agent, token).await.unwrap().1;
    sleep(50 * SECOND).await;
    assert!(is_cached("expiring").await && is_cached("revoked").await);

    let options = WriteOptions { token: "revoked".into(), ..WriteOptions::default() };
    assert_eq!(agent.write(Command::TombstoneReap(1), options).await, Err(Error::AclNotFound));
    sleep(10 * SECOND).await;
    for (token, expected) in [("expiring", false), ("revoked", false), ("other", true)] {
        assert_eq!(is_cached(token).await, expected, "{token}");
    }

    servers.change(|remote| remote.error = Some(Error::PermissionDenied));
    sleep(2 * SECOND).await;
    assert_eq!(cached(&agent, "other").await, Err(Error::PermissionDenied));
}

#[tokio::test(start_paused = true)]
async fn a_broken_poll_ends_cached_answers_at_once_and_fails_no_watcher() {
    let (servers, agent) = Servers::start();
    cached(&agent, "").await.unwrap();
    let outage = async {
        sleep(SECOND).await;
        servers.change(|remote| remote.error = Some(Error::Unavailable("closed".into())));
        sleep(ONE_WAY * 3 / 2).await;
        let young = CacheControl { max_age: Some(ONE_WAY / 4), ..CacheControl::default() };
        servers.change(|remote| (remote.error, remote.index) = (None, 3));
        read(&agent, "", 0, Some(young)).await
    };
    let answers = tokio::join!(read(&agent, "", 2, None), outage);
    std::assert_matches!(answers, (Ok((3, false)), Ok((3, _))));
}

#[tokio::test(start_paused = true)]
async fn a_declined_list_is_read_whole() {
    let (servers, agent) = Servers::start();
    servers.change(|remote| remote.declines = true);
    for calls in [[1, 1, 0], [1, 0, 0]] {
        assert_eq!(cached(&agent, "").await, Ok((2, false)));
        assert_eq!(servers.take_calls(), calls);
    }
}

#[tokio::test(start_paused = true)]
async fn the_list_that_was_unused_for_longest_makes_room() {
    let (servers, agent) = Servers::start();
    servers.change(|remote| remote.bytes = BYTES_MAX / 2);
    for (token, is_hit) in
        [("a", false), ("b", false), ("a", true), ("c", false), ("a", true), ("b", false)]
    {
        assert_eq!(cached(&agent, token).await.unwrap().1, is_hit, "{token}");
        sleep(SECOND).await;
    }
    assert_eq!(servers.0.receiver_count(), 2);
}

#[tokio::test(start_paused = true)]
async fn a_list_is_not_cached_while_its_server_has_no_leader() {
    let (servers, agent) = Servers::start();
    cached(&agent, "").await.unwrap();
    servers.change(|remote| remote.lacks_leader = true);
    sleep(10 * SECOND + 10 * ONE_WAY).await;
    assert_eq!(cached(&agent, "").await, Ok((2, false)));
    assert_eq!(servers.take_calls(), [0, 11, 1]);
    servers.change(|remote| remote.lacks_leader = false);
    sleep(2 * SECOND).await;
    assert_eq!(cached(&agent, "").await, Ok((2, true)));
}
