//! Samples of the fields of requests that only format 2 has.

use model::{CheckLists, Criteria, QuerySource, Session, TokenSelection, Uuid};
use serde::Serialize;

use super::{Messages, session};
use crate::{Format, ReadOptions, WriteOptions};

pub(super) fn fields() -> Messages {
    fn sample(name: &str, value: &impl Serialize) -> (String, Format, Vec<u8>) {
        (name.to_owned(), Format::Two, Format::Two.encode(value).unwrap())
    }
    let lists = Some(CheckLists { checks: 1, node_checks: 0 });
    let client = Some([10, 0, 0, 1].into());
    let tokens = TokenSelection {
        includes_local: true,
        includes_global: false,
        policy: Some(Uuid::max()),
        role: None,
        service: Some("s".into()),
        auth_method: None,
        accessor_prefix: Some("a".into()),
    };
    let criteria = Criteria {
        expression: "e".into(),
        datacenter: "d".into(),
        node_meta: [("k".into(), "v".into())].into(),
        tags: vec!["t".into()],
        tokens: Some(tokens),
        is_abridged: true,
    };
    let selecting = ReadOptions { criteria: Some(criteria.into()), ..ReadOptions::default() };
    vec![
        sample("ReadOptions.criteria", &selecting),
        sample("Session.lists", &Session { lists, ..session() }),
        sample("QuerySource.client", &QuerySource { client, ..QuerySource::default() }),
    ]
}

#[test]
fn the_behavior_that_0_7_0_sends_is_skipped() {
    let expected = WriteOptions { token: "t".into(), datacenter: "d".into() };
    for bytes in [
        &b"\x82\xa5token\xc4\x01t\xaadatacenter\xc4\x01d"[..],
        b"\x83\xa5token\xc4\x01t\xaadatacenter\xc4\x01d\xa8behavior\xa5V1_22",
    ] {
        assert_eq!(crate::format::receive::<WriteOptions>(bytes).unwrap(), expected);
    }
    let options = ReadOptions { index: 7, accepts_pages: true, ..ReadOptions::default() };
    let bytes = Format::Two.encode(&options).unwrap();
    assert_eq!(crate::format::receive::<ReadOptions>(&bytes).unwrap(), options);
}
