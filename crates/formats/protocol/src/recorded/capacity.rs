//! The report of the capacity.

use model::OperationResponse;
use model::capacity::{Bound, Capacity, Limit, ServerRoom, StateSize, Writer};

pub(super) fn operated() -> OperationResponse {
    let size = StateSize {
        keys: 1,
        catalog: 2,
        sessions: 3,
        tokens: 4,
        queries: 5,
        deletions: 6,
        kept: 7,
    };
    let limit = Limit { bytes: 8, bound: Bound::Memory, server: "s1".to_owned() };
    let server = ServerRoom {
        name: "s1".to_owned(),
        memory_bytes: Some(9),
        max_state_bytes: Some(10),
        disk_state_bytes: Some(11),
    };
    let writer = Writer {
        accessor: Some(super::id(12)),
        description: "shop".to_owned(),
        address: "10.0.0.1".to_owned(),
        growth_bytes: 13,
        refused: 14,
    };
    let capacity = Capacity {
        size,
        limit: Some(limit),
        servers: vec![server],
        writers: vec![writer],
        spare_bytes: 0,
    };
    OperationResponse::Capacity(Box::new(capacity))
}
