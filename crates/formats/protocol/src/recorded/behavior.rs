//! Samples of the fields of requests that only format 2 has.

use model::{BehaviorVersion, CheckLists, QuerySource, Session};
use serde::Serialize;

use super::{Messages, session};
use crate::{Format, ReadOptions, WriteOptions};

pub(super) fn fields() -> Messages {
    fn sample(name: &str, value: &impl Serialize) -> (String, Format, Vec<u8>) {
        (name.to_owned(), Format::Two, Format::Two.encode(value).unwrap())
    }
    let behavior = BehaviorVersion::V1_22;
    let lists = Some(CheckLists { checks: 1, node_checks: 0 });
    let client = Some([10, 0, 0, 1].into());
    vec![
        sample("ReadOptions.behavior", &ReadOptions { behavior, ..ReadOptions::default() }),
        sample("WriteOptions.behavior", &WriteOptions { behavior, ..WriteOptions::default() }),
        sample("Session.lists", &Session { lists, ..session() }),
        sample("QuerySource.client", &QuerySource { client, ..QuerySource::default() }),
    ]
}
