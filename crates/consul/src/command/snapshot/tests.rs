//! Tests of the snapshot commands with mock agents.

use std::collections::BTreeMap;
use std::os::unix::fs::{FileTypeExt, PermissionsExt};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::{fs, io};

use locks::Mutex;
use serde_json::json;
use wording::printable;

use crate::console::Console;
use crate::testing::mock_agent::{MockAgent, MockResponse};
use crate::testing::{Output, consul};

fn fixture(name: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../../fixtures/snapshots").join(name)
}

/// An agent of HashiCorp's, which knows no backup.
fn saving(reply: MockResponse) -> MockAgent {
    saving_with(reply, MockResponse::status(404, ""))
}

/// An agent that answers the request for the status of its backup with `status`.
fn saving_with(reply: MockResponse, status: MockResponse) -> MockAgent {
    MockAgent::tcp(move |request| match request.line.contains("/v1/operator/backup") {
        true => status.clone(),
        false => MockResponse { headers: &[("X-Consul-Index", "68")], ..reply.clone() },
    })
}

/// Returns the status of a backup with this store and key.
fn backup_to(store: &str, key: &str) -> MockResponse {
    let mut status = client::BackupStatus::default();
    status.settings.stores.push(store.to_owned());
    status.settings.recipients.push(key.to_owned());
    MockResponse::ok(json!(status).to_string())
}

fn run(mock: &MockAgent, words: &[&str], input: &[u8]) -> Output {
    let address = format!("-http-addr={}", mock.address);
    consul(&[&["snapshot", words[0], &address], &words[1..]].concat(), input, &[])
}

fn names_in(dir: &Path) -> Vec<String> {
    let entries = fs::read_dir(dir).unwrap();
    entries.map(|entry| entry.unwrap().file_name().into_string().unwrap()).collect()
}

#[test]
fn the_status_says_that_rehearsals_count_from_the_last_rebuild() {
    let status = json!({"State": "ok", "Destinations": [{}], "RehearsalDue": "never"}).to_string();
    let mock = saving_with(MockResponse::ok(""), MockResponse::ok(status));
    let printed = run(&mock, &["status"], b"");
    assert!(printed.stdout.contains("since this cluster was made or rebuilt"), "{printed:?}");
}

#[test]
fn the_status_says_what_the_backup_of_a_cluster_without_its_own_authority_lacks() {
    for is_data_only in [false, true] {
        let status = json!({"State": "ok", "DataOnly": is_data_only}).to_string();
        let mock = saving_with(MockResponse::ok(""), MockResponse::ok(status));
        let output = run(&mock, &["status"], b"");
        assert_eq!(output.status, 0, "{}", output.stderr);
        for words in ["only with your copy", "certificates nor the gossip key", "snapshot restore"]
        {
            assert_eq!(output.stdout.contains(words), is_data_only, "{}", output.stdout);
        }
    }
}

#[test]
fn the_status_at_an_agent_of_hashicorp_names_the_commands_that_check_a_store() {
    let output = run(&saving(MockResponse::ok("")), &["status"], b"");
    assert!(output.status == 1 && output.error().contains("snapshot rehearse"), "{output:?}");
}

#[test]
fn saves_a_file_that_only_the_owner_can_read() {
    let archive = fs::read(fixture("full-0.7.1.snap")).unwrap();
    let mock = saving(MockResponse::ok(archive.clone()));
    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("a.snap");
    fs::copy(fixture("empty.snap"), &file).unwrap();
    fs::set_permissions(&file, fs::Permissions::from_mode(0o644)).unwrap();
    let link = dir.path().join("link.snap");
    std::os::unix::fs::symlink(&file, &link).unwrap();

    let printed = run(&mock, &["save", "-stale", link.to_str().unwrap()], b"");
    assert_eq!(
        (printed.stdout.as_str(), printed.status),
        ("Saved and verified snapshot to index 68\n", 0)
    );
    assert_eq!(fs::read(&file).unwrap(), archive);
    assert_eq!(fs::metadata(&file).unwrap().permissions().mode() & 0o777, 0o600);
    assert!(fs::symlink_metadata(&link).unwrap().is_symlink());
    assert_eq!(mock.request_lines(), ["GET /v1/snapshot?stale=", "GET /v1/operator/backup?stale="]);
    let mut names = names_in(dir.path());
    names.sort();
    assert_eq!(names, ["a.snap", "link.snap"]);
}

#[test]
fn only_a_snapshot_or_an_empty_file_is_replaced() {
    let source = fixture("full-0.7.1.snap");
    let archive = fs::read(&source).unwrap();
    let mock = saving(MockResponse::ok(archive.clone()));
    let mut compressed = flate2::write::GzEncoder::new(Vec::new(), flate2::Compression::fast());
    io::Write::write_all(&mut compressed, b"a dump of a database").unwrap();
    let compressed = compressed.finish().unwrap();
    for (content, is_replaced) in [
        (&b""[..], true),
        (&archive, true),
        (&archive[..archive.len() / 2], true),
        (b"age-encryption.org/v1\n-> X25519 abc\n", true),
        (b"age-encryption.org/v1\n-> scrypt abc 18\n", false),
        (IDENTITY.as_bytes(), false),
        (&compressed, false),
    ] {
        for command in [&["save"][..], &["redact", source.to_str().unwrap()]] {
            let dir = tempfile::tempdir().unwrap();
            let file = dir.path().join("recovery.key");
            fs::write(&file, content).unwrap();
            let words = [&["snapshot"], command, &[file.to_str().unwrap()]].concat();
            let printed = consul(&words, b"", &[("CONSUL_HTTP_ADDR", &mock.address)]);
            assert_eq!(printed.status == 0, is_replaced, "{printed:?}");
            if !is_replaced {
                assert!(printed.error().contains("is no snapshot"), "{printed:?}");
                assert_eq!(fs::read(&file).unwrap(), content);
            }
        }
    }
}

#[test]
fn a_failed_save_leaves_no_file() {
    let archive = fs::read(fixture("full-0.7.1.snap")).unwrap();
    let broken = fs::read(fixture("edge/crash-state-truncated.snap")).unwrap();
    let cases = [
        (
            MockResponse::status(403, "Permission denied"),
            "Error saving snapshot: Unexpected response code: 403 (Permission denied)\n",
        ),
        (
            MockResponse { truncate_to: Some(1000), ..MockResponse::ok(archive.clone()) },
            "Error writing snapshot file: ",
        ),
        (
            MockResponse::ok(&archive[..1000]),
            "Error verifying snapshot file: failed to read snapshot file: ",
        ),
        (MockResponse::ok(broken), "Error verifying snapshot file: unexpected EOF (record "),
        (
            MockResponse::ok(""),
            "Error verifying snapshot file: failed to decompress snapshot: EOF\n",
        ),
    ];
    for (reply, problem) in cases {
        let mock = saving(reply);
        let dir = tempfile::tempdir().unwrap();
        let file = dir.path().join("a.snap");
        let printed = run(&mock, &["save", file.to_str().unwrap()], b"");
        assert_eq!(printed.status, 1);
        assert!(printed.error().starts_with(problem), "{}", printed.error());
        assert_eq!(names_in(dir.path()), [""; 0]);

        fs::write(&file, &archive).unwrap();
        assert_eq!(run(&mock, &["save", file.to_str().unwrap()], b"").status, 1);
        assert_eq!(fs::read(&file).unwrap(), archive);
        assert_eq!(names_in(dir.path()), ["a.snap"]);

        let printed = run(&mock, &["save", "-"], b"");
        assert_eq!((printed.stdout.as_str(), printed.status), ("", 1));
        assert!(printed.stderr.starts_with(problem), "{}", printed.stderr);
    }
}

