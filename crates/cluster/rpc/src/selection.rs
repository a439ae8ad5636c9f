//! Selects among the rows of a list within a budget: on the event loop if that is quick, and otherwise in the background.
//!
//! Each protocol has one [`Selector`]. A request fills in a [`Selection`], compiles it before its read, and applies the
//! [`RowFilter`] afterwards.

use std::any::Any;
use std::borrow::Borrow;
use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;

use filter::{Budget, Predicate, Schema};
use futures::future::{BoxFuture, FutureExt as _};
use futures::stream::{self, BoxStream, StreamExt as _, TryStreamExt as _};
use model::{Error, Text};
use tokio::sync::Semaphore;

/// The longest list that is filtered on the event loop, which also frees the rejected rows.
const INLINE_ROWS_MAX: usize = 1024;

/// What the selections of one protocol share. `E` is the protocol's error.
#[derive(Debug)]
pub struct Selector<E> {
    /// Lets one filter at a time use a background thread, so that other long work doesn't queue behind expensive ones.
    permits: Arc<Semaphore>,
    needs_quotes: bool,
    invalid: fn(filter::Error) -> E,
}

impl<E> Selector<E> {
    /// Creates a selector. With `needs_quotes` it applies [`filter::require_quotes`]; `invalid` makes its errors.
    pub fn new(needs_quotes: bool, invalid: fn(filter::Error) -> E) -> Arc<Self> {
        Arc::new(Self { permits: Arc::new(Semaphore::new(1)), needs_quotes, invalid })
    }
}

/// The criteria of a request for rows of type `T`.
pub struct Selection<T, E> {
    /// The selector of the request's protocol.
    pub selector: Arc<Selector<E>>,
    /// The selectors that the expression may use.
    pub schema: Schema<T>,
    /// The filter expression; empty without one.
    pub expression: Text,
    /// The datacenter of the rows.
    pub datacenter: Text,
    /// Other tests, which run before the expression.
    pub predicates: Vec<Predicate<T>>,
}

impl<T, E> fmt::Debug for Selection<T, E> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Selection").field("expression", &self.expression).finish_non_exhaustive()
    }
}

impl<T: 'static, E> Selection<T, E> {
    /// Returns whether the request has no criteria.
    pub fn is_empty(&self) -> bool {
        self.expression.is_empty() && self.predicates.is_empty()
    }

    /// Compiles the criteria. Call it before a blocking query, so that an invalid expression fails at once.
    ///
    /// # Errors
    /// If the expression is invalid.
    pub async fn compile(self) -> Result<RowFilter<T, E>, E> {
        if self.is_empty() {
            return Ok(RowFilter { selector: self.selector, predicate: None });
        }
        let Self { selector, schema, expression, datacenter, mut predicates } = self;
        let is_slow = filter::is_slow_to_compile(&expression);
        let needs_quotes = selector.needs_quotes;
        let compile = move || {
            let predicate = filter::compile(&expression, schema, &datacenter)?;
            if needs_quotes {
                filter::require_quotes(&expression)?;
            }
            Ok(predicate)
        };
        let compiled =
            if is_slow { in_background(&selector.permits, compile).await } else { compile() };
        predicates.push(compiled.map_err(selector.invalid)?);
        Ok(RowFilter { selector, predicate: Some(filter::all(predicates)) })
    }
}

/// A compiled [`Selection`].
pub struct RowFilter<T, E> {
    selector: Arc<Selector<E>>,
    /// `None` selects all rows.
    predicate: Option<Predicate<T>>,
}

impl<T, E> fmt::Debug for RowFilter<T, E> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("RowFilter").finish_non_exhaustive()
    }
}

impl<T: Send + Sync + 'static, E: 'static> RowFilter<T, E> {
    /// Adds tests, which run after the others.
    pub fn extend(&mut self, tests: impl IntoIterator<Item = Predicate<T>>) {
        let all = Vec::from_iter(self.predicate.take().into_iter().chain(tests));
        self.predicate = (!all.is_empty()).then(|| filter::all(all));
    }

