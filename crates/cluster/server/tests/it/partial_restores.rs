//! Partial restores: untouched data, blocking queries, forwarding and leader duties.

use std::time::Duration;

use model::{
    AclInfo, AclToken, Behavior, CatalogNodes, Command, CommandResponse, Error, KvGet, KvList,
    Node, PartParams, Registration, RestorePart, Session, SessionList, Text, Uuid,
};
use rpc::{Consistency, ReadOptions, RestoreOptions, WriteOptions};
use tokio::time::{Instant, sleep};

use crate::servers::TestServers;
use crate::setup::{SingleServer, config, fixture, generation, set, stream};

const LONG: Duration = Duration::from_secs(300);

fn only(sections: &str) -> RestoreOptions {
    part_options(PartParams { only: Some(sections.as_bytes()), ..PartParams::default() })
}

fn part_options(params: PartParams<'_>) -> RestoreOptions {
    RestoreOptions { part: Some(RestorePart::parse(params).unwrap()), ..RestoreOptions::default() }
}

fn key(key: &str) -> KvGet {
    KvGet { key: Text::from(key) }
}

fn all() -> KvList {
    KvList { prefix: Text::default() }
}

#[tokio::test(start_paused = true)]
async fn a_kv_restore_keeps_other_tables() {
    let server = SingleServer::start(config("one")).await;
    server.put("was-here", "x").await;
    let nodes = server.read(CatalogNodes).await.response.len();
    let archive = || stream(fixture("full-0.7.1.snap"));
    let merge = part_options(PartParams {
        only: Some(b"kv"),
        mode: Some(b"merge"),
        ..PartParams::default()
    });
    server.cluster.restore(merge, archive()).await.unwrap();
    assert!(server.read(key("was-here")).await.response.is_some());
    let held = server.read(key("locks/held")).await;
    let index = held.meta.index;
    let held = held.response.unwrap();
    assert_eq!((held.value(), held.session()), (&b"owner s1"[..], None));
    assert_eq!(held.modify_index(), index, "it takes the commit's index");
    server.cluster.restore(only("kv"), archive()).await.unwrap();
    assert!(server.read(key("was-here")).await.response.is_none());
    assert_eq!(server.read(CatalogNodes).await.response.len(), nodes);
    // Sessions cannot be restored without their nodes.
    let refused = server.cluster.restore(only("sessions"), archive()).await;
    let why = refused.unwrap_err();
    std::assert_matches!(why, Error::Invalid(_), "{why}");
    assert!(why.to_string().contains("Missing node registration"), "{why}");
    assert!(server.read(SessionList).await.response.is_empty());
}

#[tokio::test(start_paused = true)]
async fn prefixes_are_read_like_paths_and_must_match() {
    let server = SingleServer::start(config("one")).await;
    let restore = async |kv_prefixes: &[&[u8]], into_prefix: Option<&[u8]>| {
        let part = part_options(PartParams { kv_prefixes, into_prefix, ..PartParams::default() });
        server.cluster.restore(part, stream(generation(7, 10, 3))).await
    };
    for prefix in ["/gen/", "gen//", "./gen", "x/../gen/", "/"] {
        server.put("gen/000000", "old").await;
        restore(&[prefix.as_bytes()], None).await.unwrap();
        let restored = server.read(key("gen/000000")).await.response.unwrap();
        assert_eq!(restored.value(), b"777", "{prefix}");
    }
    restore(&[b"/gen/"], Some(b"/old/")).await.unwrap();
    assert!(server.read(key("old/000000")).await.response.is_some());

    server.put("typo/a", "x").await;
    let before = server.read(all()).await.response.len();
    let why = restore(&[b"gen/", b"/typo/"], None).await.unwrap_err();
    assert!(why.to_string().contains("has no key with the prefix \"/typo/\""), "{why}");
    let why = restore(&[b"gen/"], Some(b"/")).await.unwrap_err();
    assert!(why.to_string().contains("would delete all other keys"), "{why}");
    let why = server.cluster.restore(only("queries"), stream(generation(7, 10, 3))).await;
    assert!(why.unwrap_err().to_string().contains("nothing in the selected parts"));
    assert_eq!(server.read(all()).await.response.len(), before);
}

#[tokio::test(start_paused = true)]
async fn only_queries_on_restored_keys_wake() {
    let server = SingleServer::start(config("one")).await;
    server.put("gen/000000", "old").await;
    server.put("other", "x").await;
    let index = server.read(all()).await.meta.index;
    let (watcher, other) = (server.cluster.clone(), server.cluster.clone());
    let read = move |request: KvGet, wait: Duration| {
        let options = ReadOptions { index, wait, ..ReadOptions::default() };
        (request, options)
    };
    let waiting = tokio::spawn(async move {
        let (request, options) = read(key("gen/000000"), LONG);
        watcher.read(request, options).await.unwrap()
    });
    let asleep = tokio::spawn(async move {
        let (request, options) = read(key("other"), Duration::from_secs(30));
        other.read(request, options).await.unwrap()
    });
    sleep(Duration::from_secs(1)).await;
    let started = Instant::now();
    let part = part_options(PartParams { kv_prefixes: &[b"gen/"], ..PartParams::default() });
    let archive = stream(generation(7, 10, 3));
    server.cluster.restore(part, archive).await.unwrap();
    let found = waiting.await.unwrap();
    assert_eq!(found.response.unwrap().value(), b"777");
    assert!(found.meta.index > index);
    assert!(started.elapsed() < Duration::from_secs(5));
    let slept = asleep.await.unwrap();
    assert!(started.elapsed() > Duration::from_secs(25));
    assert_eq!(slept.response.unwrap().value(), b"x");
}

