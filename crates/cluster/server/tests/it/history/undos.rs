//! What an undo takes back and what it leaves: sessions, the catalog, stacks and whole jobs.

use model::history::{LeftReason, UndoRequest, UndoScope};
use model::{
    Behavior, CatalogNode, DeregisterTarget, HealthNode, KvEntry, KvOp, SERF_HEALTH, Session, Uuid,
    parse_uuid,
};

use super::reverts::counts;
use super::*;
use crate::access::{deregister, node, register, with_check, with_service};
use crate::external_checks::defined;

type Outcome = Result<Result<Reverted, Refusal>, Error>;

impl Client {
    async fn take_back(&self, scope: UndoScope, flags: &str) -> Outcome {
        let (force, skip_changed) = (flags.contains("force"), flags.contains("skip"));
        let request = UndoRequest { force, skip_changed, ..UndoRequest::new(scope) };
        let options = OperateOptions { token: self.options.token.clone(), ..Default::default() };
        Ok(*self.cluster.operate(operation::Undo(Box::new(request)), options).await?)
    }

    async fn keys(&self, prefix: &str) -> Vec<String> {
        self.past(prefix, Point::Age(0)).await.unwrap()
    }

    /// Creates a session whose keys end with it.
    async fn session(&self, node: &str) -> Uuid {
        let session =
            Session { node: node.into(), behavior: Behavior::Delete, ..Session::default() };
        let created = self.write(Command::SessionCreate(Box::new(session))).await;
        let Ok(CommandResponse::Id(id)) = created else { panic!("{created:?}") };
        parse_uuid(&id).unwrap()
    }

    async fn lock(&self, session: Uuid, key: &str, value: &str) -> Index {
        let lock = kv(KvVerb::Lock(session.to_string().into()), key);
        self.apply(Command::Kv(KvOp { value: value.into(), ..lock })).await
    }

    /// Returns the ids of a node's services and checks; `None` without the node.
    async fn rows(&self, name: &str) -> Option<String> {
        let services = self.read(CatalogNode { node: name.into() }).await.unwrap()?.services;
        let checks = self.read(HealthNode { node: name.into() }).await.unwrap();
        let ids = services.iter().map(|it| &it.id).chain(checks.iter().map(|it| &it.check_id));
        Some(Vec::from_iter(ids.map(ToString::to_string)).join(" "))
    }
}

fn left(outcome: &Outcome) -> Vec<(LeftReason, String)> {
    let Ok(Ok(done)) = outcome else { panic!("{outcome:?}") };
    assert_eq!(done.skipped, done.left.len() as u64);
    done.left.iter().map(|it| (it.reason, it.name.to_string())).collect()
}

fn each(reason: LeftReason, names: &[&str]) -> Vec<(LeftReason, String)> {
    names.iter().map(|name| (reason, (*name).to_owned())).collect()
}

fn changed(outcome: Outcome) -> Vec<String> {
    let Ok(Err(Refusal::Changed(objects, _))) = outcome else { panic!("{outcome:?}") };
    objects.iter().map(|(_, name)| name.to_string()).collect()
}

fn database() -> Command {
    register(with_check(with_service(node("Pg"), "db", "db"), "up", "db"))
}

#[tokio::test(start_paused = true)]
async fn the_keys_of_sessions_are_left_alone_unless_forced() {
    let (_server, root) = start(Acl::default()).await;
    root.apply(register(node("n"))).await;
    let lead = async |name: &str| {
        let session = root.session("n").await;
        root.lock(session, &format!("db/members/{name}"), "up").await;
        root.lock(session, "db/leader", name).await;
        let flags = KvEntry::SEMAPHORE_FLAGS;
        let holders = KvOp { value: name.into(), flags, ..kv(KvVerb::Set, "db/.lock") };
        root.apply(Command::Kv(holders)).await;
        session
    };
    let first = lead("a").await;
    let at = Point::Index(root.put("db/config", "good").await);
    root.put("db/config", "wrong").await;
    let ended = root.apply(Command::SessionDestroy(first)).await;
    lead("b").await;

    let scope = UndoScope::Keys { key: "db/".into(), recurse: true, at, merge: false };
    let held = ["db/.lock", "db/leader", "db/members/a", "db/members/b"];
    assert_eq!(left(&root.take_back(scope.clone(), "").await), each(LeftReason::Session, &held));
    assert_eq!(left(&root.undo(ended, false).await)[..2], each(LeftReason::Session, &held[1..3]));
    let expected = ["db/.lock=b", "db/config=good", "db/leader=b", "db/members/b=up"];
    assert_eq!(root.keys("db/").await, expected);
    assert_eq!(counts(root.take_back(scope, "force").await), [1, 2, 1]);
}

