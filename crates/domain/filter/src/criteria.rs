//! The tests that a read's [`Criteria`] and a prepared query's tags stand for.
//!
//! An invalid expression selects every row. Whoever has made the criteria has compiled it before, and reports the error.

use std::collections::BTreeSet;

use model::{Criteria, Instance, Node, Service, Text};

use crate::catalog::{self, has_node_meta, has_tag};
use crate::{Predicate, Schema};

/// Returns the test of rows that only the expression concerns.
pub fn rows<T: 'static>(criteria: &Criteria, schema: Schema<T>) -> Predicate<T> {
    with_expression(Vec::new(), criteria, schema)
}

/// Returns the test of nodes.
pub fn nodes(criteria: &Criteria) -> Predicate<Node> {
    let has_meta = has_node_meta(criteria.node_meta.clone(), |node: &Node| node);
    with_expression(vec![has_meta], criteria, catalog::node)
}

/// Returns the test of instances. The catalog and the health endpoints each have a schema for them.
pub fn instances(criteria: &Criteria, schema: Schema<Instance>) -> Predicate<Instance> {
    let mut tests = vec![has_node_meta(criteria.node_meta.clone(), |row: &Instance| &row.node)];
    tests.extend(criteria.tags.iter().map(|tag| has_tag(tag)));
    with_expression(tests, criteria, schema)
}

fn with_expression<T: 'static>(
    mut tests: Vec<Predicate<T>>,
    criteria: &Criteria,
    schema: Schema<T>,
) -> Predicate<T> {
    tests.extend(crate::compile(&criteria.expression, schema, &criteria.datacenter).ok());
    crate::all(tests)
}

/// The tags of a prepared query, in lower case.
#[derive(Debug, Default)]
pub struct QueryTags {
    required: BTreeSet<Text>,
    /// Those that the query writes with a leading `!`.
    excluded: BTreeSet<Text>,
}

impl<'a> FromIterator<&'a Text> for QueryTags {
    fn from_iter<I: IntoIterator<Item = &'a Text>>(written: I) -> Self {
        let mut tags = Self::default();
        for tag in written {
            match tag.strip_prefix(b"!") {
                Some(excluded) => tags.excluded.insert(model::to_lowercase(excluded)),
                None => tags.required.insert(tag.to_lowercase()),
            };
        }
        tags
    }
}

impl QueryTags {
    /// Returns the tags that a service must have.
    pub fn required(&self) -> impl Iterator<Item = &Text> {
        self.required.iter()
    }

    /// Whether they select a service. The time is proportional to the service's tags, however many the query has.
    pub fn select(&self, service: &Service) -> bool {
        if self.required.is_empty() && self.excluded.is_empty() {
            return true;
        }
        let tags = BTreeSet::from_iter(service.tags.iter().flatten().map(|tag| tag.to_lowercase()));
        self.required.is_subset(&tags) && self.excluded.is_disjoint(&tags)
    }
}