#[tokio::test(start_paused = true)]
async fn built_in_tokens_are_recreated() {
    let mut settings = config("one");
    settings.acl.datacenter = "dc1".to_owned();
    settings.acl.master_token = "root".to_owned();
    let server = SingleServer::start(settings).await;
    let as_root = || ReadOptions { token: Text::from("root"), ..ReadOptions::default() };
    let info = |id: &str| AclInfo { id: Text::from(id) };
    server.wait(info("root"), 1, LONG).await;
    let extra = AclToken { id: Text::from("extra"), kind: "client".into(), ..AclToken::default() };
    let options = WriteOptions { token: Text::from("root"), ..WriteOptions::default() };
    let write = server.cluster.write(Command::AclSet(Box::new(extra)), options);
    write.await.unwrap();
    let refused = server.cluster.restore(only("acl"), stream(fixture("full-0.7.1.snap"))).await;
    let why = refused.unwrap_err();
    std::assert_matches!(why, Error::PermissionDeniedBecause(_), "{why}");
    let options = RestoreOptions { token: Text::from("root"), ..only("acl") };
    let archive = stream(fixture("full-0.7.1.snap"));
    server.cluster.restore(options, archive).await.unwrap();
    sleep(Duration::from_secs(10)).await;
    let list = server.cluster.read(model::AclList, as_root()).await;
    let tokens: Vec<Text> = list.unwrap().response.iter().map(|it| it.id.clone()).collect();
    assert!(tokens.contains(&Text::from("root")), "{tokens:?}");
    assert!(tokens.contains(&Text::from("anonymous")), "{tokens:?}");
    assert!(tokens.len() > 2 && !tokens.contains(&Text::from("extra")));
}

#[tokio::test(start_paused = true)]
async fn restored_sessions_get_fresh_timers() {
    let server = SingleServer::start(config("one")).await;
    let node = Registration {
        node: Node { name: Text::from("n"), address: Text::from("10.0.0.1"), ..Node::default() },
        ..Registration::default()
    };
    server.write(Command::Register(Box::new(node))).await.unwrap();
    let session = Session {
        id: Uuid::nil(),
        node: Text::from("n"),
        ttl: Text::from("10s"),
        behavior: Behavior::Release,
        ..Session::default()
    };
    let create = || Command::SessionCreate(Box::new(session.clone()));
    let created = server.write(create()).await.unwrap();
    let (_, saved) = server.save().await;
    let CommandResponse::Id(id) = created else {
        panic!("{created:?}");
    };
    let id = model::parse_uuid(&id).unwrap();
    server.write(Command::SessionDestroy(id)).await.unwrap();
    let restore = server.cluster.restore(only("sessions"), stream(saved));
    restore.await.unwrap();
    let sessions = server.read(SessionList).await.response;
    assert_eq!(sessions.iter().map(|it| it.id).collect::<Vec<_>>(), [id]);
    sleep(Duration::from_secs(19)).await;
    assert_eq!(server.read(SessionList).await.response.len(), 1);
    sleep(Duration::from_secs(3)).await;
    assert!(server.read(SessionList).await.response.is_empty());
}

#[tokio::test(start_paused = true)]
async fn a_part_goes_through_a_follower_to_all_servers() {
    let env = TestServers::start(3).await;
    let follower = env.follower().await;
    env.write(follower, set("gen/old", "x")).await.unwrap();
    env.write(follower, set("kept", "x")).await.unwrap();
    let copy = part_options(PartParams {
        kv_prefixes: &[b"gen/"],
        into_prefix: Some(b"copy/"),
        ..PartParams::default()
    });
    let cluster = env.cluster(follower);
    let archive = stream(generation(3, 5, 1));
    cluster.restore(copy, archive).await.unwrap();
    sleep(Duration::from_secs(1)).await;
    for id in env.servers.keys() {
        let found = env.read(*id, all(), Consistency::Stale).await.unwrap();
        let keys: Vec<String> = found
            .response
            .iter()
            .map(|it| String::from_utf8_lossy(it.key()).into_owned())
            .collect();
        let wanted = [
            "copy/000000",
            "copy/000001",
            "copy/000002",
            "copy/000003",
            "copy/000004",
            "gen/old",
            "kept",
        ];
        assert_eq!(keys, wanted, "server {id}");
    }
}
