//! The commands of history against a mock of an agent.

use locks::Mutex;
use serde_json::{Value, json};

use crate::testing::mock_agent::{MockAgent, MockResponse};
use crate::testing::{Output, consul};

/// An agent that gives these responses in turn.
fn agent(responses: impl IntoIterator<Item = (u16, Value)>) -> MockAgent {
    let responses = Mutex::new(Vec::from_iter(responses).into_iter());
    MockAgent::tcp(move |_| match responses.lock().next() {
        Some((status, Value::String(text))) => MockResponse::status(status, &text),
        Some((status, json)) => MockResponse::status(status, &json.to_string()),
        None => MockResponse::status(400, "one request too many"),
    })
}

/// Like [`agent`], for this command. The undo of an index first asks whether that is a restore.
fn agent_for(line: &str, responses: impl IntoIterator<Item = (u16, Value)>) -> MockAgent {
    let asks = line.starts_with("history undo") && !line.contains("-author");
    agent(asks.then(|| status(Some(1))).into_iter().chain(responses))
}

fn run(agent: &MockAgent, line: &str) -> Output {
    consul(&Vec::from_iter(line.split(' ')), b"", &[("CONSUL_HTTP_ADDR", &agent.address)])
}

fn cursor(index: u64) -> String {
    format!("c{:032x}.{index:x}.0.ffffffff", 7)
}

fn change(index: u64, action: &str, kind: &str, name: &str) -> Value {
    let accessor = "6f1c20aa-0000-0000-0000-000000000000";
    json!({
        "Index": index, "Time": "2027-01-12T09:14:03.120Z", "Timeline": "t", "Operation": "txn",
        "Author": {"Accessor": accessor, "Description": "deploy job", "Address": "10.0.4.17"},
        "Kind": kind, "Name": name, "Action": action, "Before": null, "After": null, "Withheld": "",
    })
}

fn page(changes: impl IntoIterator<Item = Value>, index: u64, more: bool) -> (u16, Value) {
    let changes = Vec::from_iter(changes);
    (200, json!({"Changes": changes, "Cursor": cursor(index), "More": more, "Gaps": []}))
}

/// Returns the responses to the search for a short accessor: the present tokens, and those that history has.
fn tokens(present: &[&str], deleted: &[&str]) -> [(u16, Value); 2] {
    let present = Vec::from_iter(present.iter().map(|accessor| json!({"AccessorID": accessor})));
    let deletions = deleted.iter().map(|accessor| change(10, "delete", "token", accessor));
    [(200, json!(present)), page(deletions, 10, false)]
}

fn gone(reason: &str) -> (u16, Value) {
    (410, json!({"Reason": reason, "From": 5, "To": 7, "Cursor": cursor(99)}))
}

fn status(timeline: Option<u8>) -> (u16, Value) {
    let id = |it| format!("0000000{it}-0000-0000-0000-000000000000");
    let status = json!({
        "Enabled": timeline.is_some(), "Timeline": timeline.map(id).unwrap_or_default(),
        "TimelineIndex": 4, "Origin": "enable", "ExcludePrefixes": ["vault/"], "Bytes": 1536,
        "FirstIndex": 4, "FirstTime": "2027-01-05T11:00:00.000Z",
        "LastIndex": 9, "LastTime": "2027-01-12T11:02:57.900Z",
        "Gaps": [{"From": 5, "To": 7}], "Archives": [],
    });
    (200, status)
}

#[test]
fn a_record_is_one_row_also_across_pages() {
    let deleted = |n| change(4711, "delete", "kv", &format!("app/key-{n}"));
    let older = change(4700, "create", "kv", "app/x");
    let mock = agent([
        page((0..2).map(deleted), 4711, true),
        page([], 4711, true),
        page((2..214).map(deleted).chain([older]), 4700, true),
    ]);
    let printed = run(&mock, "history list -prefix=app/ -limit=1");
    assert_eq!(
        printed.stdout,
        "Index  Time                      Author                 Address    Action  Object\n\
         4711   2027-01-12T09:14:03.120Z  deploy job (6f1c20aa)  10.0.4.17  delete  kv app/ (214 keys)\n"
    );
    assert!(printed.stderr.starts_with("There are older changes"), "{printed:?}");
    let continued = format!("prefix=app%2F&before={}&order=desc&limit=20", cursor(4711));
    assert_eq!(mock.request_lines()[1], format!("GET /v1/history/changes?{continued}"));
}

