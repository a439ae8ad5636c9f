//! What restores and their undos do to sessions and to their keys.

use model::history::SessionKeys;
use model::{Behavior, CatalogNode, DeregisterTarget, HealthNode, PartParams, RestorePart};

use super::*;
use crate::access::{deregister, with_check, with_service};

impl Client {
    /// Registers a node with a check, and creates a session that is bound to that check.
    async fn contender(&self, name: &str, behavior: Behavior) -> Text {
        self.apply(register(with_check(with_service(node(name), "db", "db"), "alive", "db"))).await;
        let checks = vec!["alive".into()];
        let session = Session { node: name.into(), checks, behavior, ..Session::default() };
        let created = self.write(Command::SessionCreate(Box::new(session))).await;
        let Ok(CommandResponse::Id(id)) = created else { panic!("{created:?}") };
        id
    }

    async fn hold(&self, session: &Text, key: &str, value: &str) {
        let op = KvOp { value: value.into(), ..kv(KvVerb::Lock(session.clone()), key) };
        assert_eq!(self.write(Command::Kv(op)).await, Ok(CommandResponse::Applied(true)));
    }

    async fn holder(&self, key: &str) -> Option<Text> {
        Some(self.entry(key).await?.session()?.to_string().into())
    }

    /// Ends the sessions of a node with its check.
    async fn fail(&self, name: &str) {
        let mut failed = with_check(with_service(node(name), "db", "db"), "alive", "db");
        failed.checks[0].status = model::CRITICAL.into();
        self.apply(register(failed)).await;
    }

    /// Restores some sections, or with none everything. Its dry run must foresee the keys that change.
    async fn restore_only(&self, archive: &[u8], only: &str) -> (Index, SessionKeys) {
        let params = PartParams { only: Some(only.as_bytes()), ..PartParams::default() };
        let part = (!only.is_empty()).then(|| RestorePart::parse(params).unwrap());
        let options = RestoreOptions {
            token: "root".into(),
            part,
            foreign: true,
            ..RestoreOptions::default()
        };
        let dry_run = RestoreOptions { dry_run: true, ..options.clone() };
        let foreseen = self.cluster.restore(dry_run, stream(archive.to_vec())).await.unwrap();
        let done = self
            .cluster
            .restore(options, stream(archive.to_vec()))
            .await
            .unwrap()
            .restored
            .unwrap();

        assert_eq!(foreseen.session_keys, done.session_keys, "{only}");
        let keys = foreseen.preview.unwrap().into_iter().find(|it| it.kind == "keys").unwrap();
        let changes = done.changes.iter().find(|it| it.kind == Kind::Kv);
        let changes = changes.map_or((0, 0, 0), |it| (it.added, it.changed, it.removed));
        assert_eq!((keys.added.count, keys.changed.count, keys.removed.count), changes, "{only}");
        (done.index, done.session_keys)
    }
}

const PARTS: [&str; 4] = ["", "kv", "sessions,kv", "catalog,sessions,kv"];

#[tokio::test(start_paused = true)]
async fn a_living_session_keeps_its_node_its_check_and_its_keys_through_a_restore_and_its_undo() {
    for only in PARTS {
        let (_server, root) = start(acl()).await;
        root.put("setting", "old").await;
        root.put("leader", "nobody").await;
        let night = root.save().await;
        let primary = root.contender("db1", Behavior::Delete).await;
        root.hold(&primary, "leader", "db1").await;
        root.hold(&primary, "members/db1", "up").await;
        root.put("setting", "new").await;
        let held = root.entry("leader").await;

        let (index, keys) = root.restore_only(&night, only).await;
        assert_eq!(keys, SessionKeys { held: 2, ended: 0 }, "{only}");
        assert_eq!(
            root.values(&["setting", "leader", "members/db1"]).await,
            "old db1 up",
            "{only}"
        );
        assert_eq!(root.entry("leader").await, held, "{only}: no watcher wakes");

        root.hold(&primary, "members/db1", "still-up").await;
        root.undo_restore(index).await;
        assert_eq!(root.values(&["setting", "members/db1"]).await, "new still-up", "{only}");
        assert_eq!(root.entry("leader").await, held, "{only}");

        root.fail("db1").await;
        assert_eq!(
            root.values(&["leader", "members/db1"]).await,
            "- -",
            "{only}: it is still bound"
        );
    }
}

#[tokio::test(start_paused = true)]
async fn a_check_that_failed_in_the_snapshot_ends_no_living_session() {
    for only in ["", "catalog"] {
        let (_server, root) = start(acl()).await;
        root.fail("db1").await;
        let night = root.save().await;
        let primary = root.contender("db1", Behavior::Delete).await;
        root.hold(&primary, "leader", "db1").await;

        root.restore_only(&night, only).await;
        let checks = root.read(HealthNode { node: "db1".into() }).await.unwrap();
        assert_eq!(checks[0].status, model::PASSING, "{only}");
        assert_eq!(root.holder("leader").await, Some(primary), "{only}");
    }
}

