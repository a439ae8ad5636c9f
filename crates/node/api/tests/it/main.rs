//! Tests of the HTTP API as clients use it.
#![allow(clippy::unwrap_used, reason = "this crate contains only tests")]

mod access;
mod acl_fixtures;
mod agent_health;
mod agent_services;
mod end_to_end;
mod filtering;
mod fixtures;
mod handover;
mod history_fixtures;
mod near;
mod openapi;
mod read_headers;
mod recovery_fixtures;
mod released;
mod scripts;
mod ui;
