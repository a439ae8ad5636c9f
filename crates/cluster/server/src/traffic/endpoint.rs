//! The endpoint under which a request counts: its name, with its first folder or its service.

use model::operation::top::{Endpoint, Subject};
use model::{CatalogRow, Command, KvOp, KvVerb, ReadRequest, Text, TxnOp};

/// The longest name of a folder or a service that gets a row, in bytes.
const NAME_BYTES_MAX: usize = 128;

/// Returns the endpoint of a request without a subject.
pub(crate) fn named(request: &str) -> Endpoint {
    Endpoint { request: request.to_owned(), subject: Subject::Other }
}

/// Returns the endpoint of a read. A subscription counts as the list that it follows.
pub(crate) fn of_read(request: &ReadRequest) -> Endpoint {
    let subject = match request {
        ReadRequest::ListChanges(read) => return of_read(&read.query.clone().into()),
        ReadRequest::KvGet(read) => folder(&read.key),
        ReadRequest::HistoryKv(read) => folder(&read.key),
        ReadRequest::KvList(read) => folder(&read.prefix),
        ReadRequest::KvKeys(read) => folder(&read.prefix),
        ReadRequest::KvListPage(read) => folder(&read.prefix),
        ReadRequest::KvUsage(read) => folder(&read.prefix),
        ReadRequest::KeySummaries(read) => folder(&read.prefix),
        ReadRequest::KvChanges(read) => folder(&read.source.prefix),
        ReadRequest::TxnRead(read) => of_keys(&read.ops),
        ReadRequest::CatalogTxnRead(read) => of_operations(&read.ops),
        ReadRequest::CatalogService(read) => service(&read.service),
        ReadRequest::HealthService(read) => service(&read.service),
        ReadRequest::HealthChecks(read) => service(&read.service),
        ReadRequest::ServiceLookup(read) => service(&read.service),
        _ => Subject::Other,
    };
    Endpoint { subject, ..named(request.name()) }
}

/// Returns the endpoint of a write.
pub(crate) fn of_write(command: &Command) -> Endpoint {
    let subject = match command {
        Command::Kv(op) => {
            let is_deletion =
                matches!(op.verb, KvVerb::Delete | KvVerb::DeleteCas(_) | KvVerb::DeleteTree);
            let request = if is_deletion { "KvDelete" } else { "KvPut" };
            return Endpoint { subject: folder(&op.key), ..named(request) };
        }
        Command::Txn(ops) => of_keys(ops),
        Command::CatalogTxn(ops) => of_operations(ops),
        Command::Register(registration) => match &registration.service {
            Some(registered) => service(&registered.name),
            None => (registration.checks.first())
                .map_or(Subject::Other, |check| service(&check.service_name)),
        },
        _ => Subject::Other,
    };
    Endpoint { subject, ..named(command.name()) }
}

/// A transaction counts for its first write, since conditions and reads often come before it.
fn of_keys(ops: &[KvOp]) -> Subject {
    let is_set = |op: &&KvOp| matches!(op.verb, KvVerb::Set | KvVerb::Cas(_));
    ops.iter().find(is_set).or(ops.first()).map_or(Subject::Other, |op| folder(&op.key))
}

fn of_operations(ops: &[TxnOp]) -> Subject {
    let subject = |op: &TxnOp| match op {
        TxnOp::Kv(op) => folder(&op.key),
        TxnOp::Catalog(_, row) => match &**row {
            CatalogRow::Service(_, row) => service(&row.name),
            CatalogRow::Node(_) | CatalogRow::Check(_) => Subject::Other,
        },
    };
    ops.iter().map(subject).find(|subject| *subject != Subject::Other).unwrap_or(Subject::Other)
}

fn folder(key: &[u8]) -> Subject {
    let start = &key[..key.len().min(NAME_BYTES_MAX)];
    // A slash at the start ends no name.
    match start.iter().skip(1).position(|byte| *byte == b'/') {
        Some(position) => Subject::Folder(Text::from(&start[..position + 2])),
        None => Subject::Other,
    }
}

fn service(name: &[u8]) -> Subject {
    if name.is_empty() || name.len() > NAME_BYTES_MAX {
        return Subject::Other;
    }
    Subject::Service(Text::from(name))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_key_counts_for_its_first_folder_and_is_never_shown_whole() {
        let long = format!("{}/k", "f".repeat(NAME_BYTES_MAX));
        for (key, expected) in [
            ("shop/carts/7", Some("shop/")),
            ("a/", Some("a/")),
            ("/shop/k", Some("/shop/")),
            ("password", None),
            ("/", None),
            ("", None),
            (&long, None),
        ] {
            let expected = expected.map_or(Subject::Other, |name| Subject::Folder(name.into()));
            assert_eq!(folder(key.as_bytes()), expected, "{key}");
        }
    }
}
