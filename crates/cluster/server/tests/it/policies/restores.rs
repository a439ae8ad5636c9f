//! Restores of tokens that were deleted since, and rebuilds.

use authority::admission;
use model::trust::{ClusterSettings, Enrollment};
use model::{AclOp, Command, Error, Token, TokenList};
use rpc::{RestoreOptions, RestoreSummary, SaveOptions};
use server::{RebuildOptions, TrustConfig};

use super::{Caller, create, linking, settings, start};
use crate::setup::{SingleServer, config, set, stream};

async fn manager(root: &Caller) -> Token {
    root.token(create(linking(&["global-management"]), None)).await
}

async fn delete(caller: &Caller, token: &Token) {
    let deletion = AclOp::TokenDelete(token.details.accessor);
    caller.write(Command::Acl(Box::new(deletion))).await.unwrap();
}

pub(super) async fn save(caller: &Caller) -> Vec<u8> {
    let options = SaveOptions { token: caller.1.clone(), ..SaveOptions::default() };
    let (mut saved, mut archive) = (caller.0.save(options).await.unwrap(), Vec::new());
    while let Some(piece) = saved.archive.next().await {
        archive.extend_from_slice(&piece.unwrap());
    }
    archive
}

/// Returns the warnings, except that history is disabled.
pub(super) async fn restore(
    caller: &Caller,
    archive: &[u8],
    keeps_deleted_tokens: bool,
) -> Vec<String> {
    let token = caller.1.clone();
    let options = RestoreOptions { token, keeps_deleted_tokens, ..RestoreOptions::default() };
    let mut warnings = caller.0.restore(options, stream(archive.to_vec())).await.unwrap().warnings;
    warnings.retain(|it| !it.contains("can't be undone"));
    warnings
}

async fn restore_with(
    caller: &Caller,
    archive: &[u8],
    options: RestoreOptions,
) -> Result<RestoreSummary, Error> {
    caller
        .0
        .restore(RestoreOptions { token: caller.1.clone(), ..options }, stream(archive.to_vec()))
        .await
}

#[tokio::test(start_paused = true)]
async fn a_deleted_token_returns_only_on_request() {
    let (_server, root) = start(settings()).await;
    let leaked = manager(&root).await;
    let archive = save(&root).await;
    assert_eq!(restore(&root, &archive, false).await, [""; 0]);
    delete(&root, &leaked).await;

    let successor = root.with(&manager(&root).await);
    for keeps in [false, true, false] {
        let kept = restore(&successor, &archive, keeps).await;
        assert_eq!(kept[0].contains("-revive-deleted-tokens"), !keeps);
        assert_eq!(kept[1], format!("token {} \"\" stays deleted", leaked.details.accessor));
        assert!(root.with(&leaked).write(set("a", "1")).await.is_err());
        assert!(successor.may_write("a").await, "the operator is not locked out");
    }

    let revive = RestoreOptions { revives_deleted_tokens: true, ..RestoreOptions::default() };
    let revived = restore_with(&root, &archive, revive).await.unwrap().warnings;
    assert_eq!(revived[1], format!("token {} \"\" is valid again", leaked.details.accessor));
    assert!(root.with(&leaked).may_write("a").await);
    assert!(successor.write(set("a", "1")).await.is_err(), "the restore is exact");
}

#[tokio::test(start_paused = true)]
async fn the_tokens_of_another_cluster_return() {
    let ((_one, one), (_other, other)) = (start(settings()).await, founded().await);
    let token = manager(&other).await;
    manager(&one).await;
    restore(&one, &save(&other).await, false).await;
    assert!(one.with(&token).may_write("a").await);
}

