//! The memory of the registrations, which an agent bounds because an application can fill it.

use model::{Service, Text};

use super::State;
use super::validate::texts_of;
use crate::definition::{CheckDefinition, CheckKind};
use crate::local::LocalError;

/// The memory of a service or a check without its texts: its rows, its keys in the indexes, and the task that runs a check.
const SERVICE_BYTES: usize = 1 << 10;
const CHECK_BYTES: usize = 2 << 10;

/// How many indexes have a copy of an id.
const ID_COPIES: usize = 4;

/// The most output that a check counts for. A larger limit is the operator's choice.
const OUTPUT_BYTES_MAX: usize = 4 << 10;

/// The most that a registration may add in the last quarter of the memory, so that large ones don't keep others out.
pub(super) const SMALL_BYTES_MAX: usize = 32 << 10;

/// Returns an estimate of the memory of a service.
pub(super) fn service_bytes(service: &Service, token: &Text) -> usize {
    let texts = texts_of(service).chain([&service.name, &service.address, token]);
    let text_bytes: usize = texts.map(|text| size_of::<Text>() + text.heap_bytes()).sum();
    SERVICE_BYTES + ID_COPIES * service.id.heap_bytes() + text_bytes
}

impl State {
    /// Returns an estimate of the memory of a check, with the output that it may get.
    pub(super) fn check_bytes(&self, check: &CheckDefinition) -> usize {
        let ids = ID_COPIES * (check.id.heap_bytes() + check.service_id.heap_bytes());
        let texts = check.name.heap_bytes() + check.notes.heap_bytes() + check.token.heap_bytes();
        // Its runner has a copy of the target.
        let target = 2 * check.kind.as_ref().map_or(0, CheckKind::size);
        CHECK_BYTES + ids + texts + target + self.output_max_of(check).min(OUTPUT_BYTES_MAX)
    }

    /// Returns the memory of the check with this id; 0 if there is none.
    pub(super) fn held_by_check(&self, id: &Text) -> usize {
        self.checks.get(&id.to_lowercase()).map_or(0, |check| check.bytes)
    }

    /// Fails unless the registrations may grow by so many bytes.
    pub(super) fn require_memory(&self, growth: usize) -> Result<(), LocalError> {
        let limit = if growth <= SMALL_BYTES_MAX { self.bytes_max } else { self.bytes_max / 4 * 3 };
        if growth == 0 || self.bytes + growth <= limit {
            return Ok(());
        }
        Err(LocalError::Full(format!(
            "the services and checks of this agent take {} of the {} KiB that its memory allows, which leaves no room for {} \
             KiB more; nothing was changed. Deregister some, use another agent, or restart this one with more memory",
            self.bytes >> 10,
            self.bytes_max >> 10,
            growth.div_ceil(1 << 10)
        )))
    }
}