#[test]
fn rows_name_cascades_gaps_and_differences() {
    let mut policy = change(4, "update", "policy", "id");
    policy["Before"] = json!({"Name": "web", "Rules": "old"});
    policy["After"] = json!({"Name": "web", "Rules": "new"});
    policy["Author"] = Value::Null;
    let cascade = [change(9, "delete", "node", "db"), change(9, "update", "kv", "a\nb")];
    let mut response = page(cascade.into_iter().chain([policy]), 4, false);
    response.1["Gaps"] = json!([{"From": 5, "To": 7}]);
    let printed = run(&agent([response.clone()]), "history list -diff");
    let words = |line: &str| Vec::from_iter(line.split_whitespace()).join(" ");
    assert_eq!(
        Vec::from_iter(printed.stdout.lines().skip(1).map(words)),
        [
            r"9 2027-01-12T09:14:03.120Z deploy job (6f1c20aa) 10.0.4.17 delete,update kv a\nb, node db",
            r"update kv a\nb",
            "(no difference in content)",
            "delete node db",
            "(no difference in content)",
            "5-7 - - - gap the server lacks these records",
            "4 2027-01-12T09:14:03.120Z - - update policy id (web)",
            "Name: \"web\"",
            "- old",
            "+ new",
        ]
    );
    let printed = run(&agent([response.clone()]), "history list -format=json -limit=1");
    let listed: Value = serde_json::from_str(&printed.stdout).unwrap();
    assert_eq!(listed, json!([change(9, "delete", "node", "db")]));
    let printed = run(&agent([response]), "history list -format=json");
    assert_eq!(printed.stderr, "Warning: history has a gap at indexes 5 to 7.\n");
}

#[test]
fn the_first_characters_of_an_accessor_select() {
    for (accessor, lines) in [("6F1C", 2), ("7", 0)] {
        let mock = agent([page([change(9, "create", "kv", "a")], 9, false)]);
        let printed = run(&mock, &format!("history list -accessor={accessor}"));
        assert_eq!((printed.status, printed.stdout.lines().count()), (0, lines));
    }
}

#[test]
fn the_servers_get_the_whole_accessor_if_only_one_token_has_its_first_characters() {
    let own = "6f1c20aa-0000-0000-0000-000000000000";
    let twin = "6f1c20aa-1111-0000-0000-000000000000";
    let other = "7f1c20aa-0000-0000-0000-000000000000";
    for (search, is_indexed) in [
        (tokens(&[own, other], &[]), true),
        (tokens(&[], &[own]), true),
        (tokens(&[own], &[twin]), false),
        (tokens(&[], &[]), false),
    ] {
        let changes = page([change(9, "create", "kv", "a")], 9, false);
        let mock = agent(search.into_iter().chain([changes]));
        let printed = run(&mock, "history list -accessor=6F1C20AA");
        assert_eq!((printed.status, printed.stdout.lines().count()), (0, 2), "{printed:?}");
        let requests = mock.request_lines();
        assert!(requests[1].contains("kind=token&prefix=6f1c20aa&"), "{requests:?}");
        assert_eq!(requests[2].contains(&format!("accessor={own}")), is_indexed, "{requests:?}");
    }
}

