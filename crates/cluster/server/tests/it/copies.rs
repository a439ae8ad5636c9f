//! A client agent's copies of what a real server has answered.

mod agent;
mod histories;

use std::sync::Arc;
use std::time::Duration;

use model::history::Kind;
use model::{
    Command, CommandResponse, Criteria, Error, HealthService, KvGet, KvKeys, KvList, KvOp, KvVerb,
    MemoryShares, Session, Text, TokenId,
};
use rpc::copies::{Accepted, FolderCause, Interface, Member, Presence, Settings};
use rpc::{CacheControl, Consistency, ReadOptions};
use tokio::time::{Instant, sleep};

use self::agent::*;
use crate::federation::Federation;
use crate::filtered::start;
use crate::history::{configure, purge};
use crate::setup::set;

const READS_ALL: &str =
    r#"service "" { policy = "read" } node "" { policy = "read" } key "" { policy = "read" }"#;

/// Starts a server with `web` on the nodes `a` and `b`, the key `config/pool`, and the token `all`.
async fn cluster() -> Federation {
    let env = start(&[1]).await;
    set_rules(&env, "all", READS_ALL).await;
    register(&env, instance("a", "web", "blue", "passing")).await;
    register(&env, instance("b", "web", "red", "passing")).await;
    write(&env, set("config/pool", "first")).await;
    env
}

fn web(passing_only: bool) -> HealthService {
    HealthService { service: "web".into(), tag: None, passing_only }
}

/// Returns the nodes of the instances, or `error`.
async fn nodes(agent: &Agent, request: HealthService, options: ReadOptions) -> String {
    let Ok(found) = agent.read(request, options).await else { return "error".to_owned() };
    Vec::from_iter(found.response.iter().map(|row| row.node.name.to_string())).join(" ")
}

/// Returns the value, `missing` or `error`.
async fn value(agent: &Agent, key: &str, token: &str) -> String {
    match agent.read(KvGet { key: key.into() }, default(token)).await.map(|found| found.response) {
        Ok(Some(entry)) => String::from_utf8_lossy(entry.value()).into_owned(),
        Ok(None) => "missing".to_owned(),
        Err(_) => "error".to_owned(),
    }
}

/// Locks a key with a new session.
async fn lock(env: &Federation, key: &str) {
    let session = Session { node: "a".into(), ..Session::default() };
    let CommandResponse::Id(id) = write(env, Command::SessionCreate(Box::new(session))).await
    else {
        panic!("no session");
    };
    let (verb, key) = (KvVerb::Lock(id), key.into());
    write(env, Command::Kv(KvOp { verb, key, value: Text::default(), flags: 0 })).await;
}

fn causes(agent: &Agent) -> Vec<FolderCause> {
    agent.copies.folder_problems().into_iter().map(|problem| problem.cause).collect()
}

#[tokio::test(start_paused = true)]
async fn only_reads_that_accept_old_data_get_it_and_only_the_first_waits() {
    for services in [false, true] {
        let env = cluster().await;
        set_rules(&env, "other", READS_ALL).await;
        let agent = Agent::start(&env, Settings { services, ..settings(None) });
        assert_eq!(nodes(&agent, web(false), stale("all")).await, "a b");
        begin_outage(&env).await;

        let began = Instant::now();
        let found = agent.read(web(true), stale("all")).await.unwrap();
        assert!(found.meta.is_old && !found.meta.known_leader);
        assert!(began.elapsed() < 2 * SECOND, "{:?}", began.elapsed());
        let began = Instant::now();
        let tagged = HealthService { tag: Some("RED".into()), ..web(true) };
        assert_eq!(nodes(&agent, tagged, stale("all")).await, "b");
        assert_eq!(began.elapsed(), Duration::ZERO);
        assert_eq!(agent.copies.old_answers().unwrap().http, 2);

        let consistent = ReadOptions { consistency: Consistency::Consistent, ..default("all") };
        for (request, options, expected) in [
            (web(false), default("all"), if services { "a b" } else { "error" }),
            (web(false), consistent, "error"),
            (web(false), stale("other"), "error"),
            (HealthService { service: "db".into(), ..web(false) }, stale("all"), "error"),
        ] {
            assert_eq!(nodes(&agent, request, options).await, expected, "{services}");
        }
        let young = Accepted { interface: Interface::Http, age_max: Duration::ZERO };
        assert!(
            agent
                .cluster
                .clone()
                .accepting_copies(young)
                .read(web(false), stale("all"))
                .await
                .is_err()
        );

        end_outage(&env).await;
        assert_eq!(agent.copies.old_answers(), None);
    }
}

