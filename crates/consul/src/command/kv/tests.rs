//! The commands of keys against a mock of an agent.

use std::time::Duration;

use serde_json::{Value, json};

use super::batch::{self, Window};
use crate::testing::mock_agent::{MockAgent, MockResponse, ReceivedRequest};
use crate::testing::{Output, consul, on_terminal};

const PAIRS: &str = r#"[
    {"LockIndex":0,"Key":"foo/a","Flags":7,"Value":"NQ==","CreateIndex":17,"ModifyIndex":18},
    {"LockIndex":1,"Key":"foo/b","Flags":0,"Value":null,"Session":"s1","CreateIndex":19,"ModifyIndex":20}]"#;

fn agent(received: &ReceivedRequest) -> MockResponse {
    match received.line.as_str() {
        line if line.starts_with("PUT") || line.starts_with("DELETE") => {
            let conditional =
                ["cas=", "acquire=", "release="].iter().any(|part| line.contains(part));
            MockResponse::ok(if conditional && line.contains("held") { "false" } else { "true" })
        }
        line if line.contains("keys=") => MockResponse::ok(r#"["foo/","top"]"#),
        line if line.contains("missing") => MockResponse::status(404, ""),
        line if line.contains("secret") => MockResponse::status(403, "Permission denied"),
        line if line.contains("recurse=") => MockResponse::ok(PAIRS),
        _ => MockResponse::ok(format!(
            "[{}]",
            PAIRS.trim().trim_matches(['[', ']']).split("},").next().unwrap().to_owned() + "}"
        )),
    }
}

fn run(mock: &MockAgent, line: &[&str], input: &[u8]) -> Output {
    let (words, rest) = line.split_at(2);
    let address = format!("-http-addr={}", mock.address);
    consul(&[words, &[&address], rest].concat(), input, &[])
}

#[test]
fn requests_and_output_of_every_command() {
    let mock = MockAgent::tcp(agent);
    let detailed = "CreateIndex      17\nFlags            7\nKey              foo/a\nLockIndex        0\n\
                    ModifyIndex      18\nSession          -\nValue            5\n";
    let both = format!(
        "{detailed}\nCreateIndex      19\nFlags            0\nKey              foo/b\nLockIndex        1\n\
         ModifyIndex      20\nSession          s1\nValue            \n"
    );
    let exported = "[\n\t{\n\t\t\"key\": \"foo/a\",\n\t\t\"flags\": 7,\n\t\t\"value\": \"NQ==\"\n\t},\
                    \n\t{\n\t\t\"key\": \"foo/b\",\n\t\t\"flags\": 0,\n\t\t\"value\": \"\"\n\t}\n]\n";
    let cases: &[(&[&str], &str, u8, &str)] = &[
        (&["kv", "get", "foo/a"], "GET /v1/kv/foo/a", 0, "5\n"),
        (&["kv", "get", "-base64", "foo/a"], "GET /v1/kv/foo/a", 0, "NQ==\n"),
        (&["kv", "get", "-detailed", "foo/a"], "GET /v1/kv/foo/a", 0, detailed),
        (&["kv", "get", "missing"], "GET /v1/kv/missing", 1, "Error! No key exists at: missing\n"),
        (
            &["kv", "get", "secret"],
            "GET /v1/kv/secret",
            1,
            "Error querying Consul agent: Unexpected response code: 403 (Permission denied)\nNo ACL token was given, and access control denies or hides results: set CONSUL_HTTP_TOKEN, or use -token-file\n",
        ),
        (&["kv", "get", "-recurse", "foo/"], "GET /v1/kv/foo/?recurse=", 0, "foo/a:5\nfoo/b:\n"),
        (&["kv", "get", "-recurse", "missing"], "GET /v1/kv/missing?recurse=", 0, ""),
        (&["kv", "get", "-recurse", "-detailed"], "GET /v1/kv/?recurse=", 0, &both),
        (&["kv", "get", "-recurse", "-base64"], "GET /v1/kv/?recurse=", 0, "foo/a:NQ==\nfoo/b:\n"),
        (&["kv", "get", "-keys", "-recurse"], "GET /v1/kv/?keys=", 0, "foo/\ntop\n"),
        (&["kv", "get", "-keys", "-separator=", "x"], "GET /v1/kv/x?keys=", 0, "foo/\ntop\n"),
        (&["kv", "get", "-stale", "-datacenter=d", "a"], "GET /v1/kv/a?dc=d&stale=", 0, "5\n"),
        (&["kv", "put", "k", "v"], "PUT /v1/kv/k", 0, "Success! Data written to: k\n"),
        (&["kv", "put", "k", "-5"], "PUT /v1/kv/k", 0, "Success! Data written to: k\n"),
        (&["kv", "put", "k"], "PUT /v1/kv/k", 0, "Success! Data written to: k\n"),
        (&["kv", "put", "k", ""], "PUT /v1/kv/k", 0, "Success! Data written to: k\n"),
        (
            &["kv", "put", "-flags=9", "-datacenter=d", "k", "v"],
            "PUT /v1/kv/k?dc=d&flags=9",
            0,
            "Success! Data written to: k\n",
        ),
        (
            &["kv", "put", "-cas", "-modify-index=3", "k", "v"],
            "PUT /v1/kv/k?cas=3",
            0,
            "Success! Data written to: k\n",
        ),
        (
            &["kv", "put", "-cas", "-modify-index=0", "held", "v"],
            "PUT /v1/kv/held?cas=0",
            1,
            "Error! Did not write to held: CAS failed\n",
        ),
        (
            &["kv", "put", "-acquire", "-session=s", "k"],
            "PUT /v1/kv/k?acquire=s",
            0,
            "Success! Lock acquired on: k\n",
        ),
        (
            &["kv", "put", "-acquire", "-session=s", "held"],
            "PUT /v1/kv/held?acquire=s",
            1,
            "Error! Did not acquire lock\n",
        ),
        (
            &["kv", "put", "-release", "-session=s", "k"],
            "PUT /v1/kv/k?release=s",
            0,
            "Success! Lock released on: k\n",
        ),
        (
            &["kv", "put", "-release", "-session=s", "held"],
            "PUT /v1/kv/held?release=s",
            1,
            "Error! Did not release lock\n",
        ),
        (&["kv", "delete", "k"], "DELETE /v1/kv/k", 0, "Success! Deleted key: k\n"),
        (
            &["kv", "delete", "-recurse", "p/"],
            "DELETE /v1/kv/p/?recurse=",
            0,
            "Success! Deleted keys with prefix: p/\n",
        ),
        (
            &["kv", "delete", "-recurse", "/"],
            "DELETE /v1/kv/?recurse=",
            0,
            "Success! Deleted keys with prefix: \n",
        ),
        (
            &["kv", "delete", "-cas", "-modify-index=3", "held"],
            "DELETE /v1/kv/held?cas=3",
            1,
            "Error! Did not delete key held: CAS failed\n",
        ),
        (&["kv", "export", "foo/"], "GET /v1/kv/foo/?recurse=", 0, exported),
        (&["kv", "export", "missing"], "GET /v1/kv/missing?recurse=", 0, "[]\n"),
    ];
    for (line, request, status, output) in cases {
        let printed = run(&mock, line, b"");
        assert_eq!((printed.text(), printed.status), (*output, *status), "{line:?}");
        assert_eq!(printed.stderr.is_empty(), *status == 0, "{line:?}");
        assert_eq!(mock.request_lines(), [*request], "{line:?}");
    }
}

#[test]
fn a_folder_without_its_slash_does_not_delete_its_neighbours() {
    let mock = MockAgent::tcp(|_| MockResponse::ok(r#"["app-billing/","app/"]"#));
    let printed = run(&mock, &["kv", "delete", "-recurse", "app"], b"");
    assert_eq!(printed.status, 1);
    assert!(printed.stderr.contains("For the folder, pass app/\n"), "{printed:?}");
    assert_eq!(mock.request_lines(), ["GET /v1/kv/app?keys=&separator=%2F"]);
}

/// A transaction can store a key with a leading slash.
#[test]
fn a_leading_slash_is_removed_unless_keys_have_one() {
    let mock = MockAgent::tcp(|received| match received.line.as_str() {
        "GET /v1/kv//old?keys=&separator=%2F" | "GET /v1/kv//ol?keys=&separator=%2F" => {
            MockResponse::ok(r#"["/old","/old/"]"#)
        }
        "GET /v1/kv//new?keys=&separator=%2F" | "GET /v1/kv/new?keys=&separator=%2F" => {
            MockResponse::status(404, "")
        }
        "GET /v1/kv//denied?keys=&separator=%2F" => MockResponse::status(403, "Permission denied"),
        // Response of a server that cleans the path by itself.
        "GET /v1/kv//clean?keys=&separator=%2F" => MockResponse::ok(r#"["clean"]"#),
        line if line.contains("keys=") => panic!("{line}"),
        _ => agent(received),
    });
    for (line, request) in [
        (&["kv", "get", "/old"][..], "GET /v1/kv//old"),
        (&["kv", "get", "/new"], "GET /v1/kv/new"),
        (&["kv", "get", "/denied"], "GET /v1/kv/denied"),
        (&["kv", "get", "/clean"], "GET /v1/kv/clean"),
        (&["kv", "get", "/ol"], "GET /v1/kv/ol"),
        (&["kv", "get", "-recurse", "/ol"], "GET /v1/kv//ol?recurse="),
        (&["kv", "put", "/old", "-5"], "PUT /v1/kv//old"),
        (&["kv", "put", "/new", "-5"], "PUT /v1/kv/new"),
        (&["kv", "delete", "/old"], "DELETE /v1/kv//old"),
        (&["kv", "delete", "/new"], "DELETE /v1/kv/new"),
        (&["kv", "delete", "-recurse", "/new"], "DELETE /v1/kv/new?recurse="),
        (&["kv", "export", "/ol"], "GET /v1/kv//ol?recurse="),
        (&["kv", "export", "/new"], "GET /v1/kv/new?recurse="),
    ] {
        let printed = run(&mock, line, b"");
        assert_eq!(printed.status, 0, "{line:?}: {}", printed.stdout);
        assert_eq!(mock.request_lines().pop().as_deref(), Some(request), "{line:?}");
    }
}

#[test]
fn invalid_arguments_send_no_request() {
    let mock = MockAgent::tcp(agent);
    let cases: &[(&[&str], &str)] = &[
        (&["kv", "get"], "Error! Missing KEY argument"),
        (&["kv", "get", "a", "b"], "Too many arguments (expected 1, got 2)"),
        (&["kv", "put"], "Error! Missing KEY argument"),
        (&["kv", "put", "a", "b", "c"], "Too many arguments (expected 1 or 2, got 3)"),
        (
            &["kv", "put", "a", "@/nonexistent"],
            "Error! Failed to read file: open /nonexistent: no such file or directory",
        ),
        (
            &["kv", "put", "-acquire", "a"],
            "Error! Missing -session (required with -acquire and -release)",
        ),
        (&["kv", "put", "-base64", "a", "?"], "Error! Cannot base 64 decode data"),
        (&["kv", "delete"], "Error! Missing KEY argument"),
        (&["kv", "delete", ""], "Error! Missing KEY argument"),
        (&["kv", "delete", "-cas", "a"], "Must specify -modify-index with -cas!"),
        (
            &["kv", "delete", "-cas", "-recurse", "-modify-index=1", "a"],
            "Cannot specify both -cas and -recurse!",
        ),
        (&["kv", "delete", "-modify-index=1", "a"], "Cannot specify -modify-index without -cas!"),
        (&["kv", "import"], "Error! Missing DATA argument"),
        (&["kv", "import", ""], "Error! Empty DATA argument"),
        (&["kv", "import", "-"], "Error! Empty DATA argument"),
        (
            &["kv", "import", "{}"],
            "Cannot unmarshal data: invalid type: map, expected an array in the format of kv export: \
             [{\"key\": \"a\", \"flags\": 0, \"value\": \"base64\"}] at line 1 column 2",
        ),
        (
            &[
                "kv",
                "import",
                r#"[{"key":"a","flags":0,"value":"YQ=="},{"key":"b","flags":0,"value":"?"}]"#,
            ],
            "Error base 64 decoding value for key b: illegal base64 data in entry 2; values must be \
             base64-encoded, as in the output of kv export",
        ),
    ];
    for (line, problem) in cases {
        let printed = run(&mock, line, b"");
        assert_eq!(
            (printed.text(), printed.status),
            (format!("{problem}\n").as_str(), 1),
            "{line:?}"
        );
        assert_eq!(mock.request_lines(), [""; 0], "{line:?}");
    }
}

#[test]
fn data_is_an_argument_a_file_or_standard_input() {
    let mock = MockAgent::tcp(agent);
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(file.path(), "from a file\n").unwrap();
    let at_file = format!("@{}", file.path().display());
    for (line, body) in [
        (&["kv", "put", "k", "v"][..], "v"),
        (&["kv", "put", "k", "-"], "from standard input"),
        (&["kv", "put", "k", &at_file], "from a file\n"),
        (&["kv", "put", "-base64", "k", "aGVsbG8="], "hello"),
    ] {
        assert_eq!(run(&mock, line, b"from standard input").status, 0, "{line:?}");
        assert_eq!(mock.requests()[0].body, body.as_bytes(), "{line:?}");
    }
}

#[test]
fn values_are_escaped_on_a_terminal() {
    let mock = MockAgent::tcp(|_| {
        MockResponse::ok(
            r#"[{"LockIndex":0,"Key":"k","Flags":0,"Value":"YQpiOmMbWzJK/w==","CreateIndex":1,"ModifyIndex":1}]"#,
        )
    });
    let flag = format!("-http-addr={}", mock.address);
    let recursive = on_terminal(&["kv", "get", &flag, "-recurse", "k"]);
    assert_eq!(recursive, "k:a\\nb:c\\x1b[2J\\xff\n");
    // A single value keeps its line breaks.
    let single = on_terminal(&["kv", "get", &flag, "k"]);
    assert!(single.starts_with("a\nb:c"), "{single}");
}

#[test]
fn an_import_writes_in_order_and_stops_at_the_first_failure() {
    let mock = MockAgent::tcp(|received| match received.line.as_str() {
        "PUT /v1/kv/bad" => MockResponse::status(500, "No cluster leader"),
        "PUT /v1/txn" if received.body.windows(5).any(|part| part == b"\"bad\"") => {
            MockResponse::status(409, "{}")
        }
        _ => MockResponse::ok("true"),
    });
    let list = br#"[{"key":"a","flags":5,"value":"YQ=="},{"Key":"/b/../c","Flags":0,"Value":""}]"#;
    let printed = run(&mock, &["kv", "import", "-"], list);
    assert_eq!((printed.status, printed.stdout.as_str()), (0, "Imported: a\nImported: /b/../c\n"));
    let received = mock.requests();
    assert_eq!(received[0].line, "PUT /v1/txn");
    assert_eq!(
        String::from_utf8_lossy(&received[0].body),
        r#"[{"KV":{"Verb":"set","Key":"a","Value":"YQ==","Flags":5}},{"KV":{"Verb":"set","Key":"/b/../c","Value":"","Flags":0}}]"#
    );

    let single = r#"[{"key":"b/c","flags":5,"value":"YQ=="}]"#;
    assert_eq!(run(&mock, &["kv", "import", single], b"").status, 0);
    let received = mock.requests();
    assert_eq!(received[0].line, "PUT /v1/kv/b/c?flags=5");
    assert_eq!(received[0].body, b"a");

    // The URL of this key would be cleaned to that of `c`.
    let single = r#"[{"key":"/b/../c","flags":5,"value":"YQ=="}]"#;
    assert_eq!(run(&mock, &["kv", "import", single], b"").status, 0);
    assert_eq!(mock.request_lines(), ["PUT /v1/txn"]);

    let list = r#"[{"key":"a","value":""},{"key":"bad","value":""},{"key":"c","value":""}]"#;
    let printed = run(&mock, &["kv", "import", list], b"");
    assert_eq!(
        (printed.status, printed.stdout.as_str(), printed.stderr.as_str()),
        (
            1,
            "Imported: a\n",
            "Error! Failed writing data for key bad: Unexpected response code: 500 (No cluster leader)\n\
             1 of 3 keys were written before it\n"
        )
    );
    assert_eq!(mock.request_lines(), ["PUT /v1/txn", "PUT /v1/kv/a", "PUT /v1/kv/bad"]);
}

#[test]
fn an_import_repeats_no_refusal_for_room_and_says_what_may_be_written() {
    let entries = (0..128).map(|number| json!({"key": format!("k{number}"), "value": ""}));
    let list = json!(Vec::from_iter(entries)).to_string();
    let stopped = "Error! Failed writing data for key k64: Unexpected response code: 507 (full)\n\
                   64 of 128 keys were written before it";
    for (status, requests, rest) in [
        (507, 2, "\n"),
        (500, 3, ", and perhaps the next 64 by a transaction whose outcome is unknown\n"),
    ] {
        let mock = MockAgent::tcp(move |received| match received.line.as_str() {
            "PUT /v1/txn" if received.body.windows(4).any(|part| part == b"\"k0\"") => {
                MockResponse::ok("{}")
            }
            "PUT /v1/txn" => MockResponse::status(status, "full"),
            _ => MockResponse::status(507, "full"),
        });
        let printed = run(&mock, &["kv", "import", &list], b"");
        assert_eq!((printed.status, printed.stderr), (1, format!("{stopped}{rest}")));
        assert_eq!((printed.stdout.lines().count(), mock.requests().len()), (64, requests));
    }
}

#[test]
fn batches_stay_within_the_servers_limits() {
    for (size, count, expected) in
        [(1_usize, 100, 64), (100 << 10, 10, 2), (600 << 10, 10, 1), (1, 3, 3)]
    {
        let mut sizes = std::iter::repeat_n(size, count).map(anyhow::Ok).peekable();
        let first = batch::next(&mut sizes, batch::COUNT, |size| *size).unwrap();
        assert_eq!((first.len(), sizes.count()), (expected, count - expected), "{size}");
    }
}

#[test]
fn transactions_grow_while_they_are_quick_and_accepted() {
    let (quick, slow) = (Some(Duration::from_millis(10)), Some(Duration::from_secs(1)));
    let mut window = Window::default();
    // `None` is a failure.
    for (time, expected) in [
        (quick, 128),
        (slow, 64),
        (quick, 128),
        (quick, 256),
        (quick, 512),
        (quick, 1024),
        (quick, 1024),
        (None, 512),
        (quick, 512),
        (slow, 64),
        (None, 64),
        (quick, 64),
    ] {
        match time {
            Some(time) => window.note_success(time),
            None => window.note_failure(window.count()),
        }
        assert_eq!(window.count(), expected);
    }
}

/// Returns the input of an import with this many keys, and their names.
fn many_keys(count: usize) -> (String, Vec<String>) {
    let keys = Vec::from_iter((0..count).map(|number| format!("{number:0100}")));
    let entries = keys.iter().map(|key| json!({"key": key, "value": "YQ=="}));
    (json!(Vec::from_iter(entries)).to_string(), keys)
}

#[test]
fn an_import_finds_the_size_of_transaction_that_the_agent_takes() {
    let (list, keys) = many_keys(900);
    let operations = |request: &ReceivedRequest| -> Vec<Value> {
        serde_json::from_slice(&request.body).unwrap()
    };
    // HashiCorp's 0.7.1, this program's 0.7.0, and this one.
    for (limit, refusal) in [(64, 413), (128, 400), (1024, 413)] {
        let mock = MockAgent::tcp(move |request| {
            let count = operations(request).len();
            assert_eq!(request.line.ends_with("?large="), count > 128);
            MockResponse::status(if count > limit { refusal } else { 200 }, "{}")
        });
        let printed = run(&mock, &["kv", "import", "-format=json", "-"], list.as_bytes());
        assert_eq!(
            printed.stdout,
            format!("{:#}\n", json!({"Imported": keys})),
            "{}",
            printed.stderr
        );
        let (accepted, refused): (Vec<_>, Vec<_>) =
            mock.requests().iter().map(operations).partition(|sent| sent.len() <= limit);
        let written = accepted.iter().flatten().map(|set| set["KV"]["Key"].as_str().unwrap());
        assert!(written.eq(keys.iter().map(String::as_str)) && refused.len() <= 2, "{limit}");
    }
}

#[test]
fn a_long_import_with_a_bad_end_writes_nothing() {
    let mock = MockAgent::tcp(agent);
    let (list, _) = many_keys(10_000);
    let printed = run(&mock, &["kv", "import", "-"], list.trim_end_matches(']').as_bytes());
    assert!(printed.error().contains("the data is truncated"), "{printed:?}");
    assert_eq!(mock.request_lines(), [""; 0]);
}

#[test]
fn an_import_warns_about_duplicate_keys_with_different_values() {
    let list = r#"[{"key":"a","value":"YQ=="},{"key":"b","value":""},{"key":"b","value":""},{"key":"a","value":""}]"#;
    let printed = run(&MockAgent::tcp(agent), &["kv", "import", list], b"");
    assert_eq!(printed.stderr, "duplicate key \"a\" in entries 1 and 4: the last one wins\n");
}

#[test]
fn an_export_whose_response_breaks_off_prints_nothing() {
    let mock = MockAgent::tcp(|_| MockResponse {
        truncate_to: Some(PAIRS.len() - 10),
        ..MockResponse::ok(PAIRS)
    });
    let printed = run(&mock, &["kv", "export"], b"");
    assert_eq!((printed.status, printed.stdout.as_str()), (1, ""));
    assert!(printed.stderr.contains("Nothing was written; repeat the command.\n"), "{printed:?}");
}

#[test]
fn an_import_can_have_a_prefix() {
    let mock = MockAgent::tcp(agent);
    let list = r#"[{"key":"a","value":""},{"key":"b/","value":""}]"#;
    let printed = run(&mock, &["kv", "import", "-prefix=/p/q/", list], b"");
    assert_eq!(printed.stdout, "Imported: p/q/a\nImported: p/q/b/\n");
    assert!(String::from_utf8_lossy(&mock.requests()[0].body).contains(r#""Key":"p/q/a""#));
}

#[test]
fn flags_change_the_defaults_of_other_flags() {
    let mock = MockAgent::tcp(agent);
    for (command, arguments, request) in [
        ("kv put", "-cas k v", "PUT /v1/kv/k?cas=0"),
        ("kv get", "-keys -recurse", "GET /v1/kv/?keys="),
    ] {
        assert_eq!(mock.run(command, arguments).0, 0);
        assert_eq!(mock.request_lines().pop().unwrap(), request);
    }
    let (_, details) = mock.run("kv get", "-keys -recurse -detailed");
    assert!(details.ends_with("Session          s1\n") && !details.contains("Value"), "{details}");
}
