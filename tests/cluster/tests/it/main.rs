//! Tests on clusters of real processes, one module per scenario.
#![allow(clippy::print_stdout, reason = "a failed test shows what it printed")]
#![allow(clippy::unwrap_used, reason = "a panic fails the test and shows the location")]

mod acl;
mod balancer;
mod bootstrap;
mod client_agent;
mod commands;
mod datacenters;
mod detection;
mod directories;
mod dns;
mod failover;
mod generations;
mod guides;
mod identity;
mod leaving;
mod long_lists;
mod manifests;
mod namespaces;
mod partition;
mod patterns;
mod resolvers;
mod restarts;
mod restore;
mod rounds;
mod secured;
mod snapshot_agent;
mod stale_dns;
mod subscriptions;
mod vanished;
