//! Removes from a response the fields that an older member can't decode.
//!
//! Resolved tokens never grant more than before. Policies become enforced, which never grants more either.

use std::sync::Arc;
use std::time::Duration;

use model::{
    AclObject, AclPolicy, AclWritten, CatalogTxnOutcome, Check, CommandResponse, Endpoint,
    ExplainedQuery, Grant, Instance, OperationResponse, PreparedQuery, QueryInstances, RaftServer,
    ReadResponse, ResolvedToken, Service, Session, TimeDetail, Token, TxnRow,
};

use crate::FeatureLevel::{self, Five, Four, Three};
use crate::{Leveled as _, Response};

/// Reduces a response to what a member of this level decodes. It takes time for each row.
pub fn reduce(response: &mut Response, level: FeatureLevel) {
    match response {
        Response::Read(read) => {
            read.meta.is_filtered &= level >= Three;
            read_response(&mut read.response, level);
        }
        Response::Write(CommandResponse::Acl(AclWritten::Policy(row))) => policy(row, level),
        Response::Write(CommandResponse::Acl(AclWritten::Token(row))) => token(row, level),
        Response::Write(CommandResponse::CatalogTxn(outcome)) => transaction(outcome, level),
        Response::Operate(OperationResponse::Session(Some(row))) => session(row, level),
        Response::Operate(OperationResponse::Policy(resolved)) => grant(&mut resolved.grant, level),
        Response::Operate(outcome) if level < Five => operator(outcome),
        Response::Write(_) | Response::Operate(_) | Response::Ping => {}
    }
}

/// Reduces the objects of an ACL replica to what servers of this level can store.
pub fn reduce_acl_objects(objects: &mut Vec<AclObject>, level: FeatureLevel) {
    if level < Five {
        objects.retain(|it| !matches!(it, AclObject::AuthMethod(_) | AclObject::BindingRule(_)));
    }
    for object in objects {
        match object {
            AclObject::Policy(row) => policy(row, level),
            AclObject::Token(row) => {
                if let Some((plain, _)) = row.split_expiry_detail().filter(|_| level < Five) {
                    *row = Arc::new(plain);
                }
            }
            AclObject::Role(_) | AclObject::AuthMethod(_) | AclObject::BindingRule(_) => {}
        }
    }
}

/// Reduces a token to the response of [`model::Operation::ResolveToken`], which has only prefix rules and no expiry.
pub fn reduce_token(token: &mut ResolvedToken) {
    grant(&mut token.grant, FeatureLevel::One);
    if let Grant::Rules(policy) = &mut token.grant {
        *policy = policy.as_prefixes();
    }
    token.ttl = token.ttl.min(token.expires_in.take().unwrap_or(Duration::MAX));
}

fn read_response(response: &mut ReadResponse, level: FeatureLevel) {
    use ReadResponse as R;
    match response {
        R::CatalogService(rows) | R::HealthService(rows) => each(rows, level, instance),
        R::CatalogNode(Some(node)) => each(&mut node.services, level, service),
        R::HealthNode(rows)
        | R::HealthChecks(rows)
        | R::HealthState(rows)
        | R::MatchingChecks(rows) => each(rows, level, check),
        R::CatalogTxnRead(outcome) => transaction(outcome, level),
        R::NodeSummaries(summary) => {
            for row in &mut summary.rows {
                each(&mut row.services, level, service);
                row.checks.iter_mut().for_each(|it| check(&mut it.check, level));
            }
        }
        R::FailingChecks(summary) => {
            summary.rows.iter_mut().for_each(|it| check(&mut it.check, level));
        }
        R::SessionList(rows) | R::SessionNode(rows) => each(rows, level, session),
        R::SessionInfo(Some(status)) => session(&mut status.session, level),
        R::ServiceLookup(found) => each(&mut found.endpoints, level, endpoint),
        R::QueryExecute(Ok(result)) | R::QueryExecuteRemote(Ok(result)) => {
            match &mut result.instances {
                QueryInstances::Full(rows) => each(rows, level, instance),
                QueryInstances::Endpoints(found) => each(&mut found.endpoints, level, endpoint),
            }
        }
        R::QueryGet(Ok(row)) | R::QueryExplain(Ok(ExplainedQuery(row))) => query(row, level),
        R::QueryList(rows) => each(rows, level, query),
        R::TokenGet(Some(row)) | R::TokenSelf(Some(model::OwnToken(row))) => token(row, level),
        R::TokenList(rows) => each(rows, level, token),
        R::PolicyGet(Some(row)) => policy(row, level),
        R::PolicyList(rows) => each(rows, level, policy),
        R::AclObjects(objects) => reduce_acl_objects(objects, level),
        // The others have no such rows.
        _ => {}
    }
}

fn each<T>(rows: &mut [T], level: FeatureLevel, reduce: fn(&mut T, FeatureLevel)) {
    rows.iter_mut().for_each(|row| reduce(row, level));
}

