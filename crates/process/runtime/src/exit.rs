//! The exit statuses of an agent.

/// The exit status after stopping without leaving the cluster, as in Consul 0.7.1.
pub const EXIT_STOPPED: u8 = 1;

/// The exit status after a graceful leave.
pub const EXIT_LEFT: u8 = 0;
