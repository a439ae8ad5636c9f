//! Lists: `Filter`, node metadata and further tags select among their rows, and `Source` sorts them.

use std::sync::Arc;

use filter::Schema;
use model::{Error, Text, TypedRead};
use rpc::{Selection, WithMeta};

use super::call::Call;
use crate::codec::{QueryOptions, Source};

/// The tests that a row must pass.
pub(super) type RowFilter<T> = rpc::RowFilter<T, Error>;

impl Call<'_> {
    /// Compiles the request's filter. Call it before a blocking query, so that an invalid one fails at once.
    pub(super) fn selection<T: 'static>(
        self,
        schema: Schema<T>,
        options: &QueryOptions,
    ) -> impl Future<Output = Result<RowFilter<T>, Error>> {
        let selection = Selection {
            selector: Arc::clone(&self.methods.selector),
            schema,
            expression: options.filter.clone(),
            datacenter: self.datacenter(&options.datacenter),
            predicates: Vec::new(),
        };
        selection.compile()
    }

    /// Reads a list, and returns its selected rows.
    pub(super) async fn read_selected<T: Send + Sync + 'static>(
        self,
        request: impl TypedRead<Response = Vec<Arc<T>>>,
        selection: RowFilter<T>,
        options: &QueryOptions,
    ) -> Result<WithMeta<Vec<Arc<T>>>, Error> {
        let WithMeta { response, meta } = self.read(request, options).await?;
        Ok(WithMeta { response: selection.apply(response).await?, meta })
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
}
