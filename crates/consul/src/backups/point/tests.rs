//! The commands on `fixtures/history`, which the example `history_store` of `backup` wrote with the arguments `3 6 2`.
//!
//! It has a base at index 10 and objects up to 12, 14 and 16. Later releases must read it as it is.

use std::fs;
use std::path::Path;

use backup::history::ChangeName;
use serde_json::{Value as Json, json};

use crate::testing::mock_agent::{MockAgent, MockResponse};
use crate::testing::{Output, consul};

const STORE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../../fixtures/history");

fn snapshot(words: &[&str]) -> Output {
    consul(&[&["snapshot"], words].concat(), b"", &[])
}

fn json_of(output: &Output) -> Json {
    serde_json::from_str(&output.stdout).unwrap_or_else(|_| panic!("{output:?}"))
}

fn timeline() -> String {
    let listed = json_of(&snapshot(&["list", "-timelines", "-format=json", STORE]));
    listed[0]["Timeline"].as_str().unwrap().to_owned()
}

/// Copies the store without the object above index 12.
fn copy_with_gap(to: &Path) {
    let changes = format!("changes/{}", timeline());
    fs::create_dir_all(to.join(&changes)).unwrap();
    for folder in [".", &changes] {
        for entry in fs::read_dir(Path::new(STORE).join(folder)).unwrap().flatten() {
            let name = format!("{folder}/{}", entry.file_name().display());
            if entry.path().is_file() && !name.parse().is_ok_and(|it: ChangeName| it.after == 12) {
                fs::copy(entry.path(), to.join(name)).unwrap();
            }
        }
    }
}

#[test]
fn builds_and_verifies_an_index_a_time_and_the_latest() {
    let (dir, timeline) = (tempfile::tempdir().unwrap(), timeline());
    let file = dir.path().join("a.snap");
    let file = file.to_str().unwrap();
    for (at, index, second) in
        [("13", 13, 23), ("2023-11-14T22:13:21.5Z", 11, 21), ("latest", 16, 26)]
    {
        let at = format!("-at={at}");
        let built = snapshot(&["build", &at, STORE, file]);
        let expected = format!(
            "Built timeline {} to index {index} (2023-11-14T22:13:{second}Z)",
            &timeline[..8]
        );
        assert_eq!(built.stdout.lines().next(), Some(&*expected), "{built:?}");
        let verified = json_of(&snapshot(&["verify", "-format=json", file]));
        assert_eq!((&verified["Index"], &verified["Counts"]), (&json!(index), &json!({"keys": 3})));
        assert_eq!(json_of(&snapshot(&["verify", "-format=json", &at, STORE])), verified);
    }
    let converted = snapshot(&["build", "-at=12", "-for=0.7.1", "-datacenter=east", STORE, file]);
    assert!(converted.stdout.contains("datacenter east"), "{converted:?}");
    let latest = snapshot(&["verify", "-at=latest", STORE]);
    let by_timeline = format!("-timeline={timeline}");
    for words in [&[STORE][..], &[STORE, "latest"], &[&by_timeline, STORE, "latest"]] {
        let same = snapshot(&[&["verify"], words].concat());
        assert_eq!((&same.stdout, &same.stderr), (&latest.stdout, &latest.stderr), "{words:?}");
    }
}

#[test]
fn whatever_is_printed_selects_the_same_point() {
    let built = |at: &str| snapshot(&["verify", &format!("-at={at}"), STORE]).stderr;
    let latest = built("latest");
    let description = latest.trim_end().strip_prefix("Built ").unwrap();
    let point = description.split_once("to index ").unwrap().1;
    let listed = json_of(&snapshot(&["list", "-timelines", "-format=json", STORE]));
    let listed = listed[0]["LastTime"].as_str().unwrap();
    assert_eq!(point, format!("16 ({listed})"));
    for at in [description, point, listed, "now", "2023-11-14 23:13:26 +0100"] {
        assert_eq!(built(at), latest, "{at}");
    }
    assert!(built("2023-11-14 22:13:26").contains("has no time zone"));
    assert_eq!(backup::history::ShownTime(1120).to_string(), "1970-01-01T00:00:01.120Z");
}

