//! Removes the rows that a caller's [`Criteria`] reject from a response.

use std::sync::Arc;

use filter::{Predicate, Schema, catalog, criteria};
use model::{Criteria, ReadResponse};

use crate::budget::RowBudget;

/// The cost of compiling a long or regular expression, in rows. It is too high for the event loop.
const SLOW_COMPILATION: usize = 4096;

/// Charges the compilation of an expression, and returns whether it is within the budget.
pub(super) fn may_compile(expression: &[u8], budget: &RowBudget) -> bool {
    budget.spend(if filter::is_slow_to_compile(expression) { SLOW_COMPILATION } else { 0 })
}

/// The selection among the rows of one response.
#[derive(Debug)]
pub struct RowSelection<'a> {
    criteria: &'a Criteria,
    steps: filter::Budget,
}

impl<'a> RowSelection<'a> {
    /// Prepares a selection, and charges it to the budget of its read.
    pub fn new(criteria: &'a Criteria, budget: &RowBudget) -> Self {
        may_compile(&criteria.expression, budget);
        Self { criteria, steps: budget.for_expressions() }
    }

    /// Selects in a response that ACLs have already filtered, so that a caller can't probe what they hide.
    ///
    /// Rows stay if the expression is invalid, or once it has used up its steps. The caller then decides about them.
    pub fn apply(&self, response: &mut ReadResponse) {
        use ReadResponse as R;
        match response {
            R::CatalogNodes(rows) => self.retain(rows, &criteria::nodes(self.criteria)),
            R::CatalogService(rows) => {
                self.retain(rows, &criteria::instances(self.criteria, catalog::service_node));
            }
            R::HealthService(rows) => {
                self.retain(rows, &criteria::instances(self.criteria, catalog::instance));
            }
            R::HealthNode(rows)
            | R::HealthChecks(rows)
            | R::HealthState(rows)
            | R::MatchingChecks(rows) => self.retain_by_expression(rows, catalog::check),
            R::SessionList(rows) | R::SessionNode(rows) => {
                self.retain_by_expression(rows, filter::session::session);
            }
            R::QueryList(rows) => self.retain_by_expression(rows, filter::query::query),
            R::TokenList(rows) => {
                rows.retain(|token| {
                    self.criteria.tokens.as_ref().is_none_or(|it| it.matches(token))
                });
            }
            _ => {}
        }
    }

    fn retain_by_expression<T: 'static>(&self, rows: &mut Vec<Arc<T>>, schema: Schema<T>) {
        self.retain(rows, &criteria::rows(self.criteria, schema));
    }

    fn retain<T>(&self, rows: &mut Vec<Arc<T>>, predicate: &Predicate<T>) {
        rows.retain(|row| self.steps.evaluate(predicate, &**row).unwrap_or(true));
    }
}
