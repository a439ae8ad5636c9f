//! The list in each response that grows with the state.

use model::subscription::ListOutcome;
use model::{CommandResponse, QueryInstances, ReadResponse};
use serde::Serialize;
use serde::de::DeserializeOwned;
use wire::compact::{DecodeError, EncodeError};

use crate::{Format, Response};

impl Response {
    /// Returns the length of the list that grows with the state; 0 without one.
    pub fn row_count(&mut self) -> usize {
        list_of(self).map_or(0, |list| list.len())
    }
}

/// A list in a response, of any type of row.
pub(crate) trait List: Send + Sync {
    fn len(&self) -> usize;

    /// Takes all rows, and leaves copies of the first `keep`.
    fn take_rows(&mut self, keep: usize) -> Box<dyn Rows>;

    fn take_all(&mut self) -> Box<dyn List>;

    /// Appends a row.
    fn encode_row(&self, position: usize, out: &mut Vec<u8>);

    /// Appends the rows of an encoded array.
    fn decode_rows(&mut self, bytes: &[u8]) -> Result<(), DecodeError>;
}

impl<T: Serialize + DeserializeOwned + Clone + Send + Sync + 'static> List for Vec<T> {
    fn len(&self) -> usize {
        Self::len(self)
    }

    fn take_rows(&mut self, keep: usize) -> Box<dyn Rows> {
        let kept = self.iter().take(keep).cloned().collect();
        Box::new(std::mem::replace(self, kept).into_iter())
    }

    fn take_all(&mut self) -> Box<dyn List> {
        Box::new(std::mem::take(self))
    }

    fn encode_row(&self, position: usize, out: &mut Vec<u8>) {
        Format::Two.append(out, &self[position]).expect("messages can encode every row");
    }

    fn decode_rows(&mut self, bytes: &[u8]) -> Result<(), DecodeError> {
        let mut rows: Self = crate::format::receive(bytes)?;
        if self.is_empty() {
            *self = rows;
        } else {
            self.append(&mut rows);
        }
        Ok(())
    }
}

/// Rows that are still to be encoded.
pub(crate) trait Rows: Send {
    fn remaining(&self) -> usize;
    fn encode_next(&mut self, out: &mut Vec<u8>) -> Result<(), EncodeError>;
}

impl<T: Serialize + Send> Rows for std::vec::IntoIter<T> {
    fn remaining(&self) -> usize {
        self.len()
    }

    fn encode_next(&mut self, out: &mut Vec<u8>) -> Result<(), EncodeError> {
        self.next().map_or(Ok(()), |row| Format::Two.append(out, &row))
    }
}

/// Returns the list that grows with the state. A response without one is encoded as a single piece.
pub(crate) fn list_of(response: &mut Response) -> Option<&mut dyn List> {
    match response {
        Response::Read(read) => list_of_read(&mut read.response),
        Response::Write(CommandResponse::CatalogTxn(outcome)) => Some(&mut outcome.results),
        Response::Write(CommandResponse::Txn(outcome)) => Some(&mut outcome.results),
        Response::Write(_) | Response::Operate(_) | Response::Ping => None,
    }
}

pub(crate) fn list_of_read(response: &mut ReadResponse) -> Option<&mut dyn List> {
    use ReadResponse as R;
    match response {
        R::KvList(entries) => Some(entries),
        R::KvKeys(keys) => Some(keys),
        R::KvListPage(page) => match &mut page.rows {
            model::KvRows::Entries(entries) => Some(entries),
            model::KvRows::Keys(keys) => Some(keys),
        },
        R::ServiceSummaries(summary) => Some(&mut summary.rows),
        R::HealthServices(summary) => Some(&mut summary.rows),
        R::HealthRows(summary) => Some(&mut summary.rows),
        R::NodeSummaries(summary) => Some(&mut summary.rows),
        R::FailingChecks(summary) => Some(&mut summary.rows),
        R::KeySummaries(summary) => Some(&mut summary.rows),
        R::MatchingServices(result) => Some(&mut result.as_mut().ok()?.rows),
        R::KvChanges(page) => Some(&mut page.entries),
        R::CatalogTxnRead(outcome) => Some(&mut outcome.results),
        R::TxnRead(outcome) => Some(&mut outcome.results),
        R::CatalogNodes(nodes) => Some(nodes),
        R::CatalogService(instances) | R::HealthService(instances) => Some(instances),
        R::CatalogNode(node) => Some(&mut node.as_mut()?.services),
        R::HealthNode(checks)
        | R::HealthChecks(checks)
        | R::HealthState(checks)
        | R::MatchingChecks(checks) => Some(checks),
        R::SessionList(sessions) | R::SessionNode(sessions) => Some(sessions),
        R::AclList(tokens) => Some(tokens),
        R::AclObjects(objects) => Some(objects),
        R::TokenList(tokens) => Some(tokens),
        R::PolicyList(policies) => Some(policies),
        R::RoleList(roles) => Some(roles),
        R::QueryList(queries) => Some(queries),
        R::QueryExecute(result) | R::QueryExecuteRemote(result) => {
            match &mut result.as_mut().ok()?.instances {
                QueryInstances::Full(instances) => Some(instances),
                QueryInstances::Endpoints(service) => Some(&mut service.endpoints),
            }
        }
        R::CoordinateNodes(coordinates) | R::CoordinateLookup(coordinates) => Some(coordinates),
        R::ServiceLookup(service) => Some(&mut service.endpoints),
        R::HistoryChanges(result) => Some(&mut result.as_mut().ok()?.changes),
        R::HistoryKv(result) => Some(result.as_mut().ok()?),
        R::ListChanges(ListOutcome::Update(update)) => Some(&mut update.splices),
        // The list of services is shared, so taking its rows would copy more than their encoding.
        R::CatalogServices(_)
        | R::CatalogUsage(_)
        | R::KvUsage(_)
        | R::HistoryKeyCount(_)
        | R::HistoryStatus(_)
        | R::HistoryExport(_)
        | R::ListChanges(ListOutcome::Declined)
        | R::ListPage(_)
        | R::KvGet(_)
        | R::SessionInfo(_)
        | R::AclInfo(_)
        | R::TokenGet(_)
        | R::TokenSelf(_)
        | R::TokenLinks(_)
        | R::PolicyGet(_)
        | R::RoleGet(_)
        | R::AuthMethodGet(_)
        | R::AuthMethodList(_)
        | R::BindingRuleGet(_)
        | R::BindingRuleList(_)
        | R::QueryGet(_)
        | R::QueryExplain(_)
        | R::NodeLookup(_)
        | R::ReverseLookup(_)
        | R::AddressLookup(_) => None,
    }
}
