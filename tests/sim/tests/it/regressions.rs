//! A seed that has found a bug becomes a test here, named after what happens in it.
//!
//! A change to the scenario or the servers gives a seed other events. So where a test of the mended crate can show the
//! bug, the fix adds that too.

use std::time::Duration;

use simulation::{
    Failure, Plan, run, run_agents, run_backups, run_capacity, run_datacenters, run_operator,
    run_unattended,
};

/// Asserts that a seed of this length violates no property.
fn assert_passes<T: 'static>(
    scenario: fn(Plan) -> Result<T, Box<Failure>>,
    seconds: u64,
    seed: u64,
) {
    let plan = Plan { seed, length: Duration::from_secs(seconds), prints_trace: false };
    // The Raft library uses a thread-local random generator.
    let failure = std::thread::spawn(move || scenario(plan).err()).join().expect("nothing panics");
    assert!(failure.is_none(), "{failure:?}");
}

/// The pause delays its blocking queries.
#[test]
fn a_server_stays_paused_while_a_transfer_of_leadership_hangs() {
    assert_passes(run, 120, 6115);
}

/// Every server then forgets that agent.
#[test]
fn an_external_writer_registers_a_node_whose_agent_has_left() {
    assert_passes(run_agents, 120, 265);
    assert_passes(run_agents, 120, 359);
}

#[test]
fn an_agent_registers_its_node_and_leaves_before_a_leader_sees_it_in_gossip() {
    assert_passes(run_agents, 120, 2_001_953);
}

#[test]
fn two_leaders_whose_clocks_were_set_back_continue_from_the_same_snapshot_id() {
    assert_passes(run_backups, 400, 158);
}

#[test]
fn a_store_that_has_joined_another_schedule_publishes_second() {
    assert_passes(run_backups, 400, 1_799_091_699_185);
}

/// The leader must not keep its old Raft id.
#[test]
fn a_wiped_server_reuses_the_version_of_its_gossip_record() {
    assert_passes(run_datacenters, 120, 870);
}

/// It must not undo a write.
#[test]
fn the_archive_of_a_failed_restore_arrives_after_its_retry() {
    assert_passes(run_datacenters, 120, 2_000_222);
}

/// It must still join the WAN pool.
#[test]
fn a_wiped_server_learns_its_own_datacenter_by_gossip() {
    assert_passes(run_datacenters, 120, 2_000_579);
}

#[test]
fn after_a_power_failure_a_server_starts_behind_its_last_saved_contact() {
    assert_passes(run_operator, 60, 2_026_339);
}

#[test]
fn a_server_catches_up_while_it_runs_a_stale_read() {
    assert_passes(run_operator, 60, 2_026_697);
}

#[test]
fn empty_servers_find_the_only_heartbeat_in_a_store_that_the_backup_names() {
    assert_passes(run_unattended, 500, 825);
}

#[test]
fn all_servers_restart_during_a_flood_and_gossip_lacks_the_smallest() {
    assert_passes(run_capacity, 30, 1_799_544_982_597);
}

/// A registration is no result, even if it has a status.
#[test]
fn a_check_is_registered_again_after_its_ttl_has_expired() {
    assert_passes(run_agents, 120, 1_799_544_982_601);
}

/// No server can read which further store the backup names.
#[test]
fn the_only_configured_store_lags_while_recovery_is_off() {
    assert_passes(run_unattended, 500, 1_799_553_249_254);
}
