//! Tests of the store's public API.

#![allow(clippy::unwrap_used, reason = "a test that cannot go on has failed")]

mod acl;
mod archive;
mod catalog_filter;
mod catalog_txn;
mod checkpoint;
mod criteria;
mod decode;
mod health;
mod history;
mod import;
mod kv_listings;
mod kv_pages;
mod kv_replication;
mod labels;
mod large_entries;
mod lookup;
mod model;
mod naive;
mod parts;
mod released;
mod scale;
mod script;
mod size;
mod summary;
mod takeover;
mod waking;
