//! The former codec of records, and its comparison with the present one.

use std::collections::BTreeSet;
use std::fmt::Debug;
use std::path::Path;

use hashicorp::encode_record;
use proptest::prelude::*;
use wire::msgpack::{Decoder, RecordReader};

use self::samples::Dice;
use super::{InvalidRecord, Record, RecordKind, RecordValidator};
use super::{begin, invalid_record, mark, validator};
use crate::archive as new;

mod acl;
mod acl_fields;
mod acl_login;
mod acl_policy;
mod acl_token;
mod catalog;
mod catalog_details;
mod coordinate;
mod fields;
mod health;
mod query;
mod samples;
mod session;

fn bytes(write: impl FnOnce(&mut Vec<u8>)) -> Vec<u8> {
    let mut bytes = Vec::new();
    write(&mut bytes);
    bytes
}

/// Returns the bytes that both write.
#[track_caller]
fn written(old: impl FnOnce(&mut Vec<u8>), new: impl FnOnce(&mut Vec<u8>)) -> Vec<u8> {
    let (old, new) = (bytes(old), bytes(new));
    assert!(old == new, "\nold {}\nnew {}", old.escape_ascii(), new.escape_ascii());
    old
}

/// Returns what both read from the object.
#[track_caller]
fn same<T: Debug + PartialEq>(object: &[u8], old: T, new: T) -> T {
    // Damage can make a coordinate NaN.
    let is_same = old == new
        || (format!("{old:?}").contains("NaN") && format!("{old:?}") == format!("{new:?}"));
    assert!(is_same, "\n{}\nold {old:?}\nnew {new:?}", object.escape_ascii());
    old
}

fn token_bytes(row: &model::AclToken) -> Vec<u8> {
    written(|out| acl::encode(out, row), |out| encode_record(out, row));
    written(|out| acl_token::encode_record(out, row), |out| new::acl::encode_token(out, row))
}

/// Compares all that is done with a record: decoding, encoding of the result, marking and stripping.
fn compare(kind: RecordKind, it: &[u8]) -> Result<(), InvalidRecord> {
    let validated = || RecordValidator::default().validate(kind.byte(), it);
    let (mut old_room, mut new_room) = (Vec::new(), Vec::new());
    match kind {
        RecordKind::Register => {
            same(it, catalog::strip_unmarked(it), new::catalog::strip_unmarked(it));
            _ = same(
                it,
                catalog::to_chunk(it, &mut old_room),
                new::catalog::to_chunk(it, &mut new_room),
            );
            let row = same(it, catalog::decode(it), new::catalog::decode(it))?;
            let (service, check) = (row.service.as_ref(), row.checks.first());
            written(
                |out| catalog::encode(out, &row.node, service, check),
                |out| new::catalog::encode(out, &row.node, service, check),
            );
        }
        RecordKind::Query => {
            same(it, query::strip_unmarked(it), new::query::strip_unmarked(it));
            _ = same(
                it,
                query::to_chunk(it, &mut old_room),
                new::query::to_chunk(it, &mut new_room),
            );
            if let Some(value) = new::import::field(it, "Service.Failover.Targets") {
                let targets = hashicorp::Reader::part_of_record(value.clone())
                    .value::<Vec<hashicorp::query::Target>>();
                let targets =
                    targets.ok().map(|all| all.into_iter().map(|it| it.datacenter).collect());
                same(it, query::targets(&mut Decoder::clone(&value)).ok(), targets);
            }
            let row = same(it, query::decode(it), new::query::decode(it))?;
            written(|out| query::encode(out, &row), |out| new::query::encode(out, &row));
        }
        RecordKind::Session => {
            let row = same(it, session::decode(it), new::session::decode(it))?;
            written(|out| session::encode(out, &row), |out| new::session::encode(out, &row));
        }
        RecordKind::Coordinates => {
            for row in same(it, coordinate::decode(it), new::coordinate::decode(it))? {
                written(
                    |out| coordinate::encode(out, &row.node, &row.coord),
                    |out| new::coordinate::encode(out, &row),
                );
            }
        }
        RecordKind::Acl => {
            _ = token_bytes(&same(it, acl::decode(it), new::acl::decode_legacy_token(it))?)
        }
        RecordKind::AclToken => {
            _ = token_bytes(&same(it, acl_token::decode(it), new::acl::decode_token(it))?)
        }
        RecordKind::AclPolicy => {
            let row = validated()
                .map(|record| if let Record::AclPolicy(row) = record { row } else { panic!() });
            let row = same(it, acl_policy::decode_policy(it), row)?;
            written(|out| acl_policy::encode_policy(out, &row), |out| encode_record(out, &row));
        }
        RecordKind::AclRole => {
            let row = validated()
                .map(|record| if let Record::AclRole(row) = record { row } else { panic!() });
            let row = same(it, acl_policy::decode_role(it), row)?;
            written(|out| acl_policy::encode_role(out, &row), |out| encode_record(out, &row));
        }
        RecordKind::AuthMethod => {
            let row = same(it, acl_login::decode_method(it), new::acl::decode_method(it))?;
            written(|out| acl_login::encode_method(out, &row), |out| encode_record(out, &row));
        }
        RecordKind::BindingRule => {
            let row = same(it, acl_login::decode_rule(it), new::acl::decode_rule(it))?;
            written(|out| acl_login::encode_rule(out, &row), |out| encode_record(out, &row));
        }
        // They keep their codecs.
        RecordKind::Kvs | RecordKind::Tombstone | RecordKind::ReplicatedKey | RecordKind::Trust => {
        }
    }
    Ok(())
}

