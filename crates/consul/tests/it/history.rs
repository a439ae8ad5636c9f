//! The commands of history against a running agent.

use std::fs::File;
use std::path::Path;
use std::process::{Child, Command};

use serde_json::Value;

use crate::acl_commands::{self, ROOT};
use crate::ports::free_ports;
use crate::process::{Agent, TIMEOUT};
use harness::{wait_for, wait_for_child};

fn command(agent: &Agent, line: &str) -> Command {
    let mut command = crate::process::program();
    command.env("CONSUL_HTTP_ADDR", agent.address.to_string()).env("CONSUL_HTTP_TOKEN", ROOT);
    command.args(line.split(' '));
    command
}

/// Runs a command that must end with this status, and returns its result followed by its warnings.
fn consul(agent: &Agent, status: i32, line: &str) -> String {
    let output = command(agent, line).output().unwrap();
    let text = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
    assert_eq!(output.status.code(), Some(status), "{line}: {text}");
    text
}

fn newest_index(agent: &Agent) -> u64 {
    let list = consul(agent, 0, "history list -kind=kv");
    list.lines().nth(1).unwrap().split(' ').next().unwrap().parse().unwrap()
}

#[test]
fn a_deleted_folder_is_found_read_and_brought_back() {
    let dir = tempfile::tempdir().unwrap();
    let agent = Agent::start(dir.path());
    // More keys than a page has.
    let keys: Vec<_> =
        (0..1100).map(|n| format!(r#"{{"key":"app/{n}","value":"eA=="}}"#)).collect();
    consul(&agent, 0, &format!("kv import [{}]", keys.join(",")));
    consul(&agent, 0, "kv delete -recurse app/");
    let index = newest_index(&agent);
    let list = consul(&agent, 0, "history list -prefix=app/ -limit=1");
    assert!(list.contains("  delete  kv app/ (1100 keys)\n"), "{list}");
    assert_eq!(consul(&agent, 0, &format!("kv get -at={} app/7", index - 1)), "x\n");
    assert!(consul(&agent, 1, &format!("kv get -at={index} app/7")).contains("No key exists"));

    consul(&agent, 0, "kv put app/7 newer");
    assert!(consul(&agent, 1, &format!("history undo {index}")).contains("\n  kv app/7\n"));
    consul(&agent, 2, &format!("history undo -force -dry-run {index}"));
    assert_eq!(
        consul(&agent, 0, &format!("history undo -force {index}")),
        format!("Undid index {index}: 1099 created, 1 changed, 0 deleted\n")
    );
    let versions = consul(&agent, 0, "history list -name=app/7 -diff -limit=1");
    assert!(versions.contains("kv app/7\n    - newer\n    + x\n"), "{versions}");

    let revert = format!("-at={index} -recurse app/");
    assert!(consul(&agent, 0, &format!("kv revert {revert}")).ends_with("1100 deleted\n"));
    consul(&agent, 0, &format!("kv revert -dry-run {revert}"));
}

#[test]
fn a_sync_prints_the_command_that_undoes_it() {
    let (dir, files) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    let agent = Agent::start(dir.path());
    let line = format!("kv sync -prune {} app", files.path().display());
    let sync = || {
        let printed = consul(&agent, 0, &line);
        printed.lines().last().unwrap().strip_prefix("To undo: consul ").unwrap().to_owned()
    };
    let keys = || consul(&agent, 0, "kv get -recurse app");
    consul(&agent, 0, "kv put app/old 1");
    consul(&agent, 0, "kv put apple 2");
    let before = keys();
    // More files than a transaction has.
    for number in 0..70 {
        std::fs::write(files.path().join(number.to_string()), "x").unwrap();
    }
    let undo = sync();
    assert_eq!(keys().lines().count(), 71);
    // It takes back neither another key below the prefix, nor a later value of one of its own.
    consul(&agent, 0, "kv put app/other theirs");
    consul(&agent, 0, "kv put app/0 theirs");
    let refused = consul(&agent, 1, &undo);
    assert!(
        refused.contains("kv app/0\n") && refused.contains("has stopped at index"),
        "{refused}"
    );
    let undone = consul(&agent, 0, &undo.replace("undo", "undo -skip-changed"));
    assert!(undone.contains("Undid 2 writes: 0 created, 0 changed, 63 deleted"), "{undone}");
    for key in ["app/other", "app/0"] {
        assert_eq!(consul(&agent, 0, &format!("kv get {key}")), "theirs\n");
        consul(&agent, 0, &format!("kv delete {key}"));
    }
    assert_eq!(keys(), before);

    // The undo of one transaction, here of a deletion, leaves what others write later.
    sync();
    std::fs::remove_file(files.path().join("7")).unwrap();
    let undo = sync();
    consul(&agent, 0, "kv put app/8 later");
    consul(&agent, 0, &undo);
    let page = agent.request_ok("GET", "/v1/kv/app/?keys&page-size=2&page-after=app/69", b"");
    assert_eq!(page.trim_ascii(), br#"["app/7","app/8"]"#);
    assert_eq!(consul(&agent, 0, "kv get app/8"), "later\n");
}

#[test]
fn purges_exclusions_and_the_switch_take_effect() {
    let dir = tempfile::tempdir().unwrap();
    let agent = Agent::start(dir.path());
    consul(&agent, 0, "kv put password leaked");
    let read_leaked = format!("kv get -at={} password", newest_index(&agent));
    consul(&agent, 0, "kv put password replaced");
    assert_eq!(consul(&agent, 0, &read_leaked), "leaked\n");
    assert!(!consul(&agent, 0, "history purge password").contains("check the name"));
    assert!(consul(&agent, 1, &read_leaked).contains("A purge has removed"));
    let versions = consul(&agent, 0, "history list -name=password -diff");
    assert!(versions.contains("replaced") && !versions.contains("leaked"), "{versions}");

    assert!(
        consul(&agent, 0, "history enable -exclude-prefix=hot/").starts_with("Started a timeline")
    );
    assert!(consul(&agent, 0, "history status").contains("\nExcluded  hot/\n"));
    assert!(consul(&agent, 1, &read_leaked).contains("another timeline"));
    consul(&agent, 0, "history disable");
    assert!(consul(&agent, 1, "history list").contains("History is disabled"));
    assert!(consul(&agent, 0, "history enable").contains("Enabled history"));
    let empty = consul(&agent, 0, "history list -kind=kv");
    assert!(empty.starts_with("No changes found.\nHistory begins at index "), "{empty}");
}

/// A running `consul history follow`. Killed when dropped.
struct Follower(Child);

impl Drop for Follower {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

fn names(trail: &Path) -> Vec<String> {
    let text = std::fs::read_to_string(trail).unwrap();
    let changes = text.lines().filter_map(|line| serde_json::from_str::<Value>(line).ok());
    changes.map(|change| change["Name"].as_str().unwrap().to_owned()).collect()
}

#[test]
fn the_audit_trail_outlasts_a_restart_and_ends_at_a_restore() {
    let dir = tempfile::tempdir().unwrap();
    let (cursor, trail) = (dir.path().join("cursor"), dir.path().join("trail"));
    let ports = free_ports();
    let start = || {
        let agent = acl_commands::start(dir.path(), ports);
        agent.wait_for_body("/v1/status/leader", ":");
        agent
    };
    let agent = start();
    agent.request_ok(
        "PUT",
        "/v1/acl/bootstrap",
        format!(r#"{{"BootstrapSecret":"{ROOT}"}}"#).as_bytes(),
    );
    consul(&agent, 0, "kv put audit/earlier");
    let line = format!("history follow -prefix=audit/ -cursor-file={}", cursor.display());
    let output = File::create(&trail).unwrap();
    let mut follower = Follower(command(&agent, &line).stdout(output).spawn().unwrap());
    wait_for("the cursor file", || cursor.exists());
    consul(&agent, 0, "kv put audit/1");
    agent.kill();

    let agent = start();
    consul(&agent, 0, "kv put audit/2");
    wait_for("two lines", || names(&trail).len() >= 2);
    let route = format!("/v1/snapshot?token={ROOT}");
    agent.request_ok("PUT", &route, &agent.request_ok("GET", &route, b""));
    wait_for("the end of the command", || follower.0.try_wait().unwrap().is_some());
    assert_eq!(wait_for_child(&mut follower.0, TIMEOUT).unwrap().code(), Some(3));
    assert_eq!(names(&trail), ["audit/1", "audit/2"]);
}

#[test]
fn a_restore_prints_its_undo_and_a_large_loss_stays_visible() {
    let (dir, files) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    let agent = Agent::start(dir.path());
    let early = files.path().join("early.snap");
    let restore = format!("snapshot restore {}", early.display());
    consul(&agent, 0, "kv put limit good");
    consul(&agent, 0, &format!("snapshot save {}", early.display()));
    let keys = Vec::from_iter((0..120).map(|n| format!(r#"{{"key":"app/{n}","value":"eA=="}}"#)));
    consul(&agent, 0, &format!("kv import [{}]", keys.join(",")));
    let one_key = restore.replace("restore ", "restore -dry-run -kv-key=limit ");
    assert_eq!(consul(&agent, 0, &one_key), "No difference\n");
    consul(&agent, 0, "kv put limit bad");
    assert_eq!(consul(&agent, 2, &one_key), "keys: 0 added, 1 changed, 0 removed\n  ~ limit\n");

    let output = command(&agent, &restore).output().unwrap();
    let said = String::from_utf8(output.stderr).unwrap();
    assert_eq!(output.stdout, b"Restored snapshot\n", "{said}");
    assert!(said.contains("keys: 0 added, 1 changed, 120 removed\n"), "{said}");
    let undo =
        said.lines().last().unwrap().strip_prefix("To take this back, run: consul ").unwrap();
    consul(&agent, 0, "kv put later x");

    // Both the kept state and the loss survive a restart.
    drop(agent);
    let agent = Agent::start(dir.path());
    let reports = |text: &str| {
        String::from_utf8(command(&agent, "status").output().unwrap().stdout)
            .unwrap()
            .contains(text)
    };
    assert!(reports("has removed 120 of 122 keys") && reports(undo));
    let undone = consul(&agent, 0, undo);
    assert!(undone.contains("Its undo discards ") && !undone.contains(" 0 later"), "{undone}");
    assert_eq!(consul(&agent, 0, "kv get app/7"), "x\n");
    assert!(!reports("has removed"));

    let said = consul(&agent, 0, &restore.replace("restore ", "restore -no-undo "));
    assert!(said.contains("can't be undone") && reports("consul snapshot restore"), "{said}");
    command(&agent, "status -acknowledge").output().unwrap();
    assert!(!reports("has removed"));
}

#[test]
fn named_keys_leave_their_holders_and_never_return_without_them() {
    let (dir, files) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    let agent = Agent::start(dir.path());
    let session = || {
        let created = agent.request_ok(
            "PUT",
            "/v1/session/create",
            br#"{"Behavior":"delete","Checks":[],"LockDelay":"1ms"}"#,
        );
        serde_json::from_slice::<serde_json::Value>(&created).unwrap()["ID"]
            .as_str()
            .unwrap()
            .to_owned()
    };
    let (living, ended) = (session(), session());
    consul(&agent, 0, &format!("kv put -acquire -session={living} app/leader old"));
    consul(&agent, 0, &format!("kv put -acquire -session={ended} app/gone x"));
    consul(&agent, 0, "kv put app/.lock nobody");
    consul(&agent, 0, "kv put app-billing/rate 1");
    let file = files.path().join("early.snap").display().to_string();
    consul(&agent, 0, &format!("snapshot save {file}"));
    agent.request_ok("PUT", &format!("/v1/session/destroy/{ended}"), b"");
    consul(&agent, 0, "kv put app/leader new");
    consul(&agent, 0, &format!("kv put app/.lock {living}"));
    let said = |words: &str| {
        let output = command(&agent, &format!("snapshot {words} {file}")).output().unwrap();
        (output.status.code().unwrap(), String::from_utf8(output.stderr).unwrap())
    };

    let (_, warnings) = said("restore -dry-run -kv-prefix=app");
    assert!(
        warnings.contains("app-billing/") && warnings.contains("2 held keys stay"),
        "{warnings}"
    );
    assert_eq!(said("restore -dry-run -kv-key=app/.lock").0, 0);
    assert_eq!(said("restore -kv-key=app/leader -kv-key=app/.lock").0, 0);
    assert_eq!(consul(&agent, 0, "kv get app/leader"), "old\n");
    assert!(consul(&agent, 0, "kv get -detailed app/leader").contains(&living));
    assert_eq!(consul(&agent, 0, "kv get app/.lock").trim(), living);

    let (status, errors) = said("restore -kv-key=app/gone");
    assert!(status == 1 && errors.contains("Not all of the named keys"), "{errors}");
    assert_eq!(agent.request("GET", "/v1/kv/app/gone", b"").status, 404);
    let (status, errors) = said(&format!("redact {file}"));
    assert!(status == 1 && errors.contains("The output is the input"), "{errors}");
}
