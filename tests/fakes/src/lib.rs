//! The other end of HTTP clients in tests: a mock server, and a fake of keys and sessions.
//!
//! They are apart from `testkit`, so that the tests of low crates don't wait for `model` and `rpc`.

#![allow(clippy::unwrap_used, reason = "a panic reports where the test failed")]

pub mod http;
pub mod kv;
