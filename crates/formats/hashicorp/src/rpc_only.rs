//! The types of `model` and `protocol` that only the RPC carries.

use model::{AclReplicationStatus, AutopilotConfig, KeyringPool, UserEvent};
use protocol::Meta;

use crate::{fields, objects};

objects! {
    Meta {
        index = "Index",
        last_contact = "LastContact",
        known_leader = "KnownLeader",
        is_filtered = "ResultsFilteredByACLs",
    }
    AutopilotConfig {
        cleanup_dead_servers = "CleanupDeadServers",
        last_contact_threshold = "LastContactThreshold",
        max_trailing_logs = "MaxTrailingLogs",
        min_quorum = "MinQuorum",
        server_stabilization_time = "ServerStabilizationTime",
        disable_upgrade_migration = "DisableUpgradeMigration",
        create_index = "CreateIndex",
        modify_index = "ModifyIndex",
    }
    KeyringPool {
        wan = "WAN",
        datacenter = "Datacenter",
        messages = "Messages",
        keys = "Keys",
        primary_keys = "PrimaryKeys",
        members = "NumNodes",
        error = "Error",
    }
    UserEvent {
        id = "ID",
        name = "n",
        payload = "p",
        filters.node = "nf",
        filters.service = "sf",
        filters.tag = "tf",
        version = "v",
    }
}

fields!(AclReplicationStatus {
    enabled = "Enabled",
    running = "Running",
    source_datacenter = "SourceDatacenter",
    replicated_index = "ReplicatedIndex",
    last_error_message = "LastErrorMessage",
});