#[tokio::test(start_paused = true)]
async fn the_agent_follows_cached_lists_and_with_offline_services_all() {
    for (services, cache, expected) in [
        (false, None, "a b"),
        (false, Some(CacheControl::default()), "a b c"),
        (true, None, "a b c"),
    ] {
        let env = cluster().await;
        let agent = Agent::start(&env, Settings { services, ..settings(None) });
        agent.cluster.read_list(web(false), stale("all"), cache).await.unwrap();
        sleep(60 * SECOND).await;
        register(&env, instance("c", "web", "red", "passing")).await;
        begin_outage(&env).await;
        assert_eq!(nodes(&agent, web(false), stale("all")).await, expected);
        let found = agent.cluster.read_list(web(false), stale("all"), cache).await.unwrap();
        assert!(found.into_own::<HealthService>().await.unwrap().meta.is_old);
    }
}

#[tokio::test(start_paused = true)]
async fn a_blocking_query_waits_as_usual_and_ends_with_the_copy_or_with_the_outage() {
    let env = cluster().await;
    let agent = Agent::start(&env, settings(None));
    let index = agent.read(web(false), stale("all")).await.unwrap().meta.index;
    let watch = async |index| {
        let (began, options) =
            (Instant::now(), ReadOptions { index, wait: 60 * SECOND, ..stale("all") });
        let found = agent.read(web(false), options).await.unwrap();
        (found.response.len(), found.meta.is_old, began.elapsed().as_secs())
    };
    let (across, ()) = tokio::join!(watch(index), begin_outage(&env));
    std::assert_matches!(across, (2, true, 60 | 61));
    assert_eq!(watch(index).await, (2, true, 60));
    assert_eq!(watch(index - 1).await, (2, true, 0));
    let comeback = async {
        sleep(20 * SECOND).await;
        register(&env, instance("c", "web", "red", "passing")).await;
        env.rpc_network.heal();
    };
    std::assert_matches!(tokio::join!(watch(index), comeback).0, (3, false, 20 | 21));
}

