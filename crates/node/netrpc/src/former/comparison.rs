//! Compares the former codec with the present one: the bytes of rows, and the rows or errors of bodies.

use std::sync::Arc;

use model::{CatalogRow, CatalogVerb, Check, Instance, Registration, Service, TxnOp};
use proptest::prelude::*;

use self::samples::Dice;
use crate::codec::tests::body;
use crate::{codec as new, former as old, recordings};

#[path = "../../../../cluster/store/src/archive/former/samples.rs"]
mod samples;

/// Asserts that both write the same for `$value`, and that `$convert` makes the same of what they read, also after
/// damage. The expressions name the codec as `codec`.
macro_rules! compare {
    ($dice:ident, $type:ty, $value:expr, $convert:expr) => {{
        let (old_bytes, read_old) = compare!(@with old, $type, $value, $convert);
        let (new_bytes, read_new) = compare!(@with new, $type, $value, $convert);
        assert!(old_bytes == new_bytes, "\nold {}\nnew {}", old_bytes.escape_ascii(), new_bytes.escape_ascii());
        for round in 0..8 {
            let bytes = if round == 0 { old_bytes.clone() } else { $dice.damage(&old_bytes) };
            let (old, new) = (read_old(&bytes), read_new(&bytes));
            assert!(old == new, "\n{}\nold {old:?}\nnew {new:?}", bytes.escape_ascii());
        }
    }};
    (@with $codec:ident, $type:ty, $value:expr, $convert:expr) => {{
        use $codec as codec;
        let value: $type = $value;
        let read = |bytes: &[u8]| codec::decode::<$type>(bytes).map($convert).map_err(|it| it.to_string());
        (codec::encode(&value), read)
    }};
}

fn parts(instance: Instance) -> (Arc<model::Node>, Arc<Service>, Vec<Arc<Check>>) {
    (instance.node, instance.service, instance.checks)
}

fn compare_catalog(dice: &mut Dice) {
    let (node, service, check, dc) = (dice.node(), dice.service(), dice.check(), dice.text());
    compare!(dice, Service, service.clone(), |it| it);
    compare!(dice, Check, check.clone(), |it| it);
    let instance = Instance {
        node: node.clone().into(),
        service: service.clone().into(),
        checks: dice.list(|it| it.check().into()),
        rendered: Default::default(),
    };
    compare!(
        dice,
        codec::catalog::ServiceNode,
        codec::catalog::ServiceNode::new(&instance, &dc),
        |it| parts(it.into())
    );
    compare!(
        dice,
        codec::health::CheckServiceNode,
        codec::health::CheckServiceNode::new(&instance, &dc),
        |it| parts(it.into())
    );
    let checks = dice.list(Dice::check);
    let registration =
        Registration { node, service: Some(service.clone()), checks, ..Registration::default() };
    compare!(
        dice,
        codec::catalog::RegisterRequest,
        codec::catalog::RegisterRequest::new(&registration, Default::default()),
        Registration::try_from
    );
    for row in [CatalogRow::Service(dc, service), CatalogRow::Check(check)] {
        let op = TxnOp::Catalog(CatalogVerb::Cas(7), Box::new(row));
        compare!(dice, codec::txn::Op, (&op).into(), TxnOp::try_from);
    }
    let place = dice.coordinate();
    // Damage can make a coordinate NaN.
    compare!(dice, model::NodeCoordinate, place.clone(), |it| format!("{it:?}"));
    let (query, session) = (dice.query(), dice.session());
    compare!(dice, model::PreparedQuery, query.clone(), |it| it);
    compare!(dice, codec::query::Query, (&query).into(), codec::query::Query::checked);
    compare!(
        dice,
        codec::session::Session,
        codec::session::Session::new(&session, model::BehaviorVersion::V1_22),
        model::Session::try_from
    );
}

fn compare_acl(dice: &mut Dice) {
    let (row, policy, role) = (dice.token(), dice.policy(), dice.role());
    let (method, rule) = (dice.method(), dice.rule());
    compare!(dice, model::AclToken, row.clone(), |it| it);
    let token = model::Token {
        secret: model::TokenId(row.id),
        description: row.name,
        details: *row.details.unwrap_or_default(),
        legacy_type: row.kind,
        legacy_rules: row.rules,
        create_index: row.create_index,
        modify_index: row.modify_index,
    };
    compare!(dice, codec::acl::Token, (&token).into(), model::Token::from);
    compare!(dice, codec::acl::Policy, (&policy).into(), |it| it.row);
    compare!(dice, codec::acl::Role, (&role).into(), |it| it.row);
    compare!(dice, codec::acl_login::Method, (&method).into(), model::AuthMethod::from);
    compare!(dice, codec::acl_login::Rule, (&rule).into(), model::BindingRule::from);
}

proptest! {
    #![proptest_config(ProptestConfig { max_shrink_iters: 0, failure_persistence: None, ..ProptestConfig::default() })]

    #[test]
    fn both_agree_on_generated_and_damaged_rows(seed: u64) {
        compare_catalog(&mut Dice(seed));
        compare_acl(&mut Dice(seed));
    }
}

#[test]
fn both_agree_on_the_recorded_calls() {
    let (dice, mut compared) = (&mut Dice(1), 0);
    for call in recordings::read("calls") {
        let ((method, request), (_, response)) = (body(&call, "asked"), body(&call, "answered"));
        let Some(at) = old::fuzzing::METHODS.iter().position(|it| it.0.contains(&&*method)) else {
            continue;
        };
        let (old, new) = (old::fuzzing::METHODS[at], new::fuzzing::METHODS[at]);
        for (bytes, old, new) in [(request, old.1, new.1), (response, old.2, new.2)] {
            let both = |bytes: &[u8]| {
                (old(bytes).map_err(|it| it.to_string()), new(bytes).map_err(|it| it.to_string()))
            };
            // The former records could hold a nil where a row has a default, so the rest is compared as rows, above.
            let (was, is) = both(&bytes);
            let normalized = was.and_then(|bytes| both(&bytes).1);
            assert!(normalized == is, "{}", call.name());
            for _ in 0..30 {
                let (was, is) = both(&dice.damage(&bytes));
                assert_eq!(was.err(), is.err(), "{}", call.name());
            }
            compared += 1;
        }
    }
    assert!(compared > 200, "{compared}");
}

#[test]
fn both_write_the_zero_value_of_each_body_alike() {
    for (old, new) in old::fuzzing::METHODS.iter().zip(new::fuzzing::METHODS) {
        assert_eq!(old.1(b"\xc0").unwrap(), new.1(b"\xc0").unwrap(), "{:?}", old.0);
        assert_eq!(old.2(b"\xc0").unwrap(), new.2(b"\xc0").unwrap(), "{:?}", old.0);
    }
}
