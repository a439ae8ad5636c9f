use std::fs;
use std::os::unix::fs::symlink;

use serde_json::{Value, json};
use tempfile::TempDir;

use super::*;
use crate::testing::mock_agent::{MockAgent, MockResponse};
use crate::testing::{Output, consul};

fn folder_with(files: &[(&str, &str)]) -> TempDir {
    let dir = tempfile::tempdir().unwrap();
    for (name, content) in files {
        let path = dir.path().join(name);
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        fs::write(path, content).unwrap();
    }
    dir
}

fn pair(key: &str, value: &str) -> Value {
    let value = base64_simd::STANDARD.encode_to_string(value);
    json!({"Key": key, "Value": value, "ModifyIndex": 7, "Flags": 3})
}

/// Starts an agent without history that has these keys, and gives this response to each write.
fn agent(pairs: &[Value], written: MockResponse) -> MockAgent {
    let listing = json!(pairs).to_string();
    MockAgent::tcp(move |request| match request.line.as_str() {
        "GET /v1/kv/app/?recurse=" => MockResponse::ok(listing.clone()),
        line if line.starts_with("PUT") => written.clone(),
        _ => MockResponse::status(404, ""),
    })
}

fn run(agent: &MockAgent, flags: &[&str], dir: &Path, prefix: &str) -> Output {
    let address = format!("-http-addr={}", agent.address);
    let words = [&["kv", "sync", &address], flags, &[dir.to_str().unwrap(), prefix]].concat();
    consul(&words, b"", &[])
}

#[test]
fn a_dry_run_prints_the_differences_and_writes_nothing() {
    let dir =
        folder_with(&[("same", "1"), ("db/host", "a\nnew"), ("added", ""), (".git/HEAD", "x")]);
    let stored = [
        pair("app/db/", ""),
        pair("app/db/host", "a\nold"),
        pair("app/gone", "2"),
        pair("app/same", "1"),
    ];
    let agent = agent(&stored, MockResponse::ok("{}"));
    let printed = run(&agent, &["-dry-run", "-prune"], dir.path(), "app");
    let expected = "create app/added\nupdate app/db/host\n      a\n    - old\n    + new\ndelete app/gone\n    - 2\n\
                    Dry run: 1 created, 1 changed, 1 deleted, 1 unchanged\n";
    assert_eq!((printed.status, printed.stdout.as_str()), (2, expected));
    assert_eq!(agent.request_lines(), ["GET /v1/kv/app/?recurse="]);

    let printed = run(&agent, &["-dry-run", "-format=json"], dir.path(), "/app/");
    let report: Value = serde_json::from_str(&printed.stdout).unwrap();
    assert_eq!(
        (&report["Deleted"], &report["Changes"][1]["Diff"][2]),
        (&json!(0), &json!("+ new"))
    );
}

#[test]
fn equal_files_cost_one_read() {
    let agent = agent(&[pair("app/a", "1")], MockResponse::ok("{}"));
    for flags in [["-prune"], ["-dry-run"]] {
        let printed = run(&agent, &flags, folder_with(&[("a", "1")]).path(), "app");
        assert!(printed.stdout.ends_with("0 deleted, 1 unchanged\n"), "{printed:?}");
        assert_eq!((printed.status, agent.request_lines().len()), (0, 1));
    }
}

#[test]
fn each_write_has_a_condition_and_keeps_the_flags() {
    let dir = folder_with(&[("a", "a"), ("b", "b")]);
    let agent = agent(&[pair("app/0", "0"), pair("app/b", "old")], MockResponse::ok("{}"));
    let printed = run(&agent, &["-prune"], dir.path(), "app");
    assert_eq!(printed.status, 0, "{printed:?}");
    assert!(printed.stderr.contains("no command undoes this sync: the agent is one of Hashi"));
    let sent: Value = serde_json::from_slice(&agent.requests().pop().unwrap().body).unwrap();
    let expected = json!([
        {"KV": {"Verb": "cas", "Key": "app/a", "Value": "YQ==", "Flags": 0, "Index": 0}},
        {"KV": {"Verb": "cas", "Key": "app/b", "Value": "Yg==", "Flags": 3, "Index": 7}},
        {"KV": {"Verb": "delete-cas", "Key": "app/0", "Value": "", "Flags": 3, "Index": 7}},
    ]);
    assert_eq!(sent, expected);
}

#[test]
fn a_write_that_fails_stops_the_sync_and_is_not_repeated() {
    let stale = r#"{"Errors":[{"OpIndex":1,"What":"index is stale"}]}"#;
    let denied = r#"{"Errors":[{"OpIndex":1,"What":"Permission denied"}]}"#;
    let two: &[_] = &[("a", "a"), ("b", "b")];
    for (files, response, expected) in [
        (two, MockResponse::status(409, stale), "\n  app/b: index is stale\nIf an index is stale"),
        (two, MockResponse::status(409, denied), "\n  app/b: Permission denied\n0 of 2 changes"),
        (two, MockResponse::status(409, "{}"), "0 of 2 changes were written. "),
        (two, MockResponse::status(507, "full"), "507 (full)\n0 of 2 changes were written. "),
        (&two[..1], MockResponse::ok("false"), "\n  app/a: index is stale\n"),
        (two, MockResponse::status(500, "no"), "0 of 2 changes were written, and perhaps 2 more."),
    ] {
        let agent = agent(&[], response);
        let printed = run(&agent, &[], folder_with(files).path(), "app");
        assert!(printed.status == 1 && printed.stderr.contains(expected), "{printed:?}");
        assert_eq!(agent.request_lines().iter().filter(|it| it.starts_with("PUT")).count(), 1);
    }
}