#[tokio::test(start_paused = true)]
async fn undos_stack() {
    let (_server, root) = start(Acl::default()).await;
    let writes = [
        root.put("k", "1").await,
        root.put("k", "2").await,
        root.apply(delete_tree("k")).await,
        root.put("k", "3").await,
    ];
    assert_eq!(changed(root.undo(writes[1], false).await), ["k"]);
    for (index, expected) in writes.into_iter().rev().zip([&[][..], &["k=2"], &["k=1"], &[]]) {
        root.undo(index, false).await.unwrap().unwrap();
        assert_eq!(root.keys("k").await, expected);
        assert_eq!(counts(root.undo(index, false).await), [0; 3], "a second time");
    }
}

#[tokio::test(start_paused = true)]
async fn a_node_without_an_agent_returns_with_its_services_and_checks() {
    let (_server, root) = start(acl()).await;
    let created = root.apply(database()).await;
    let removed = root.apply(deregister("pg", DeregisterTarget::Node)).await;
    for (name, rules) in [
        ("nodes", r#"node "" { policy = "write" }"#),
        ("dbs", r#"service "" { policy = "write" }"#),
    ] {
        let denied = root.token(name, rules).await.undo(removed, true).await;
        assert!(denied.unwrap_err().to_string().contains("requires write"), "{name}");
    }
    let owner = root
        .token("owner", r#"node "Pg" { policy = "write" } service "db" { policy = "write" }"#)
        .await;
    assert_eq!(counts(owner.undo(removed, false).await), [3, 0, 0]);
    assert_eq!(root.rows("pg").await.unwrap(), "db up");
    let healthy = model::HealthService { service: "db".into(), tag: None, passing_only: true };
    assert_eq!(root.read(healthy).await.unwrap().len(), 1);
    assert_eq!(counts(owner.undo(created, false).await), [0, 0, 3]);
    assert_eq!(root.rows("pg").await, None);
}

#[tokio::test(start_paused = true)]
async fn the_definition_of_a_check_returns_only_with_write_on_its_node() {
    let (_server, root) = start(acl()).await;
    let db = with_check(with_service(node("pg"), "db", "db"), "up", "db");
    root.apply(register(defined(db))).await;
    let rules = r#"service "db" { policy = "write" }"#;
    let app = root.token("app", rules).await;
    let removed = app.apply(deregister("pg", DeregisterTarget::Check("up".into()))).await;
    assert!(app.undo(removed, true).await.unwrap_err().to_string().contains("requires write"));
    let owner = root.token("owner", &format!(r#"{rules} node "pg" {{ policy = "write" }}"#)).await;
    assert_eq!(counts(owner.undo(removed, false).await), [1, 0, 0]);
}

#[tokio::test(start_paused = true)]
async fn an_undo_of_the_catalog_takes_nothing_else_with_it() {
    let (_server, root) = start(Acl::default()).await;
    let created = root.apply(database()).await;
    let cache = root.apply(register(with_service(node("Pg"), "cache", "cache"))).await;
    assert_eq!(changed(root.undo(created, false).await), ["pg"]);
    assert_eq!(left(&root.undo(created, true).await), each(LeftReason::Dependency, &["pg"]));
    assert_eq!(root.rows("pg").await.unwrap(), "cache");

    root.undo(cache, false).await.unwrap().unwrap();
    let orphaned = root.status().await.last.index;
    root.session("Pg").await;
    assert_eq!(left(&root.undo(created, false).await), each(LeftReason::Session, &["pg"]));
    assert_eq!(counts(root.undo(created, true).await), [0, 0, 1]);
    assert_eq!(changed(root.undo(orphaned, false).await), ["pg/cache"]);
    assert_eq!(left(&root.undo(orphaned, true).await), each(LeftReason::Dependency, &["pg/cache"]));
}

#[tokio::test(start_paused = true)]
async fn the_rows_of_an_agent_are_never_undone() {
    let (_server, root) = start(Acl::default()).await;
    root.apply(register(with_check(node("n"), SERF_HEALTH, ""))).await;
    let service = register(with_service(node("n"), "web", "web"));
    for command in [service, deregister("n", DeregisterTarget::Node)] {
        let error = root.undo(root.apply(command).await, true).await.unwrap_err().to_string();
        assert!(error.contains("has an agent"), "{error}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_job_that_has_deleted_anothers_version_of_its_own_key_is_a_conflict() {
    let (_server, root) = start(acl()).await;
    let job = root.with_policy("job", r#"key_prefix "" { policy = "write" }"#).await;
    let (accessor, since) = (job.accessor().await, Point::Index(root.put("first", "").await));
    job.put("k", "job").await;
    root.put("k", "other").await;
    job.apply(Command::Kv(kv(KvVerb::Delete, "k"))).await;
    let scope = || UndoScope::Author { accessor, since };
    assert_eq!(changed(root.take_back(scope(), "").await), ["k"]);
    for (flags, created) in [("force", 0), ("skip", 1), ("", 0)] {
        assert_eq!(counts(root.take_back(scope(), flags).await), [created, 0, 0], "{flags}");
    }
    assert_eq!(root.keys("k").await, ["k=other"]);
}

/// In each key, `j` is a write of the job, `o` that of another, and `p` a purge.
#[tokio::test(start_paused = true)]
async fn a_purge_within_a_job_is_not_taken_for_a_write() {
    let (_server, root) = start(acl()).await;
    let job = root.with_policy("job", r#"key_prefix "" { policy = "write" }"#).await;
    let (accessor, since) = (job.accessor().await, Point::Index(root.put("first", "").await));
    let play = async |key: &str| {
        for (at, step) in key.char_indices() {
            match step {
                'j' => job.put(key, &at.to_string()).await,
                'o' => root.put(key, &at.to_string()).await,
                _ => root.apply(purge(Kind::Kv, key)).await,
            };
        }
    };
    for key in ["jpj", "jjp", "jjpj", "jpjpjj", "jopj", "jpoj", "jojp", "jopjj"] {
        play(key).await;
    }
    let scope = || UndoScope::Author { accessor, since };
    let interrupted = ["jojp", "jopj", "jopjj", "jpoj"];
    assert_eq!(changed(root.take_back(scope(), "").await), interrupted);
    assert_eq!(
        left(&root.take_back(scope(), "skip").await),
        each(LeftReason::Changed, &interrupted)
    );
    assert_eq!(root.keys("j").await, ["jojp=2", "jopj=1", "jopjj=1", "jpoj=2"]);

    // The version before the job is gone, so the operator has to choose one.
    play("ojjpj").await;
    assert_eq!(reason(root.take_back(scope(), "skip").await.unwrap()), MissingReason::Purged);
    root.put("ojjpj", "chosen").await;
    assert_eq!(counts(root.take_back(scope(), "skip").await), [0; 3]);
}

#[tokio::test(start_paused = true)]
async fn a_whole_job_is_taken_back_in_one_write_and_what_others_wrote_stays() {
    let (_server, root) = start(acl()).await;
    let job = root.with_policy("job", r#"key_prefix "" { policy = "write" }"#).await;
    let stranger = root.with_policy("stranger", r#"key_prefix "" { policy = "write" }"#).await;
    job.put("a/earlier", "job").await;
    let since = Point::Index(root.put("a/twice", "old").await);
    for batch in 0..22 {
        let ops = (0..64).map(|n| kv(KvVerb::Set, &format!("a/{batch}/{n}")));
        job.apply(Command::Txn(ops.collect())).await;
    }
    for (client, key, value) in [
        (&job, "a/twice", "1"),
        (&job, "a/twice", "2"),
        (&root, "a/0/0", "after"),
        (&root, "a/1/0", "between"),
        (&job, "a/1/0", "again"),
        (&root, "a/other", "own"),
    ] {
        client.put(key, value).await;
    }
    let accessor = job.accessor().await;
    let scope = || UndoScope::Author { accessor, since };
    assert!(stranger.take_back(scope(), "skip").await.unwrap_err().to_string().contains("acl"));
    assert_eq!(changed(job.take_back(scope(), "").await), ["a/0/0", "a/1/0"]);

    let before = root.status().await.last.index;
    let outcome = root.take_back(scope(), "skip").await;
    assert_eq!(left(&outcome), each(LeftReason::Changed, &["a/0/0", "a/1/0"]));
    assert_eq!(counts(outcome), [0, 2, 22 * 64 - 2]);
    assert_eq!(root.status().await.last.index, before + 1);
    let kept = ["a/0/0=after", "a/1/0=between", "a/earlier=job", "a/other=own", "a/twice=old"];
    assert_eq!(root.keys("a/").await, kept);
    assert_eq!(counts(root.take_back(scope(), "skip").await), [0; 3]);

    // The point may precede the cluster.
    let all = UndoScope::Author { accessor, since: Point::Age(1 << 40) };
    root.take_back(all, "force").await.unwrap().unwrap();
    assert_eq!(root.keys("a/").await, ["a/other=own", "a/twice=old"]);
    let unknown = UndoScope::Author { accessor: Uuid::from_u128(1), since };
    assert!(root.take_back(unknown, "").await.unwrap_err().to_string().contains("no change by"));
    root.apply(configure(None, Some(&["hot/"]))).await;
    assert_eq!(reason(root.take_back(scope(), "").await.unwrap()), MissingReason::Timeline);
}
