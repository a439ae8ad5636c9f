//! Sessions: the methods of `Session`.

use std::sync::Arc;

use hashicorp::records;
use hashicorp::session::ServiceCheck;
use model::{Behavior, CheckLists, Error, SERF_HEALTH, Text, Uuid};
use rpc::Meta;

use super::{QueryOptions, WriteRequest, non_empty};
use crate::HashicorpRelease;

records! {
    /// A session. Releases before 1.7 have all checks in `Checks`.
    Session {
        id: Uuid = "ID",
        name: Text = "Name",
        node: Text = "Node",
        checks: Option<Vec<Text>> = "Checks",
        node_checks: Vec<Text> = "NodeChecks",
        service_checks: Option<Vec<ServiceCheck>> = "ServiceChecks",
        lock_delay: i64 = "LockDelay",
        behavior: Text = "Behavior",
        ttl: Text = "TTL",
        create_index: u64 = "CreateIndex",
        modify_index: u64 = "ModifyIndex",
    }

    /// The request of `Session.Apply`, whose response is the id.
    SessionRequest {
        verb: Text = "Op",
        session: Session = "Session",
        ..options: WriteRequest,
    }

    /// The request of `Session.Get` and `Session.Renew`. Releases before 1.7 know only `Session`.
    SessionIdRequest {
        id: Uuid = "SessionID",
        legacy_id: Uuid = "Session",
        ..options: QueryOptions,
    }

    /// The response to all reads and to a renewal.
    Sessions {
        sessions: Option<Vec<Session>> = "Sessions",
        ..meta: Meta,
    }
}

impl Session {
    /// Converts a session to the shape that this release reads.
    pub fn new(session: &model::Session, release: HashicorpRelease) -> Self {
        let is_current = release == HashicorpRelease::Since1_0;
        let [checks, node_checks, service_checks] = match session.given_lists() {
            Some(lists) if is_current => lists.map(<[_]>::to_vec),
            _ => derive_lists(session.clone(), is_current),
        };
        Self {
            id: session.id,
            name: session.name.clone(),
            node: session.node.clone(),
            checks: if is_current { non_empty(checks) } else { Some(checks) },
            node_checks,
            service_checks: non_empty(
                service_checks.into_iter().map(|id| ServiceCheck { id }).collect(),
            ),
            lock_delay: session.lock_delay,
            behavior: session.behavior.as_str().into(),
            ttl: session.ttl.clone(),
            create_index: session.create_index,
            modify_index: session.modify_index,
        }
    }
}

fn derive_lists(mut session: model::Session, is_current: bool) -> [Vec<Text>; 3] {
    session.merge_lists();
    if !is_current {
        return [session.checks, Vec::new(), Vec::new()];
    }
    let of_services = session.service_checks.map(Arc::unwrap_or_clone).unwrap_or_default();
    session.checks.retain(|id| !of_services.contains(id));
    [Vec::new(), session.checks, of_services]
}

impl TryFrom<Session> for model::Session {
    type Error = Error;

    fn try_from(session: Session) -> Result<Self, Error> {
        let behavior = Behavior::parse(&session.behavior).ok_or_else(|| {
            Error::Invalid(format!("Invalid Behavior setting '{}'", session.behavior))
        })?;
        let (checks, node_checks) = (session.checks.unwrap_or_default(), session.node_checks);
        let of_services =
            Vec::from_iter(session.service_checks.into_iter().flatten().map(|it| it.id));
        let is_derivable = checks.is_empty()
            && of_services.is_empty()
            && node_checks.iter().all(|id| *id == SERF_HEALTH);
        let lists = CheckLists { checks: checks.len(), node_checks: node_checks.len() };
        Ok(Self {
            id: session.id,
            name: session.name,
            node: session.node,
            checks: [checks, node_checks, of_services.clone()].concat(),
            lock_delay: session.lock_delay,
            behavior,
            ttl: session.ttl,
            create_index: session.create_index,
            modify_index: session.modify_index,
            service_checks: non_empty(of_services).map(Arc::new),
            lists: (!is_derivable).then_some(lists),
        })
    }
}