    /// Returns the selected rows, in their order.
    ///
    /// # Errors
    /// If the evaluation exceeds its budget.
    pub fn apply<R: Borrow<T> + Send + 'static>(
        self,
        rows: Vec<R>,
    ) -> impl Future<Output = Result<Vec<R>, E>> {
        self.apply_by(rows, R::borrow)
    }

    /// Returns the entries whose values are selected.
    ///
    /// # Errors
    /// If the evaluation exceeds its budget.
    pub async fn apply_to_map(
        self,
        map: BTreeMap<Text, Arc<T>>,
    ) -> Result<BTreeMap<Text, Arc<T>>, E> {
        let entries: Vec<_> = map.into_iter().collect();
        self.apply_by(entries, |entry| &entry.1).await.map(BTreeMap::from_iter)
    }

    /// Selects among the rows of a list that arrives in parts. All parts share one budget.
    pub fn apply_to_parts(
        self,
        parts: BoxStream<'static, Result<Vec<Arc<T>>, Error>>,
    ) -> BoxStream<'static, Result<Vec<Arc<T>>, Error>> {
        let Self { selector, predicate: Some(predicate) } = self else { return parts };
        let start = (parts, selector, predicate, Budget::background());
        let selected =
            stream::try_unfold(start, |(mut parts, selector, predicate, budget)| async move {
                let Some(mut rows) = parts.try_next().await? else { return Ok(None) };
                let work = move || {
                    let done = retain(&mut rows, |row| budget.evaluate(&predicate, row));
                    done.map(|()| (rows, predicate, budget))
                };
                let done = in_background(&selector.permits, work).await;
                let (rows, predicate, budget) =
                    done.map_err(|it| Error::Invalid(it.to_string()))?;
                Ok(Some((rows, (parts, selector, predicate, budget))))
            });
        selected.boxed()
    }

    async fn apply_by<R: Send + 'static>(
        self,
        mut rows: Vec<R>,
        value: fn(&R) -> &T,
    ) -> Result<Vec<R>, E> {
        let Some(predicate) = self.predicate else {
            return Ok(rows);
        };
        let retain = move |rows: &mut Vec<R>, budget: Budget| {
            retain(rows, |row| budget.evaluate(&predicate, value(row)))
        };
        if rows.len() <= INLINE_ROWS_MAX && retain(&mut rows, Budget::inline()).is_ok() {
            return Ok(rows);
        }
        let work = move || retain(&mut rows, Budget::background()).map(|()| rows);
        in_background(&self.selector.permits, work).await.map_err(self.selector.invalid)
    }
}

/// Keeps the rows that pass a test. After an error they are unchanged, so the evaluation can start over.
fn retain<R>(
    rows: &mut Vec<R>,
    test: impl Fn(&R) -> Result<bool, filter::Error>,
) -> Result<(), filter::Error> {
    let mut results = Vec::with_capacity(rows.len());
    for row in &*rows {
        results.push(test(row)?);
    }
    let mut results = results.into_iter();
    rows.retain(|_| results.next() == Some(true));
    Ok(())
}

/// Runs work on a background thread when its turn comes.
fn in_background<R: Send + 'static>(
    permits: &Arc<Semaphore>,
    work: impl FnOnce() -> R + Send + 'static,
) -> impl Future<Output = R> {
    let done = run_job(permits, Box::new(move || Box::new(work())));
    done.map(|result| *result.downcast().expect("a job returns the result of its work"))
}

/// The part of [`in_background`] without types, so that its tasks are not generated again for each type of row.
fn run_job(
    permits: &Arc<Semaphore>,
    job: Box<dyn FnOnce() -> Box<dyn Any + Send> + Send>,
) -> BoxFuture<'_, Box<dyn Any + Send>> {
    Box::pin(scheduler::offload_in_turn(permits, job))
}

#[cfg(test)]
mod tests {
    use model::Node;

    use super::*;

    fn nodes(count: usize) -> Vec<Arc<Node>> {
        let node = |number| Node { name: format!("n-{number}").into(), ..Node::default() };
        (0..count).map(node).map(Arc::new).collect()
    }

    fn names(nodes: &[Arc<Node>]) -> Vec<String> {
        nodes.iter().map(|node| node.name.to_string()).collect()
    }

    fn selection(expression: &str, needs_quotes: bool) -> Selection<Node, filter::Error> {
        Selection {
            selector: Selector::new(needs_quotes, |error| error),
            schema: filter::catalog::node,
            expression: expression.into(),
            datacenter: "dc1".into(),
            predicates: Vec::new(),
        }
    }

    #[tokio::test]
    async fn the_event_loop_and_the_background_select_the_same_rows() {
        for expression in [r#"Node == "n-7" or Node == "n-2""#, r#"Node matches "^n-[27]$""#] {
            for count in [10, INLINE_ROWS_MAX + 1] {
                let filter = selection(expression, true).compile().await.unwrap();
                let selected = filter.apply(nodes(count)).await.unwrap();
                assert_eq!(names(&selected), ["n-2", "n-7"], "{expression} among {count}");
            }
        }
    }

    #[tokio::test]
    async fn an_evaluation_that_exceeds_the_inline_budget_starts_over() {
        let expression = Vec::from_iter((1..100).map(|number| format!("Node != n-{number}")));
        let filter = selection(&expression.join(" and "), false).compile().await.unwrap();
        let mut expected = nodes(INLINE_ROWS_MAX);
        expected.drain(1..100);
        assert_eq!(filter.apply(nodes(INLINE_ROWS_MAX)).await.unwrap(), expected);
    }

    #[tokio::test]
    async fn quotes_are_required_only_on_request() {
        assert!(selection("Node == n-1", false).compile().await.is_ok());
        let error = selection("Node == n-1", true).compile().await.unwrap_err();
        assert!(error.to_string().ends_with("n-1 needs quotes"), "{error}");
    }

    #[tokio::test]
    async fn added_tests_apply_to_each_part() {
        let mut filter = selection("Node != n-0", false).compile().await.unwrap();
        let test: Predicate<Node> = Box::new(|node, _| node.name != "n-1");
        filter.extend([test]);
        let parts = stream::iter([Ok(nodes(3)), Ok(nodes(4))]).boxed();
        let selected = filter.apply_to_parts(parts).try_concat().await.unwrap();
        assert_eq!(names(&selected), ["n-2", "n-2", "n-3"]);
    }
}
