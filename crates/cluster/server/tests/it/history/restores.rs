//! What a restore keeps of the state that it replaces, and its undo.

mod living;
mod previews;
mod room;

use model::history::{RestoreChoices, UndoRequest, UndoScope};
use model::{KvEntry, KvGet, KvOp, Session};
use rpc::{RestoreOptions, RestoreSummary, SaveOptions};

use super::*;
use crate::access::{node, register};
use crate::setup::stream;

impl Client {
    async fn save(&self) -> Vec<u8> {
        let options = SaveOptions { token: self.options.token.clone(), ..SaveOptions::default() };
        let (mut save, mut bytes) = (self.cluster.save(options).await.unwrap(), Vec::new());
        while let Some(chunk) = save.archive.next().await {
            bytes.extend_from_slice(&chunk.unwrap());
        }
        bytes
    }

    async fn try_restore(&self, archive: &[u8], no_undo: bool) -> Result<RestoreSummary, Error> {
        let options = RestoreOptions {
            token: self.options.token.clone(),
            no_undo,
            ..RestoreOptions::default()
        };
        self.cluster.restore(options, stream(archive.to_vec())).await
    }

    /// Restores a snapshot over data, and returns the index of that.
    async fn restore(&self, archive: &[u8]) -> Index {
        self.try_restore(archive, false).await.unwrap().restored.unwrap().index
    }

    async fn undo_with(&self, index: Index, restore: RestoreChoices) -> Result<Reverted, Error> {
        let request = UndoRequest { restore, ..UndoRequest::new(UndoScope::Record(index)) };
        let options = OperateOptions { token: self.options.token.clone(), ..Default::default() };
        Ok(self.cluster.operate(operation::Undo(Box::new(request)), options).await?.unwrap())
    }

    async fn undo_restore(&self, index: Index) -> Reverted {
        self.undo_with(index, RestoreChoices::default()).await.unwrap()
    }

    async fn entry(&self, key: &str) -> Option<KvEntry> {
        self.read(KvGet { key: key.into() }).await.unwrap()
    }

    async fn values(&self, keys: &[&str]) -> String {
        let mut values = Vec::new();
        for key in keys {
            values.push(
                self.entry(key)
                    .await
                    .map_or("-".to_owned(), |it| Text::from(it.value()).to_string()),
            );
        }
        values.join(" ")
    }

    async fn new_session(&self, lock_delay: i64) -> Text {
        let session = Session { node: "db".into(), lock_delay, ..Session::default() };
        let created = self.write(Command::SessionCreate(Box::new(session))).await;
        let Ok(CommandResponse::Id(id)) = created else { panic!("{created:?}") };
        id
    }

    async fn locks(&self, verb: KvVerb) -> bool {
        let op = KvOp { value: "v".into(), ..kv(verb, "leader") };
        self.write(Command::Kv(op)).await == Ok(CommandResponse::Applied(true))
    }
}

#[tokio::test(start_paused = true)]
async fn a_restore_is_undone_on_a_new_leader_and_so_is_its_undo() {
    let mut env = start_three(acl()).await;
    let (leader, follower) = (env.leader().await, env.follower().await);
    let (root, keys) =
        (Client::new(env.cluster(follower)), ["changed", "added", "deleted", "later"]);
    root.put("changed", "old").await;
    root.put("deleted", "old").await;
    let monday = root.save().await;
    root.put("changed", "new").await;
    root.put("added", "new").await;
    root.apply(delete_tree("deleted")).await;

    let restored = root.try_restore(&monday, false).await.unwrap().restored.unwrap();
    let of_keys = restored.changes[0];
    assert_eq!(
        (of_keys.kind, of_keys.added, of_keys.changed, of_keys.removed),
        (Kind::Kv, 1, 1, 1)
    );
    root.put("later", "x").await;
    env.kill(leader).await;
    env.leader().await;

    let undone = root.undo_restore(restored.index).await;
    assert_eq!(undone.restore.unwrap().later_writes, 1);
    assert_eq!(root.values(&keys).await, "new new - -");
    root.undo_restore(undone.index).await;
    assert_eq!(root.values(&keys).await, "old - old x");
}

