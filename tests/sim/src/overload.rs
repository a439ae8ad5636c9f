//! The overload scenario: bulk writers saturate slow disks, beside sessions that each hold a lock.
//!
//! Budgets change during the faults. Afterwards the load is measured with a budget and without one,
//! on servers whose queues have been through those faults.

mod bulk;
mod client;
mod scenario;
mod sessions;

pub use scenario::{OverloadReport, run_overload};
