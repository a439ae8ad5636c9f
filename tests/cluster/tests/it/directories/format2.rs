//! What release 0.4.0 has stored: history, logins, identities, snapshots and continuous backups.
//!
//! What is called early is in a checkpoint, and what is called late is in the log behind it.

use std::path::Path;

use cluster::{Agent, consul};
use serde_json::json;

use super::recording::{Recording, expect_refusal};
use super::{KEEPS_INDEXES, VOLATILE_FIELDS};

/// A few minutes after the agents were killed, in seconds since 1970.
const RECORDED_AT: i64 = 1_798_525_800;

fn with_recording(test: impl FnOnce(Recording)) {
    Recording::open("format-2-595e19e.tar.gz", RECORDED_AT, test);
}

impl Recording {
    /// Compares the recorded responses, and uses the auth methods and the history.
    fn check(&self, agent: &Agent, part: &str, responses: usize) {
        let files = Vec::from_iter(std::fs::read_dir(self.path("expected").join(part)).unwrap());
        assert_eq!(files.len(), responses);
        for file in files.into_iter().map(|entry| entry.unwrap().path()) {
            let volatile = if KEEPS_INDEXES.contains(&stem(&file)) {
                &VOLATILE_FIELDS[..1]
            } else {
                &VOLATILE_FIELDS
            };
            let recorded = serde_json::from_slice(&std::fs::read(&file).unwrap()).unwrap();
            self.expect(agent, &request_of(&file), &recorded, volatile);
        }
        for age in ["early", "late"] {
            self.log_in(agent, age);
            self.undo_deletion(agent, &format!("past/{age}/gone"));
        }
    }

    /// Waits for the state from before or after the recorded point. The `volatile` fields of its keys may differ.
    fn expect_point(&self, agent: &Agent, point: &str, volatile: &[&str]) {
        let keys = serde_json::from_str(&self.read("point.json")).unwrap();
        self.expect(agent, "kv/app/?recurse", &keys, volatile);
        self.expect(agent, "acl/auth-method/late", &json!({"Type": "jwt"}), &[]);
        assert_eq!(self.run(agent, &["kv", "get", "point"]).trim(), point);
    }
}

fn stem(file: &Path) -> &str {
    file.file_stem().unwrap().to_str().unwrap()
}

/// Returns the request whose response a file has.
fn request_of(file: &Path) -> String {
    let escapes = [("__", "/?"), ("_", "/"), ("%3F", "?"), ("%3D", "="), ("%26", "&")];
    escapes.iter().fold(stem(file).to_owned(), |path, (from, to)| path.replace(from, to))
}

#[test]
fn a_single_server_opens_release_0_4_0() {
    with_recording(|recording| recording.check(&recording.start("single"), "single", 36));
}

#[test]
fn three_servers_and_a_client_agent_open_release_0_4_0() {
    with_recording(|recording| {
        let agents = ["s2", "s3", "s4", "c5"].map(|name| recording.start(name));
        recording.check(&agents[3], "cluster", 36);
    });
}

#[test]
fn a_cluster_from_init_opens_release_0_4_0_and_restores_its_backups() {
    with_recording(|mut recording| {
        recording.token = recording.read("admin.token");
        let agents = ["i6", "i7", "i8", "i9"].map(|name| recording.start(name));
        recording.check(&agents[3], "init", 37);

        // A recorded join token admits an agent, but not a barred one.
        let [admitted, barred] = ["i11", "i10"].map(|name| recording.start(name));
        recording.expect(&admitted, "kv/point", &json!([{"Key": "point"}]), &[]);
        expect_refusal(&barred);

        let server = &agents[0];
        let identity = format!("-identity={}", recording.path("backup.key").display());
        let at_point = format!("-at={}", recording.read("point.index"));
        for (source, at, point) in [
            ("plain.snap", None, "before"),
            ("stores/plain", Some("-at=latest"), "after"),
            ("encrypted.snap.age", None, "before"),
            ("stores/encrypted", Some("-at=latest"), "after"),
            ("stores/plain", Some(&at_point), "before"),
            ("stores/encrypted", Some(&at_point), "before"),
        ] {
            recording.run(server, &["kv", "delete", "-recurse", "app/"]);
            let source = recording.path(source).display().to_string();
            let words = ["snapshot", "restore", &identity].into_iter().chain(at).chain([&*source]);
            recording.run(server, &Vec::from_iter(words));
            // A restore into a cluster with data gives the keys that it changes its own index.
            recording.expect_point(server, point, &["ModifyIndex"]);
        }
        for store in ["stores/plain", "stores/encrypted"] {
            let store = format!("-store={}", recording.path(store).display());
            let listed = consul(&["history", "list", &store, &identity, "-prefix=past/"]);
            assert!(listed.out.contains("past/late/gone"), "{listed:?}");
        }
    });
}

#[test]
fn a_cluster_is_rebuilt_from_a_store_of_release_0_4_0() {
    with_recording(|mut recording| {
        recording.token = recording.read("admin.token");
        let mut server = recording.agent("i6");
        server.wipe();
        let flags = ["-restore=../stores/encrypted", "-identity=../backup.key"];
        server.spec.flags = flags.map(str::to_owned).to_vec();
        server.start();
        recording.expect_point(&server, "after", &[]);
        recording.expect_point(&recording.start("i9"), "after", &[]);
    });
}
