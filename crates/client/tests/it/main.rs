//! Sessions, locks and semaphores against a fake server that can be made to fail.

#![allow(clippy::unwrap_used, reason = "a panic reports where the test failed")]

mod details;
mod lock;
mod semaphore;
mod servers;
mod session;