/// Returns a record of each type, which both codecs have written.
fn records(dice: &mut Dice) -> [(RecordKind, Vec<u8>); 9] {
    let (datacenter, node) = (dice.text(), dice.node());
    let (service, checks) = (dice.maybe(Dice::service), dice.list(Dice::check));
    let (query, session, place) = (dice.query(), dice.session(), dice.coordinate());
    let (policy, role, method, rule) = (dice.policy(), dice.role(), dice.method(), dice.rule());
    let token = token_bytes(&dice.token());
    [
        (
            RecordKind::Register,
            written(
                |out| catalog::encode_in(out, &datacenter, &node, service.as_ref(), &checks),
                |out| new::catalog::encode_in(out, &datacenter, &node, service.as_ref(), &checks),
            ),
        ),
        (
            RecordKind::Query,
            written(|out| query::encode(out, &query), |out| new::query::encode(out, &query)),
        ),
        (
            RecordKind::Session,
            written(
                |out| session::encode(out, &session),
                |out| new::session::encode(out, &session),
            ),
        ),
        (
            RecordKind::Coordinates,
            written(
                |out| coordinate::encode(out, &place.node, &place.coord),
                |out| new::coordinate::encode(out, &place),
            ),
        ),
        (RecordKind::from_byte(token[0]).unwrap(), token[1..].to_vec()),
        (
            RecordKind::AclPolicy,
            written(
                |out| acl_policy::encode_policy(out, &policy),
                |out| encode_record(out, &policy),
            ),
        ),
        (
            RecordKind::AclRole,
            written(|out| acl_policy::encode_role(out, &role), |out| encode_record(out, &role)),
        ),
        (
            RecordKind::AuthMethod,
            written(
                |out| acl_login::encode_method(out, &method),
                |out| encode_record(out, &method),
            ),
        ),
        (
            RecordKind::BindingRule,
            written(|out| acl_login::encode_rule(out, &rule), |out| encode_record(out, &rule)),
        ),
    ]
}

proptest! {
    #![proptest_config(ProptestConfig { max_shrink_iters: 0, failure_persistence: None, ..ProptestConfig::default() })]

    #[test]
    fn both_agree_on_generated_and_damaged_records(seed: u64) {
        let dice = &mut Dice(seed);
        for (kind, object) in records(dice) {
            _ = compare(kind, &object);
            for _ in 0..8 {
                _ = compare(kind, &dice.damage(&object));
            }
        }
    }
}

#[test]
fn the_damage_reaches_each_kind_of_error() {
    let (dice, mut errors) = (&mut Dice(1), BTreeSet::new());
    for _ in 0..1500 {
        for (kind, object) in records(dice) {
            errors.extend(compare(kind, &dice.damage(&object)).err().map(|it| it.to_string()));
        }
    }
    // Chance rarely puts a long list into a nested field, so each nil, list and map is replaced by one in turn.
    for (kind, object) in (0..30).flat_map(|_| records(dice)) {
        for at in (0..object.len()).filter(|at| matches!(object[*at], 0x80..=0x9f | 0xc0)) {
            for marker in [0xdd, 0xdf] {
                let long = [&object[..at], &[marker, 0, 1, 0, 1]].concat();
                errors.extend(compare(kind, &long).err().map(|it| it.to_string()));
            }
        }
    }
    // The same for a namespace, and for a time of an unknown version.
    for object in [&b"\x81\xa9Namespace\xa1a"[..], b"\x81\xaaCreateTime\xa1\x03"] {
        errors.extend(compare(RecordKind::AclToken, object).err().map(|it| it.to_string()));
    }
    let parts = [
        "in ACL privileges",
        "in the batch",
        "in Config",
        "in Tags",
        "needs Consul Enterprise",
        "invalid time",
        "acl: failed to build primary index",
        "inserting check",
        "index 'session'",
        "is too large",
        "binary bytes",
    ];
    let is_missing = |part: &&str| !errors.iter().any(|error| error.contains(part));
    assert_eq!(Vec::from_iter(parts.into_iter().filter(is_missing)), [""; 0]);
}

#[test]
fn both_agree_on_all_snapshots_in_the_fixtures() {
    let mut folders = vec![Path::new(env!("CARGO_MANIFEST_DIR")).join("../../../fixtures")];
    let (dice, mut snapshots, mut records) = (&mut Dice(2), 0, 0);
    while let Some(path) = folders.pop() {
        if path.is_dir() {
            folders.extend(path.read_dir().unwrap().map(|entry| entry.unwrap().path()));
        } else if path.extension().is_some_and(|it| it == "snap") {
            let mut state = Vec::new();
            // The records of a damaged archive are compared as far as they can be read.
            _ = wire::archive::unpack(std::fs::File::open(&path).unwrap(), &mut state);
            let Ok(mut reader) = RecordReader::open(&state[..]) else { continue };
            snapshots += 1;
            while let Ok(Some(record)) = reader.next_record() {
                let kind = RecordKind::from_byte(record.kind).filter(|it| *it != RecordKind::Kvs);
                let Some(kind) = kind else { continue };
                records += 1;
                _ = compare(kind, record.bytes);
                for _ in 0..if state.len() < 100_000 { 50 } else { 1 } {
                    _ = compare(kind, &dice.damage(record.bytes));
                }
            }
        }
    }
    println!("{snapshots} snapshots, {records} records other than keys");
    assert!(snapshots > 40 && records > 200);
}