#[test]
fn follow_saves_its_position_outlasts_failures_and_ends_at_a_gap() {
    let directory = tempfile::tempdir().unwrap();
    let file = directory.path().join("cursor");
    let line = format!("history follow -no-values -cursor-file={}", file.display());
    let created = change(9, "create", "kv", "a");
    let mock = agent([
        page([], 8, false),
        (500, json!("No cluster leader")),
        page([created.clone()], 9, false),
        gone("gap"),
        gone("expired"),
    ]);
    let printed = run(&mock, &line);
    assert_eq!(serde_json::from_str::<Value>(&printed.stdout).unwrap(), created);
    assert_eq!(printed.status, 3);
    for text in ["No cluster leader", "a gap at indexes 5 to 7", &cursor(99)] {
        assert!(printed.stderr.contains(text), "{printed:?}");
    }
    assert_eq!(std::fs::read_to_string(&file).unwrap(), cursor(9) + "\n");

    assert_eq!(run(&mock, &line).status, 3);
    let expected = ["-0ms".to_owned(), cursor(8), cursor(8), cursor(9), cursor(9)];
    for (line, after) in mock.request_lines().iter().zip(expected) {
        assert!(line.contains(&format!("after={after}&values=false")), "{line}");
    }

    std::fs::write(&file, "something else").unwrap();
    assert!(run(&mock, &line).error().contains("it has no cursor"));
}

#[test]
fn undo_and_revert_report_what_they_write() {
    let counts = |created, skipped| {
        let objects = json!([{"Action": "create", "Kind": "kv", "Name": "a"}]);
        json!({"Index": 0, "Created": created, "Changed": 0, "Deleted": 0, "Skipped": skipped, "Objects": objects})
    };
    let done = json!({"Index": 4720, "Created": 214, "Changed": 0, "Deleted": 0});
    for (line, request, response, status, text) in [
        (
            "history undo 4711",
            "undo/4711",
            done.clone(),
            0,
            "Undid index 4711: 214 created, 0 changed, 0 deleted\n",
        ),
        (
            "history undo -force -dry-run 7",
            "undo/7?force=&dry-run=",
            counts(3, 1),
            2,
            "create kv a\nand 2 more\nWould undo index 7: 3 created",
        ),
        (
            "history undo -dry-run 7",
            "undo/7?dry-run=",
            counts(0, 0),
            0,
            "Nothing to undo for index 7",
        ),
        (
            "kv revert -at=-1m -recurse -merge app/",
            "kv/app/?at=-60000ms&recurse=&merge=",
            done,
            0,
            "Reverted app/: 214 created",
        ),
    ] {
        let mock = agent_for(line, [(200, response), (403, json!("Permission denied"))]);
        let printed = run(&mock, line);
        assert!(
            printed.status == status && printed.text().starts_with(text),
            "{line}: {printed:?}"
        );
        assert!(mock.request_lines().contains(&format!("PUT /v1/history/{request}")), "{line}");
    }
}

#[test]
fn a_job_is_undone_by_the_short_accessor_and_what_stays_is_listed() {
    let left = json!([
        {"Reason": "changed", "Kind": "kv", "Name": "a\nb"},
        {"Reason": "session", "Kind": "kv", "Name": "lock"},
    ]);
    let done =
        json!({"Index": 9, "Created": 0, "Changed": 0, "Deleted": 7, "Skipped": 3, "Left": left});
    let own = change(8, "create", "kv", "a");
    let line = "history undo -author=6F1C20AA -since=5 -skip-changed";
    let accessor = "6f1c20aa-0000-0000-0000-000000000000";
    let mock = agent(tokens(&[], &[accessor]).into_iter().chain([(200, done)]));
    assert_eq!(
        run(&mock, line).stdout,
        format!(
            "Undid the changes of token {accessor}: 0 created, 0 changed, 7 deleted\n\
             Left 1, because others have written them since:\n  kv a\\nb\n\
             Left 1, because sessions hold or held them, or would end; -force writes them:\n  kv lock\n\
             Left 1 more\n"
        )
    );
    let request = format!("PUT /v1/history/undo?author={accessor}&since=5&skip-changed=");
    assert_eq!(mock.request_lines()[2], request);

    let mut twin = own.clone();
    twin["Author"]["Accessor"] = json!("6f1c20aa-1111-0000-0000-000000000000");
    for (changes, expected) in [(vec![own, twin], "is ambiguous"), (vec![], "no change by")] {
        let mock = agent(tokens(&[], &[]).into_iter().chain([page(changes, 8, false)]));
        let printed = run(&mock, line);
        assert!(printed.status == 1 && printed.stderr.contains(expected), "{printed:?}");
    }
}