#[test]
fn a_rehearsal_rebuilds_the_point_and_leaves_the_store_alone() {
    const NO_AGENT: &str = "-http-addr=unix:///nonexistent/consul.sock";
    let dir = tempfile::tempdir().unwrap();
    copy_with_gap(dir.path());
    let store = dir.path().to_str().unwrap();
    let names = || Vec::from_iter(fs::read_dir(store).unwrap().map(|it| it.unwrap().path()));
    let before = names();
    let refused = snapshot(&["rehearse", store]);
    assert!(refused.status == 1 && refused.error().contains("a gap from index 13"), "{refused:?}");
    let report = json_of(&snapshot(&["rehearse", "-format=json", "-at=12", NO_AGENT, store]));
    assert_eq!((&report["Index"], &report["Counts"]), (&json!(12), &json!({"keys": 3})));
    assert_eq!(report["Time"], "2023-11-14T22:13:22Z");
    assert!(report["AgeSeconds"].as_u64() > Some(0) && report["Datacenter"].is_null());
    assert_eq!(names(), before);
}

#[test]
fn keys_are_read_from_a_store_without_a_cluster() {
    let store = format!("-store={STORE}");
    let get = |words: &[&str]| consul(&[&["kv", "get", &store], words].concat(), b"", &[]);
    let newest = |at: &str| {
        let all = json_of(&get(&[at, "-recurse", "-format=json", "bench/"]));
        assert_eq!(all.as_array().unwrap().len(), 3);
        all.as_array().unwrap().iter().max_by_key(|it| it["ModifyIndex"].as_u64()).unwrap().clone()
    };
    let (early, last) = (newest("-at=12"), newest("-at=latest"));
    assert_eq!((&early["ModifyIndex"], &last["ModifyIndex"]), (&json!(12), &json!(16)));
    assert_eq!(json_of(&get(&["-at=12", "-format=json", early["Key"].as_str().unwrap()])), early);
    assert_eq!(
        json_of(&get(&["-format=json", &format!("/{}", last["Key"].as_str().unwrap())])),
        last
    );
    assert_eq!(get(&["-keys"]).stdout, "bench/\n");
    for (refused, message) in [
        (get(&["missing"]), "No key exists at: missing"),
        (get(&["-at=99", "bench/"]), "nearest restorable point is index 16"),
        (consul(&["kv", "get", "-identity=key", "a"], b"", &[]), "require -store"),
    ] {
        assert!(refused.status == 1 && refused.error().contains(message), "{refused:?}");
    }
}

#[test]
fn a_rehearsal_of_the_latest_point_fails_if_that_is_old() {
    const NO_AGENT: &str = "-http-addr=unix:///nonexistent/consul.sock";
    for (flags, status) in [
        (&[][..], 1),
        (&["-at=latest"], 1),
        (&["-at=16", "-max-age=24h"], 1),
        (&["-max-age=1000000h"], 0),
        (&["-max-age=0"], 0),
    ] {
        let output = snapshot(&[&["rehearse", NO_AGENT], flags, &[STORE]].concat());
        assert_eq!(
            (output.status, output.stderr.contains("-max-age of 24h")),
            (status, status == 1),
            "{output:?}"
        );
    }
}

#[test]
fn a_copy_without_its_changes_is_not_taken_for_complete() {
    let dir = tempfile::tempdir().unwrap();
    copy_with_gap(dir.path());
    let (store, changes) = (dir.path().to_str().unwrap(), format!("changes/{}", timeline()));
    fs::remove_dir_all(dir.path().join("changes")).unwrap();
    let verified = snapshot(&["verify", "-at=latest", store]);
    assert!(verified.stderr.contains("writes after index 10 may be missing"), "{verified:?}");

    fs::create_dir_all(dir.path().join(&changes)).unwrap();
    for entry in fs::read_dir(Path::new(STORE).join(&changes)).unwrap().flatten() {
        let link = dir.path().join(&changes).join(entry.file_name());
        std::os::unix::fs::symlink(entry.path(), link).unwrap();
    }
    let refused = snapshot(&["verify", "-at=latest", store]);
    assert!(refused.status == 1 && refused.error().contains("is a link"), "{refused:?}");
}

#[test]
fn verifying_all_names_damaged_objects_and_lost_points() {
    assert!(snapshot(&["verify", "-all", STORE]).stdout.contains("1 snapshot(s) and 3 object(s)"));
    let dir = tempfile::tempdir().unwrap();
    let store = dir.path().to_str().unwrap();
    assert!(snapshot(&["verify", "-all", store]).error().contains("no snapshots"));
    copy_with_gap(dir.path());
    let output = snapshot(&["verify", "-all", store]);
    assert!(output.status == 1 && output.stdout.contains("the indexes 13 to 16 of"), "{output:?}");
    let name = json_of(&snapshot(&["list", "-format=json", store]))[0]["Name"].clone();
    let path = dir.path().join(name.as_str().unwrap());
    let mut bytes = fs::read(&path).unwrap();
    bytes[100] ^= 1;
    fs::write(path, bytes).unwrap();
    let report = json_of(&snapshot(&["verify", "-all", "-format=json", store]));
    assert_eq!(
        (&report[0]["Failed"][0]["Name"], &report[0]["Lost"][0]["From"]),
        (&name, &json!(10))
    );
}

