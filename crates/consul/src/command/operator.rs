//! `consul operator`: one file for each subcommand.

pub(super) mod autopilot;
pub(super) mod can_stop;
pub(super) mod keep_generation;
pub(super) mod limits;
pub(super) mod raft;
pub(super) mod recover;
pub(super) mod top;
pub(super) mod upgrade;
pub(super) mod usage;
pub(super) mod verify;
