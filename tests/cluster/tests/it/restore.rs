//! Snapshot restores during which the leader is killed.

use std::time::{Duration, Instant};

use cluster::{Agent, Cluster, ClusterConfig, Rng, request};
use simulation::archive::{MARKS, archive};

/// The generation of the archive that a server's state was restored from.
fn generation(agent: &Agent) -> u64 {
    let response = agent.request("GET", "/v1/kv/gen/?recurse&stale", b"");
    let rows = response.json().as_array().cloned().unwrap_or_default();
    let mut markers: Vec<String> =
        rows.iter().map(|row| row["Value"].as_str().unwrap_or_default().to_owned()).collect();
    assert!([0, MARKS].contains(&markers.len()), "{} marks", markers.len());
    markers.dedup();
    assert!(markers.len() < 2, "marks of several restores");
    let Some(encoded) = markers.first() else { return 0 };
    let bytes = base64_simd::STANDARD.decode_to_vec(encoded);
    let text = String::from_utf8(bytes.expect("a value in base64"));
    let text = text.expect("a number");
    text.trim_start_matches('0').parse().expect("a number")
}

#[test]
fn a_restore_whose_leader_dies_leaves_the_old_state_or_the_new_one_everywhere() {
    let mut rng = Rng::seeded();
    let mut cluster = Cluster::form(&ClusterConfig::servers(3).plain());
    cluster.wait_for_voters(&[0, 1, 2]);
    let timeout = Duration::from_secs(30);
    let start = Instant::now();
    // Every fifth generation is a large archive that spans several log entries.
    cluster.agents[0].request_ok("PUT", "/v1/snapshot", &archive(5));
    let restore_time = start.elapsed();
    let mut before = 5;
    let mut outcomes = [0, 0];
    for expected in [10, 15, 20] {
        let leader = cluster.leader();
        let through = rng.index(3);
        let address = cluster.agents[through].spec.http();
        let micros = u64::try_from(restore_time.as_micros()).unwrap();
        let delay = Duration::from_micros(rng.between(micros / 10, micros));
        let result = std::thread::scope(|scope| {
            let restore = scope.spawn(move || {
                request(address, "PUT", "/v1/snapshot", &archive(expected), timeout)
            });
            // The restore's progress is not observable, so kill the leader after a random delay.
            let end = Instant::now() + delay;
            while Instant::now() < end && !restore.is_finished() {
                std::thread::park_timeout(Duration::from_micros(200));
            }
            cluster.agents[leader].kill();
            restore.join().unwrap()
        });
        cluster.start(leader);
        cluster.wait_until_writable();
        cluster.wait_for_convergence();
        let states: Vec<u64> = cluster.agents.iter().map(generation).collect();
        let after = states[0];
        assert_eq!(states, [after; 3]);
        assert!(
            [before, expected].contains(&after),
            "{after} is neither the old nor the new generation"
        );
        if let Ok(response) = &result {
            let is_done = response.status == 200;
            assert!(!is_done || after == expected, "an acknowledged restore is gone");
            println!("{expected}: {} {}", response.status, response.text());
        }
        outcomes[usize::from(after == expected)] += 1;
        // A retry succeeds whatever the outcome of the first attempt.
        cluster.agents[through].request_ok("PUT", "/v1/snapshot", &archive(expected));
        cluster.wait_for_convergence();
        let states: Vec<u64> = cluster.agents.iter().map(generation).collect();
        assert_eq!(states, [expected; 3]);
        before = expected;
    }
    println!("{} kept the old state, {} got the new one", outcomes[0], outcomes[1]);
    // The leader reconciles the members into the restored catalog.
    cluster.wait_for_catalog(&["s0", "s1", "s2"]);
}