#[test]
fn a_restore_is_one_row_in_its_place_under_every_filter() {
    let mut restore = change(8, "create", "history", "timeline");
    restore["Operation"] = json!("restore");
    let (newer, older) = (change(9, "create", "kv", "b"), change(4, "create", "kv", "a"));
    let listing = |changes: Vec<Value>| {
        let mut response = page(changes, 4, false);
        response.1["Restores"] = json!([restore]);
        agent([response])
    };
    let filtered = vec![newer.clone(), older.clone()];
    for changes in [filtered.clone(), vec![newer, restore.clone(), older]] {
        let printed = run(&listing(changes), "history list");
        let rows = Vec::from_iter(printed.stdout.lines().skip(1));
        assert!(rows.len() == 3 && rows[1].starts_with("8 "), "{printed:?}");
        assert!(
            rows[1].ends_with("restore  all objects were replaced by a snapshot"),
            "{printed:?}"
        );
    }
    let printed = run(&listing(filtered.clone()), "history list -format=json");
    assert_eq!(serde_json::from_str::<Value>(&printed.stdout).unwrap(), json!(filtered));
    assert!(printed.stderr.starts_with("Warning: a restore at 8 "), "{printed:?}");
}

#[test]
fn the_keys_of_a_large_record_are_counted() {
    let deleted = |n| change(9, "delete", "kv", &format!("app/z/{n}"));
    let count = json!({"Created": 0, "Changed": 1, "Deleted": 199_999, "First": "app/a"});
    let rest = page([change(4, "create", "kv", "app/x")], 4, false);
    let mock = agent([page((0..1000).map(deleted), 9, true), (200, count), rest]);
    let printed = run(&mock, "history list -prefix=app/ -limit=0").stdout;
    let rows = Vec::from_iter(printed.lines().skip(1));
    assert!(
        rows.len() == 2 && rows[0].ends_with("delete,update  kv app/ (200000 keys)"),
        "{printed}"
    );
    let requests = mock.request_lines();
    assert_eq!(requests[1], "GET /v1/history/count/9?prefix=app%2F");
    assert!(requests[2].contains("before=9&"), "{requests:?}");
}

#[test]
fn a_purge_says_until_when_each_backup_keeps_the_value() {
    let known = page([change(9, "update", "kv", "a")], 9, false);
    let of_agent = json!({"Destinations": [{"Name": "s3://b/prod", "Continuous": true}]});
    let printed =
        run(&agent([(200, json!(true)), known.clone(), (200, of_agent)]), "history purge a");
    assert!(printed.stderr.contains("The backup s3://b/prod may keep them until 2"), "{printed:?}");

    // The servers know their own rules, and `-retain=0` keeps everything.
    let own =
        json!({"Destinations": [{"Name": "b", "Store": "s3://b"}], "Settings": {"Retain": 0}});
    let printed = run(&agent([(200, json!(true)), known, (200, own)]), "history purge a");
    assert!(printed.stderr.contains("The backup b may keep them for good."), "{printed:?}");
}

#[test]
fn warns_of_what_exclusions_and_a_missing_recurse_leave_out() {
    let excluding = |timeline, prefix: &str| {
        let (code, mut body) = status(Some(timeline));
        body["ExcludePrefixes"] = json!([prefix]);
        (code, body)
    };
    let reverted = |created: u64| {
        let counts = json!({"Index": 9, "Created": created, "Changed": 0, "Deleted": 0, "Skipped": 0, "Objects": []});
        (200, counts)
    };
    for (line, responses, warning) in [
        ("history undo 7", vec![reverted(1), excluding(1, "vault/")], "history excludes vault/"),
        ("kv revert -at=7 app/", vec![reverted(0)], "add -recurse"),
    ] {
        let printed = run(&agent_for(line, responses), line);
        assert!(printed.status == 0 && printed.stderr.contains(warning), "{line}: {printed:?}");
    }
}

