//! The servers' memory of backups, their verdict, and the settings of their own backup.

use std::sync::Arc;
use std::time::Duration;

use consensus::NodeId;
use model::backup::{
    AGENT_ALIVE_CHECK, Audit, Change, DestinationReport, Newest, Problem, Report, Request,
    Response, Role, SERVICE, State, Status,
};
use model::history::{ArchivePosition, HistoryStatus};
use model::{
    Check, Command, CommandResponse, DefaultPolicy, Error, HealthChecks, KvOp, KvVerb, Node,
    Operation, Registration, Session, operation,
};
use rpc::{Cluster, OperateOptions, ReadOptions, WriteOptions};
use server::{Acl, BootstrapMode, Config};
use tokio::time::{Instant, sleep};

use crate::servers::{TestServers, server_config};
use crate::setup::{SingleServer, config, set};
use crate::summary::PausedClock;

const SECOND: Duration = Duration::from_secs(1);

fn watching(mut config: Config) -> Config {
    (config.history.bootstrap, config.backup.has_check) = (true, true);
    config
}

async fn run(env: &mut TestServers, id: NodeId) {
    Box::pin(env.run_with_config(watching(server_config(id)), id, BootstrapMode::Expect(3))).await;
    env.join(id).await;
}

async fn three_servers() -> TestServers {
    let mut env = TestServers::pool(1);
    env.clock = Arc::new(PausedClock(Instant::now()));
    for id in 1..=3 {
        run(&mut env, id).await;
    }
    env.voters(3).await;
    env
}

pub(crate) async fn ask(cluster: &Cluster, request: Request) -> Result<Response, Error> {
    let asked = cluster.operate(operation::Backup(Box::new(request)), OperateOptions::default());
    asked.await.map(|response| *response)
}

pub(crate) async fn status(cluster: &Cluster) -> Status {
    let Ok(Response::Status(status)) = ask(cluster, Request::Status).await else { panic!() };
    *status
}

fn add(store: &str) -> Request {
    Request::Configure(Change { add: vec![store.to_owned()], ..Change::default() })
}

/// Does what an engine does while `shelf` has all changes.
pub(crate) async fn report(cluster: &Cluster) {
    report_audit(cluster, Audit::default()).await;
}

async fn report_audit(cluster: &Cluster, audit: Audit) {
    let (name, newest) = ("shelf".into(), Newest::Snapshot { id: 1, age: Duration::ZERO });
    let (store, coverage) = ("/shelf".to_owned(), Some(model::backup::Coverage::default()));
    let part = DestinationReport { name, store, newest, audit, coverage, ..Default::default() };
    let report = Report {
        role: Role::Saving,
        interval: 3600 * SECOND,
        flush_interval: 2 * SECOND,
        destinations: vec![part],
        ..Report::default()
    };
    ask(cluster, Request::Report(report)).await.unwrap();
    let history = cluster.read(HistoryStatus, ReadOptions::default()).await.unwrap().response;
    let (timeline, last) = (history.timeline.unwrap().id, history.last);
    let position = ArchivePosition { destination: "shelf".into(), timeline, first: last, last };
    let stored = Operation::ReportArchives(vec![position]);
    cluster.operate(stored, OperateOptions::default()).await.unwrap();
}

/// Returns the statuses of the checks that show the verdict.
async fn checks(cluster: &Cluster) -> Vec<String> {
    let read = cluster.read(HealthChecks { service: SERVICE.into() }, ReadOptions::default());
    read.await.unwrap().response.iter().map(|it| it.status.to_string()).collect()
}

/// Forms a cluster whose third server has `/shelf` in its configuration, and whose first may have made it with `-no-backup`.
async fn with_configured_store(ignores_configured: bool) -> TestServers {
    let mut env = TestServers::pool(1);
    for id in 1..=3 {
        let mut config = watching(server_config(id));
        config.backup.ignores_configured = ignores_configured && id == 1;
        config.backup.stores.extend((id == 3).then(|| "/shelf".to_owned()));
        Box::pin(env.run_with_config(config, id, BootstrapMode::Expect(3))).await;
        env.join(id).await;
    }
    env.voters(3).await;
    env
}

