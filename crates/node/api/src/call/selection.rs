//! `?filter`, `?node-meta` and repeated `?tag`: the agent selects among the rows that the token may read.

use std::borrow::Borrow;
use std::collections::BTreeMap;
use std::sync::Arc;

use filter::catalog::{has_node_meta, has_tag};
use filter::{Budget, Predicate, Schema};
use futures::future::BoxFuture;
use futures::stream::{self, BoxStream, StreamExt as _, TryStreamExt as _};
use http_server::Response;
use model::{Error, Instance, Node, Text, TextMap, TypedRead};
use rpc::{ReadOptions, WithMeta};

use crate::call::Call;
use crate::error::bad_request;
use crate::state::Api;

/// The longest list that is filtered on the event loop, which also frees the rejected rows.
const INLINE_ROWS_MAX: usize = 1024;

/// A read of rows of type `T`.
type PendingList<T> = BoxFuture<'static, Result<WithMeta<Vec<Arc<T>>>, Response>>;

/// The criteria of a request for rows of type `T`.
pub(crate) struct Selection<T> {
    api: Arc<Api>,
    schema: Schema<T>,
    expression: Text,
    datacenter: Text,
    /// The tests of other parameters than `?filter`.
    predicates: Vec<Predicate<T>>,
}

/// A compiled [`Selection`].
pub(crate) struct RowFilter<T> {
    api: Arc<Api>,
    /// `None` selects all rows.
    predicate: Option<Predicate<T>>,
}

impl Call<'_> {
    /// The selection of `?filter`.
    pub(crate) fn selection<T>(&self, schema: Schema<T>) -> Selection<T> {
        Selection {
            api: self.api.clone(),
            schema,
            expression: self.filter_expression(),
            datacenter: self.datacenter_name(),
            predicates: Vec::new(),
        }
    }

    /// Reads a list from the cluster, and applies `?filter` to it. `on_error` renders a failed read.
    pub(crate) fn read_selected<Q, T>(
        &self,
        request: Q,
        options: ReadOptions,
        schema: Schema<T>,
        on_error: fn(&Error) -> Response,
    ) -> PendingList<T>
    where
        Q: TypedRead<Response = Vec<Arc<T>>> + 'static,
        T: Send + Sync + 'static,
    {
        let (cluster, selection) = (self.read_cluster(), self.selection(schema));
        Box::pin(async move {
            let filter = selection.compile().await?;
            let list = cluster.read(request, options).await.map_err(|error| on_error(&error))?;
            Ok(WithMeta { response: filter.apply(list.response).await?, meta: list.meta })
        })
    }

    /// The selection of `?filter` and `?node-meta`.
    pub(crate) fn selection_by_node<T: 'static>(
        &self,
        schema: Schema<T>,
        node: fn(&T) -> &Node,
    ) -> Selection<T> {
        let (mut selection, node_meta) = (self.selection(schema), self.node_meta());
        if !node_meta.is_empty() {
            selection.predicates.push(has_node_meta(node_meta, node));
        }
        selection
    }

    /// The selection of `?filter`, `?node-meta` and each `?tag` after the first, which the servers apply.
    pub(crate) fn instance_selection(&self, schema: Schema<Instance>) -> Selection<Instance> {
        let mut selection = self.selection_by_node(schema, |row| &row.node);
        // The original ignores further tags.
        if !self.api.config.legacy_responses {
            selection.predicates.extend(self.query.all("tag").skip(1).map(has_tag));
        }
        selection
    }

    /// The value of `?filter`; empty without one.
    pub(crate) fn filter_expression(&self) -> Text {
        self.query.get("filter").unwrap_or_default().into()
    }

    /// The pairs of `?node-meta=key:value`. As in Consul, the value is empty without a colon.
    pub(crate) fn node_meta(&self) -> TextMap {
        let pair = |text: &[u8]| {
            let mut parts = text.splitn(2, |byte| *byte == b':').map(Text::from);
            (parts.next().unwrap_or_default(), parts.next().unwrap_or_default())
        };
        self.query.all("node-meta").filter(|text| !text.is_empty()).map(pair).collect()
    }
}

