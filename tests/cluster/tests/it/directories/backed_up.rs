//! What the releases from 0.5.0 on have stored in a cluster whose servers back themselves up.
//!
//! `fixtures/data/README.md` describes the moments of each archive, and their `recorded.json`.

use cluster::{Agent, TIMEOUT, sh, wait_until};
use serde_json::{Value, json};

use super::VOLATILE_FIELDS;
use super::recording::{Recording, contains, expect_refusal, expect_write};

/// The file of a release.
#[derive(Clone, Copy)]
struct Archive {
    file: &'static str,
    /// A time shortly after its last agents were killed, in seconds since 1970.
    time: i64,
}

const RELEASE_0_5_0: Archive = Archive { file: "format-3-b70d8d3.tar.gz", time: 1_799_125_080 };
const UNFINISHED_0_6_0: Archive =
    Archive { file: "format-3-39f9ef1-unfinished.tar.gz", time: 1_799_125_080 };
const FINISHED_0_6_0: Archive =
    Archive { file: "format-4-39f9ef1-finished.tar.gz", time: 1_799_125_080 };
const RELEASE_0_7_0: Archive = Archive { file: "format-5-0.7.0.tar.gz", time: 1_799_178_600 };
const RELEASE_0_8_0: Archive = Archive { file: "format-6-0.8.0.tar.gz", time: 1_799_568_300 };

/// Where the agents ran. The servers have recorded the whole paths of their stores.
const DIRECTORY: &str = "/run/recording";

/// The end of history moves with every write.
const MOVES_ON: [&str; 1] = ["Cursor"];

/// One moment of an archive.
struct Moment {
    recording: Recording,
    recorded: Value,
}

fn with_moment(archive: Archive, name: &str, test: impl FnOnce(&Moment)) {
    Recording::open(archive.file, archive.time, |mut recording| {
        let unpacked = recording.path(name);
        sh(&format!("mkdir {DIRECTORY}; mount --bind '{}' {DIRECTORY}", unpacked.display()))
            .unwrap();
        recording.root = DIRECTORY.into();
        recording.token = recording.read("admin.token");
        let recorded = serde_json::from_str(&recording.read("recorded.json")).unwrap();
        test(&Moment { recording, recorded });
    });
}

impl Moment {
    fn list(&self, name: &str) -> &[Value] {
        let list = self.recorded[name].as_array().unwrap();
        assert!(!list.is_empty(), "{name}");
        list
    }

    fn texts(&self, name: &str) -> impl Iterator<Item = &str> {
        self.list(name).iter().map(|it| it.as_str().unwrap())
    }

    /// Compares the recorded responses, except those whose paths have one of the prefixes.
    ///
    /// A server answers from its own state, since each has another checkpoint and log.
    fn compare(&self, agent: &Agent, except: &[&str], volatile: &[&str]) {
        let responses = self.recorded["Responses"].as_object().unwrap();
        assert!(responses.len() > 30);
        let mode = if agent.spec.is_server { "stale" } else { "consistent" };
        for (path, response) in responses {
            let is_below = |prefixes: &[&str]| prefixes.iter().any(|it| path.starts_with(it));
            // An agent registers its own services again, with the output that it had held back.
            let is_local = is_below(&["agent/", "catalog/service/web", "health/checks/web"]);
            let volatile =
                if is_local { &["CreateIndex", "ModifyIndex", "Output"] } else { volatile };
            let separator = if path.contains('?') { '&' } else { '?' };
            if !is_below(except) {
                let request = format!("{path}{separator}{mode}");
                let trim = |it: &mut Value| trim(it, response);
                self.recording.expect_part(agent, &request, response, volatile, trim);
            }
        }
    }

