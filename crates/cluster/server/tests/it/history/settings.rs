//! Enabling history, and the stamps that follow from it.

use futures::future::{join, join_all};
use model::history::{Origin, Revert, RevertCause, TimelineEnd};
use model::{KeySummaries, Lane, RestorePart, TokenId, TokenSelf, Uuid};
use rpc::{RestoreOptions, SaveOptions, Source};

use super::*;
use crate::federation::Federation;
use crate::setup::{generation, stream};

#[tokio::test(start_paused = true)]
async fn a_new_cluster_records_its_first_write() {
    let (_server, root) = start(acl()).await;
    assert_eq!(root.status().await.timeline.unwrap().origin, Origin::Bootstrap);
    for point in [Point::Index(0), Point::Age(1 << 40)] {
        let request =
            HistoryChanges { after: Some(Position::Point(point)), ..of_kind(Kind::Token) };
        let changes = root.page(request).await.changes;
        let authors = changes.iter().map(|it| it.author.as_ref().unwrap().address.to_string());
        assert_eq!(Vec::from_iter(authors), ["leader", "leader"], "{point:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_cluster_with_data_is_not_enabled() {
    let mut env = TestServers::start(1).await;
    env.write(1, set("k", "v")).await.unwrap();
    env.kill(1).await;
    env.run_with_config(with_history(server_config(1)), 1, BootstrapMode::Join).await;
    assert_eq!(Client::new(env.cluster(1)).status().await, Status::default());
}

#[tokio::test(start_paused = true)]
async fn only_valid_changes_of_the_settings_reach_the_log() {
    let single = SingleServer::start(config("one")).await;
    let writes = || single.server.lane_usage()[Lane::Consensus as usize].writes;
    single.put("k", "v").await;
    let bootstrap = Configure { enabled: Some(true), is_bootstrap: true, ..Configure::default() };
    let (id, cause) = (Uuid::nil(), RevertCause::Undo);
    let (rows, writes_catalog, spares_sessions) = Default::default();
    let revert = Revert {
        id,
        sequence: 0,
        is_last: true,
        cause,
        timeline: id,
        rows,
        writes_catalog,
        spares_sessions,
    };
    let long = "x".repeat(1025);
    for (command, expected, entries) in [
        (configure(Some(false), None), Ok(false), 0),
        (purge(Kind::Kv, "k"), Ok(false), 0),
        (configure(None, Some(&["a"])), Err("need history to be enabled"), 0),
        (configure(Some(true), Some(&[""])), Err("1 to 1024 bytes"), 0),
        (configure(Some(true), Some(&[&long])), Err("1 to 1024 bytes"), 0),
        (configure(Some(true), Some(&["a"; 65])), Err("at most 64"), 0),
        (history(HistoryOp::Configure(bootstrap)), Err("only the first leader"), 0),
        (history(HistoryOp::Revert(revert)), Err("internal to the leader"), 0),
        (configure(Some(true), Some(&["b", "a", "b"])), Ok(true), 1),
        (configure(Some(true), Some(&["a", "b"])), Ok(true), 0),
        (configure(Some(true), None), Ok(true), 0),
        (purge(Kind::Kv, ""), Err("a name or a prefix"), 0),
        (purge(Kind::Kv, &long), Err("at most 1024"), 0),
        (purge(Kind::History, "purge"), Err("cannot be purged"), 0),
        (configure(Some(false), None), Ok(false), 1),
    ] {
        let before = writes();
        match (single.write(command.clone()).await, expected) {
            (Ok(found), Ok(enabled)) => assert_eq!(found, CommandResponse::Applied(enabled)),
            (Err(error), Err(text)) => assert!(error.to_string().contains(text), "{error}"),
            (found, _) => panic!("{command:?}: {found:?}"),
        }
        assert_eq!(writes() - before, entries, "{command:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn writes_that_are_queued_while_history_is_enabled_get_stamps() {
    let env = TestServers::expecting(3).await;
    let client = Client::new(env.cluster(env.leader().await));
    let value = "v".repeat(400 << 10);
    let writes = join_all((0..24).map(|n| client.write(set(&n.to_string(), &value))));
    join(writes, client.write(configure(Some(true), None))).await.1.unwrap();
    let changes = client.page(HistoryChanges { omits_values: true, ..of_keys("") }).await.changes;
    assert!(!changes.is_empty() && changes.is_sorted_by_key(|change| change.time_ms));
    assert!(changes.iter().all(|it| !it.author.as_ref().unwrap().address.is_empty()));
}

#[tokio::test(start_paused = true)]
async fn writes_reverts_and_restores_through_a_follower_name_their_client() {
    let env = start_three(acl()).await;
    let root = Client::new(env.cluster(env.follower().await));
    let own = root.read(TokenSelf(TokenId("root".into()))).await.unwrap().unwrap();
    let source = Source::Address([192, 0, 2, 7].into());
    let index = rpc::with_source(source.clone(), root.put("k", "v")).await;
    rpc::with_source(source.clone(), root.undo(index, false)).await.unwrap().unwrap();
    let part = model::PartParams { only: Some(b"kv"), ..Default::default() };
    for part in [Some(RestorePart::parse(part).unwrap()), None] {
        let (token, source) = ("root".into(), Some(source.clone()));
        let options = RestoreOptions { token, source, part, ..RestoreOptions::default() };
        root.cluster.restore(options, stream(generation(1, 1, 1))).await.unwrap();
    }
    let mut request = of_keys("");
    request.filter.kinds.push(Kind::History);
    let changes = root.page(request).await.changes;
    assert_eq!(names(&changes), ["timeline", "k", "k", "gen/000000", "timeline"]);
    for author in changes[1..].iter().map(|change| change.author.as_ref().unwrap()) {
        assert_eq!(author.accessor, Some(own.0.details.accessor));
        assert_eq!(format!("{} {}", author.description, author.address), "Master Token 192.0.2.7");
    }

    let options = SaveOptions { token: "root".into(), ..SaveOptions::default() };
    let saved = root.cluster.save(options).await.unwrap().history.unwrap();
    assert_eq!((saved.origin, saved.cursor.timeline), (Origin::Restore, changes[4].timeline));
}

#[tokio::test(start_paused = true)]
async fn a_datacenter_without_a_replica_knows_the_author() {
    let env = Box::pin(Federation::start_with(&[1, 1], |config| {
        (config.acl, config.history.bootstrap) = (acl(), true);
    }))
    .await;
    let root = Client::new(env.client_agent(1));
    let own = root.read(TokenSelf(TokenId("root".into()))).await.unwrap().unwrap();
    let remote = root.with(|it| it.datacenter = "dc2".into());
    let index = remote.put("k", "v").await;
    remote.undo(index, false).await.unwrap().unwrap();
    let changes = remote.page(of_keys("")).await.changes;
    let authors = Vec::from_iter(changes.iter().map(|it| it.author.as_ref().unwrap().accessor));
    assert_eq!(authors, [Some(own.0.details.accessor); 2]);
    let options =
        SaveOptions { token: "root".into(), datacenter: "dc2".into(), ..SaveOptions::default() };
    let saved = root.cluster.save(options).await.unwrap().history.unwrap();
    assert_eq!(saved.cursor.timeline, changes[0].timeline);
}

#[tokio::test(start_paused = true)]
async fn a_summary_has_exact_times_after_a_restart() {
    let mut env = TestServers::empty(1);
    env.run_with_config(with_history(server_config(1)), 1, BootstrapMode::Bootstrap).await;
    env.write(1, set("k", "v")).await.unwrap();
    env.kill(1).await;
    env.run(1).await;
    let keys = Client::new(env.cluster(1))
        .read(KeySummaries { limit: 9, ..KeySummaries::default() })
        .await
        .unwrap();
    assert!(keys.rows[0].metadata.as_ref().unwrap().modified.time.unwrap().is_exact);
}

#[tokio::test(start_paused = true)]
async fn the_settings_of_the_backup_and_exports_have_authors_once_the_upgrade_is_finished() {
    use model::backup::{Change, Rehearsal, RehearsalDue, Request, Response};

    let env = start_three(acl()).await;
    let root = Client::new(env.cluster(env.follower().await));
    let ask = async |request| {
        let options = rpc::OperateOptions { token: "root".into(), ..Default::default() };
        let asked = root.cluster.operate(model::operation::Backup(Box::new(request)), options);
        let Response::Status(status) = *asked.await.unwrap() else { panic!() };
        status.rehearsal_due
    };
    let act = async |key: &str, stale| {
        let (add, recipients) = (vec!["/shelf".to_owned()], Some(vec![key.to_owned()]));
        let due = ask(Request::Configure(Change { add, recipients, ..Change::default() })).await;
        let save = root.cluster.save(SaveOptions {
            token: "root".into(),
            stale,
            ..SaveOptions::default()
        });
        rpc::with_source(Source::Address([192, 0, 2, 7].into()), save).await.unwrap();
        due
    };
    let rehearse = async |point_time_ms| {
        ask(Request::Rehearsal(Rehearsal {
            store: "/shelf".into(),
            point_time_ms,
            ..Rehearsal::default()
        }))
        .await
    };
    assert_eq!(act("first", false).await, Some(RehearsalDue::Never));
    assert_eq!(rehearse(1).await, None);
    root.write(Command::FinishUpgrade(model::upgrade::Finish::default())).await.unwrap();
    let mut request = after(root.end().await, of_kind(Kind::Operator));
    request.filter.kinds.push(Kind::History);
    for (key, stale) in [("second", false), ("third", true)] {
        assert_eq!(act(key, stale).await, Some(RehearsalDue::KeysChanged));
    }
    let changes = root.page(request).await.changes;
    assert_eq!(names(&changes), ["backup", "export", "backup", "export"]);
    assert!(changes.iter().all(|it| it.author.as_ref().unwrap().description == "Master Token"));
    assert_eq!(changes[1].author.as_ref().unwrap().address, "192.0.2.7");
    let keys = [&changes[0].before, &changes[0].after].map(|image| match image {
        Some(ShownImage::Row(Image::Backup(settings))) => settings.recipients.concat(),
        other => panic!("{other:?}"),
    });
    assert_eq!(keys, ["first", "second"]);
    assert_eq!(rehearse(changes[0].time_ms - 1).await, Some(RehearsalDue::KeysChanged));
    assert_eq!(rehearse(changes[2].time_ms).await, None);
}

#[tokio::test(start_paused = true)]
async fn the_timeline_of_a_recovery_names_the_end_of_the_recovered_log() {
    let mut env = start_three(Acl::default()).await;
    env.write(1, set("k", "v")).await.unwrap();
    let leader = env.leader().await;
    let before = env.cluster(leader).save(SaveOptions::default()).await.unwrap().history.unwrap();
    for id in 1..=3 {
        env.kill(id).await;
    }
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join("peers.json");
    std::fs::write(&path, format!(r#"["{}"]"#, crate::servers::address(leader))).unwrap();
    let disk = Arc::new(env.disks[&leader].attach());
    server::recover(&path, &crate::servers::log_config(leader), disk).await.unwrap();
    env.run(leader).await;
    env.voters(1).await;
    env.write(leader, set("k", "w")).await.unwrap();

    let after = env.cluster(leader).save(SaveOptions::default()).await.unwrap().history.unwrap();
    // The last record says who has saved the first snapshot.
    let index = before.cursor.record.index + 1;
    let end = TimelineEnd { timeline: before.cursor.timeline, index };
    assert_eq!(after.origin, Origin::Diverged);
    assert!(end.is_recovered_by(after.cursor.timeline), "{end} {after:?}");
    assert!(!TimelineEnd { index: end.index + 1, ..end }.is_recovered_by(after.cursor.timeline));
}