#[test]
fn saves_to_standard_output_and_devices() {
    let archive = fs::read(fixture("empty.snap")).unwrap();
    let mock = saving(MockResponse::ok(archive.clone()));
    let mut output = Vec::new();
    let mut errors = Vec::new();
    let mut console = Console {
        client: None,
        stdin: &mut io::empty(),
        stdout: &mut output,
        stderr: &mut errors,
        stdout_is_terminal: false,
        stderr_is_terminal: false,
        input_keys: None,
        env: [("CONSUL_HTTP_ADDR".to_owned(), mock.address.clone())].into(),
    };
    let line = ["snapshot", "save", "-"].map(str::to_owned);
    assert_eq!(crate::testing::dispatch(&line, &mut console), 0);
    assert_eq!(output, archive);
    assert_eq!(errors, b"Saved and verified snapshot to index 68\n");

    assert_eq!(run(&mock, &["save", "/dev/null"], b"").status, 0);
    assert!(fs::metadata("/dev/null").unwrap().file_type().is_char_device());
    let cases = [
        (
            "/nonexistent/a",
            "Error creating snapshot file: open /nonexistent/a: no such file or directory\n",
        ),
        ("/", "Error creating snapshot file: open /: is a directory\n"),
    ];
    for (file, problem) in cases {
        assert_eq!(run(&mock, &["save", file], b"").error(), problem);
    }
}

#[test]
fn saves_for_another_release() {
    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("a.snap");
    let save = |source: &Path, release: &str| {
        let mock = saving(MockResponse::ok(fs::read(source).unwrap()));
        run(&mock, &["save", "-datacenter=dc1", "-for", release, file.to_str().unwrap()], b"")
    };
    let later = fixture("from-1.7.3.snap");
    assert!(save(&later, "1.0").error().starts_with("Unknown release") && !file.exists());
    assert!(save(&later, "0.7.1").stdout.contains("\n  Weights of services: 2\n"));
    assert_eq!(save(&file, "current").stdout, "Saved and verified snapshot to index 68\n");
}

#[test]
fn restores_from_a_file_or_standard_input() {
    let mock = MockAgent::tcp(|_| MockResponse::ok(""));
    let path = fixture("large-10k.snap");
    let archive = fs::read(&path).unwrap();
    let printed = run(&mock, &["restore", path.to_str().unwrap()], b"");
    assert_eq!((printed.stdout.as_str(), printed.status), ("Restored snapshot\n", 0));
    let printed = run(&mock, &["restore", "-datacenter=d", "-"], &archive);
    assert_eq!((printed.stdout.as_str(), printed.status), ("Restored snapshot\n", 0));
    let received = mock.requests();
    assert!(received.iter().all(|received| received.body == archive));
    assert_eq!(received[0].line, "PUT /v1/snapshot");
    assert_eq!(received[1].line, "PUT /v1/snapshot?dc=d");
}