#[tokio::test(start_paused = true)]
async fn a_configured_store_is_a_problem_until_it_is_used_or_removed() {
    let env = with_configured_store(false).await;
    let cluster = env.cluster(env.follower().await);
    let unused = status(&cluster).await;
    assert_eq!(unused.state, State::Failing);
    assert!(unused.all_problems()[0].contains("consul snapshot configure"), "{unused:?}");
    ask(&cluster, add("/shelf")).await.unwrap();
    assert_eq!(status(&cluster).await.problems, []);
    let remove = Change { remove: vec!["/shelf".to_owned()], ..Change::default() };
    ask(&cluster, Request::Configure(remove)).await.unwrap();
    assert_eq!(status(&cluster).await.state, State::None);
}

#[tokio::test(start_paused = true)]
async fn a_cluster_without_a_backup_by_choice_remembers_that_without_its_first_server() {
    let mut env = with_configured_store(true).await;
    assert_eq!(status(&env.cluster(2)).await.state, State::None);
    sleep(30 * SECOND).await;
    // The next leader has heard nothing from the first server.
    for id in 1..=3 {
        env.kill(id).await;
    }
    for id in 2..=3 {
        let mut config = watching(server_config(id));
        config.backup.stores.push("/shelf".to_owned());
        Box::pin(env.run_with_config(config, id, BootstrapMode::Expect(3))).await;
    }
    assert_eq!(status(&env.cluster(env.leader().await)).await.state, State::None);
}

#[tokio::test(start_paused = true)]
async fn a_stopped_backup_is_an_alarm_until_an_operator_removes_it() {
    let mut env = three_servers().await;
    let cluster = env.cluster(env.follower().await);
    assert_eq!(status(&cluster).await.state, State::None);
    // The second report shows that the destination is in use, which is the last news for the log.
    report(&cluster).await;
    report(&cluster).await;
    let log_index = |env: &TestServers| env.servers[&1].state_digest().0;
    sleep(5 * SECOND).await;
    let before = log_index(&env);
    report(&cluster).await;
    sleep(20 * SECOND).await;
    assert_eq!((status(&cluster).await.state, log_index(&env)), (State::Ok, before));
    assert!(status(&cluster).await.destinations[0].coverage.is_some());

    sleep(30 * SECOND).await;
    assert_eq!(status(&cluster).await.destinations[0].coverage, None);
    let problems = status(&cluster).await.all_problems();
    assert_eq!(problems, ["shelf: the backup has stopped: no snapshot agent saves to it"]);
    assert_eq!(checks(&cluster).await, ["critical"]);

    for id in 1..=3 {
        env.kill(id).await;
    }
    for id in 1..=3 {
        run(&mut env, id).await;
    }
    sleep(30 * SECOND).await;
    let leader = env.leader().await;
    let cluster = env.cluster(env.follower().await);
    let after = status(&cluster).await;
    assert_eq!((after.all_problems(), checks(&cluster).await.len()), (problems, 1));

    let remove = Change { remove: vec![after.destinations[0].id.clone()], ..Change::default() };
    ask(&cluster, Request::Configure(remove)).await.unwrap();
    env.kill(leader).await;
    sleep(30 * SECOND).await;
    assert_eq!((status(&cluster).await.state, checks(&cluster).await.len()), (State::None, 0));
}

#[tokio::test(start_paused = true)]
async fn the_verdict_says_that_a_cluster_without_its_own_authority_saves_only_data() {
    let env = three_servers().await;
    let cluster = env.cluster(env.follower().await);
    assert!(!status(&cluster).await.is_data_only, "there is no backup yet");
    ask(&cluster, add("/shelf")).await.unwrap();
    report(&env.servers[&env.leader().await].backups().cluster()).await;
    sleep(10 * SECOND).await;
    for verdict in [status(&cluster).await, stale_status(&cluster).await] {
        assert_eq!((verdict.state, verdict.is_data_only), (State::Ok, true));
    }
    let read = cluster.read(HealthChecks { service: SERVICE.into() }, ReadOptions::default());
    let output = read.await.unwrap().response[0].output.to_string();
    assert!(output.contains("neither the agents' certificates nor the gossip key"), "{output}");
}

