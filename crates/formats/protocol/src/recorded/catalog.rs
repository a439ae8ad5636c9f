//! Samples of the catalog's messages.

use std::sync::Arc;

use model::*;
use testkit::catalog::{defined_check, placed_service, weighted_service};

use super::{Messages, check, encoded, entry, node, service, session};

pub(super) fn ops() -> Vec<TxnOp> {
    let ops = [
        (CatalogVerb::Get, CatalogRow::Node(node())),
        (CatalogVerb::Set, CatalogRow::Service("web1".into(), weighted_service(service()))),
        (CatalogVerb::Cas(1), CatalogRow::Check(defined_check(check()))),
        (CatalogVerb::Delete, CatalogRow::Node(Node::default())),
        (CatalogVerb::DeleteCas(2), CatalogRow::Node(Node::default())),
    ];
    ops.map(|(verb, row)| TxnOp::Catalog(verb, Box::new(row))).to_vec()
}

pub(super) fn outcome() -> CatalogTxnOutcome {
    let mut tagged = check();
    tagged.set_service_tags(&["blue".into()]);
    let results = vec![
        TxnRow::Kv(TxnResult { entry: entry(), with_value: true }),
        TxnRow::Node(Arc::new(node())),
        TxnRow::Service(Arc::new(service())),
        TxnRow::Check(Arc::new(tagged)),
    ];
    TxnOutcome { results, errors: Vec::new() }
}

/// New fields of released messages.
pub(super) fn fields() -> Messages {
    let registrations = [RegistrationMode::SkipUnchanged, RegistrationMode::KeepNode].map(|mode| {
        let mut registration = Registration { checks: vec![check()], ..Registration::default() };
        registration.checks[0].set_kind("ttl".into());
        registration.mode = mode;
        (format!("Registration.{mode:?}"), registration)
    });
    let keeps = Registration { keeps_unchanged_node: true, ..Registration::default() };
    let registrations = [&registrations[..], &[("Registration.Keeps".to_owned(), keeps)]].concat();
    let report = Registration { mode: RegistrationMode::Report, ..Registration::default() };
    let bound = Session { service_checks: Some(Arc::new(vec!["c".into()])), ..session() };
    let endpoint = Endpoint::new(Arc::default(), Arc::new(weighted_service(service())), true);
    let lookup = ServiceLookup {
        service: "api".into(),
        tag: None,
        only_passing: false,
        record_type: RecordType::Srv,
        prefer_wan: false,
        limit: 3,
        seed: 30,
        port: Some("admin".into()),
    };
    let (record_type, translate_wan) = (RecordType::Srv, false);
    let detail = ResultDetail::Endpoints { record_type, translate_wan, reports_miss: true };
    let miss = ServiceEndpoints { has_names_below: Some(false), ..ServiceEndpoints::default() };
    [
        encoded(vec![("ResultDetail.reports_miss".to_owned(), detail)]),
        encoded(vec![("ServiceEndpoints.has_names_below".to_owned(), miss)]),
        encoded(vec![("ServiceLookup.port".to_owned(), lookup)]),
        encoded(registrations),
        encoded(vec![("Service.placement".to_owned(), placed_service(service()))]),
        encoded(vec![("Registration.Report".to_owned(), report)]),
        encoded(vec![("Session.service_checks".to_owned(), bound)]),
        encoded(vec![("Endpoint.weight".to_owned(), endpoint)]),
    ]
    .concat()
}
