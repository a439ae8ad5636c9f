//! End-to-end tests of the built program.

#![allow(clippy::unwrap_used, reason = "a panic fails the test and shows the location")]

mod access;
mod acl_commands;
mod acl_unenforced;
mod acl_why;
mod cli_page;
mod crash;
mod dashboard;
mod data_dirs;
mod debug;
mod deny;
mod dns_client;
mod doctor;
mod entrypoint;
mod events;
mod files;
mod health_metrics;
mod history;
mod imports;
mod in_place;
mod installation;
mod lock;
mod notify;
mod operator;
mod ports;
mod process;
mod programs;
mod queries;
mod services;
mod signals;
mod snapshot_agent;
mod snapshots;
mod traces;
mod units;
mod wan_pool;
mod watches;
