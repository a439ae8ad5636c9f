//! An undo does what its dry run has shown, or nothing.

use super::*;

impl Client {
    async fn send_undo(&self, request: UndoRequest) -> Result<Reverted, Error> {
        let options = OperateOptions { token: "root".into(), ..Default::default() };
        Ok(self.cluster.operate(operation::Undo(Box::new(request)), options).await?.unwrap())
    }

    async fn preview(&self, scope: &UndoScope) -> Reverted {
        self.send_undo(UndoRequest { dry_run: true, ..UndoRequest::new(scope.clone()) })
            .await
            .unwrap()
    }

    async fn confirm(&self, scope: &UndoScope, seen: &Reverted) -> Result<Reverted, Error> {
        self.send_undo(UndoRequest {
            fingerprint: seen.fingerprint,
            ..UndoRequest::new(scope.clone())
        })
        .await
    }

    async fn put_many(&self) {
        for number in 0..=Reverted::OBJECTS_MAX {
            self.put(&format!("app/{number}"), "x").await;
        }
    }

    /// Shows that the creation and the change of a key behind the listed ones each outdate a preview.
    async fn assert_needs_fresh_preview(&self, scope: &UndoScope) {
        for value in ["created", "changed"] {
            let seen = self.preview(scope).await;
            self.put("app/z", value).await;
            let refused = self.confirm(scope, &seen).await.unwrap_err();
            std::assert_matches!(refused.kind(), Error::Conflict(text) if text.contains("out of date"));
            assert_eq!(self.values(&["app/z"]).await, value);
        }
        self.confirm(scope, &self.preview(scope).await).await.unwrap();
        assert_eq!(self.values(&["app/z"]).await, "-");
    }
}

#[tokio::test(start_paused = true)]
async fn a_write_behind_the_listed_objects_refuses_the_undo_of_a_restore() {
    let (_server, finished) = start(acl()).await;
    let (_env, unfinished) = start_unfinished().await;
    for root in [finished, unfinished] {
        let night = root.save().await;
        root.put_many().await;
        let scope = UndoScope::Record(root.restore(&night).await);
        root.assert_needs_fresh_preview(&scope).await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_write_behind_the_listed_objects_refuses_a_revert() {
    let (_server, root) = start(acl()).await;
    let at = Point::Index(root.put("other", "x").await);
    root.put_many().await;
    let scope = UndoScope::Keys { key: "app/".into(), recurse: true, at, merge: false };
    root.assert_needs_fresh_preview(&scope).await;
}

#[tokio::test(start_paused = true)]
async fn a_preview_names_the_tokens_behind_its_objects_and_outlasts_the_writes_of_holders() {
    let (_server, root) = start(acl()).await;
    let night = root.save().await;
    root.put_many().await;
    root.token("newer", r#"key "" { policy = "read" }"#).await;
    let scope = UndoScope::Record(root.restore(&night).await);
    root.apply(register(node("db"))).await;
    let seen = root.preview(&scope).await;
    assert_eq!((seen.returning_tokens.count, seen.returning_tokens.names.len()), (1, 1));

    let session = root.new_session(0).await;
    assert!(root.locks(KvVerb::Lock(session.clone())).await);
    let seen = root.preview(&scope).await;
    let renewed = KvOp { value: "later".into(), ..kv(KvVerb::Lock(session), "leader") };
    root.apply(Command::Kv(renewed)).await;
    root.confirm(&scope, &seen).await.unwrap();
    assert_eq!(root.values(&["leader"]).await, "later");
}