#[test]
fn verifying_all_notices_missing_changes_and_a_damaged_owner_record() {
    let dir = tempfile::tempdir().unwrap();
    let store = dir.path().to_str().unwrap();
    copy_with_gap(dir.path());
    fs::remove_dir_all(dir.path().join("changes")).unwrap();
    let output = snapshot(&["verify", "-all", store]);
    assert!(output.stderr.contains("but not its changes"), "{output:?}");
    assert!(!output.stdout.contains("Every kept point"), "{output:?}");
    fs::write(dir.path().join("owner-0000000009-0123456789abcdef.json"), "x").unwrap();
    let output = snapshot(&["verify", "-all", store]);
    assert!(output.status == 1 && output.stdout.contains("owner"), "{output:?}");
}

#[test]
fn only_a_rehearsal_of_the_latest_point_is_reported() {
    for (at, reports) in [("-at=12", 0), ("-at=latest", 1)] {
        let mock = MockAgent::tcp(|_| MockResponse::ok("{}"));
        let address = format!("-http-addr={}", mock.address);
        let output = snapshot(&["rehearse", &address, "-max-age=0", at, STORE]);
        assert_eq!((output.status, mock.requests().len()), (0, reports), "{output:?}");
    }
    assert!(snapshot(&["rehearse", "-max-age=-5s", STORE]).error().contains("can't be negative"));
}

#[test]
fn a_rehearsal_warns_of_a_failed_report_unless_the_servers_keep_no_verdict() {
    for (status, warns) in [(404, false), (501, false), (403, true)] {
        let mock = MockAgent::tcp(move |_| MockResponse::status(status, ""));
        let address = format!("-http-addr={}", mock.address);
        let output = snapshot(&["rehearse", &address, "-max-age=0", STORE]);
        let has_warned = output.stderr.contains("won't show this rehearsal");
        assert_eq!((output.status, has_warned), (0, warns), "{output:?}");
    }
}

