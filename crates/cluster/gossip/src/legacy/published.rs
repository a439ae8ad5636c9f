//! A member as this engine reports it.

use std::net::SocketAddr;
use std::sync::Arc;

use tokio::time::Instant;

use super::item::Record;
use crate::member::{Member, Status};

/// A member with its record.
#[derive(Debug, Clone)]
pub(crate) struct PublishedMember {
    pub(crate) record: Arc<Record>,
    pub(crate) address: SocketAddr,
    pub(crate) status: Status,
    pub(crate) since: Instant,
}

impl PublishedMember {
    pub(crate) fn member(&self) -> Member {
        let record = &*self.record;
        Member {
            name: record.name.clone(),
            address: self.address,
            tags: record.tags.clone(),
            status: self.status,
            since: self.since,
            protocol: record.protocol,
            delegate: record.delegate,
            is_hashicorp: false,
        }
    }
}