    /// Checks that the recorded tokens, join tokens and auth methods work, and that what was barred still is.
    fn check_access(&self, agent: &Agent) {
        for token in self.recorded["Tokens"].as_object().unwrap().values() {
            expect_write(agent, token.as_str().unwrap());
        }
        for part in self.texts("Parts") {
            self.recording.log_in(agent, part);
        }
        for key in self.texts("BarredKeys") {
            let path = format!("/v1/operator/keyring?token={}", self.recording.token);
            let response = agent.request("POST", &path, json!({"Key": key}).to_string().as_bytes());
            assert!(response.text().contains("revoked"), "{}", response.text());
        }
        let barred = Vec::from_iter(self.texts("Revoked").map(|it| self.recording.start(it)));
        for name in self.recorded["Joining"].as_array().into_iter().flatten() {
            let name = name.as_str().unwrap();
            let _joining = self.recording.start(name);
            let node = json!({"Node": {"Node": name}});
            self.recording.expect(agent, &format!("catalog/node/{name}"), &node, &[]);
        }
        barred.iter().for_each(expect_refusal);
    }

    /// Checks that the backup has its settings, and that a new write reaches both stores.
    fn check_backup(&self, server: &Agent) {
        let recording = &self.recording;
        recording.run(server, &["kv", "put", "new/key", "new"]);
        recording.run(server, &["snapshot", "sync"]);
        let (settings, _) = wait_until(TIMEOUT, "the backup is sound", || {
            recording.try_run(server, &["snapshot", "status", "-format=json"])
        });
        let settings: Value = serde_json::from_str(&settings).unwrap();
        assert!(contains(&settings["Settings"], &self.recorded["Backup"], &[]), "{settings}");
        for store in ["near", "far"] {
            let into = format!("-into-prefix={store}/");
            self.restore(
                server,
                &["-at=latest", "-kv-prefix=new/", &into],
                &format!("stores/{store}"),
            );
            assert_eq!(recording.run(server, &["kv", "get", &format!("{store}/key")]), "new\n");
        }
    }

    fn restore(&self, server: &Agent, flags: &[&str], source: &str) {
        let identity = format!("-identity={DIRECTORY}/recovery.key");
        let source = format!("{DIRECTORY}/{source}");
        let words = [&["snapshot", "restore", &identity], flags, &[&source]].concat();
        self.recording.run(server, &words);
    }

    /// Checks that the servers have the state that the recorded restore has replaced, if the release kept one.
    fn undo_restore(&self, server: &Agent) {
        let Some(restore) = self.recorded.get("Restore") else { return };
        if let Some(losses) = restore.get("Losses") {
            self.recording.expect(server, "history/status", &json!({"Losses": losses}), &[]);
        }
        self.recording.run(server, &["history", "undo", &restore["Index"].to_string()]);
        let replaced = &restore["Replaced"];
        self.expect_keys(server, replaced["Name"].as_str().unwrap(), &replaced["Keys"]);
    }

    /// Checks that the recorded recovery, if there is one, still waits for its acknowledgement.
    fn acknowledge_recovery(&self, server: &Agent) {
        let Some(recovery) = self.recorded["Recovery"].as_str() else { return };
        let output = self.recording.run(server, &["operator", "recover", "-acknowledge"]);
        assert!(output.contains(recovery), "{output}");
    }

    /// Checks that a rebuild has claimed the first store behind its recorded attempts, if it has any.
    fn expect_claim(&self) {
        let Some(count) = self.recorded["Attempts"].as_u64() else { return };
        let path = format!("stores/near/attempts/{:020}.json", u64::MAX - (count + 1));
        let record: Value = serde_json::from_str(&self.recording.read(&path)).unwrap();
        assert_eq!(record["Kind"], "claim");
    }

    /// Checks that the tokens that were deleted after `saved.snap` haven't returned with it.
    fn expect_deleted_tokens(&self, server: &Agent) {
        for token in self.recorded["Deleted"].as_array().into_iter().flatten() {
            let path = format!("/v1/acl/token/self?token={}", token.as_str().unwrap());
            assert_eq!(server.request("GET", &path, b"").status, 403);
        }
    }

    fn expect_keys(&self, server: &Agent, step: &str, keys: &Value) {
        assert_eq!(self.recording.run(server, &["kv", "get", "step"]).trim(), step);
        self.recording.expect(server, "kv/app/?recurse", keys, &VOLATILE_FIELDS);
    }
}

