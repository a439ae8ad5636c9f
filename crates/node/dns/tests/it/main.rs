//! Tests of the DNS server over loopback sockets, with `hickory-proto`, `dig` and `kdig` as clients.
#![allow(
    clippy::unwrap_used,
    clippy::cast_possible_truncation,
    clippy::print_stdout,
    reason = "test helpers fail by panicking, use small numbers, and print skipped cases"
)]

mod bursts;
mod catalog;
mod client;
mod datacenters;
mod hostile;
mod limits;
mod misses;
mod names;
mod outage;
mod ports;
mod records;
mod recursors;
mod settings;
mod tools;