#[tokio::test(start_paused = true)]
async fn tags_that_no_agent_would_mend_stay_beside_a_living_session() {
    for (only, name, enable_tag_override, expected) in [
        ("", "db1", true, "replica"),
        ("catalog", "db1", true, "replica"),
        ("", "db1", false, "primary"),
        ("", "without-session", true, "primary"),
    ] {
        let tagged = |tag: &str| {
            let mut registration = with_service(node(name), "patroni", "patroni");
            let service = registration.service.as_mut().unwrap();
            service.tags = Some(vec![tag.into()]);
            service.enable_tag_override = enable_tag_override;
            register(registration)
        };
        let (_server, root) = start(acl()).await;
        root.apply(tagged("primary")).await;
        let night = root.save().await;
        root.contender("db1", Behavior::Delete).await;
        root.apply(tagged("replica")).await;

        root.restore_only(&night, only).await;
        let found = root.read(CatalogNode { node: name.into() }).await.unwrap().unwrap();
        let service = found.services.iter().find(|service| service.id == "patroni").unwrap();
        assert_eq!(service.tags, Some(vec![expected.into()]), "{only} {name}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_key_whose_holder_has_ended_is_as_that_end_left_it() {
    for only in ["", "kv", "catalog,sessions,kv"] {
        let (_server, root) = start(acl()).await;
        let deleting = root.contender("db1", Behavior::Delete).await;
        let releasing = root.contender("db2", Behavior::Release).await;
        root.hold(&deleting, "leader", "db1").await;
        root.hold(&releasing, "job", "db2").await;
        let night = root.save().await;
        for name in ["db1", "db2"] {
            root.apply(deregister(name, DeregisterTarget::Node)).await;
        }
        root.apply(delete_tree("job")).await;

        let (_, keys) = root.restore_only(&night, only).await;
        assert_eq!(keys, SessionKeys { held: 0, ended: 1 }, "{only}");
        assert_eq!(root.values(&["leader", "job"]).await, "- db2", "{only}");
        assert_eq!(root.holder("job").await, None, "{only}");
        if only != "kv" {
            root.hold(&deleting, "proof", "the session has returned").await;
        }
    }
}

#[tokio::test(start_paused = true)]
async fn an_undo_gives_no_lock_to_a_session_that_has_ended() {
    let (_server, root) = start(acl()).await;
    root.put("setting", "old").await;
    let night = root.save().await;
    let holder = root.contender("db1", Behavior::Release).await;
    root.hold(&holder, "job", "db1").await;
    let index = root.restore(&night).await;
    root.fail("db1").await;

    root.undo_restore(index).await;
    assert_eq!((root.values(&["job"]).await.as_str(), root.holder("job").await), ("db1", None));
}

#[tokio::test(start_paused = true)]
async fn a_semaphore_keeps_its_list_only_while_a_holder_lives() {
    let (_server, root) = start(acl()).await;
    for folder in ["busy", "idle"] {
        root.put(&format!("{folder}/.lock"), "{}").await;
    }
    let night = root.save().await;
    let session = root.contender("db1", Behavior::Delete).await;
    let list = format!(r#"{{"Limit":1,"Holders":{{"{session}":true}}}}"#);
    for (folder, holders) in [("busy", list.as_str()), ("idle", r#"{"Limit":1}"#)] {
        root.hold(&session, &format!("{folder}/{session}"), "").await;
        root.put(&format!("{folder}/.lock"), holders).await;
    }

    assert_eq!(root.restore_only(&night, "").await.1.held, 3);
    assert_eq!(root.values(&["busy/.lock", "idle/.lock"]).await, format!("{list} {{}}"));
}

#[tokio::test(start_paused = true)]
async fn another_clusters_locks_come_unless_they_are_held_here_and_go_with_the_undo() {
    let mut other = TestServers::empty(2);
    let config = with_history(Config { acl: acl(), ..server_config(2) });
    Box::pin(other.run_with_config(config, 2, BootstrapMode::Bootstrap)).await;
    other.leader().await;
    let staging = Client::new(other.cluster(2));
    let theirs = staging.contender("staging", Behavior::Delete).await;
    for key in ["leader", "job"] {
        staging.hold(&theirs, key, "staging").await;
    }
    let foreign = staging.save().await;

    let (_server, root) = start(acl()).await;
    let own = root.contender("db1", Behavior::Delete).await;
    root.hold(&own, "leader", "db1").await;
    root.put("job", "plain").await;
    let (index, _) = root.restore_only(&foreign, "").await;
    assert_eq!((root.holder("leader").await, root.holder("job").await), (Some(own), Some(theirs)));

    root.undo_restore(index).await;
    assert_eq!(root.values(&["leader", "job"]).await, "db1 plain");
    assert_eq!(root.holder("job").await, None);
}