#[test]
fn a_folder_of_the_snapshot_without_its_slash_does_not_replace_its_neighbours() {
    let archive = fs::read(fixture("full-0.7.1.snap")).unwrap();
    for (present, status, requests) in [(r#"["tombola/"]"#, 1, 1), ("[]", 0, 2)] {
        let mock = MockAgent::tcp(move |received| {
            let is_restore = received.line.starts_with("PUT ");
            MockResponse::ok(if is_restore { r#"{"Skipped": []}"# } else { present })
        });
        let printed = run(&mock, &["restore", "-kv-prefix=tomb", "-"], &archive);
        assert_eq!((printed.status, mock.requests().len()), (status, requests), "{printed:?}");
    }
}

#[test]
fn restores_a_part() {
    let archive = fs::read(fixture("full-0.7.1.snap")).unwrap();
    let empty = fs::read(fixture("empty.snap")).unwrap();
    let mock = MockAgent::tcp(move |received| {
        if received.line.starts_with("PUT ") {
            return MockResponse::ok(r#"{"Skipped": []}"#);
        }
        MockResponse { headers: &[("X-Consul-Index", "68")], ..MockResponse::ok(empty.clone()) }
    });
    let run_restore = |words: &[&str]| {
        let line = [&["restore"], words, &["-"]].concat();
        let printed = run(&mock, &line, &archive);
        (printed.text().to_owned(), mock.request_lines().concat())
    };
    let part = "PUT /v1/snapshot/part?";
    assert_eq!(
        run_restore(&["-only=queries,kv"]),
        (
            "Restored kv, queries of the snapshot\n".to_owned(),
            format!("{part}only=kv%2Cqueries&mode=replace")
        )
    );
    assert_eq!(
        run_restore(&[
            "-skip=catalog,sessions,acl,queries",
            "-kv-prefix=a/",
            "-kv-prefix=b/",
            "-merge"
        ])
        .1,
        format!("{part}only=kv&mode=merge&kv-prefix=a%2F&kv-prefix=b%2F")
    );
    assert_eq!(
        run_restore(&["-kv-prefix=a/", "-into-prefix=b/"]).1,
        format!("{part}only=kv&mode=replace&kv-prefix=a%2F&into-prefix=b%2F")
    );
    assert_eq!(
        run_restore(&["-kv-prefix=a/", "-into-prefix=/", "-merge"]).1,
        format!("{part}only=kv&mode=merge&kv-prefix=a%2F&into-prefix=")
    );
    for (words, problem) in [
        (&["-merge"][..], "No part selected: "),
        (&["-only=kv", "-skip=kv"], "-only and -skip can't be combined"),
        (&["-only=kv,nodes"], "Error: unknown part \"nodes\": "),
        (&["-only="], "Error! -only is empty"),
        (&["-only=acl", "-kv-prefix=a"], "-kv-prefix requires the part kv"),
        (&["-only=kv", "-into-prefix=a"], "-into-prefix requires exactly one"),
        (&["-kv-prefix=a", "-into-prefix=/"], "-into-prefix=/ would delete"),
        (&["-skip=catalog,sessions,acl,kv,queries"], "Error: nothing to restore"),
    ] {
        let (output, lines) = run_restore(words);
        assert!(output.starts_with(problem), "{words:?}: {output}");
        assert_eq!(lines, "");
    }

    // A dry run against an empty cluster.
    let dry_run = |words: &[&str]| {
        let line = [&["restore", "-dry-run"], words, &["-"]].concat();
        let printed = run(&mock, &line, &archive);
        mock.requests();
        printed.outcome()
    };
    let (status, all) = dry_run(&[]);
    assert_eq!(status, 2);
    assert!(all.contains("\nkeys: 24 added") && all.contains("\ntokens: "), "{all}");
    let (status, keys) = dry_run(&["-only=kv"]);
    assert_eq!(status, 2);
    assert!(keys.starts_with("keys: 24 added, 0 changed, 0 removed"), "{keys}");
    assert!(!keys.contains("tokens: "), "{keys}");
    let (status, moved) = dry_run(&["-kv-prefix=tomb/", "-into-prefix=moved/"]);
    assert_eq!(status, 2);
    assert!(moved.contains("  + moved/") && !moved.contains("tomb/"), "{moved}");
    assert_eq!(dry_run(&["-kv-prefix=/tomb/", "-into-prefix=/moved/"]), (2, moved));
    let (status, reason) = dry_run(&["-kv-prefix=none"]);
    assert!(status == 1 && reason.contains("no key with the prefix \"none\""), "{reason}");
    let (status, reason) = dry_run(&["-only=sessions"]);
    assert_eq!(status, 1);
    assert!(reason.starts_with("This snapshot can't be restored: "), "{reason}");
}

#[test]
fn reports_errors_of_a_restore() {
    let mock = MockAgent::tcp(|_| {
        MockResponse::status(500, "failed to decompress snapshot: gzip: invalid header")
    });
    let printed = run(&mock, &["restore", "-"], b"x");
    assert_eq!(
        printed.error(),
        "Error restoring snapshot: failed to decompress snapshot: gzip: invalid header\n"
    );
    let cases: &[(&[&str], &str)] = &[
        (&["restore"], "Missing FILE argument\n"),
        (&["restore", "a", "b"], "Too many arguments (expected 1, got 2)\n"),
        (
            &["restore", "/nonexistent"],
            "Error opening snapshot file: open /nonexistent: no such file or directory\n",
        ),
        (&["save"], "Missing FILE argument\n"),
        (&["inspect"], "Missing FILE argument\n"),
        (&["inspect", "a", "b"], "Too many arguments (expected 1, got 2)\n"),
    ];
    for (words, problem) in cases {
        let line: Vec<&str> = std::iter::once(&"snapshot").chain(*words).copied().collect();
        let printed = consul(&line, b"", &[]);
        assert_eq!((printed.text(), printed.status), (*problem, 1), "{words:?}");
    }
}

#[test]
fn inspects_without_an_agent() {
    let path = fixture("full-0.7.1.snap");
    let printed = consul(&["snapshot", "inspect", path.to_str().unwrap()], b"", &[]);
    assert_eq!(printed.status, 0);
    let (counts, memory) = printed.stdout.split_once("\nMemory       ").unwrap();
    assert!(memory.ends_with("KB\n"), "{memory}");
    assert_eq!(
        counts,
        "ID           2-68-1795329324463\n\
         Size         141161\n\
         Index        68\n\
         Term         2\n\
         Version      1\n\
         \n\
         Type                       Count      Size\n\
         ----                       ----       ----\n\
         KVS                        24         131KB\n\
         Register                   18         3.8KB\n\
         PreparedQuery              5          1.2KB\n\
         Session                    4          615B\n\
         ACL                        5          588B\n\
         Tombstone                  5          383B\n\
         CoordinateBatchUpdate      2          310B\n\
         ----                       ----       ----\n\
         Total                      63         137.9KB\n"
    );

    let archive = fs::read(fixture("from-1.4.0.snap")).unwrap();
    let printed = consul(&["snapshot", "inspect", "-"], &archive, &[]);
    assert_eq!(printed.status, 0);
    let (_, skipped) = printed.stdout.split_once("\nSkipped: ").unwrap();
    assert!(skipped.contains("\nIntention "), "{}", printed.stdout);
}

#[test]
fn inspects_keys_and_prints_json() {
    let path = fixture("full-0.7.1.snap");
    let path = path.to_str().unwrap();
    let words = ["snapshot", "inspect", "-kvdetails", "-kvdepth=1", "-kvfilter=tomb/", path];
    let printed = consul(&words, b"", &[]);
    let (_, keys) = printed.stdout.split_once("\nKey Name ").unwrap();
    assert!(keys.contains("\ntomb "), "{}", printed.stdout);

    let words = ["snapshot", "inspect", "-kvdetails", "-format=json", path];
    let json: serde_json::Value = serde_json::from_str(&consul(&words, b"", &[]).stdout).unwrap();
    assert_eq!(json["Meta"]["ID"], "2-68-1795329324463");
    assert_eq!(json["Stats"][0], json!({"Name": "KVS", "Sum": 134_145, "Count": 24}));
    assert_eq!(json["TotalSize"], 141_161);
    assert!((141_161..2 * 141_161).contains(&json["MemorySize"].as_u64().unwrap()), "{json}");
    assert_eq!(json["TotalSizeKV"], 134_145, "{json}");
    let printed = consul(&["snapshot", "inspect", "-format=xml", path], b"", &[]);
    assert_eq!(
        (printed.text(), printed.status),
        ("Unknown format \"xml\": expected pretty or json\n", 1)
    );
}

#[test]
fn inspecting_an_invalid_file_fails() {
    let printed = consul(&["snapshot", "inspect", "-"], b"", &[]);
    assert_eq!(
        (printed.text(), printed.status),
        (
            "Error verifying snapshot: failed to decompress snapshot: EOF (standard input is not a Consul snapshot)\n",
            1
        )
    );
    let edge = fs::read(fixture("edge/reject-meta-version-2.snap")).unwrap();
    let printed = consul(&["snapshot", "inspect", "-"], &edge, &[]);
    assert!(printed.stderr.ends_with(": unsupported snapshot version 2\n"), "{}", printed.error());
    for file in fs::read_dir(fixture("edge")).unwrap() {
        let path = file.unwrap().path();
        let printed = consul(&["snapshot", "inspect", path.to_str().unwrap()], b"", &[]);
        let refused = printed.stderr.contains("Error verifying snapshot: ");
        assert_eq!(printed.status == 1, refused, "{path:?}: {}", printed.stdout);
        let verified = consul(&["snapshot", "verify", path.to_str().unwrap()], b"", &[]);
        assert_eq!(verified.status, printed.status, "{path:?}: {}", verified.stdout);
    }
}

#[test]
fn inspecting_names_a_file_that_is_not_a_snapshot() {
    for (name, ending) in [
        ("not-gzip", "gzip: invalid header (FILE is not a Consul snapshot)\n"),
        ("gzip-of-garbage", "tar header (FILE is not a Consul snapshot, or is damaged)\n"),
        ("extra-file", "\"README\" in snapshot (FILE is not a Consul snapshot)\n"),
        ("hash-of-state", "hash check failed for \"state.bin\"\n"),
    ] {
        let path = fixture(&format!("edge/reject-{name}.snap"));
        let path = path.to_str().unwrap();
        let printed = consul(&["snapshot", "inspect", path], b"", &[]);
        let text = printed.error().replace(path, "FILE");
        assert!(text.starts_with("Error verifying snapshot: failed to "), "{text}");
        assert!(text.ends_with(ending), "{text}");
        assert_eq!(printed.status, 1);
    }
}

#[test]
fn control_characters_in_names_are_escaped() {
    assert_eq!(printable("a/ü\u{1b}[31m\n"), "a/ü\\u{1b}[31m\\n");
}

/// An age key pair for these tests.
const RECIPIENT: &str = "age13zkp9lppt3c53kcdv6nk5w24re9cu3d7c2ps353sefk9t9g70fvse2svtf";
const IDENTITY: &str =
    "# a comment\nAGE-SECRET-KEY-1RJ2JAYD44W0XMDYKVDGN6E24XLW70CL8QYWNYQM8FU9RZGTQJH5S8A9ESF\n";

#[test]
fn encrypted_snapshots_require_their_identity() {
    let archive = fs::read(fixture("full-0.7.1.snap")).unwrap();
    let mock = saving(MockResponse::ok(archive.clone()));
    let dir = tempfile::tempdir().unwrap();
    let path = |name: &str| dir.path().join(name).to_str().unwrap().to_owned();
    let (file, key) = (path("a.snap.age"), path("key.txt"));
    fs::write(&key, IDENTITY).unwrap();
    let identity = format!("-identity={key}");

    let printed = run(&mock, &["save", "-encrypt-to", RECIPIENT, &file], b"");
    assert_eq!(
        (printed.stdout.as_str(), printed.status),
        ("Saved and verified snapshot to index 68\n", 0)
    );
    let sealed = fs::read(&file).unwrap();
    assert!(sealed.starts_with(b"age-encryption.org/v1\n"));

    let plain = fixture("full-0.7.1.snap");
    let plain = plain.to_str().unwrap();
    for words in [
        &["inspect"][..],
        &["verify"],
        &["diff", plain],
        &["redact", "-"],
        &["restore", "-http-addr=127.0.0.1:1"],
    ] {
        let line = [&["snapshot", words[0]], &words[1..], &[file.as_str()]].concat();
        let printed = consul(&line, b"", &[]);
        assert_eq!(printed.status, 1, "{words:?}");
        assert!(
            words[0] == "redact"
                || printed.error().contains("encrypted; specify the key with -identity FILE"),
            "{words:?}: {}",
            printed.error()
        );
    }
    let open = |words: &[&str]| {
        let line = [&["snapshot", words[0], &identity], &words[1..]].concat();
        consul(&line, &sealed, &[])
    };
    assert_eq!(
        open(&["inspect", &file]).stdout,
        consul(&["snapshot", "inspect", plain], b"", &[]).stdout
    );
    assert_eq!(open(&["verify", "-"]).status, 0);
    // Each `-identity` counts, not only the last.
    fs::write(path("other.txt"), consul(&["keygen", "-snapshot"], b"", &[]).stdout).unwrap();
    assert_eq!(open(&["verify", "-identity", &path("other.txt"), &file]).status, 0);
    assert_eq!(open(&["diff", plain, &file]).stdout, "No difference\n");
    assert_eq!(open(&["diff", "-", &file]).stdout, "No difference\n");
    let address = format!("-http-addr={}", mock.address);
    mock.requests();
    assert_eq!(open(&["restore", &address, &file]).status, 0);
    assert_eq!(mock.requests()[0].body, archive);

    // The truncation is noticed only at the end; the server must not accept what was sent until then.
    fs::write(&file, &sealed[..sealed.len() - 1]).unwrap();
    let printed = open(&["restore", &address, &file]);
    assert_eq!(printed.status, 1);
    assert!(printed.error().starts_with("Error reading snapshot file: "), "{}", printed.error());

    for (flag, problem) in [
        ("-encrypt-to=age1x", "Error in -encrypt-to: "),
        ("-append-filename=when", "Unknown part \"when\""),
    ] {
        let printed = run(&mock, &["save", flag, &file], b"");
        assert_eq!(printed.status, 1);
        assert!(printed.error().starts_with(problem), "{}", printed.error());
    }
    let printed = open(&["inspect", "-identity=/nonexistent", &file]);
    assert!(
        printed.error().starts_with("Error reading identity file /nonexistent: "),
        "{}",
        printed.error()
    );
}

#[test]
fn a_save_into_a_store_is_encrypted_or_refused() {
    let archive = MockResponse::ok(fs::read(fixture("empty.snap")).unwrap());
    let dir = tempfile::tempdir().unwrap();
    for folder in ["sealed/manual", "damaged", "fresh", "outside"] {
        fs::create_dir_all(dir.path().join(folder)).unwrap();
    }
    std::os::unix::fs::symlink("sealed/manual", dir.path().join("link")).unwrap();
    let owner = json!({"Generation": "5d41402a", "Recipients": [RECIPIENT]});
    let text = json!({"Version": 1, "Snapshot": "1", "HighestIndex": 1, "Branches": [owner]});
    let record = "owner-0000000001-0000000000000001.json";
    fs::write(dir.path().join("sealed").join(record), text.to_string()).unwrap();
    fs::write(dir.path().join("damaged").join(record), "{").unwrap();

    let newer = snapshots::seal::Identities::generate().recipients()[0].to_string();
    let status = backup_to(&dir.path().join("fresh").display().to_string(), &newer);
    let [plain, encrypted, failing] =
        [MockResponse::status(501, ""), status, MockResponse::status(500, "no")]
            .map(|status| saving_with(archive.clone(), status));
    // The key that is used; an empty one stands for a plain file, and `None` for a refusal.
    for (mock, flag, folder, expected) in [
        (&plain, "-stale", "sealed", Some(RECIPIENT)),
        (&plain, "-stale", "sealed/manual", Some(RECIPIENT)),
        (&plain, "-stale", "link", Some(RECIPIENT)),
        (&plain, "-stale", "damaged", None),
        (&plain, "-unencrypted", "damaged", Some("")),
        (&encrypted, "-stale", "sealed/manual", Some(&*newer)),
        (&encrypted, "-stale", "fresh", Some(&*newer)),
        (&encrypted, "-stale", "outside", Some("")),
        (&failing, "-stale", "sealed", None),
        (&failing, "-stale", "outside", Some("")),
    ] {
        let file = dir.path().join(folder).join("a.snap");
        let printed = run(mock, &["save", flag, file.to_str().unwrap()], b"");
        let (said, case) = (&printed.stderr, format!("{folder}: {printed:?}"));
        let Some(key) = expected else {
            assert!(
                printed.status == 1 && said.contains("-unencrypted") && !file.exists(),
                "{case}"
            );
            continue;
        };
        let is_encrypted = fs::read(&file).unwrap().starts_with(b"age-encryption.org/v1\n");
        assert!(is_encrypted != key.is_empty() && said.contains(key), "{case}");
        fs::remove_file(file).unwrap();
    }
}

#[test]
fn decodes_to_json_lines() {
    let plain = fixture("full-0.7.1.snap");
    let printed = consul(&["snapshot", "decode", plain.to_str().unwrap()], b"", &[]);
    assert_eq!(printed.status, 0);
    let lines: Vec<serde_json::Value> =
        (printed.stdout.lines()).map(|line| serde_json::from_str(line).unwrap()).collect();
    assert_eq!(lines.len(), 64);
    assert_eq!(
        lines[0],
        json!({
            "Data": {"ID": "2-68-1795329324463", "Index": 68, "Size": 141_161, "Term": 2, "Version": 1},
            "Type": "SnapshotHeader",
        })
    );
    let keys = lines.iter().filter(|line| line["Type"] == "KVS");
    assert_eq!(keys.filter(|line| line["Data"]["Key"].is_string()).count(), 24);
    let cut = fs::read(plain).unwrap();
    let printed = consul(&["snapshot", "decode", "-"], &cut[..cut.len() - 1], &[]);
    assert_eq!(printed.status, 1);
    assert!(printed.error().starts_with("Error decoding snapshot: "), "{}", printed.error());
}

#[test]
fn redacts() {
    let dir = tempfile::tempdir().unwrap();
    let plain = fixture("full-0.7.1.snap");
    let plain = plain.to_str().unwrap();
    let redacted = dir.path().join("r.snap");
    let redacted = redacted.to_str().unwrap();
    let printed = consul(&["snapshot", "redact", plain, redacted], b"", &[]);
    assert_eq!((printed.stdout.as_str(), printed.status), ("Redacted snapshot to index 68\n", 0));
    assert_eq!(consul(&["snapshot", "verify", redacted], b"", &[]).status, 0);
    assert_eq!(consul(&["snapshot", "diff", plain, redacted], b"", &[]).status, 2);
    let newer = fs::read(fixture("from-1.4.0.snap")).unwrap();
    let printed = consul(&["snapshot", "redact", "-", redacted], &newer, &[]);
    assert!(printed.stdout.contains("\nOmitted "), "{}", printed.stdout);
    for (words, problem) in [
        (&[plain][..], "Two FILE arguments are required"),
        (&["/nonexistent", redacted], "Error opening snapshot file: open /nonexistent: "),
        (&[plain, "/nonexistent/r"], "Error creating snapshot file: open /nonexistent/r: "),
    ] {
        let printed = consul(&[&["snapshot", "redact"], words].concat(), b"", &[]);
        assert_eq!(printed.status, 1);
        assert!(printed.error().starts_with(problem), "{}", printed.error());
    }
}

#[test]
fn appends_properties_of_the_agent_to_the_file_name() {
    let archive = fs::read(fixture("empty.snap")).unwrap();
    let mock = MockAgent::tcp(move |received| {
        if received.line == "GET /v1/agent/self" {
            return MockResponse::ok(
                r#"{"Config": {"NodeName": "a/b", "Datacenter": "dc1"},
                    "Stats": {"build": {"version": "0.7.1"}, "consul": {"server": "true", "leader": "false"}}}"#,
            );
        }
        MockResponse { headers: &[("X-Consul-Index", "7")], ..MockResponse::ok(archive.clone()) }
    });
    let dir = tempfile::tempdir().unwrap();
    for (parts, file, expected) in [
        ("version,dc,node,status", "x.snap", "x-0.7.1-dc1-a_b-follower.snap"),
        ("dc", "y.tar.gz", "y.tar-dc1.gz"),
        ("dc,version", ".z", ".z-0.7.1-dc1"),
    ] {
        let file = dir.path().join(file);
        let parts = format!("-append-filename={parts}");
        let printed = run(&mock, &["save", &parts, file.to_str().unwrap()], b"");
        let expected = dir.path().join(expected);
        let expected_line =
            format!("Saved and verified snapshot to index 7 in {}\n", expected.display());
        assert_eq!((printed.stdout, printed.status), (expected_line, 0));
        assert!(expected.exists() && !file.exists());
    }
    let file = dir.path().join("far.snap");
    run(&mock, &["save", "-append-filename=dc", "-datacenter=dc2", file.to_str().unwrap()], b"");
    assert!(dir.path().join("far-dc2.snap").exists());
    let printed = run(&mock, &["save", "-append-filename=dc", "-"], b"");
    assert_eq!(printed.status, 1);
}

type Objects = Arc<Mutex<BTreeMap<String, Vec<u8>>>>;

/// A mock S3 bucket that accepts any credentials.
fn bucket() -> (MockAgent, Objects) {
    let objects = Objects::default();
    let held = Arc::clone(&objects);
    let mock = MockAgent::tcp(move |received| {
        let (method, target) = received.line.split_once(' ').unwrap();
        let (path, query) = target.split_once('?').unwrap_or((target, ""));
        let mut held = held.lock();
        match (method, held.get(path)) {
            ("PUT", _) => {
                held.insert(path.to_owned(), received.body.clone());
                MockResponse { headers: &[("ETag", "\"e\"")], ..MockResponse::ok("") }
            }
            ("GET", _) if query.contains("list-type=2") => {
                let prefix = format!("{path}/");
                let contents = held.iter().map(|(key, body)| {
                    format!(
                        "<Contents><Key>{}</Key><LastModified>2024-01-01T00:00:00.000Z</LastModified>\
                         <ETag>\"e\"</ETag><Size>{}</Size></Contents>",
                        key.strip_prefix(&prefix).unwrap(),
                        body.len()
                    )
                });
                MockResponse::ok(format!(
                    "<?xml version=\"1.0\"?><ListBucketResult><IsTruncated>false</IsTruncated>{}</ListBucketResult>",
                    contents.collect::<String>()
                ))
            }
            ("GET", Some(body)) => MockResponse {
                headers: &[("ETag", "\"e\""), ("Last-Modified", "Mon, 01 Jan 2024 00:00:00 GMT")],
                ..MockResponse::ok(body.clone())
            },
            ("GET", None) => MockResponse::status(
                404,
                "<?xml version=\"1.0\"?><Error><Code>NoSuchKey</Code><Message>no such key</Message></Error>",
            ),
            _ => MockResponse::status(405, ""),
        }
    });
    (mock, objects)
}

#[test]
fn reads_and_writes_cloud_storage() {
    let archive = fs::read(fixture("full-0.7.1.snap")).unwrap();
    let (bucket, objects) = bucket();
    let endpoint = format!("http://{}", bucket.address);
    let environment = [
        ("AWS_S3_ENDPOINT", endpoint.as_str()),
        ("AWS_ACCESS_KEY_ID", "id"),
        ("AWS_SECRET_ACCESS_KEY", "secret"),
    ];
    let url = "s3://backups/a/b.snap";
    let with = |stub: Option<&MockAgent>, words: &[&str]| {
        let address = stub.map(|stub| format!("-http-addr={}", stub.address));
        let line: Vec<&str> = ["snapshot", words[0]]
            .into_iter()
            .chain(address.as_deref())
            .chain(words[1..].iter().copied())
            .collect();
        consul(&line, b"", &environment)
    };

    // An invalid snapshot never becomes an object.
    let broken = saving(MockResponse::ok(&archive[..1000]));
    let printed = with(Some(&broken), &["save", url]);
    assert_eq!(printed.status, 1);
    assert!(printed.error().starts_with("Error verifying snapshot file: "), "{}", printed.error());
    assert!(objects.lock().is_empty());

    // Every bucket is a store.
    let encrypted = saving_with(MockResponse::ok(archive.clone()), backup_to("/other", RECIPIENT));
    assert_eq!(with(Some(&encrypted), &["save", url]).status, 0);
    assert!(objects.lock()["/backups/a/b.snap"].starts_with(b"age-encryption.org/v1\n"));

    let mock = saving(MockResponse::ok(archive.clone()));
    let printed = with(Some(&mock), &["save", url]);
    assert_eq!((printed.text(), printed.status), ("Saved and verified snapshot to index 68\n", 0));
    assert_eq!(objects.lock()["/backups/a/b.snap"], archive);

    let plain = fixture("full-0.7.1.snap");
    let plain = plain.to_str().unwrap();
    for (words, status) in [
        (&["inspect", url][..], 0),
        (&["verify", url], 0),
        (&["diff", plain, url], 0),
        (&["diff", url, url], 0),
        (&["redact", url, "s3://backups/a/consul-1479503772206993731.snap"], 0),
        (&["diff", url, "s3://backups/a/consul-1479503772206993731.snap"], 2),
    ] {
        let printed = with(None, words);
        assert_eq!(printed.status, status, "{words:?}: {}", printed.stdout);
    }
    mock.requests();
    assert_eq!(with(Some(&mock), &["restore", url]).stdout, "Restored snapshot\n");
    assert_eq!(mock.requests()[0].body, archive);
    assert_eq!(with(Some(&mock), &["diff", "-live", url]).stdout, "No difference\n");

    let listed = with(None, &["list", "s3://backups/a"]).stdout;
    assert_eq!(listed.lines().count(), 2, "{listed}");
    assert!(listed.contains("consul-1479503772206993731.snap"), "{listed}");

    objects
        .lock()
        .insert("/backups/consul-snapshot/consul-1479503772206993737.snap".to_owned(), archive);
    assert!(
        with(None, &["list", "s3://backups"]).stdout.contains("consul-1479503772206993737.snap")
    );
    for words in [
        &["s3://backups"][..],
        &["s3://backups", "latest"],
        &["s3://backups/consul-snapshot"],
        &["s3://backups/consul-snapshot/latest"],
        &["-aws-s3-bucket=backups", "consul-1479503772206993737.snap"],
    ] {
        let printed = with(None, &[&["verify"], words].concat());
        assert_eq!(printed.status, 0, "{words:?}: {}", printed.stdout);
    }

    let printed = with(None, &["inspect", "s3://backups/nothing"]);
    assert_eq!(printed.status, 1);
    assert!(
        printed.error().starts_with("Error opening snapshot file: s3://backups/nothing: "),
        "{}",
        printed.error()
    );
    let printed = consul(&["snapshot", "inspect", url], b"", &[("HOME", "/nonexistent")]);
    assert_eq!(printed.status, 1);
    assert!(printed.error().contains("region"), "{}", printed.error());
    for (words, problem) in [
        (&["inspect", "http://x/y"][..], "Error: unsupported URL scheme http://"),
        (&["list", "-"], "STORE must be a directory or a URL"),
        (&["release"], "Missing STORE argument. A release lets snapshots go, so name"),
        (&["show", "s3://backups/a/b.snap"], "Error: \"b.snap\" is not a snapshot name"),
        (&["show", "s3://backups/a/consul-1.snap"], "Error: snapshot consul-1.snap not found"),
    ] {
        let printed = with(None, words);
        assert_eq!(printed.status, 1, "{words:?}");
        assert!(printed.error().starts_with(problem), "{}", printed.error());
    }
}

#[test]
fn without_a_store_the_cluster_names_it() {
    let folder = tempfile::tempdir().unwrap();
    let name = "consul-1704078000000000000.snap";
    fs::copy(fixture("full-0.7.1.snap"), folder.path().join(name)).unwrap();
    let with_stores = json!({"Settings": {"Stores": [folder.path()]}}).to_string();
    for (code, body, status, expected) in [
        (200, &*with_stores, 0, name),
        (200, "{}", 1, "from the cluster: its servers have no backup. Name it"),
        (403, "Permission denied", 1, "from the cluster: Unexpected response code: 403"),
    ] {
        let agent = saving_with(MockResponse::status(404, ""), MockResponse::status(code, body));
        let (found, text) = agent.run("snapshot list", "");
        assert!(found == status && text.contains(expected), "{found}: {text}");
    }
}

#[test]
fn a_change_of_the_key_names_the_servers_that_recover_by_themselves() {
    for (former_key, is_named) in [("age1former", true), (RECIPIENT, false)] {
        let mock = MockAgent::tcp(move |request| {
            let has_new_key = String::from_utf8_lossy(&request.body).contains(RECIPIENT);
            backup_to("/b", if has_new_key { RECIPIENT } else { former_key })
        });
        let printed = run(&mock, &["configure", &format!("-encrypt-to={RECIPIENT}")], b"");
        assert_eq!(printed.status, 0, "{printed:?}");
        assert_eq!(printed.stderr.contains("-recover-after"), is_named, "{printed:?}");
    }
}

/// Runs a snapshot command whose buckets are those of this mock.
fn run_with_bucket(bucket: &MockAgent, words: &[&str]) -> Output {
    let endpoint = format!("http://{}", bucket.address);
    let environment = [
        ("AWS_S3_ENDPOINT", endpoint.as_str()),
        ("AWS_ACCESS_KEY_ID", "id"),
        ("AWS_SECRET_ACCESS_KEY", "secret"),
    ];
    consul(&[&["snapshot"], words].concat(), b"", &environment)
}

#[test]
fn an_encrypted_file_is_not_redacted_into_a_plain_object_by_default() {
    let ((bucket, objects), dir) = (bucket(), tempfile::tempdir().unwrap());
    let path = |name: &str| dir.path().join(name).to_str().unwrap().to_owned();
    let (sealed, identity) = (path("a.snap.age"), format!("-identity={}", path("key.txt")));
    fs::write(path("key.txt"), IDENTITY).unwrap();
    let mock = saving(MockResponse::ok(fs::read(fixture("full-0.7.1.snap")).unwrap()));
    let encrypt = format!("-encrypt-to={RECIPIENT}");
    assert_eq!(run(&mock, &["save", &encrypt, &sealed], b"").status, 0);
    let redact = |flags: &[&str], to: &str| {
        run_with_bucket(&bucket, &[&["redact", &identity], flags, &[&sealed, to]].concat())
    };

    let url = "s3://backups/r.snap";
    let refused = redact(&[], url);
    assert_eq!(refused.status, 1);
    assert!(refused.error().contains("add -encrypt-to or -unencrypted"), "{refused:?}");
    assert!(objects.lock().is_empty());
    for (flag, is_encrypted) in [("-unencrypted", false), (&*encrypt, true)] {
        assert_eq!(redact(&[flag], url).status, 0, "{flag}");
        assert_eq!(objects.lock()["/backups/r.snap"].starts_with(b"age-"), is_encrypted);
    }
    // A file outside a store stays plain.
    assert_eq!(redact(&[], &path("r.snap")).status, 0);
    assert_eq!(consul(&["snapshot", "verify", &path("r.snap")], b"", &[]).status, 0);
}

#[test]
fn a_converted_snapshot_in_a_bucket_is_encrypted_with_a_notice() {
    let (bucket, objects) = bucket();
    let archive = MockResponse::ok(fs::read(fixture("full-0.7.1.snap")).unwrap());
    let mock = saving_with(archive, backup_to("/other", RECIPIENT));
    let address = format!("-http-addr={}", mock.address);
    let words = ["save", &address, "-for=current", "-datacenter=dc1", "s3://backups/c.snap"];
    let printed = run_with_bucket(&bucket, &words);
    assert_eq!(printed.status, 0, "{printed:?}");
    assert!(printed.stderr.contains(&format!("Encrypting to {RECIPIENT}")), "{printed:?}");
    assert!(objects.lock()["/backups/c.snap"].starts_with(b"age-encryption.org/v1\n"));
}

/// A directory with four snapshots: verified, with a failed verification, with an invalid note, and without a note.
fn kept_snapshots() -> tempfile::TempDir {
    let dir = tempfile::tempdir().unwrap();
    let begin = 1_704_067_200_000_000_000_u64;
    let proof = snapshots::digest(&fs::read(fixture("empty.snap")).unwrap()[..]).unwrap();
    for hour in 0..4_u64 {
        let id = begin + hour * 3_600_000_000_000;
        let file = dir.path().join(format!("consul-{id}.snap"));
        fs::write(&file, vec![0; 2048]).unwrap();
        let note = backup::Note {
            forks: None,
            purged: Vec::new(),
            host: None,
            sha256: None,
            sha256_copy: None,
            id,
            summary: Some(backup::Summary::from_digest(&proof)),
            cluster: None,
            hold: None,
            history: None,
            exclude_prefixes: Vec::new(),
            generation: None,
            recipients: Vec::new(),
            elapsed: None,
            follows: None,
            rank: None,
            size: 2048,
            checked_at: jiff::Timestamp::from_second(1_704_067_260).unwrap(),
            failure: (hour == 1).then(|| "the object is cut off\u{1b}".to_owned()),
            rules: (hour == 1).then_some(backup::Rules {
                retention: backup::Retention { newest: 2, ..backup::Retention::default() },
                interval: std::time::Duration::from_secs(3600),
                continuous_retain: None,
            }),
        };
        let note = match hour {
            0 | 1 => note.encode(),
            2 => b"{}".to_vec(),
            _ => continue,
        };
        fs::write(file.with_extension("snap.json"), note).unwrap();
    }
    fs::write(dir.path().join("other"), "").unwrap();
    dir
}

#[test]
fn the_latest_point_of_two_clusters_is_refused_until_an_operator_chooses() {
    let dirs = [(); 2].map(|()| tempfile::tempdir().unwrap());
    let archive = fs::read(fixture("full-0.7.1.snap")).unwrap();
    for (id, generation) in [(1, 0xa), (2, 0xb), (3, 0xa), (4, 0xb)] {
        let (name, size) = (backup::Name { id, encrypted: false }, archive.len() as u64);
        let modified_at = std::time::UNIX_EPOCH;
        let stored = backup::stores::StoredSnapshot { name, size, modified_at, has_note: true };
        let place = backup::HistoryPlace {
            timeline: model::Uuid::from_u128(u128::from(generation) << 96),
            origin: model::history::Origin::Bootstrap,
            record: model::history::RecordId { index: id, time_ms: id * 1000 },
        };
        let counts = [("keys".to_owned(), id)].into();
        let note = backup::Note {
            summary: Some(backup::Summary { index: id, counts, ..backup::Summary::default() }),
            generation: Some(backup::Branch::Generation(generation)),
            history: Some(place),
            follows: Some(Vec::new()),
            host: Some(format!("s{id}")),
            failure: None,
            ..backup::Note::unverified(&stored, jiff::Timestamp::UNIX_EPOCH)
        };
        for dir in &dirs {
            fs::write(dir.path().join(name.to_string()), &archive).unwrap();
            fs::write(dir.path().join(format!("{name}.json")), note.encode()).unwrap();
        }
    }
    let [near, far] = dirs.each_ref().map(|it| it.path().to_str().unwrap());
    let verify = |store| consul(&["snapshot", "verify", store, "latest"], b"", &[]);
    let release = |flag| consul(&["snapshot", "release", flag, near, far], b"", &[]);
    let heads = "timeline 0000000b:  index 4 (1970-01-01T00:00:04Z)  4     s4\n\
        timeline 0000000a:  index 3 (1970-01-01T00:00:03Z)  3     s3\n\
        To use 0000000b, add -timeline=0000000b\n";
    assert!(verify(near).error().contains(heads), "{:?}", verify(near));
    let listed = consul(&["snapshot", "list", "-timelines", near], b"", &[]).stdout;
    assert!(listed.ends_with(&format!("snapshot release -timeline=0000000a {near}\n")), "{listed}");
    assert!(
        consul(&["snapshot", "list", near], b"", &[])
            .stdout
            .contains("\ntimeline 0000000a:  index 3 ")
    );
    assert!(release("-owner=a").error().contains("eight hexadecimal digits"));
    assert!(release("-owner=0000000c").error().contains("which has: 0000000a, 0000000b"));
    for (flag, name) in
        [("-owner=0000000a", "consul-3.snap"), ("-timeline=0000000b", "consul-4.snap")]
    {
        assert_eq!(release(flag).stdout.matches(" now owns ").count(), 2);
        assert!([near, far].iter().all(|it| verify(it).stderr.contains(name)), "{flag}");
    }
}

#[test]
fn the_latest_snapshot_is_not_one_of_a_loss_until_the_older_ones_are_released() {
    let mock = MockAgent::tcp(|_| MockResponse::ok(""));
    let dir = tempfile::tempdir().unwrap();
    let config = dir.path().join("agent.json");
    let settings = json!({"http_addr": mock.address, "local_storage": {"path": dir.path()}});
    fs::write(&config, json!({"snapshot_agent": settings}).to_string()).unwrap();
    let config = format!("-config-file={}", config.display());
    let with = |words: &[&str]| {
        consul(&[&["snapshot", words[0], &config], &words[1..]].concat(), b"", &[])
    };
    let restores = |words: &[&str], name: &str| {
        assert_eq!(with(words).stdout, "Restored snapshot\n");
        assert_eq!(mock.requests()[0].body, fs::read(fixture(name)).unwrap());
    };
    fs::copy(fixture("large-10k.snap"), dir.path().join("consul-1479503772206993731.snap"))
        .unwrap();
    restores(&["restore", dir.path().to_str().unwrap()], "large-10k.snap");
    fs::copy(fixture("empty.snap"), dir.path().join("consul-1479503772206993732.snap")).unwrap();
    let printed = with(&["restore", "latest"]);
    assert!(
        printed.status == 1
            && printed.error().contains("consul-1479503772206993731.snap, which is from before")
    );
    restores(&["restore", "consul-1479503772206993731.snap"], "large-10k.snap");
    assert!(with(&["list"]).stdout.contains("  held: from before "));
    assert!(with(&["release"]).stdout.starts_with("Released consul-1479503772206993731.snap, "));
    assert_eq!(with(&["release"]).stdout, "No snapshots are held\n");
    restores(&["restore", "latest"], "empty.snap");
}

#[test]
fn lists_a_store() {
    let dir = kept_snapshots();
    let folder = dir.path().to_str().unwrap();
    let printed = consul(&["snapshot", "list", folder], b"", &[]);
    assert_eq!(printed.status, 0);
    let lines: Vec<&str> = printed.stdout.lines().collect();
    assert!(lines[0].starts_with("Name "), "{}", printed.stdout);
    assert!(lines[0].ends_with("  Kept"), "{}", lines[0]);
    assert!(
        lines[1].starts_with("consul-1704078000000000000.snap ") && lines[1].contains("  no  ")
    );
    assert!(lines[2].contains("  unknown: "), "{}", lines[2]);
    assert!(
        lines[3].contains("  FAILED 2024-01-01 00:01Z: the object is cut off\\u{1b}  "),
        "{}",
        lines[3]
    );
    assert!(lines[4].contains("  2KB   2024-01-01 00:01Z  "), "{}", lines[4]);

    let words = ["snapshot", "list", "-format=json", folder];
    let json: serde_json::Value = serde_json::from_str(&consul(&words, b"", &[]).stdout).unwrap();
    assert_eq!(json.as_array().unwrap().len(), 4);
    assert_eq!(json[3]["ID"], "1704067200000000000");
    assert_eq!(json[3]["Verified"], true);
    assert_eq!(json[2]["Verified"], false);
    assert_eq!(
        [&json[0]["Kept"], &json[2]["Kept"], &json[3]["Kept"]],
        ["among the newest", "expired", "as the last verified one"]
    );

    let words = ["snapshot", "list", "-retain=0", folder];
    assert!(consul(&words, b"", &[]).stdout.contains("  forever\n"));
    let nothing = tempfile::tempdir().unwrap();
    let printed = consul(&["snapshot", "list", nothing.path().to_str().unwrap()], b"", &[]);
    assert_eq!((printed.stdout.as_str(), printed.status), ("No snapshots\n", 0));
    let printed = consul(&["snapshot", "list", "/nonexistent"], b"", &[]);
    assert_eq!(
        printed.error(),
        "Error: cannot list the snapshots in /nonexistent: no such file or directory\n"
    );
}

#[test]
fn shows_details_of_a_snapshot() {
    let dir = kept_snapshots();
    let path = |hour: u64| {
        let id = 1_704_067_200_000_000_000 + hour * 3_600_000_000_000;
        let file = dir.path().join(format!("consul-{id}.snap"));
        file.to_str().unwrap().to_owned()
    };
    let printed = consul(&["snapshot", "show", "-retain=9", &path(0)], b"", &[]);
    assert_eq!(printed.status, 0);
    for line in [
        "Name         consul-1704067200000000000.snap",
        "Size         2KB",
        "Encrypted    no",
        "Verified     2024-01-01 00:01Z",
    ] {
        assert!(printed.stdout.contains(&format!("{line}\n")), "{}", printed.stdout);
    }
    assert!(printed.stdout.contains("\nKept         among the newest\n"), "{}", printed.stdout);
    let words = ["snapshot", "show", "-format=json", "-retain-daily=9", &path(1)];
    let json: serde_json::Value = serde_json::from_str(&consul(&words, b"", &[]).stdout).unwrap();
    assert_eq!(json["Failure"], "the object is cut off\u{1b}");
    assert_eq!(json["Begun"], "2024-01-01T01:00:00Z");
    assert_eq!(json["Kept"], "expired");
    assert!(json["Counts"].is_object());
    let printed = consul(&["snapshot", "show", &path(9)], b"", &[]);
    assert_eq!(printed.status, 1);
}

#[test]
fn a_stale_save_says_how_old_its_state_may_be() {
    const KNOWN: &str = "X-Consul-KnownLeader";
    const CONTACT: &str = "X-Consul-LastContact";
    let archive = fs::read(fixture("empty.snap")).unwrap();
    let cases: [(&[(&str, &str)], &str); 4] = [
        (&[(KNOWN, "true"), (CONTACT, "40")], ""),
        (
            &[(KNOWN, "true"), (CONTACT, "30500")],
            "Warning: the server lags behind its leader, so the snapshot may lack the writes of the last 31s\n",
        ),
        (
            &[(KNOWN, "false"), (CONTACT, "7259500")],
            "Warning: the server has no leader, so the snapshot may lack the writes of the last 2h 1m\n",
        ),
        (
            &[(KNOWN, "false"), (CONTACT, "9223372036854")],
            "Warning: the server has no leader, and doesn't know how old its state is\n",
        ),
    ];
    for (headers, warning) in cases {
        let reply = MockResponse { headers, ..MockResponse::ok(archive.clone()) };
        let printed =
            run(&MockAgent::tcp(move |_| reply.clone()), &["save", "-stale", "/dev/null"], b"");
        assert_eq!((printed.status, printed.stderr.as_str()), (0, warning));
    }
}

#[test]
fn consent_is_sent_as_parameters_and_a_refusal_is_printed() {
    let mock = MockAgent::tcp(|request| match request.line.contains("foreign") {
        true => MockResponse::ok(""),
        false => MockResponse::status(409, "it is redacted\nOption that permits it: foreign"),
    });
    let file = fixture("empty.snap");
    let restore = |flags: &[&str]| {
        run(&mock, &[&["restore"], flags, &[file.to_str().unwrap()]].concat(), b"").outcome()
    };
    let refusal = "Error restoring snapshot: it is redacted\nTo restore it anyway, add -foreign.\n";
    assert_eq!(restore(&[]), (1, refusal.to_owned()));
    assert_eq!(restore(&["-foreign", "-revive-deleted-tokens"]).0, 0);
    assert_eq!(restore(&["-keep-deleted-tokens", "-revive-deleted-tokens"]).0, 1);
    assert_eq!(
        mock.request_lines(),
        ["PUT /v1/snapshot", "PUT /v1/snapshot?foreign=&revive-deleted-tokens="]
    );
}