#[test]
fn an_exclusion_that_looks_like_a_pattern_or_a_list_gets_a_warning() {
    for (prefix, is_suspect) in [("secret/*", true), ("a/,b/", true), ("secret/", false)] {
        let mock = agent([status(Some(1)), status(Some(2))]);
        let printed =
            run(&mock, &format!("history enable -exclude-prefix= -exclude-prefix={prefix}"));
        assert_eq!((printed.status, printed.stderr.contains("no wildcards")), (0, is_suspect));
    }
}

#[test]
fn an_exclusion_is_dropped_only_on_purpose() {
    for (flags, expected) in [
        ("-exclude-prefix=hot/", 1),
        ("-exclude-prefix=hot/ -exclude-prefix=vault", 0),
        ("-exclude-prefix=hot/ -exclude-prefix=", 0),
        ("-exclude-prefix=", 0),
    ] {
        let (code, mut before) = status(Some(1));
        before["ExcludePrefixes"] = json!(["vault/"]);
        let mock = agent([(code, before), status(Some(2))]);
        let printed = run(&mock, &format!("history enable {flags}"));
        let is_refused = printed.stderr.contains("recorded again: vault/");
        let is_written = mock.request_lines().iter().any(|line| line.starts_with("PUT"));
        assert_eq!(
            (printed.status, is_refused, is_written),
            (expected, expected == 1, expected == 0)
        );
    }
}

#[test]
fn a_leading_slash_is_removed_as_in_the_commands_for_keys() {
    let mock = agent([page([], 9, false)]);
    run(&mock, "history list -prefix=/app");
    assert!(mock.request_lines()[0].contains("prefix=app"), "{:?}", mock.request_lines());
}

#[test]
fn keys_are_read_as_of_a_point() {
    let pairs = json!([{"Key": "a/b/1", "Value": "eA=="}, {"Key": "a/b/2"}, {"Key": "a/c", "Value": "eQ=="}]);
    for (flags, expected) in [("-recurse", "a/b/1:x\na/b/2:\na/c:y\n"), ("-keys", "a/b/\na/c\n")] {
        let mock = agent([(200, pairs.clone())]);
        assert_eq!(run(&mock, &format!("kv get -at=7 {flags} a/")).stdout, expected);
        assert_eq!(mock.request_lines(), ["GET /v1/history/kv/a/?at=7&recurse="]);
    }
}

#[test]
fn each_refusal_says_what_to_do() {
    let denied = || (403, json!("Permission denied"));
    let conflict = |reason| {
        let objects = json!([{"Kind": "kv", "Name": "a"}]);
        (409, json!({"Reason": reason, "Objects": objects, "Count": 3, "Candidates": [4, 8]}))
    };
    for (line, response, expected) in [
        ("history list", conflict("disabled"), "'consul history enable'"),
        ("history list", (404, json!("")), "one of HashiCorp's"),
        ("history list -since=1h", gone("expired"), "it begins after index 7"),
        (
            "history undo 7",
            conflict("changed"),
            "3 objects have changed since:\n  kv a\n  and 2 more\n",
        ),
        ("history undo 7", conflict("revives-token"), "-force if no secret has leaked"),
        (
            "history undo 7",
            (404, json!({"Reason": "no-record", "Index": 7})),
            "no record with index 7",
        ),
        ("history undo 7", gone("timeline"), "snapshot list -timelines"),
        ("history undo 7", denied(), "write access to all objects"),
        ("history purge a", denied(), "management token"),
        ("history status", denied(), "operator = \"read\""),
        ("history status", (403, json!("ACL not found")), "The token is unknown"),
        ("kv get -at=-1h a", conflict("ambiguous"), "index 4 or 8"),
        ("kv get -at=6 a", gone("purged"), "A purge has removed"),
        ("kv get -at=6 a", denied(), "write access to the key"),
        ("kv revert -at=6 a", gone("excluded"), "excluded prefixes"),
    ] {
        let printed = run(&agent_for(line, [response]), line);
        assert!(printed.status == 1 && printed.error().contains(expected), "{line}: {printed:?}");
    }
}

