//! Lists: `Filter`, node metadata and further tags select among their rows, and `Source` sorts them.

use std::sync::Arc;

use filter::{Budget, Predicate, Schema};
use model::{Error, Text, TypedRead};
use rpc::WithMeta;

use super::call::Call;
use crate::codec::{QueryOptions, Source};

/// The longest list that is filtered on the event loop.
const INLINE_ROWS_MAX: usize = 1024;

/// The tests that a row must pass.
pub(super) struct Selection<T>(pub(super) Vec<Predicate<T>>);

impl Call<'_> {
    /// Compiles the request's filter. Call it before a blocking query, so that an invalid one fails at once.
    pub(super) async fn selection<T: 'static>(
        self,
        schema: Schema<T>,
        options: &QueryOptions,
    ) -> Result<Selection<T>, Error> {
        if options.filter.is_empty() {
            return Ok(Selection(Vec::new()));
        }
        let (expression, datacenter) =
            (options.filter.clone(), self.datacenter(&options.datacenter));
        let compile = move || filter::compile(&expression, schema, &datacenter);
        let is_slow = filter::is_slow_to_compile(&options.filter);
        let compiled =
            if is_slow { Box::pin(self.in_background(compile)).await } else { compile() };
        Ok(Selection(vec![compiled.map_err(invalid)?]))
    }

    /// Returns the selected rows, in their order.
    pub(super) async fn select<T: Send + Sync + 'static>(
        self,
        rows: Vec<Arc<T>>,
        Selection(tests): Selection<T>,
    ) -> Result<Vec<Arc<T>>, Error> {
        if tests.is_empty() {
            return Ok(rows);
        }
        let (test, is_short) = (filter::all(tests), rows.len() <= INLINE_ROWS_MAX);
        let work = move |budget: Budget| {
            let keep =
                |row: &Arc<T>| budget.evaluate(&test, row).map(|it| it.then(|| Arc::clone(row)));
            rows.iter().map(keep).filter_map(Result::transpose).collect::<Result<Vec<_>, _>>()
        };
        if is_short && let Ok(selected) = work(Budget::inline()) {
            return Ok(selected);
        }
        Box::pin(self.in_background(move || work(Budget::background()))).await.map_err(invalid)
    }

    /// Reads a list, and returns its selected rows.
    pub(super) async fn read_selected<T: Send + Sync + 'static>(
        self,
        request: impl TypedRead<Response = Vec<Arc<T>>>,
        selection: Selection<T>,
        options: &QueryOptions,
    ) -> Result<WithMeta<Vec<Arc<T>>>, Error> {
        let WithMeta { response, meta } = self.read(request, options).await?;
        Ok(WithMeta { response: self.select(response, selection).await?, meta })
    }

    /// Sorts rows by their distance from `source`, if that is a node of their datacenter.
    pub(super) async fn sort<T: Send + 'static>(
        self,
        rows: Vec<T>,
        node: fn(&T) -> &Text,
        source: &Source,
        options: &QueryOptions,
    ) -> Vec<T> {
        if source.node.is_empty() || source.datacenter != self.datacenter(&options.datacenter) {
            return rows;
        }
        // Boxed, so that the futures of blocking queries don't grow.
        Box::pin(async {
            let options = self.read_options(options);
            self.cluster().sort_by_distance(&options, &source.node, rows, node).await
        })
        .await
    }

    async fn in_background<T: Send + 'static>(
        self,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> T {
        scheduler::offload_in_turn(&self.methods.filter_permits, work).await
    }
}

fn invalid(error: filter::Error) -> Error {
    Error::Invalid(error.to_string())
}