#[tokio::test(start_paused = true)]
async fn only_the_keys_that_a_restore_changes_get_its_index() {
    let (_server, root) = start(acl()).await;
    root.put("limit", "good").await;
    root.put("same", "x").await;
    let night = root.save().await;
    root.put("limit", "bad").await;
    root.put("same", "y").await;
    let written = root.put("same", "x").await;
    let index = root.restore(&night).await;
    assert_eq!(root.entry("limit").await.unwrap().modify_index(), index);
    assert_eq!(root.entry("same").await.unwrap().modify_index(), written);
}

/// Starts a server of this release in a cluster that has finished only the upgrade to the previous one.
async fn start_unfinished() -> (TestServers, Client) {
    let mut env = TestServers::empty(1);
    for level in [protocol::FeatureLevel::PREVIOUS, protocol::FeatureLevel::NEWEST] {
        let config = with_history(Config { level, acl: acl(), ..server_config(1) });
        Box::pin(env.run_with_config(config, 1, BootstrapMode::Bootstrap)).await;
        env.leader().await;
        Client::new(env.cluster(1)).put("started", level.release()).await;
        if level == protocol::FeatureLevel::PREVIOUS {
            env.kill(1).await;
        }
    }
    let root = Client::new(env.cluster(1));
    (env, root)
}

#[tokio::test(start_paused = true)]
async fn an_unfinished_upgrade_keeps_undos_exports_and_retired_keys() {
    use model::backup::{Change, Report, Request};

    let (env, root) = start_unfinished().await;
    root.put("a", "old").await;
    let before_export = root.end().await;
    let night = root.save().await;
    assert_eq!(
        names(&root.page(after(before_export, of_kind(Kind::History))).await.changes),
        ["export"]
    );

    root.put("a", "new").await;
    root.undo_restore(root.restore(&night).await).await;
    assert_eq!(root.values(&["a"]).await, "new");

    let backups = env.servers[&1].backups();
    let recipients = vec!["leaked".to_owned()];
    let change = Change {
        add: vec!["/shelf".into()],
        recipients: Some(recipients.clone()),
        ..Change::default()
    };
    let report = Report { retired: recipients.clone(), ..Report::default() };
    for request in [Request::Configure(change), Request::Report(report)] {
        let request = operation::Backup(Box::new(request));
        backups.cluster().operate(request, OperateOptions::default()).await.unwrap();
    }
    assert_eq!(backups.retired_recipients(), recipients);
    let options = OperateOptions { token: "root".into(), ..OperateOptions::default() };
    assert!(!root.cluster.operate(operation::Upgrade, options).await.unwrap().is_finished);
}

#[tokio::test(start_paused = true)]
async fn until_the_upgrade_is_finished_a_lost_lock_is_free_after_its_delay() {
    let (_env, root) = start_unfinished().await;
    root.apply(register(node("db"))).await;
    let first = root.new_session(0).await;
    assert!(root.locks(KvVerb::Lock(first.clone())).await);
    let night = root.save().await;
    assert!(root.locks(KvVerb::Unlock(first.clone())).await);
    assert!(root.locks(KvVerb::Lock(root.new_session(20_000_000_000).await)).await);

    let warnings = root.try_restore(&night, false).await.unwrap().warnings;
    assert!(warnings.concat().ends_with("the upgrade to 0.8.0 is finished"), "{warnings:?}");
    assert_eq!(root.entry("leader").await.unwrap().session(), None);
    tokio::time::sleep(19 * SECOND).await;
    assert!(!root.locks(KvVerb::Lock(first.clone())).await);
    tokio::time::sleep(2 * SECOND).await;
    assert!(root.locks(KvVerb::Lock(first)).await);
    assert_eq!(root.entry("leader").await.unwrap().lock_index(), 3);
}