#[test]
fn only_an_undo_is_advised_to_skip_a_purged_object() {
    for (line, can_skip) in
        [("history undo 7", true), ("kv get -at=6 a", false), ("kv revert -at=6 a", false)]
    {
        let printed = run(&agent_for(line, [gone("purged")]), line);
        assert!(printed.error().contains("A purge has removed"), "{line}: {printed:?}");
        assert_eq!(printed.error().contains("-skip-changed"), can_skip, "{line}: {printed:?}");
    }
}

#[test]
fn a_folder_without_its_slash_is_refused_beside_a_neighbour_of_any_time() {
    let past = json!([{
        "Key": "app/db", "Value": null, "Flags": 0, "LockIndex": 0, "CreateIndex": 1, "ModifyIndex": 1,
    }]);
    let changes = |name, more| page([change(9, "update", "kv", name)], 9, more);
    for (line, responses) in [
        ("kv revert -at=7 -recurse app", [(200, json!(["app-billing/"])), (200, past)]),
        ("history purge -recurse app", [changes("app/db", true), changes("app-billing/a", false)]),
    ] {
        let printed = run(&agent(responses), line);
        assert!(printed.error().contains(r#"such as "app-billing/""#), "{line}: {printed:?}");
    }
}

#[test]
fn invalid_command_lines_send_no_request() {
    let mock = agent([]);
    for (line, expected) in [
        ("history list -kind=kv,key", "Invalid -kind \"key\""),
        ("history list -since=10x", "Invalid -since \"10x\""),
        ("history list -accessor=deploy", "Invalid -accessor"),
        ("history list app/", "Unexpected argument"),
        ("history undo", "Error! Missing INDEX"),
        ("history undo -author=6f1c20aa", "Error! -author and -since need each other"),
        ("history undo -author=6f1c20aa -since=5 7", "Error! Give either"),
        ("history undo -author=6f -since=5", "Invalid -author"),
        ("history undo 7 x", "Invalid INDEX"),
        ("history purge -recurse", "Error! Missing NAME"),
        ("kv get -at= a", "Error! -at is empty"),
        ("kv revert a", "Error! Missing -at"),
        ("kv revert -at=7 -recurse", "Error! Missing KEY"),
    ] {
        let printed = run(&mock, line);
        assert!(printed.status == 1 && printed.stderr.starts_with(expected), "{line}: {printed:?}");
    }
    assert_eq!(mock.request_lines(), [""; 0]);
}

#[test]
fn settings_and_purges_warn_of_their_consequences() {
    let enable = "history enable -exclude-prefix=vault/";
    for (line, responses, result, warning) in [
        (enable, vec![status(None), status(Some(1))], "Enabled history at index 4", ""),
        (enable, vec![status(Some(1)), status(Some(1))], "already enabled", ""),
        (enable, vec![status(Some(1)), status(Some(2))], "Started a timeline", "can't be undone"),
        ("history disable", vec![status(Some(1)), status(None)], "Disabled history", ""),
        ("history disable", vec![status(None), status(None)], "already disabled", ""),
        (
            "history status",
            vec![status(Some(1))],
            "9 (2027-01-12T11:02:57.900Z)\nSize      1.5KB",
            "",
        ),
        ("history purge a", vec![(200, json!(true))], "versions of kv a", "current version stays"),
        (
            "history purge b",
            vec![(200, json!(true)), page([], 9, false)],
            "Purged",
            "check the name",
        ),
    ] {
        let Output { status, stdout, stderr } = run(&agent(responses), line);
        assert!(status == 0 && stdout.contains(result), "{line}: {stdout}{stderr}");
        assert!(stderr.contains(warning) && stderr.is_empty() == warning.is_empty(), "{stderr}");
    }
}
