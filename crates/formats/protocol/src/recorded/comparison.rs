//! The messages of the comparison of states.

use model::{
    ComparedServer, DigestReport, DigestRequest, NotCompared, RaftServer, RepairOrder, RepairPhase,
    StateComparison, StateStatus, Uuid,
};

pub(super) const REQUEST: DigestRequest =
    DigestRequest { nonce: Uuid::from_u128(1), indexes: [4, 3, 2] };

pub(super) fn report() -> DigestReport {
    DigestReport {
        nonce: REQUEST.nonce,
        version: 1,
        digests: vec![(4, vec![5, 6])],
        damaged_tables: vec!["keys".to_owned()],
        phase: RepairPhase::Quarantined,
        was_rebuilt: true,
    }
}

pub(super) fn verdict() -> RepairOrder {
    let phase = Some(RepairPhase::Rebuilding);
    RepairOrder { phase, tables: vec!["keys".to_owned()], majority: vec![1, 2] }
}

pub(super) fn result() -> StateComparison {
    let server =
        |status| ComparedServer { server: RaftServer::default(), status, tables: Vec::new() };
    let statuses = [StateStatus::Equal, StateStatus::NotCompared(NotCompared::NoResponse)];
    StateComparison { log_index: 4, servers: statuses.map(server).into() }
}