#[tokio::test(start_paused = true)]
async fn an_undo_needs_management_and_revives_no_deleted_token() {
    let (_server, root) = start(acl()).await;
    root.put("a", "1").await;
    let leaked = root.token("leaked", r#"key "" { policy = "write" }"#).await;
    let night = root.save().await;
    let newer = root.token("newer", r#"key "" { policy = "read" }"#).await;
    let works = async |client: &Client| client.read(KvGet { key: "a".into() }).await.is_ok();
    let index = root.restore(&night).await;
    leaked.undo_with(index, RestoreChoices::default()).await.unwrap_err();
    root.apply(Command::AclDelete(model::TokenId("leaked".into()))).await;

    root.undo_restore(index).await;
    assert_eq!((works(&leaked).await, works(&newer).await), (false, true));
    let revive = RestoreChoices { revives_deleted_tokens: true, no_undo: false };
    let revival = root.undo_with(index, revive).await.unwrap().index;
    assert!(works(&leaked).await);

    root.undo_restore(revival).await;
    root.restore(&night).await;
    assert!(!works(&leaked).await, "the undo of a revival brings the deletion back");
}

#[tokio::test(start_paused = true)]
async fn excluded_and_purged_values_are_not_kept() {
    let (_server, root) = start(acl()).await;
    let keys = ["vault/key", "password", "other"];
    root.apply(configure(None, Some(&["vault/"]))).await;
    root.put("password", "old").await;
    let night = root.save().await;
    for key in keys {
        root.put(key, "secret").await;
    }
    let summary = root.try_restore(&night, false).await.unwrap();
    assert!(summary.warnings[0].contains("no undo brings back"), "{summary:?}");
    root.apply(purge(Kind::Kv, "password")).await;
    let warnings =
        root.undo_restore(summary.restored.unwrap().index).await.restore.unwrap().warnings;
    assert!(warnings.len() == 3 && warnings[1].contains("\"password\""), "{warnings:?}");
    assert_eq!(root.values(&keys).await, "- old secret");
}

#[tokio::test(start_paused = true)]
async fn a_restore_without_room_needs_no_undo_and_says_when_it_is_final() {
    let (server, root) = start(acl()).await;
    root.put("a", "old").await;
    let night = root.save().await;
    root.put("a", &"x".repeat(100_000)).await;
    let limits = server.server.journal().configured_limits();
    server.server.journal().set_limits(journal::Limits { max_bytes: 50_000, ..limits });
    let refused = root.try_restore(&night, false).await.unwrap_err();
    std::assert_matches!(refused.kind(), Error::Conflict(text) if text.ends_with(": no-undo"),
        "{refused}");
    assert_ne!(root.values(&["a"]).await, "old");

    let summary = root.try_restore(&night, true).await.unwrap();
    assert_eq!(
        summary.warnings,
        ["this restore can't be undone, because it was asked not to keep the replaced state"]
    );
    let refused = root.undo_with(summary.restored.unwrap().index, RestoreChoices::default()).await;
    assert!(refused.unwrap_err().to_string().contains("the state before it is not kept"));
    root.write(configure(Some(false), None)).await.unwrap();
    let summary = root.try_restore(&night, false).await.unwrap();
    assert!(summary.warnings[0].contains("because history is disabled"), "{summary:?}");
}

#[tokio::test(start_paused = true)]
async fn a_kept_state_expires_with_history() {
    let (server, root) = start(acl()).await;
    let limits = server.server.journal().configured_limits();
    server.server.journal().set_limits(journal::Limits { max_age: 60 * SECOND, ..limits });
    root.put("a", "1").await;
    root.restore(&root.save().await).await;
    tokio::time::sleep(50 * SECOND).await;
    assert_eq!(root.status().await.restores.len(), 1);
    tokio::time::sleep(20 * SECOND).await;
    assert_eq!(root.status().await.restores, []);
}

#[tokio::test(start_paused = true)]
async fn a_deleted_tree_that_exceeds_the_parts_in_memory_returns_whole() {
    let (_server, root) = start(acl()).await;
    let value = "x".repeat(400_000);
    for number in 0..36 {
        root.put(&format!("big/{number}"), &value).await;
    }
    let index = root.apply(delete_tree("big/")).await;
    assert_eq!(root.undo(index, false).await.unwrap().unwrap().created, 36);
    assert_eq!(root.values(&["big/9"]).await, value);
}