#[test]
fn links_stay_within_the_folder_and_protect_their_keys() {
    let outer = folder_with(&[
        ("secret", "s"),
        ("in/sub/a", "a"),
        ("in/.git/config", "c"),
        ("in/sub/.git", "g"),
    ]);
    let dir = outer.path().join("in");
    for (name, target) in [
        ("alias", "sub"),
        ("broken", "missing"),
        ("git", ".git/config"),
        ("out", "../secret"),
        ("sub/loop", ".."),
        ("up", ".."),
    ] {
        symlink(target, dir.join(name)).unwrap();
    }
    let _socket = std::os::unix::net::UnixListener::bind(dir.join("socket")).unwrap();
    let mut locked = pair("app/leader", "me");
    locked["Session"] = json!("s");
    let stored = [locked, pair("app/out", "1"), pair("app/outer", "1"), pair("app/up/x", "1")];
    let agent = agent(&stored, MockResponse::ok("{}"));
    let printed = run(&agent, &["-dry-run", "-prune", "-format=json"], &dir, "app");
    let report: Value = serde_json::from_str(&printed.stdout).unwrap();
    let keys = |list: &str| {
        let rows = report[list].as_array().unwrap().iter();
        Vec::from_iter(rows.map(|it| &it["Key"].as_str().unwrap()["app/".len()..])).join(" ")
    };
    assert_eq!(keys("Changes"), "alias/a sub/a outer");
    assert_eq!(keys("Skipped"), "leader alias/loop broken git out socket sub/loop up");
    assert!(printed.stderr.contains("skipped app/out: the link leads out of the folder\n"));

    fs::write(dir.join("leader"), "you").unwrap();
    assert!(
        run(&agent, &[], &dir, "app")
            .error()
            .contains("\"app/leader\" differs, and belongs to a lock")
    );
}

#[test]
fn bad_input_sends_no_request() {
    let agent = agent(&[], MockResponse::ok("{}"));
    let large = "x".repeat(model::VALUE_MAX + 1);
    let dir = folder_with(&[("empty/.git/HEAD", "x"), ("large/a", &large), ("good/a", "a")]);
    for (name, prefix, expected) in [
        ("empty", "app", "Refusing to prune"),
        ("missing", "app", "no such file or directory"),
        ("good/a", "app", "can't read"),
        ("large", "app", "exceeds the limit of a value"),
        ("good", "", "Argument 2 is empty"),
        ("good", "app/../b", "Invalid PREFIX"),
    ] {
        let printed = run(&agent, &["-prune"], &dir.path().join(name), prefix);
        assert!(printed.status == 1 && printed.error().contains(expected), "{printed:?}");
        assert_eq!(agent.request_lines(), [""; 0]);
    }
}

#[test]
fn a_volume_of_kubernetes_gives_the_files_that_it_shows() {
    let dir = folder_with(&[("map/..2031_05_04.1/db/password", "new"), ("..plain", "1")]);
    symlink("..2031_05_04.1", dir.path().join("map/..data")).unwrap();
    symlink("..data/db", dir.path().join("map/db")).unwrap();
    let found = folder::read(dir.path(), "app/", &Excluded::default()).unwrap();
    let keys = Vec::from_iter(found.files.iter().map(|(key, _)| &**key));
    assert_eq!(keys, ["app/..plain", "app/map/db/password"]);
    assert!(found.skipped.is_empty());
}

#[test]
fn what_is_excluded_is_neither_written_nor_pruned() {
    let files = ["a.md", "x/b.md", "x/bmd", "tmp/c", "x/tmp/d", "x/cache/e"].map(|name| (name, ""));
    let stored = ["app/old.md", "app/tmp/old", "app/gone"].map(|key| pair(key, ""));
    let flags = [
        "-dry-run",
        "-prune",
        "-exclude=**/?*.md",
        "-exclude=app/x",
        "-exclude=/tmp",
        "-exclude=cache/",
    ];
    let printed =
        run(&agent(&stored, MockResponse::ok("")), &flags, folder_with(&files).path(), "app");
    let expected = "create app/x/bmd\ncreate app/x/tmp/d\ndelete app/gone\nDry run: 2 created";
    assert_eq!(printed.stderr, "Warning: -exclude=app/x matches no file and no key\n");
    assert!(printed.stdout.starts_with(expected), "{printed:?}");
}

#[test]
fn a_partly_hidden_prefix_is_neither_exported_nor_synced() {
    use crate::testing::mock_agent::{MockAgent, MockResponse};

    let dir = tempfile::tempdir().unwrap();
    std::fs::write(dir.path().join("new"), "1").unwrap();
    let mock = MockAgent::tcp(|_| MockResponse {
        headers: &[("X-Consul-Results-Filtered-By-ACLs", "true")],
        ..MockResponse::ok(r#"[{"Key":"app/public","Value":"MQ=="}]"#)
    });
    let sync = format!("-prune {} app/", dir.path().display());
    for (command, words, partial) in [("kv export", "app/", 0), ("kv sync", &sync, 2)] {
        let (status, text) = mock.run(command, words);
        assert!(
            status == 1 && text.contains("-allow-partial") && !text.contains("public"),
            "{text}"
        );
        let dry_run = if partial == 2 { "-dry-run " } else { "" };
        let (status, text) = mock.run(command, &format!("-allow-partial {dry_run}{words}"));
        assert!(status == partial && text.contains("app/public"), "{text}");
    }
    assert!(mock.request_lines().iter().all(|line| line.starts_with("GET ")));
}
