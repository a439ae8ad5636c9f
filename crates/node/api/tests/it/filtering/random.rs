//! Random expressions: valid ones against a naive evaluator over JSON, and arbitrary ones against panics.

use std::sync::Arc;

use model::{Check, Instance, Node, Service, Text};
use proptest::collection::{btree_map, vec};
use proptest::prelude::*;
use proptest::sample::select;
use proptest::test_runner::RngSeed;
use serde_json::Value;

use super::list;

const WORDS: &[&str] = &["", "a", "b", "ab", "A"];
const STRINGS: &[&str] =
    &["Node.Node", "Node.TaggedAddresses.a", "Service.Meta.a", "Service.Meta.b", "Checks.Status"];
const COLLECTIONS: &[&str] =
    &["Node.TaggedAddresses", "Service.Tags", "Service.Meta", "Checks.ServiceTags"];
const OPERATORS: &[&str] = &[
    "is empty",
    "is not empty",
    "in",
    "not in",
    "contains",
    "not contains",
    "==",
    "!=",
    "matches",
    "not matches",
];

#[derive(Debug, Clone)]
enum Expression {
    /// Selector, operator and value.
    Condition((&'static str, &'static str, &'static str)),
    Not(Box<Self>),
    And(Vec<Self>),
    Or(Vec<Self>),
}

impl Expression {
    /// Writes parentheses only where the precedence of the surrounding operator needs them.
    fn text(&self, outer: u8) -> String {
        let join = |operands: &[Self], keyword: &str, own| {
            let text = operands.iter().map(|it| it.text(own)).collect::<Vec<_>>().join(keyword);
            if own < outer { format!("({text})") } else { text }
        };
        match self {
            Self::Condition((selector, operator, value)) => match operator.rsplit(' ').next() {
                Some("empty") => format!("{selector} {operator}"),
                Some("in") => format!("{value:?} {operator} {selector}"),
                Some("matches") => format!("{selector} {operator} `{value}$`"),
                _ => format!("{selector} {operator} {value:?}"),
            },
            Self::Not(inner) => format!("not {}", inner.text(2)),
            Self::And(operands) => join(operands, " and ", 1),
            Self::Or(operands) => join(operands, " or ", 0),
        }
    }

    fn holds(&self, row: &Value) -> bool {
        match self {
            Self::Condition((selector, operator, value)) => {
                compare(row, &selector.split('.').collect::<Vec<_>>(), operator, value)
            }
            Self::Not(inner) => !inner.holds(row),
            Self::And(operands) => operands.iter().all(|it| it.holds(row)),
            Self::Or(operands) => operands.iter().any(|it| it.holds(row)),
        }
    }
}

fn compare(found: &Value, path: &[&str], operator: &str, value: &str) -> bool {
    if let [name, rest @ ..] = path {
        return match found {
            Value::Array(items) => items.iter().any(|item| compare(item, path, operator, value)),
            _ => compare(&found[name], rest, operator, value),
        };
    }
    let positive = operator.replace("not ", "").replace('!', "=");
    let holds = match (positive.as_str(), found) {
        ("is empty", _) => ["null", "[]", "{}", "\"\""].contains(&found.to_string().as_str()),
        ("==", Value::String(text)) => text == value,
        ("==", Value::Number(number)) => number.as_i64() == value.parse().ok(),
        ("matches", Value::String(text)) => text.ends_with(value),
        (_, Value::String(text)) => text.contains(value),
        (_, Value::Array(items)) => items.contains(&value.into()),
        (_, Value::Object(fields)) => fields.contains_key(value),
        _ => false,
    };
    holds == (positive == operator)
}

fn expression() -> impl Strategy<Value = Expression> {
    let condition = prop_oneof![
        5 => (select(STRINGS), select(OPERATORS), select(WORDS)),
        3 => (select(COLLECTIONS), select(&OPERATORS[..6]), select(WORDS)),
        1 => (Just("Checks"), select(&OPERATORS[..2]), Just("")),
        1 => (Just("Service.Port"), select(&OPERATORS[6..8]), Just("1")),
    ];
    condition.prop_map(Expression::Condition).prop_recursive(4, 16, 2, |inner| {
        prop_oneof![
            inner.clone().prop_map(|it| Expression::Not(Box::new(it))),
            vec(inner.clone(), 2).prop_map(Expression::And),
            vec(inner, 2).prop_map(Expression::Or),
        ]
    })
}

fn instance() -> impl Strategy<Value = Arc<Instance>> {
    let word = || select(WORDS).prop_map(Text::from);
    let map = || btree_map(word(), word(), 0..4);
    let node = (word(), prop::option::of(map())).prop_map(|(name, tagged_addresses)| {
        Arc::new(Node { name, tagged_addresses, ..Node::default() })
    });
    let service =
        (prop::option::of(vec(word(), 0..3)), map(), 0..3i64).prop_map(|(tags, meta, port)| {
            Arc::new(Service { tags, meta, port, ..Service::default() })
        });
    let check = (word(), word()).prop_map(|(status, service_id)| {
        Arc::new(Check { status, service_id, ..Check::default() })
    });
    (node, service, vec(check, 0..3)).prop_map(|(node, service, checks)| {
        Arc::new(Instance { node, service, checks, rendered: Default::default() })
    })
}

const FRAGMENTS: &[&str] = &[
    "",
    "\"",
    "`",
    "\\",
    "\\u",
    "\\UFFFFFFFF",
    "\\777",
    "\\xé",
    "é",
    "(",
    ")",
    "[",
    "]",
    ".",
    "not ",
    "\0",
];

proptest! {
    #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(1), ..ProptestConfig::default() })]

    #[test]
    fn results_equal_those_of_a_naive_evaluator(expression in expression(), rows in vec(instance(), 8)) {
        let mut expected = list("health", rows.clone(), "").0.unwrap();
        expected.retain(|row| expression.holds(row));
        prop_assert_eq!(list("health", rows, &expression.text(0)).0, Ok(expected));
    }

    #[test]
    fn damaged_expressions_are_evaluated_or_refused(
        expression in expression(),
        edits in vec((any::<usize>(), select(FRAGMENTS)), 8),
    ) {
        for (at, fragment) in edits {
            let mut text = expression.text(0);
            let at = at % text.len();
            text.replace_range(at..=at, fragment);
            api::evaluate_filter(&text.as_bytes()[..text.len().min(at + 2)]);
            if let Err(error) = super::holds(&text) {
                let causes = ["expected ", "selector ", "error parsing regexp"];
                prop_assert!(causes.iter().any(|cause| error.contains(cause)), "{}", error);
            }
        }
    }
}
