//! Samples of the messages that say who has sent a request.

use std::time::Duration;

use model::operation::top::{Caller, Endpoint, Load, Request, Sample, Server, Subject, Table};
use model::{Grant, Operation, OperationResponse, ResolvedToken};

use super::{encoded, id};
use crate::{Format, SaveOptions, Source};

pub(super) fn operation() -> Operation {
    Operation::Top(Request { duration: Duration::from_secs(1), is_part: true })
}

fn table<K>(keys: impl IntoIterator<Item = K>) -> Table<K> {
    let cpu = Duration::from_secs(4);
    let load = Load { requests: 1, denied: 2, refused: 3, cpu, growth_bytes: -5 };
    Table { rows: keys.into_iter().map(|key| (key, load)).collect(), others: load }
}

pub(super) fn operated() -> OperationResponse {
    let subjects = [
        Subject::Other,
        Subject::Folder("a/".into()),
        Subject::Service("web".into()),
        Subject::Hidden,
    ];
    OperationResponse::Top(Box::new(Sample {
        duration: Duration::from_secs(6),
        servers: vec![Server { name: "s1".to_owned(), error: Some("why".to_owned()) }],
        tokens: table([Caller::Nobody, Caller::Unknown, Caller::Token(id(7))]),
        descriptions: [(id(7), "shop".into())].into(),
        machines: table(["10.0.0.1".to_owned()]),
        endpoints: table(subjects.map(|subject| Endpoint { request: "R".to_owned(), subject })),
    }))
}

pub(super) fn parts() -> Vec<(String, Format, Vec<u8>)> {
    let resolved = ResolvedToken {
        grant: Grant::Everything,
        ttl: Duration::from_secs(8),
        expires_in: None,
        accessor: Some(id(9)),
        server: model::ResolvingServer::default(),
    };
    let source = Some(Source::Address([10, 0, 0, 1].into()));
    let save = SaveOptions { source, ..SaveOptions::default() };
    [
        encoded(vec![("ResolvedToken.Accessor".to_owned(), resolved)]),
        encoded(vec![("SaveOptions.Source".to_owned(), save)]),
    ]
    .concat()
}
