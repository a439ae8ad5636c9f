//! `?filter`, `?node-meta` and repeated `?tag`: they travel to the servers, and the agent selects among the rows that come back.

use std::sync::Arc;

use filter::catalog::{has_node_meta, has_tag};
use filter::{Budget, Schema};
use futures::future::BoxFuture;
use http_server::Response;
use model::{Criteria, Error, Instance, Node, Text, TextMap, TypedRead};
use rpc::{ReadOptions, WithMeta};

use crate::call::Call;

/// A read of rows of type `T`.
type PendingList<T> = BoxFuture<'static, Result<WithMeta<Vec<Arc<T>>>, Response>>;

/// The criteria of a request for rows of type `T`.
pub(crate) type Selection<T> = rpc::Selection<T, Response>;

impl Call<'_> {
    /// The selection of `?filter`.
    pub(crate) fn selection<T>(&self, schema: Schema<T>) -> Selection<T> {
        Selection {
            selector: Arc::clone(&self.api.selector),
            schema,
            expression: self.filter_expression(),
            datacenter: self.datacenter_name(),
            predicates: Vec::new(),
        }
    }

    /// Lets the servers leave out the rows that a selection will reject, unless the options have criteria of their own.
    pub(crate) fn with_criteria<T: 'static>(
        &self,
        mut options: ReadOptions,
        selection: &Selection<T>,
    ) -> ReadOptions {
        if options.criteria.is_none() && !selection.is_empty() {
            let mut criteria = Criteria {
                expression: selection.expression.clone(),
                datacenter: selection.datacenter.clone(),
                ..Criteria::default()
            };
            if !selection.predicates.is_empty() {
                criteria.node_meta = self.node_meta();
                criteria.tags = self.query.all("tag").skip(1).map(Text::from).collect();
            }
            options.criteria = Some(Arc::new(criteria));
        }
        options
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
        let options = self.with_criteria(options, &selection);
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
        selection.predicates.extend(self.query.all("tag").skip(1).map(has_tag));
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