/// Removes what the servers write by themselves: the keys of their backup, the nodes' tokens, whose expiration follows
/// gossip, and changes after the recorded ones.
fn trim(response: &mut Value, recorded: &Value) {
    if let Some(rows) = response.as_array_mut() {
        let begins = |text: &Value, start| text.as_str().is_some_and(|it| it.starts_with(start));
        rows.retain(|it| !begins(&it["Key"], "consul-snapshot/"));
        rows.retain(|it| !begins(&it["Description"], "Agent and DNS token of node"));
    } else if let Some(Value::Array(changes)) = response.get_mut("Changes") {
        changes.truncate(recorded["Changes"].as_array().unwrap().len());
    }
}

fn open_cluster(archive: Archive) {
    with_moment(archive, "cluster", |moment| {
        let servers = ["s1", "s2", "s3"].map(|name| moment.recording.start(name));
        let client = moment.recording.start("c4");
        moment.compare(&client, &[], &MOVES_ON);
        for server in &servers {
            moment.compare(server, &["agent/"], &MOVES_ON);
        }
        moment.check_access(&client);
        // An undo doesn't reach across the fork.
        let last = moment.texts("Parts").last().unwrap();
        moment.recording.undo_deletion(&client, &format!("past/{last}"));
        moment.check_backup(&servers[0]);
        moment.undo_restore(&servers[0]);
    });
}

/// The points include those that a fork has abandoned, and those from before the rebuild.
fn restore_points(archive: Archive) {
    with_moment(archive, "rebuilt", |moment| {
        let [server, client] = ["s1", "c4"].map(|name| moment.recording.start(name));
        moment.compare(&client, &[], &MOVES_ON);
        moment.acknowledge_recovery(&server);
        moment.check_backup(&server);
        moment.restore(&server, &[], "saved.snap");
        moment.expect_keys(&server, "saved", &moment.recorded["Saved"]);
        moment.expect_deleted_tokens(&server);
        let stores = ["stores/near", "stores/far"].into_iter().cycle();
        for (point, store) in moment.list("Points").iter().rev().zip(stores) {
            moment.restore(&server, &[&format!("-at={}", point["Index"])], store);
            moment.expect_keys(&server, point["Name"].as_str().unwrap(), &point["Keys"]);
        }
    });
}

fn rebuild(archive: Archive) {
    with_moment(archive, "rebuilt", |moment| {
        let mut server = moment.recording.agent("s1");
        server.wipe();
        // `-restore` needs `init`, and refuses a join token.
        server.spec.settings.remove("join_token_file");
        server.spec.settings.insert("init".to_owned(), json!(true));
        server.spec.flags = vec![
            format!("-restore={DIRECTORY}/stores/far"),
            format!("-identity={DIRECTORY}/recovery.key"),
        ];
        server.start();
        let client = moment.recording.start("c4");
        // A backup lacks history and autopilot's rules, and the server joins anew with another token.
        let except = ["history/", "operator/autopilot", "operator/authority", "acl/tokens"];
        // A restore changes indexes, and sorts a session's checks by whether they have a service.
        let volatile = ["CreateIndex", "ModifyIndex", "NodeChecks", "ServiceChecks"];
        moment.compare(&client, &except, &volatile);
        moment.expect_claim();
        moment.acknowledge_recovery(&server);
        moment.check_access(&client);
        moment.check_backup(&server);
    });
}

/// No token is left, so only the checkpoint knows of the bootstrap.
fn refuse_second_bootstrap(archive: Archive) {
    Recording::open(archive.file, archive.time, |mut recording| {
        recording.root = recording.path("bootstrapped");
        let server = recording.start("s20");
        wait_until(TIMEOUT, "the server has its keys", || server.try_get_json("/v1/kv/step"));
        let response = server.request("PUT", "/v1/acl/bootstrap", b"");
        assert!(response.text().contains("no longer allowed"), "{}", response.text());
    });
}

#[test]
fn three_servers_and_a_client_agent_open_release_0_5_0() {
    open_cluster(RELEASE_0_5_0);
}

#[test]
fn a_rebuilt_server_opens_release_0_5_0_and_restores_its_points() {
    restore_points(RELEASE_0_5_0);
}

#[test]
fn a_cluster_is_rebuilt_from_a_store_of_release_0_5_0() {
    rebuild(RELEASE_0_5_0);
}

