use std::fs;

use serde_json::{Value, json};

use crate::testing::mock_agent::{MockAgent, MockResponse};
use crate::testing::{Output, consul};

fn check(words: &[&str]) -> Output {
    consul(&[&["migrate", "check"], words].concat(), b"", &[])
}

#[test]
fn reports_file_by_file() {
    let dir = tempfile::tempdir().unwrap();
    let folder = dir.path().to_str().unwrap();
    assert_eq!((check(&[]).status, check(&[folder]).status), (1, 1));
    let first = "data_dir = \"/d\"\nbind_addr = \"127.0.0.1\"\nconnect { enabled = true }";
    fs::write(dir.path().join("a.hcl"), first).unwrap();
    let printed = check(&[folder]);
    let expected = "a.hcl\n  works    data_dir, bind_addr\n  changes  line 3: connect";
    assert!(printed.status == 0 && printed.stdout.contains(expected), "{printed:?}");
    assert!(printed.stdout.contains("changes  unlike with Consul 0.7, a write of"), "{printed:?}");

    let second = "acl_token = \"secret\"\nauto_config { enabled = true }\nsever = true";
    fs::write(dir.path().join("b.hcl"), second).unwrap();
    let printed = check(&["-format=json", folder]);
    assert!(printed.status == 2 && !printed.stdout.contains("secret"), "{printed:?}");
    let file = &serde_json::from_str::<Value>(&printed.stdout).unwrap()[1];
    assert_eq!(file["Works"], json!(["acl_token"]));
    let missing = |at: usize| file["Missing"][at].as_str().unwrap();
    assert!(missing(0).starts_with("line 2: auto_config"), "{file}");
    assert!(missing(1).starts_with("line 3: ") && missing(1).contains("server"), "{file}");
}

#[test]
fn reports_the_state_of_the_cluster() {
    let snapshot = |name| {
        let path = format!("{}/../../fixtures/snapshots/{name}.snap", env!("CARGO_MANIFEST_DIR"));
        MockResponse::ok(fs::read(path).unwrap())
    };
    for (response, status, expected) in [
        (snapshot("full-0.7.1"), 0, "Changes: 0. Missing: 0."),
        (snapshot("from-1.7.3"), 2, "missing  Intention (1) is left out"),
        (snapshot("from-1.7.3"), 2, "works    ACLBindingRule (1)"),
        (snapshot("edge/crash-unknown-type-99"), 2, "missing  a restore would be refused"),
        (MockResponse::status(403, "Permission denied"), 1, "specify a management token"),
        (MockResponse::ok("other data"), 1, "Error reading a snapshot"),
    ] {
        let mock = MockAgent::tcp(move |_| response.clone());
        let printed = check(&[&format!("-http-addr={}", mock.address)]);
        assert!(printed.status == status && printed.text().contains(expected), "{printed:?}");
        assert!(!printed.stdout.contains("ServiceMeta"), "{printed:?}");
        assert_eq!(mock.request_lines(), ["GET /v1/snapshot"]);
    }
}
