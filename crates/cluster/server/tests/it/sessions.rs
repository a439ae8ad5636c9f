//! Session TTLs and lock-delays, across leader changes and restores.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use model::{
    CatalogNode, Command, CommandResponse, Error, KvOp, KvVerb, Node, Registration, Session,
    SessionInfo, SessionStatus, Text, Uuid, operation, parse_uuid,
};
use rpc::{Cluster, Consistency, OperateOptions, ReadOptions, WriteOptions};
use server::WallClock;
use tokio::time::{Instant, sleep};

use crate::servers::TestServers;
use crate::setup::{SingleServer, config};

const TTL: Duration = Duration::from_secs(10);

const NODE: &str = "holder";

fn register() -> Command {
    let node = Node { name: Text::from(NODE), address: Text::from("10.1.0.1"), ..Node::default() };
    Command::Register(Box::new(Registration { node, ..Registration::default() }))
}

fn create(ttl: &str, lock_delay: Duration) -> Command {
    Command::SessionCreate(Box::new(Session {
        node: Text::from(NODE),
        ttl: Text::from(ttl),
        lock_delay: i64::try_from(lock_delay.as_nanos()).unwrap(),
        ..Session::default()
    }))
}

pub(crate) fn lock(id: Uuid) -> Command {
    Command::Kv(KvOp {
        verb: KvVerb::Lock(Text::from(id.to_string())),
        key: Text::from("lock"),
        value: Text::default(),
        flags: 0,
    })
}

async fn write(cluster: &Cluster, command: Command) -> Result<CommandResponse, Error> {
    cluster.write(command, WriteOptions::default()).await
}

pub(crate) async fn create_session(cluster: &Cluster, ttl: &str, lock_delay: Duration) -> Uuid {
    write(cluster, register()).await.unwrap();
    match write(cluster, create(ttl, lock_delay)).await {
        Ok(CommandResponse::Id(id)) => parse_uuid(&id).unwrap(),
        other => panic!("{other:?}"),
    }
}

pub(crate) async fn renew(cluster: &Cluster, id: Uuid) -> Result<Option<Arc<Session>>, Error> {
    cluster.operate(operation::SessionRenew(id), OperateOptions::default()).await
}

async fn session_info(
    cluster: &Cluster,
    id: Uuid,
    consistency: Consistency,
) -> Option<SessionStatus> {
    let options = ReadOptions { consistency, ..ReadOptions::default() };
    let found = cluster.read(SessionInfo { id }, options).await;
    found.unwrap().response
}

/// How long it takes from now until the session is gone.
async fn time_until_expiry(cluster: &Cluster, id: Uuid) -> Duration {
    let started = Instant::now();
    while session_info(cluster, id, Consistency::Default).await.is_some() {
        sleep(Duration::from_millis(50)).await;
    }
    started.elapsed()
}

fn assert_about(found: Duration, expected: Duration) {
    assert!(
        found >= expected.saturating_sub(Duration::from_millis(50))
            && found <= expected + Duration::from_millis(1500),
        "{found:?} is not {expected:?}"
    );
}

#[tokio::test(start_paused = true)]
async fn a_session_expires_after_twice_its_ttl() {
    let server = SingleServer::start(config("one")).await;
    let cluster = &server.cluster;
    let id = create_session(cluster, "10s", Duration::ZERO).await;
    let for_ever = create_session(cluster, "", Duration::ZERO).await;
    assert_about(time_until_expiry(cluster, id).await, TTL * 2);
    assert_eq!(renew(cluster, id).await, Ok(None), "it is gone");

    let id = create_session(cluster, "10s", Duration::ZERO).await;
    for _ in 0..7 {
        sleep(TTL + Duration::from_secs(5)).await;
        let session = renew(cluster, id).await.unwrap().unwrap();
        assert_eq!((session.id, &*session.ttl), (id, &b"10s"[..]));
    }
    assert_about(time_until_expiry(cluster, id).await, TTL * 2);
    let session = renew(cluster, for_ever).await.unwrap();
    assert!(session.is_some(), "without a TTL there is nothing to renew");
}

#[tokio::test(start_paused = true)]
async fn session_info_reports_the_time_until_expiry() {
    let server = SingleServer::start(config("one")).await;
    let cluster = &server.cluster;
    let id = create_session(cluster, "10s", Duration::ZERO).await;
    sleep(Duration::from_secs(4)).await;
    let left = |info: Option<SessionStatus>| info.unwrap().expires_in;
    let found = left(session_info(cluster, id, Consistency::Default).await).unwrap();
    assert_about(found, Duration::from_secs(16));
    renew(cluster, id).await.unwrap();
    let found = left(session_info(cluster, id, Consistency::Stale).await).unwrap();
    assert_about(found, TTL * 2);
    let for_ever = create_session(cluster, "0s", Duration::ZERO).await;
    assert_eq!(left(session_info(cluster, for_ever, Consistency::Default).await), None);
}