fn transaction(outcome: &mut CatalogTxnOutcome, level: FeatureLevel) {
    for row in &mut outcome.results {
        match row {
            TxnRow::Service(row) => service(row, level),
            TxnRow::Check(row) => check(row, level),
            TxnRow::Kv(_) | TxnRow::Node(_) => {}
        }
    }
}

fn service(row: &mut Arc<Service>, level: FeatureLevel) {
    if row.level() > level {
        let Service {
            id: _,
            name: _,
            tags: _,
            address: _,
            port: _,
            enable_tag_override: _,
            meta: _,
            create_index: _,
            modify_index: _,
            details: _,
        } = &**row;
        while row.level() > level && Arc::make_mut(row).remove_newest_details().is_some() {}
    }
}

/// A response has no place to hide a type, so any details need level 3.
fn is_too_new(row: &Check, level: FeatureLevel) -> bool {
    row.details.is_some() && level < row.level().max(Three)
}

fn check(row: &mut Arc<Check>, level: FeatureLevel) {
    if is_too_new(row, level) {
        Arc::make_mut(row).details.take_if(|_| level < Three);
    }
}

fn instance(row: &mut Arc<Instance>, level: FeatureLevel) {
    if row.service.level() > level || row.checks.iter().any(|it| is_too_new(it, level)) {
        let mut copy = row.copy();
        service(&mut copy.service, level);
        each(&mut copy.checks, level, check);
        *row = Arc::new(copy);
    }
}

fn endpoint(row: &mut Endpoint, level: FeatureLevel) {
    row.weight.take_if(|_| level < Three);
    service(&mut row.service, level);
}

fn session(row: &mut Arc<Session>, level: FeatureLevel) {
    if row.lists.is_some() && level < FeatureLevel::Five {
        Arc::make_mut(row).merge_lists();
    }
    if row.service_checks.is_some() && level < Three {
        Arc::make_mut(row).service_checks = None;
    }
}

fn query(row: &mut Arc<PreparedQuery>, level: FeatureLevel) {
    if row.service.level() > level {
        Arc::make_mut(row).service.details.take_if(|_| level < Four);
    }
}

fn policy(row: &mut Arc<AclPolicy>, level: FeatureLevel) {
    if row.enforce.is_some() && level < Four {
        Arc::make_mut(row).enforce = None;
    }
}

fn token(row: &mut Arc<Token>, level: FeatureLevel) {
    if row.details.expiry_detail != TimeDetail::default() && level < Five {
        Arc::make_mut(row).details.expiry_detail = TimeDetail::default();
    }
}

/// Removes the fields of level 5 from what `/v1/operator/` shows.
fn operator(response: &mut OperationResponse) {
    let server = |row: &mut RaftServer| (row.node_id, row.last_index) = (String::new(), 0);
    match response {
        OperationResponse::RaftConfiguration(raft) => raft.servers.iter_mut().for_each(server),
        OperationResponse::AutopilotHealth(health) => {
            for row in &mut health.servers {
                server(&mut row.server);
                row.meta.clear();
            }
        }
        OperationResponse::AutopilotConfig(rules) => rules.disable_upgrade_migration = false,
        OperationResponse::Keyring(pools) => {
            pools.iter_mut().for_each(|pool| pool.primary_keys.clear());
        }
        _ => {}
    }
}

fn grant(grant: &mut Grant, level: FeatureLevel) {
    if level < Four {
        *grant = std::mem::replace(grant, Grant::Unknown).without_reports();
    }
}

#[cfg(test)]
mod tests {
    use model::QueryDetails;

    use super::*;
    use crate::{Meta, WithMeta};

    #[test]
    fn older_members_receive_a_service_without_its_placement() {
        let weighted = testkit::catalog::weighted_service(Service::default());
        let placed = testkit::catalog::placed_service(weighted.clone());
        let reduced = |level| {
            let mut row = Arc::new(placed.clone());
            service(&mut row, level);
            assert_eq!(row.port, 8080);
            row.details.clone()
        };
        assert_eq!(reduced(FeatureLevel::Five), placed.details);
        assert_eq!(reduced(Four), weighted.details);
        assert_eq!(reduced(FeatureLevel::Two), None);
    }

    #[test]
    fn only_level_four_receives_the_details_of_queries() {
        let mut row = PreparedQuery::default();
        row.service.details =
            QueryDetails { remove_empty_tags: true, ..QueryDetails::default() }.if_set();
        for (level, has_details) in [(Three, false), (Four, true)] {
            let response = ReadResponse::QueryList(vec![Arc::new(row.clone())]);
            let mut sent = Response::Read(WithMeta { response, meta: Meta::default() });
            reduce(&mut sent, level);
            let Response::Read(WithMeta { response: ReadResponse::QueryList(rows), .. }) = sent
            else {
                panic!("{sent:?}")
            };
            assert_eq!(rows[0].service.details.is_some(), has_details);
        }
    }
}