#[test]
fn only_a_full_restore_raises_the_index() {
    for (flags, index, what) in [
        (&[][..], 1_000_016..u64::MAX, "Restored timeline"),
        (&["-kv-prefix=bench/"], 12..13, "Restored kv of timeline"),
    ] {
        let mock = MockAgent::tcp(|_| MockResponse::ok(r#"{"Skipped": []}"#));
        let address = format!("-http-addr={}", mock.address);
        let restored = snapshot(&[&["restore", &address, "-at=12"], flags, &[STORE]].concat());
        assert!(restored.stdout.starts_with(what), "{restored:?}");
        let sent = mock.requests().pop().unwrap().body;
        assert!(index.contains(&snapshots::verify_restore(&sent[..]).unwrap().meta.index));
    }
}

#[test]
fn nothing_is_built_across_a_gap() {
    let dir = tempfile::tempdir().unwrap();
    copy_with_gap(dir.path());
    let (store, file) = (dir.path().to_str().unwrap(), dir.path().join("a.snap"));
    let refused = snapshot(&["build", "-at=latest", store, file.to_str().unwrap()]);
    assert!(refused.error().contains("a gap from index 13 to 14"), "{refused:?}");
    assert!(refused.status == 1 && !file.exists());
    let listed = json_of(&snapshot(&["list", "-timelines", "-format=json", store]));
    assert_eq!(listed[0]["Gaps"], json!([{"From": 13, "To": 14}]));
    assert_eq!(listed[0]["Restorable"], json!([{"From": 10, "To": 12}]));
    let table = snapshot(&["list", "-timelines", store]).stdout;
    assert!(table.contains("13-14") && table.contains("beyond index 12"), "{table}");
    let history =
        consul(&["history", "list", &format!("-store={store}"), "-format=json"], b"", &[]);
    let indexes: Vec<Json> = json_of(&history)
        .as_array()
        .unwrap()
        .iter()
        .map(|change| change["Index"].clone())
        .collect();
    assert_eq!(indexes, [16, 15, 12, 11]);
    assert!(history.stderr.contains("a gap from index 13 to 14"), "{history:?}");
}

/// Serves the store as the bucket `b`, and denies the requests whose path or query `is_denied` selects.
fn bucket(is_denied: impl FnMut(&str) -> bool + Send + 'static) -> MockAgent {
    let changes = format!("changes/{}/", timeline());
    let page = |folder: &str| {
        let files = fs::read_dir(Path::new(STORE).join(folder)).unwrap().flatten();
        let rows = files.filter(|it| it.path().is_file()).map(|it| {
            let (name, size) = (it.file_name(), it.metadata().unwrap().len());
            let time = "<LastModified>2024-01-01T00:00:00Z</LastModified>";
            format!(
                "<Contents><Key>p/{folder}{}</Key><Size>{size}</Size>{time}</Contents>",
                name.display()
            )
        });
        format!("<ListBucketResult>{}</ListBucketResult>", rows.collect::<String>())
    };
    let (top, below) = (page(""), page(&changes));
    let is_denied = locks::Mutex::new(is_denied);
    MockAgent::tcp(move |request| match request.line.split(' ').nth(1).unwrap() {
        target if is_denied.lock()(target) => {
            MockResponse::status(403, "<Code>AccessDenied</Code><Message>No.</Message>")
        }
        target if target.contains("delimiter") => MockResponse::ok(top.clone()),
        target if target.contains("list-type") => MockResponse::ok(below.clone()),
        target => match fs::read(format!("{STORE}/{}", target.trim_start_matches("/b/p/"))) {
            Ok(content) => MockResponse {
                headers: &[("ETag", "\"e\""), ("Last-Modified", "Mon, 01 Jan 2024 00:00:00 GMT")],
                ..MockResponse::ok(content)
            },
            Err(_) => MockResponse::status(404, "<Code>NoSuchKey</Code>"),
        },
    })
}

#[test]
fn a_denied_request_is_no_gap_and_leads_to_no_earlier_point() {
    let run = |words: &[&str], bucket: &MockAgent, agent: &MockAgent| {
        let store = format!("s3://b/p?endpoint=http://{}", bucket.address);
        let keys = [("AWS_ACCESS_KEY_ID", "id"), ("AWS_SECRET_ACCESS_KEY", "secret")];
        let environment = [keys[0], keys[1], ("CONSUL_HTTP_ADDR", &agent.address)];
        consul(&[&["snapshot"], words, &[&store]].concat(), b"", &environment)
    };
    let agent = MockAgent::tcp(|_| MockResponse::ok("true"));
    let check = |refused: Output| {
        assert!(refused.status == 1 && refused.error().contains("AccessDenied"), "{refused:?}");
        assert!(
            !["gap", "nearest", "-timeline"].iter().any(|it| refused.stderr.contains(it)),
            "{refused:?}"
        );
        assert!(
            agent.requests().is_empty(),
            "the cluster gets neither a state nor a failed rehearsal"
        );
    };
    for suffix in [".chg", ".snap", ".json"] {
        let bucket = bucket(move |target| target.ends_with(suffix));
        for words in [
            &["verify", "-at=latest"][..],
            &["restore", "-at=15"],
            &["rehearse"],
            &["rehearse", "-at=10"],
        ] {
            check(run(words, &bucket, &agent));
        }
    }
    // A second listing would find the snapshot, which is older than the changes.
    let mut is_first = true;
    check(run(&["rehearse"], &bucket(move |_| std::mem::take(&mut is_first)), &agent));
}

/// Serves the store as the version `good` of each key, which was replaced at noon by this element. A page has one version.
fn attacked_bucket(newer: &'static str) -> MockAgent {
    let folders = [String::new(), format!("changes/{}/", timeline())];
    let files = folders.iter().flat_map(|folder| {
        let files = fs::read_dir(Path::new(STORE).join(folder)).unwrap().flatten();
        let files = files.filter(|it| it.path().is_file());
        files.map(move |it| {
            (format!("p/{folder}{}", it.file_name().display()), it.metadata().unwrap().len())
        })
    });
    let mut rows = Vec::from_iter(files.flat_map(|(key, size)| {
        [(key.clone(), "bad", newer, 12, 1), (key, "good", "Version", 9, size)]
    }));
    rows.sort();
    MockAgent::tcp(move |request| {
        let target = request.line.split(' ').nth(1).unwrap().replace("%2F", "/");
        let (path, query) = target.split_once('?').unwrap();
        let query = std::collections::BTreeMap::from_iter(
            query.split('&').filter_map(|it| it.split_once('=')),
        );
        let given = |name: &str| query.get(name).copied().unwrap_or("");
        if given("versionId") == "good" {
            let content =
                fs::read(format!("{STORE}/{}", path.trim_start_matches("/b/p/"))).unwrap();
            let headers = &[("ETag", "\"e\""), ("Last-Modified", "Mon, 01 Jan 2024 09:00:00 GMT")];
            return MockResponse { headers, ..MockResponse::ok(content) };
        } else if !query.contains_key("versions") {
            return MockResponse::ok("<ListBucketResult></ListBucketResult>");
        }
        let marker = (given("key-marker"), query.get("version-id-marker").copied().unwrap_or("~"));
        let is_listed = |key: &str| {
            key.strip_prefix(given("prefix"))
                .is_some_and(|it| given("delimiter").is_empty() || !it.contains('/'))
        };
        let page = rows.iter().find(|it| is_listed(&it.0) && (&*it.0, it.1) > marker).map_or_else(
            || "<IsTruncated>false</IsTruncated>".to_owned(),
            |(key, id, tag, hour, size)| format!(
                "<IsTruncated>true</IsTruncated><NextKeyMarker>{key}</NextKeyMarker><NextVersionIdMarker>{id}</NextVersionIdMarker>\
                 <{tag}><Key>{key}</Key><VersionId>{id}</VersionId><Size>{size}</Size>\
                 <LastModified>2024-01-01T{hour:02}:00:00.000Z</LastModified></{tag}>"
            ),
        );
        MockResponse::ok(format!("<ListVersionsResult>{page}</ListVersionsResult>"))
    })
}

#[test]
fn a_bucket_is_read_as_of_the_time_that_its_error_names() {
    for newer in ["Version", "DeleteMarker"] {
        let bucket = attacked_bucket(newer);
        let store = format!("s3://b/p?endpoint=http://{}", bucket.address);
        let keys = [("AWS_ACCESS_KEY_ID", "id"), ("AWS_SECRET_ACCESS_KEY", "secret")];
        let run = |words: &[&str], time: &str| {
            consul(&[&["snapshot"], words, &[&format!("{store}{time}")]].concat(), b"", &keys)
        };
        let (refused, before) = (run(&["verify", "-at=latest"], ""), "&as_of=2024-01-01T09:00:00Z");
        assert!(
            refused.status == 1 && refused.stderr.contains(&format!("'{store}{before}'")),
            "{refused:?}"
        );
        let verified = run(&["verify", "-at=latest"], before);
        assert!(verified.status == 0 && verified.stderr.contains("to index 16"), "{verified:?}");
        assert!(run(&["list"], "&as_of=2024-01-01T08:00:00Z").stdout.contains("No snapshots"));
        assert!(
            run(&["list"], "&as_of=2024-01-01T08:00:00").error().contains("a time with its zone")
        );
        assert!(bucket.requests().iter().all(|it| it.line.starts_with("GET ")));
    }
}

#[test]
fn latest_is_refused_if_the_changes_cannot_be_listed() {
    let bucket = bucket(|target| target.contains("list-type") && target.contains("changes"));
    let store = format!("s3://b/p?endpoint=http://{}", bucket.address);
    let keys = [("AWS_ACCESS_KEY_ID", "id"), ("AWS_SECRET_ACCESS_KEY", "secret")];
    let verified = consul(&["snapshot", "verify", &store, "latest"], b"", &keys);
    assert_eq!(verified.status, 1, "{verified:?}");
    for expected in ["write the name of a snapshot", "AccessDenied"] {
        assert!(verified.stderr.contains(expected), "{verified:?}");
    }
}

#[test]
fn bad_arguments_are_named() {
    let empty = tempfile::tempdir().unwrap();
    for (words, message) in [
        (&["build", STORE, "-"][..], "Missing -at"),
        (&["build", "-at=1", STORE], "STORE and FILE"),
        (&["verify", "-at=yesterday", STORE], "Invalid point \"yesterday\""),
        (&["verify", "-at=", STORE], "Error! -at is empty"),
        (&["verify", "-at=12", "-timeline=xyz", STORE], "no timeline \"xyz\"\n\nTimeline"),
        (&["verify", "-at=-10m", STORE], "nearest restorable point is index 16"),
        (&["verify", "-at=12", empty.path().to_str().unwrap()], "no continuous backup"),
    ] {
        let refused = snapshot(words);
        assert!(refused.status == 1 && refused.error().contains(message), "{refused:?}");
    }
}