#[tokio::test(start_paused = true)]
async fn a_cluster_with_data_refuses_the_snapshot_of_another() {
    let ((_staging, staging), (_production, production)) = (founded().await, founded().await);
    let archive = save(&staging).await;
    production.write(set("a", "1")).await.unwrap();
    let (own, before) = (save(&production).await, production.read(TokenList).await.unwrap());

    let refused = restore_with(&production, &archive, RestoreOptions::default()).await.unwrap_err();
    std::assert_matches!(&refused, Error::Conflict(why) if why.contains("another cluster") && why.ends_with(": foreign"),
        "{refused}");
    let dry_run = RestoreOptions { dry_run: true, ..RestoreOptions::default() };
    assert!(restore_with(&production, &archive, dry_run).await.unwrap().objection.is_some());
    assert_eq!(production.read(TokenList).await.unwrap(), before);

    restore_with(&production, &own, RestoreOptions::default()).await.unwrap();
    let foreign = RestoreOptions { foreign: true, ..RestoreOptions::default() };
    restore_with(&production, &archive, foreign).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn a_snapshot_of_another_datacenter_is_refused_except_for_development() {
    let other =
        SingleServer::start(server::Config { datacenter: "dc2".to_owned(), ..config("two") }).await;
    let archive = other.save().await.1;
    for is_dev in [false, true] {
        let own = SingleServer::start(server::Config { is_dev, ..config("one") }).await;
        Caller(own.cluster.clone(), "".into()).write(set("a", "1")).await.unwrap();
        let refusal = own.restore(&archive).await.err().map(|it| it.to_string());
        let is_named = refusal.map(|it| it.contains(r#"the datacenter "dc2", and this is "dc1""#));
        assert_eq!(is_named, (!is_dev).then_some(true));
    }
}

/// Starts the first server of a cluster with an authority. The caller has its first management token.
async fn founded() -> (SingleServer, Caller) {
    let cluster = ClusterSettings {
        datacenter: "dc1".to_owned(),
        primary_datacenter: "dc1".to_owned(),
        management_token: admission::new_secret(),
        ..ClusterSettings::default()
    };
    let node = Enrollment {
        node: "one".to_owned(),
        token: admission::new_secret(),
        ..Enrollment::default()
    };
    let authority = authority::roots::rotate(None, 1_700_000_000_000).unwrap();
    let founding = Some(admission::found(&authority, &cluster, &node));
    let trust = TrustConfig { founding, ..TrustConfig::default() };
    let server =
        SingleServer::start(server::Config { acl: settings(), trust, ..config("one") }).await;
    let admin = Caller(server.cluster.clone(), cluster.management_token.0);
    (server, admin)
}

#[tokio::test(start_paused = true)]
async fn a_restore_says_that_it_leaves_out_another_authority() {
    let ((_lost, lost), (_new, new)) = (founded().await, founded().await);
    let archive = save(&lost).await;
    assert_eq!(restore(&lost, &archive, false).await, [""; 0]);
    assert!(restore(&new, &archive, false).await[0].contains("-init -restore"));
}

#[tokio::test(start_paused = true)]
async fn a_rebuild_knows_a_dead_first_token_and_a_clone_has_no_secret_of_its_source() {
    let (_original, admin) = founded().await;
    let second = admin.with(&manager(&admin).await);
    let sound = save(&admin).await;
    let tokens = admin.read(TokenList).await.unwrap();
    delete(&second, tokens.iter().find(|it| it.secret.0 == admin.1).unwrap()).await;
    for (archive, has_first_token) in [(sound.clone(), true), (save(&second).await, false)] {
        let new = SingleServer::start(config("two")).await;
        let source = server::RebuildSource::Archive(stream(archive), 1_000_000);
        let rebuilt = new.server.rebuild(RebuildOptions::default(), source).await.unwrap();
        assert_eq!(rebuilt.has_first_token, has_first_token);
        assert!(new.server.status().index > 1_000_000 && new.server.trust().cluster().is_some());
    }

    // With the seed of its source, it would draw the same secrets.
    let own = server::Config { acl: settings(), seed: Some(8), ..config("two") };
    let clone = SingleServer::start(own).await;
    let options = RebuildOptions { is_clone: true, ..RebuildOptions::default() };
    clone.server.rebuild(options, server::RebuildSource::Archive(stream(sound), 0)).await.unwrap();
    let table = clone.server.trust();
    assert!(table.authority().is_none() && table.cluster().is_none() && table.nodes().count() == 0);
    let left = Caller(clone.cluster.clone(), "root".into()).read(TokenList).await.unwrap();
    // The first token and the node's are left out, and the copy adds its own "root".
    assert_eq!(left.len(), tokens.len() - 2 + 1);
    assert!(left.iter().all(|it| it.secret.0 != second.1 && it.secret.0 != admin.1));
}