impl<T: 'static> Selection<T> {
    /// Whether the request has no criteria.
    pub(crate) fn is_empty(&self) -> bool {
        self.expression.is_empty() && self.predicates.is_empty()
    }

    /// Compiles the criteria. Call it before a blocking query, so that an invalid expression fails at once.
    pub(crate) async fn compile(self) -> Result<RowFilter<T>, Response> {
        if self.is_empty() {
            return Ok(RowFilter { api: self.api, predicate: None });
        }
        let Self { api, schema, expression, datacenter, mut predicates } = self;
        let is_slow = filter::is_slow_to_compile(&expression);
        let needs_quotes = api.config.behavior.has(model::BehaviorChange::Parameters);
        let compile = move || {
            let predicate = filter::compile(&expression, schema, &datacenter)?;
            if needs_quotes {
                filter::require_quotes(&expression)?;
            }
            Ok(predicate)
        };
        let compiled =
            if is_slow { Box::pin(in_background(&api, compile)).await } else { compile() };
        predicates.push(compiled.map_err(invalid)?);
        Ok(RowFilter { api, predicate: Some(filter::all(predicates)) })
    }
}

impl<T: Send + Sync + 'static> RowFilter<T> {
    /// Returns the selected rows, in their order.
    pub(crate) async fn apply<R: Borrow<T> + Send + 'static>(
        self,
        rows: Vec<R>,
    ) -> Result<Vec<R>, Response> {
        self.apply_by(rows, R::borrow).await
    }

    /// Returns the entries whose values are selected.
    pub(crate) async fn apply_to_map(
        self,
        map: BTreeMap<Text, Arc<T>>,
    ) -> Result<BTreeMap<Text, Arc<T>>, Response> {
        let entries: Vec<_> = map.into_iter().collect();
        self.apply_by(entries, |entry| &entry.1).await.map(BTreeMap::from_iter)
    }

    /// Selects among the rows of a list that arrives in parts. All parts share one budget.
    pub(crate) fn apply_to_parts(
        self,
        parts: BoxStream<'static, Result<Vec<Arc<T>>, String>>,
    ) -> BoxStream<'static, Result<Vec<Arc<T>>, String>> {
        let Self { api, predicate: Some(predicate) } = self else { return parts };
        let start = (parts, api, predicate, Budget::background());
        let selected =
            stream::try_unfold(start, |(mut parts, api, predicate, budget)| async move {
                let Some(mut rows) = parts.try_next().await? else { return Ok(None) };
                let work = move || {
                    let done = retain(&mut rows, |row| budget.evaluate(&predicate, row));
                    done.map(|()| (rows, predicate, budget))
                };
                let (rows, predicate, budget) =
                    in_background(&api, work).await.map_err(|error| {
                        tracing::warn!("aborting the response with a long list: {error}");
                        error.to_string()
                    })?;
                Ok(Some((rows, (parts, api, predicate, budget))))
            });
        selected.boxed()
    }

    async fn apply_by<R: Send + 'static>(
        self,
        mut rows: Vec<R>,
        value: fn(&R) -> &T,
    ) -> Result<Vec<R>, Response> {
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
        Box::pin(in_background(&self.api, work)).await.map_err(invalid)
    }
}

/// Keeps the rows that pass a test. After an error they are unchanged, so the evaluation can start over.
fn retain<R>(
    rows: &mut Vec<R>,
    test: impl Fn(&R) -> Result<bool, filter::Error>,
) -> Result<(), filter::Error> {
    let mut results = rows.iter().map(test).collect::<Result<Vec<_>, _>>()?.into_iter();
    rows.retain(|_| results.next() == Some(true));
    Ok(())
}

/// Runs one job at a time, so that other long work doesn't queue behind expensive filters.
async fn in_background<T: Send + 'static>(
    api: &Api,
    work: impl FnOnce() -> T + Send + 'static,
) -> T {
    scheduler::offload_in_turn(&api.filter_permits, work).await
}

fn invalid(error: filter::Error) -> Response {
    bad_request(error.to_string())
}

/// Compiles the bytes as an expression, and evaluates it.
pub(crate) fn fuzz(bytes: &[u8]) {
    let meta = TextMap::from([("v".into(), "2".into())]);
    let service = model::Service { tags: Some(vec!["a".into()]), meta, ..Default::default() };
    let (node, rendered) = Default::default();
    let row = Instance { node, service: Arc::new(service), checks: vec![Arc::default()], rendered };
    for schema in [filter::catalog::instance, filter::catalog::service_node] {
        let _ = filter::compile(bytes, schema, b"dc1")
            .and_then(|test| Budget::inline().evaluate(&test, &row));
    }
}