#[tokio::test(start_paused = true)]
async fn a_sync_waits_for_the_store_and_wakes_the_engine() {
    let env = three_servers().await;
    let (id, sync) = (env.follower().await, Request::Sync(10 * SECOND));
    let cluster = env.cluster(id);
    let refusal = ask(&cluster, sync.clone()).await.unwrap_err();
    assert!(refusal.to_string().contains("there is no continuous backup"), "{refusal}");
    report(&cluster).await;
    env.write(id, set("a", "1")).await.unwrap();
    let late = ask(&cluster, sync.clone()).await.unwrap_err();
    assert!(late.to_string().ends_with("are still missing in shelf"), "{late}");

    let Ok(Response::Wanted(known)) = ask(&cluster, Request::AwaitSync(0)).await else { panic!() };
    let mut known = known.number;
    // The store has the writes each time, but only an audit after the call counts.
    for (is_audited, is_contested, failure) in
        [(false, false, "still missing"), (true, true, "would not find"), (true, false, "")]
    {
        env.write(id, set("a", "2")).await.unwrap();
        let engine = async {
            let wanted = ask(&cluster, Request::AwaitSync(known)).await;
            let Ok(Response::Wanted(wanted)) = wanted else { panic!() };
            let sync = if is_audited { wanted.number } else { known };
            report_audit(&cluster, Audit { sync, is_contested, snapshot: 0 }).await;
            wanted
        };
        let (wanted, synced) = tokio::join!(engine, ask(&cluster, sync.clone()));
        known = wanted.number;
        match synced {
            Ok(Response::Synced(it)) => assert_eq!((it.index, failure), (wanted.index, "")),
            Ok(other) => panic!("{other:?}"),
            Err(error) => assert!(!failure.is_empty() && error.to_string().contains(failure)),
        }
    }
}

#[tokio::test(start_paused = true)]
async fn the_leader_is_assigned_the_backup_and_every_server_can_raise_an_alarm() {
    let mut env = three_servers().await;
    let (leader, follower) = (env.leader().await, env.follower().await);
    let (cluster, own) = (env.cluster(follower), env.servers[&leader].backups());
    ask(&cluster, add("/shelf")).await.unwrap();
    assert_eq!(own.assignment(None).await.unwrap().settings.stores, ["/shelf"]);
    assert_eq!(status(&cluster).await.state, State::Starting);
    report(&own.cluster()).await;
    sleep(2 * SECOND).await;
    let verdict = status(&cluster).await;
    assert_eq!((verdict.state, verdict.destinations.len()), (State::Ok, 1));
    assert_eq!(checks(&cluster).await, ["passing"]);

    assert_eq!(Vec::from_iter(verdict.tests.iter().map(|it| it.is_done)), [false; 3]);
    let backups = env.servers[&follower].backups();
    backups.set_tested("/shelf", backups.wanted_test(None).await, Some("it is not mounted"));
    drop(backups);
    let verdict = status(&cluster).await;
    assert_eq!(verdict.tests.iter().filter(|it| it.is_done && it.failure.is_some()).count(), 1);
    assert_eq!(verdict.state, State::Failing);
    assert!(
        verdict.all_problems()[0].ends_with("cannot use /shelf: it is not mounted"),
        "{verdict:?}"
    );

    // It is repaired, and restarted.
    sleep(2 * SECOND).await;
    env.kill(follower).await;
    run(&mut env, follower).await;
    sleep(10 * SECOND).await;
    assert_eq!(status(&env.cluster(leader)).await.problems, []);

    env.kill(leader).await;
    let next = env.servers[&env.leader().await].backups();
    assert_eq!(next.assignment(None).await.unwrap().settings.stores, ["/shelf"]);
    assert_eq!(next.newest_snapshot("/shelf"), Some(1));
}

#[tokio::test(start_paused = true)]
async fn the_record_of_a_removal_is_owed_by_each_leader_until_one_has_written_it() {
    let mut env = three_servers().await;
    let (leader, follower) = (env.leader().await, env.follower().await);
    let (cluster, own) = (env.cluster(follower), env.servers[&leader].backups());
    ask(&cluster, add("/shelf")).await.unwrap();
    tokio::time::timeout(SECOND, own.caught_up("/shelf")).await.unwrap_err();
    let engine = own.cluster();
    tokio::join!(biased; own.caught_up("/shelf"), report(&engine));
    let remove = Change { remove: vec!["/shelf".to_owned()], ..Change::default() };
    ask(&cluster, Request::Configure(remove)).await.unwrap();
    drop((cluster, engine, own));

    env.kill(leader).await;
    let next = env.servers[&env.leader().await].backups();
    let owed = next.records_assignment(None).await.unwrap();
    assert_eq!(Vec::from_iter(owed.removed.iter().map(|removed| &removed.store)), ["/shelf"]);
    next.close_store(&owed.removed[0]);
    assert_eq!(next.records_assignment(Some(&owed)).await.unwrap().removed, []);
}