#[tokio::test(start_paused = true)]
async fn a_copy_leaves_out_the_dead_but_gossip_never_empties_it() {
    let env = cluster().await;
    let own = instance("own", "web", "green", "passing");
    register(&env, own.clone()).await;
    let agent = Agent::start(&env, settings(None));
    nodes(&agent, web(false), stale("all")).await;
    begin_outage(&env).await;

    let filtered = |expression: &str| {
        let criteria = Criteria { expression: expression.into(), ..Criteria::default() };
        ReadOptions { criteria: Some(Arc::new(criteria)), ..stale("all") }
    };
    let green = || HealthService { tag: Some("green".into()), ..web(true) };
    // The own instance, the failed machines, and the answers: passing, all, green, and for a filter that selects `a`.
    for (tag, status, failed, expected) in [
        ("green", "passing", "", ["a b own", "a b own", "own", "a b own"]),
        ("green", "critical", "", ["a b", "a b own", "error", "a b own"]),
        ("red", "passing", "a", ["b own", "b own", "error", "a b own"]),
        ("", "", "a b", ["a b", "a b", "error", "a b"]),
        ("green", "passing", "a b c d", ["a b own", "a b own", "own", "a b own"]),
    ] {
        let present = instance("own", "web", tag, status);
        let member = |name: &str| {
            let presence = if failed.contains(name) { Presence::Failed } else { Presence::Alive };
            Member { name: name.into(), presence, is_server: false }
        };
        agent.knows().services = present.service.into_iter().filter(|_| !tag.is_empty()).collect();
        agent.knows().checks = present.checks;
        agent.knows().members = ["a", "b", "c", "d", "own"].map(member).into();
        sleep(SECOND).await;
        let answers = [
            nodes(&agent, web(true), stale("all")).await,
            nodes(&agent, web(false), stale("all")).await,
            nodes(&agent, green(), stale("all")).await,
            nodes(&agent, web(false), filtered(r#"Node.Node == "a""#)).await,
        ];
        assert_eq!(answers, expected, "{tag} {status} {failed}");
    }
}

#[tokio::test(start_paused = true)]
async fn an_own_instance_is_found_by_a_tag_that_it_has_gained() {
    let env = cluster().await;
    register(&env, instance("own", "web", "red", "passing")).await;
    let agent = Agent::start(&env, settings(None));
    nodes(&agent, web(false), stale("all")).await;
    begin_outage(&env).await;
    agent.knows().services.extend(instance("own", "web", "green", "passing").service);
    let green = HealthService { tag: Some("green".into()), ..web(true) };
    assert_eq!(nodes(&agent, green, stale("all")).await, "own");
}

#[tokio::test(start_paused = true)]
async fn a_token_for_a_part_of_a_folder_does_not_hide_that_the_rest_ages() {
    let (env, dir) = (cluster().await, tempfile::tempdir().unwrap());
    let path = dir.path().join("copies");
    set_rules(&env, "part", r#"key "config/shop/" { policy = "read" }"#).await;
    let agent = Agent::start(&env, settings(Some(&path)));
    value(&agent, "config/pool", "all").await;
    sleep(2 * SECOND).await;
    let agent = agent.restart(&env, settings(Some(&path))).await;
    value(&agent, "config/shop/pool", "part").await;
    begin_outage(&env).await;
    assert_eq!(causes(&agent), [FolderCause::NoToken]);
    // A read from the copy gives the agent the token too.
    assert_eq!(value(&agent, "config/pool", "all").await, "first");
    end_outage(&env).await;
    assert_eq!(causes(&agent), []);
}

#[tokio::test(start_paused = true)]
async fn a_folder_serves_the_tokens_that_have_used_only_other_keys() {
    let env = cluster().await;
    for token in ["early", "gets", "lists", "writes", "deleted"] {
        set_rules(&env, token, r#"key "" { policy = "write" }"#).await;
    }
    // An agent without folders learns no rights from such a read.
    let agent = Agent::start(&env, Settings { key_prefixes: Vec::new(), ..settings(None) });
    assert_eq!(value(&agent, "other", "early").await, "missing");
    sleep(2 * SECOND).await;

    let agent = agent.restart(&env, settings(None)).await;
    value(&agent, "config/pool", "all").await;
    for token in ["gets", "deleted"] {
        assert_eq!(value(&agent, "other", token).await, "missing");
    }
    agent.read(KvList { prefix: "other/".into() }, default("lists")).await.unwrap();
    let options = rpc::WriteOptions { token: "writes".into(), ..rpc::WriteOptions::default() };
    agent.cluster.write(set("other", "x"), options).await.unwrap();
    // The rights stay fresh, although these tokens have no copy of their own.
    sleep(3 * TTL).await;
    write(&env, Command::AclDelete(TokenId("deleted".into()))).await;
    sleep(TTL).await;

    begin_outage(&env).await;
    for (token, expected) in [
        ("gets", "first"),
        ("lists", "first"),
        ("writes", "first"),
        ("deleted", "error"),
        ("early", "error"),
    ] {
        assert_eq!(value(&agent, "config/pool", token).await, expected, "{token}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_key_that_a_session_holds_is_never_served_and_fails_its_lists() {
    let env = cluster().await;
    lock(&env, "config/db/leader").await;
    let agent = Agent::start(&env, settings(None));
    value(&agent, "config/pool", "all").await;
    begin_outage(&env).await;
    for (key, expected) in [
        ("config/pool", "first"),
        ("/config//pool", "first"),
        ("config/db/other", "missing"),
        ("config/db/leader", "error"),
        ("config/../secret", "error"),
    ] {
        assert_eq!(value(&agent, key, "all").await, expected, "{key}");
    }
    for (prefix, is_served) in [("config/p", true), ("config/", false), ("conf", false)] {
        let list = agent.read(KvList { prefix: prefix.into() }, default("all")).await;
        let keys = KvKeys { prefix: prefix.into(), separator: "/".into() };
        let keys = agent.read(keys, default("all")).await;
        assert_eq!((list.is_ok(), keys.is_ok()), (is_served, is_served), "{prefix}");
    }
}

#[tokio::test(start_paused = true)]
async fn an_error_says_why_a_read_has_no_copy() {
    let env = cluster().await;
    lock(&env, "config/leader").await;
    let agent = Agent::start(&env, settings(None));
    nodes(&agent, web(false), stale("all")).await;
    value(&agent, "config/pool", "all").await;
    begin_outage(&env).await;

    let get = |key: &str| KvGet { key: key.into() };
    let db = HealthService { service: "db".into(), ..web(false) };
    let young = Accepted { interface: Interface::Http, age_max: Duration::ZERO };
    let demanding = agent.cluster.clone().accepting_copies(young);
    let mut errors = vec![
        (agent.read(db, stale("all")).await.err(), "none is kept for this token"),
        (agent.read(web(false), stale("new")).await.err(), "the rights of this token are unknown"),
        (demanding.read(web(false), stale("all")).await.err(), "too old"),
        (agent.read(get("config/leader"), default("all")).await.err(), "a session holds"),
        (agent.read(get("other"), stale("all")).await.err(), "offline.key_prefixes"),
        (agent.cluster.read(get("other"), stale("all")).await.err(), "offline.key_prefixes"),
    ];
    let unexplained = agent.read(get("other"), default("all")).await.unwrap_err();
    assert!(!unexplained.to_string().contains("copy"), "{unexplained}");

    let agent = agent.restart(&env, Settings { is_off: true, ..settings(None) }).await;
    errors.push((agent.read(web(false), stale("all")).await.err(), "acl.down_policy"));
    for (error, reason) in errors {
        let text = error.expect(reason).to_string();
        let (_, explanation) = text.split_once("; this agent has no copy").expect(&text);
        assert!(explanation.contains(reason), "{text}");
    }
}

#[tokio::test(start_paused = true)]
async fn an_error_advises_only_a_setting_that_would_give_the_read_a_copy() {
    for services in [false, true] {
        let env = cluster().await;
        let agent = Agent::start(&env, Settings { services, ..settings(None) });
        nodes(&agent, web(false), stale("all")).await;
        begin_outage(&env).await;

        let young = Accepted { interface: Interface::Http, age_max: Duration::ZERO };
        let demanding = agent.cluster.clone().accepting_copies(young);
        let text = demanding.read(web(false), stale("all")).await.unwrap_err().to_string();
        assert!(text.contains("too old"), "{text}");
        assert_eq!(text.contains("set offline.services"), !services, "{text}");

        for cluster in [agent.cluster.clone(), agent.cluster.clone().without_copies()] {
            for (options, is_explained) in [(stale("all"), true), (default("all"), false)] {
                let text = cluster.read(model::SessionList, options).await.unwrap_err().to_string();
                assert_eq!(
                    text.contains("this kind of read never has one"),
                    is_explained,
                    "{text}"
                );
            }
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_token_that_has_ended_gets_nothing() {
    let env = cluster().await;
    let agent = Agent::start(&env, settings(None));
    nodes(&agent, web(false), stale("all")).await;
    value(&agent, "config/pool", "all").await;
    sleep(SECOND).await;
    write(&env, Command::AclDelete(TokenId("all".into()))).await;
    sleep(TTL).await;
    begin_outage(&env).await;
    assert_eq!(nodes(&agent, web(false), stale("all")).await, "error");
    assert_eq!(value(&agent, "config/pool", "all").await, "error");
}

#[tokio::test(start_paused = true)]
async fn a_listing_from_a_copy_needs_list_access_if_the_servers_ask_for_that() {
    let mut env = Federation::start_with(&[1], |config| {
        config.acl = crate::access::settings(model::DefaultPolicy::Deny, true).acl;
        config.acl.enable_key_list_policy = true;
    })
    .await;
    env.dc_mut(1).leader().await;
    sleep(2 * SECOND).await;
    set_rules(&env, "reads", READS_ALL).await;
    write(&env, set("config/pool", "first")).await;
    let agent = Agent::start(&env, settings(None));
    for token in ["root", "reads"] {
        value(&agent, "config/pool", token).await;
    }
    begin_outage(&env).await;
    assert_eq!(value(&agent, "config/pool", "reads").await, "first");
    let list = agent.read(KvList { prefix: "config/".into() }, default("reads")).await;
    std::assert_matches!(list, Err(Error::PermissionDeniedBecause(_)));
}

#[tokio::test(start_paused = true)]
async fn a_folder_that_is_not_followed_is_a_problem_and_a_large_one_is_never_served() {
    let env = cluster().await;
    let memory = MemoryShares::of_server(Some(0));
    let agent = Agent::start(&env, Settings { memory, ..settings(None) });
    sleep(2 * SECOND).await;
    assert_eq!(causes(&agent), [FolderCause::NoToken]);
    value(&agent, "config/pool", "all").await;
    sleep(2 * SECOND).await;
    assert_eq!(causes(&agent), []);
    for key in ["config/a", "config/b"] {
        write(&env, set(key, &"x".repeat(400_000))).await;
    }
    begin_outage(&env).await;
    std::assert_matches!(causes(&agent)[..], [FolderCause::TooLarge(_)]);
    assert_eq!(value(&agent, "config/pool", "all").await, "error");

    end_outage(&env).await;
    write(&env, set("config/a", "")).await;
    begin_outage(&env).await;
    assert_eq!(causes(&agent), []);
    assert_eq!(value(&agent, "config/pool", "all").await, "first");
}

#[tokio::test(start_paused = true)]
async fn the_file_has_no_secret_no_other_key_and_no_purged_value() {
    let (env, dir) = (cluster().await, tempfile::tempdir().unwrap());
    let path = dir.path().join("copies");
    let has = |text: &str| {
        let bytes = std::fs::read(&path).unwrap_or_default();
        String::from_utf8_lossy(&bytes).contains(text)
    };
    write(&env, configure(Some(true), None)).await;
    write(&env, set("private", "outside")).await;
    set_rules(&env, "the-secret", READS_ALL).await;
    let agent = Agent::start(&env, settings(Some(&path)));
    assert_eq!(value(&agent, "private", "the-secret").await, "outside");
    value(&agent, "config/pool", "the-secret").await;
    nodes(&agent, web(false), stale("the-secret")).await;
    sleep(5 * SECOND).await;
    assert_eq!(["first", "outside", "the-secret"].map(has), [true, false, false]);
    write(&env, set("config/pool", "second")).await;
    sleep(5 * SECOND).await;
    assert_eq!(["first", "second"].map(has), [false, true]);

    // After a restart the agent lacks the token with which it has followed the folder.
    let agent = agent.restart(&env, settings(Some(&path))).await;
    write(&env, set("config/pool", "third")).await;
    sleep(2 * TTL).await;
    assert!(has("second"));
    write(&env, purge(Kind::Kv, "config/pool")).await;
    sleep(2 * TTL).await;
    assert!(!has("second"));
    begin_outage(&env).await;
    assert_eq!(nodes(&agent, web(false), stale("the-secret")).await, "a b");
}

#[tokio::test(start_paused = true)]
async fn a_file_is_dropped_if_it_is_damaged_or_the_settings_no_longer_allow_it() {
    type Change = fn(&mut Settings);
    let changes: [(Change, &str); 5] = [
        (|_| (), "first"),
        (|settings| settings.is_off = true, "error"),
        (|settings| settings.key_prefixes.clear(), "error"),
        (|settings| settings.file.as_mut().unwrap().cluster.push(1), "error"),
        (
            |settings| {
                let path = &settings.file.as_ref().unwrap().path;
                let mut bytes = std::fs::read(path).unwrap();
                *bytes.last_mut().unwrap() ^= 1;
                std::fs::write(path, bytes).unwrap();
            },
            "error",
        ),
    ];
    for (number, (change, expected)) in changes.into_iter().enumerate() {
        let (env, dir) = (cluster().await, tempfile::tempdir().unwrap());
        let path = dir.path().join("copies");
        let agent = Agent::start(&env, settings(Some(&path)));
        value(&agent, "config/pool", "all").await;
        begin_outage(&env).await;
        // The first restart writes the file for the last time.
        let agent = agent.restart(&env, settings(Some(&path))).await;
        let mut changed = settings(Some(&path));
        change(&mut changed);
        let agent = agent.restart(&env, changed).await;
        assert_eq!(value(&agent, "config/pool", "all").await, expected, "{number}");
        assert_eq!(path.exists(), expected != "error", "{number}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_server_without_a_quorum_gives_the_keys_of_its_folders_to_default_reads() {
    let mut env = start(&[3]).await;
    set_rules(&env, "all", READS_ALL).await;
    write(&env, set("config/pool", "first")).await;
    write(&env, set("other/pool", "first")).await;
    let agent = Agent::start_at(env.cluster(11), settings(None));
    assert_eq!(value(&agent, "config/pool", "all").await, "first");
    write(&env, set("config/pool", "second")).await;
    sleep(Duration::from_secs(3)).await;

    env.kill(12).await;
    env.kill(13).await;
    sleep(Duration::from_secs(10)).await;
    assert_eq!(value(&agent, "config/pool", "all").await, "second");
    assert_eq!(value(&agent, "config/absent", "all").await, "missing");
    assert_eq!(value(&agent, "other/pool", "all").await, "error");
    assert_eq!(value(&agent, "config/pool", "app").await, "error");
}
