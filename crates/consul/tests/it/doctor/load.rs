//! Costly watches and busy writers.

use tempfile::tempdir;

use super::{at, wait_for};
use crate::process::Agent;

/// Repeats `work` while `observe` runs.
fn during(work: impl Fn(), observe: impl FnOnce() + Send) {
    std::thread::scope(|scope| {
        let observer = scope.spawn(observe);
        while !observer.is_finished() {
            work();
        }
    });
}

#[test]
fn watches_are_ranked_and_named_as_far_as_the_token_may_read() {
    let dirs = [(); 2].map(|()| tempdir().unwrap());
    let acl = "-hcl=acl_datacenter = \"dc1\"\nacl_default_policy = \"allow\"\nacl_master_token = \"root\"";
    let server = Agent::start_as(dirs[0].path(), "s", &[acl]);
    let client = Agent::start_client(dirs[1].path(), "c", &server, &[]);
    let rules = br#"{"ID":"limited","Rules":"key \"large/\" { policy = \"deny\" }"}"#;
    server.request_ok("PUT", "/v1/acl/create?token=root", rules);
    server.request_ok("PUT", "/v1/kv/large/a", &vec![7; 500_000]);
    let watch = || {
        for path in ["ready?", "large/a?"] {
            client.request_ok("GET", &format!("/v1/kv/{path}index=1"), b"");
        }
        server.request_ok("PUT", "/v1/kv/other", b"");
    };
    during(watch, || {
        let sample = "-sample=300ms";
        // The small watch follows the remedy of the large one.
        let second = "the requests.\nINFO      watch: /v1/kv/ \"ready\"";
        let output = wait_for(&[&at(&client), sample], 0, second);
        assert!(output.contains("watch: /v1/kv/ \"large/a\" took "), "{output}");
        assert!(output.contains("client: 127.0.0.1 took "), "{output}");
        wait_for(&[&at(&server), sample], 0, "watch: KvGet \"large/a\" took ");
        let output = wait_for(&[&at(&client), sample, "-token=limited"], 0, "/v1/kv/ took ");
        assert!(!output.contains("large"), "{output}");

        let stacks = ["http;PUT /v1/kv/ ", "rpc;KvGet;read KvGet ", "raft;apply;Kv "];
        server.wait_for_response("/v1/agent/profile?sample=200ms", "has the stacks", |profile| {
            stacks.iter().all(|it| profile.text().contains(it))
        });
    });
    assert_eq!(server.request("GET", "/v1/agent/profile?sample=1h", b"").status, 400);
}

#[test]
fn a_writer_beyond_the_budget_of_its_lane() {
    let dir = tempdir().unwrap();
    let agent = Agent::start(dir.path());
    agent.request_ok("PUT", "/v1/operator/limits", br#"{"Keys":1}"#);
    assert!((0..100).any(|_| agent.request("PUT", "/v1/kv/a", b"").status == 429));
    let output = wait_for(&[&at(&agent)], 1, "has refused requests of ");
    assert!(output.contains("consul operator limits -keys"), "{output}");
}