#[tokio::test(start_paused = true)]
async fn a_new_leader_resets_all_timers() {
    let mut env = TestServers::start(3).await;
    let first = env.leader().await;
    let cluster = env.cluster(first);
    let id = create_session(&cluster, "10s", Duration::ZERO).await;
    sleep(Duration::from_secs(14)).await;
    let follower = env.follower().await;
    let stale = session_info(&env.cluster(follower), id, Consistency::Stale).await;
    assert_eq!(stale.unwrap().expires_in, None, "only the leader knows");
    let session = renew(&env.cluster(follower), id).await.unwrap();
    assert!(session.is_some(), "the leader is asked");
    sleep(Duration::from_secs(18)).await;
    env.kill(first).await;
    let second = env.leader().await;
    assert_about(time_until_expiry(&env.cluster(second), id).await, TTL * 2);
}

#[tokio::test(start_paused = true)]
async fn a_restore_resets_all_timers() {
    let server = SingleServer::start(config("one")).await;
    let cluster = &server.cluster;
    let id = create_session(cluster, "10s", Duration::ZERO).await;
    let (_, archive) = server.save().await;
    // This session is not in the snapshot. It lives, so it stays, and must still expire.
    let later = create_session(cluster, "10s", Duration::ZERO).await;
    sleep(Duration::from_secs(17)).await;
    server.restore(&archive).await.unwrap();
    assert!(session_info(cluster, later, Consistency::Default).await.is_some());
    assert_about(time_until_expiry(cluster, id).await, TTL * 2);
    sleep(Duration::from_secs(1)).await;
    assert_eq!(session_info(cluster, later, Consistency::Default).await, None);
    server.restore(&archive).await.unwrap();
    sleep(Duration::from_secs(15)).await;
    assert!(renew(cluster, id).await.unwrap().is_some());
    assert_about(time_until_expiry(cluster, id).await, TTL * 2);
}

#[tokio::test(start_paused = true)]
async fn many_sessions_expire_together() {
    const MANY: usize = 2000;
    let server = SingleServer::start(config("one")).await;
    let cluster = &server.cluster;
    let mut ids = Vec::new();
    for _ in 0..MANY {
        ids.push(create_session(cluster, "10s", Duration::ZERO).await);
    }
    let kept = ids.pop().unwrap();
    sleep(Duration::from_secs(15)).await;
    renew(cluster, kept).await.unwrap();
    // All sessions were created within one simulated second and expire within one.
    sleep(Duration::from_secs(7)).await;
    for id in ids {
        assert_eq!(session_info(cluster, id, Consistency::Default).await, None);
    }
    assert!(session_info(cluster, kept, Consistency::Default).await.is_some());
}

/// A wall clock that the test sets.
struct ManualClock(AtomicU64);

impl WallClock for ManualClock {
    fn now_ms(&self) -> u64 {
        self.0.load(Ordering::Relaxed)
    }
}

#[tokio::test(start_paused = true)]
async fn a_lock_delay_lasts_as_long_as_it_says_whatever_the_wall_clock_does() {
    const NOW: u64 = 1_800_000_000_000;
    let wall = Arc::new(ManualClock(AtomicU64::new(NOW)));
    let server = SingleServer::start_with_clock(config("one"), wall.clone()).await;
    let cluster = &server.cluster;
    let me = CatalogNode { node: Text::from("one") };
    server.wait(me, 1, TTL).await;
    let delay = Duration::from_secs(15);
    for jump in [3_600_000_i64, -7_200_000] {
        let first = create_session(cluster, "", delay).await;
        let second = create_session(cluster, "", Duration::ZERO).await;
        let held = write(cluster, lock(first)).await;
        assert_eq!(held, Ok(CommandResponse::Applied(true)));
        write(cluster, Command::SessionDestroy(first)).await.unwrap();
        let started = Instant::now();
        let shown = NOW.checked_add_signed(jump).unwrap();
        wall.0.store(shown, Ordering::Relaxed);
        loop {
            match write(cluster, lock(second)).await {
                Ok(CommandResponse::Applied(true)) => break,
                Ok(CommandResponse::Applied(false)) => sleep(Duration::from_millis(100)).await,
                other => panic!("{other:?}"),
            }
        }
        assert_about(started.elapsed(), delay);
        write(cluster, Command::SessionDestroy(second)).await.unwrap();
    }
}

#[tokio::test(start_paused = true)]
async fn clients_cannot_send_timer_commands() {
    let server = SingleServer::start(config("one")).await;
    let id = create_session(&server.cluster, "", Duration::ZERO).await;
    for command in [Command::SessionExpire { id, term: 1 }, Command::LockDelaysBegin(99)] {
        let refused = write(&server.cluster, command).await;
        std::assert_matches!(refused, Err(Error::Invalid(_)));
    }
    let info = session_info(&server.cluster, id, Consistency::Default).await;
    assert!(info.is_some());
}