#[test]
fn three_servers_and_a_client_agent_open_an_unfinished_0_6_0() {
    open_cluster(UNFINISHED_0_6_0);
}

#[test]
fn a_rebuilt_server_opens_an_unfinished_0_6_0_and_restores_its_points() {
    restore_points(UNFINISHED_0_6_0);
}

#[test]
fn a_cluster_is_rebuilt_from_a_store_of_an_unfinished_0_6_0() {
    rebuild(UNFINISHED_0_6_0);
}

#[test]
fn three_servers_and_a_client_agent_open_a_finished_0_6_0() {
    open_cluster(FINISHED_0_6_0);
}

#[test]
fn a_rebuilt_server_opens_a_finished_0_6_0_and_restores_its_points() {
    restore_points(FINISHED_0_6_0);
}

#[test]
fn a_cluster_is_rebuilt_from_a_store_of_a_finished_0_6_0() {
    rebuild(FINISHED_0_6_0);
}

#[test]
fn three_servers_and_a_client_agent_open_release_0_7_0() {
    open_cluster(RELEASE_0_7_0);
}

#[test]
fn a_rebuilt_server_opens_release_0_7_0_and_restores_its_points() {
    restore_points(RELEASE_0_7_0);
}

#[test]
fn a_cluster_is_rebuilt_from_a_store_of_release_0_7_0() {
    rebuild(RELEASE_0_7_0);
}

#[test]
fn a_client_agent_removes_the_dns_copies_of_release_0_7_0() {
    with_moment(RELEASE_0_7_0, "cluster", |moment| {
        let client = moment.recording.start("c4");
        let path = client.data_dir().join("dns-copies");
        wait_until(TIMEOUT, "the file is gone", || {
            (!path.exists()).then_some(()).ok_or("it exists".to_owned())
        });
    });
}

#[test]
fn three_servers_and_a_client_agent_open_release_0_8_0() {
    open_cluster(RELEASE_0_8_0);
}

#[test]
fn a_rebuilt_server_opens_release_0_8_0_and_restores_its_points() {
    restore_points(RELEASE_0_8_0);
}

#[test]
fn a_cluster_is_rebuilt_from_a_store_of_release_0_8_0() {
    rebuild(RELEASE_0_8_0);
}

#[test]
fn a_client_agent_without_servers_answers_from_the_copies_of_release_0_8_0() {
    with_moment(RELEASE_0_8_0, "cluster", |moment| {
        let client = moment.recording.start("c4");
        let copies = moment.recorded["Copies"].as_object().unwrap();
        assert_eq!(copies.len(), 3);
        for (path, response) in copies {
            moment.recording.expect(&client, path, response, &[]);
        }
    });
}

/// No other agent runs, so only the standby's files know of them.
#[test]
fn a_standby_of_release_0_8_0_knows_the_voters_and_their_memory() {
    with_moment(RELEASE_0_8_0, "cluster", |moment| {
        let standby = moment.recording.start("s5");
        let (mut members, mut rooms) = (Vec::new(), Vec::new());
        for room in moment.list("Servers") {
            let is_voter = room["Name"] != "s5";
            members.push(json!({"Node": room["Name"], "Voter": is_voter}));
            // The standby's own memory is that of this machine.
            rooms.push(if is_voter { room.clone() } else { json!({"Name": "s5"}) });
        }
        for (path, servers) in [("raft/configuration", members), ("capacity", rooms)] {
            let expected = json!({"Servers": servers});
            moment.recording.expect(&standby, &format!("operator/{path}?stale"), &expected, &[]);
        }
    });
}

/// The cluster has only the hashes of the administrator's token and of the client agents' join token.
#[test]
fn a_cluster_that_release_0_8_0_has_founded_takes_its_unused_secrets() {
    with_moment(RELEASE_0_8_0, "founded", |moment| {
        let [_server, client] = ["s1", "c4"].map(|name| moment.recording.start(name));
        let token = json!({"Policies": [{"Name": "global-management"}]});
        moment.recording.expect(&client, "acl/token/self", &token, &[]);
    });
}

#[test]
fn the_bootstrap_in_a_checkpoint_of_release_0_5_0_is_not_repeated() {
    refuse_second_bootstrap(RELEASE_0_5_0);
}