async fn stale_status(cluster: &Cluster) -> Status {
    let options = OperateOptions { stale: true, ..OperateOptions::default() };
    let response = cluster.operate(operation::Backup(Box::new(Request::Status)), options).await;
    let Response::Status(status) = *response.unwrap() else { panic!() };
    *status
}

#[tokio::test(start_paused = true)]
async fn a_follower_has_the_verdict_of_its_leader_and_fails_without_one() {
    let mut env = three_servers().await;
    let (leader, follower) = (env.leader().await, env.follower().await);
    let cluster = env.cluster(follower);
    // By then the time of the last report in the log is too old.
    for _ in 0..10 {
        report(&cluster).await;
        sleep(10 * SECOND).await;
    }
    assert_eq!(stale_status(&cluster).await.state, State::Ok);

    // A new leader neither vouches for a destination nor gives it up before its next report.
    env.kill(leader).await;
    let next = env.leader().await;
    assert_eq!(status(&env.cluster(next)).await.state, State::Starting);
    report(&cluster).await;
    sleep(2 * SECOND).await;
    let survivor = env.cluster(6 - leader - next);
    assert_eq!(stale_status(&survivor).await.state, State::Ok);

    env.kill(next).await;
    sleep(10 * SECOND).await;
    let alone = stale_status(&survivor).await;
    assert_eq!(alone.state, State::Failing);
    std::assert_matches!(alone.problems[..], [Problem::NoLeader { .. }], "{alone:?}");
}

#[tokio::test(start_paused = true)]
async fn only_the_servers_own_engine_needs_no_token() {
    let acl =
        Acl { datacenter: "dc1".to_owned(), default_policy: DefaultPolicy::Deny, ..Acl::default() };
    let single = SingleServer::start(Config { acl, ..config("one") }).await;
    let own = single.server.backups().cluster();
    own.write(set("a", "1"), WriteOptions::default()).await.unwrap();
    single.write(set("a", "2")).await.unwrap_err();
    ask(&single.cluster, add("/shelf")).await.unwrap_err();
}

#[tokio::test(start_paused = true)]
async fn a_restore_neither_imports_nor_removes_the_settings() {
    let (one, other) =
        (SingleServer::start(config("a")).await, SingleServer::start(config("b")).await);
    ask(&one.cluster, add("/shelf")).await.unwrap();
    let (with, without) = (one.save().await.1, other.save().await.1);
    other.restore(&with).await.unwrap();
    one.restore(&without).await.unwrap();
    assert_eq!(status(&one.cluster).await.settings.stores, ["/shelf"]);
    assert_eq!(status(&other.cluster).await.state, State::None);
}

/// Registers the node of a snapshot agent, and returns whether that gets the lock.
async fn lock(cluster: &Cluster, node: &str) -> bool {
    let write = async |command| cluster.write(command, WriteOptions::default()).await.unwrap();
    let check = |id: &str, name: &str| Check {
        check_id: id.into(),
        name: name.into(),
        status: model::PASSING.into(),
        ..Check::default()
    };
    write(Command::Register(Box::new(Registration {
        node: Node { name: node.into(), address: "10.1.0.1".into(), ..Node::default() },
        checks: vec![check(model::SERF_HEALTH, "serf"), check("agent:alive", AGENT_ALIVE_CHECK)],
        ..Registration::default()
    })))
    .await;
    let session = Session { node: node.into(), lock_delay: 15_000_000_000, ..Session::default() };
    let created = write(Command::SessionCreate(Box::new(session))).await;
    let CommandResponse::Id(id) = created else { panic!("{created:?}") };
    let op = KvOp { verb: KvVerb::Lock(id), key: "lock".into(), value: "agent".into(), flags: 0 };
    write(Command::Kv(op)).await == CommandResponse::Applied(true)
}

#[tokio::test(start_paused = true)]
async fn the_restored_lock_of_a_lost_machine_has_no_lock_delay() {
    let lost = SingleServer::start(config("lost")).await;
    assert!(lock(&lost.cluster, "old").await);
    let env = three_servers().await;
    let leader = env.leader().await;
    env.restore(leader, lost.save().await.1).await.unwrap();
    sleep(2 * SECOND).await;
    assert!(lock(&env.cluster(leader), "new").await);
}
