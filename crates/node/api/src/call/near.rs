//! `?near=`: lists sorted by the distance from a node.

use std::sync::Arc;

use model::{Text, TypedRead};
use rpc::{ListBody, ReadOptions};

use crate::call::lists::{self, json_array};
use crate::call::selection::Selection;
use crate::call::{Call, ResponseFuture, json_body, read_error};
use crate::json;

impl Call<'_> {
    /// Like [`read`](Self::read) for a list, which is filtered, and sorted by distance if the request has `?near=`.
    ///
    /// `node` returns the node of an element, and `encode` appends its JSON to a buffer.
    pub(crate) fn read_list<Q, T>(
        &self,
        request: Q,
        options: ReadOptions,
        selection: Selection<T>,
        node: fn(&Arc<T>) -> &Text,
        encode: impl Fn(Arc<T>, &mut Vec<u8>) + Send + Sync + 'static,
    ) -> ResponseFuture
    where
        Q: TypedRead<Response = Vec<Arc<T>>> + 'static,
        T: Send + Sync + 'static,
    {
        let (read, source, pretty) = (self.list_read(&options), self.near_node(), self.pretty());
        // Most blocking queries take this path, which has a smaller future.
        if source.is_none() && selection.is_empty() {
            let show = move |list| std::future::ready(Ok(json_array(list, encode, pretty)));
            return ResponseFuture::new(read.respond((request, options), read_error, show));
        }
        let (cluster, options) = (self.read_cluster(), self.with_criteria(options, &selection));
        ResponseFuture::new(async move {
            let filter = selection.compile().await?;
            let distances = ReadOptions { criteria: None, ..options.clone() };
            let show = |list| async move {
                let list = match list {
                    ListBody::Streamed(list) if source.is_none() => {
                        let parts = lists::logged(filter.apply_to_parts(list.parts()));
                        return Ok(json_body(json::parts_body(parts, encode, pretty)));
                    }
                    list => list.whole().await.map_err(|error| read_error(&error))?,
                };
                let mut list = filter.apply(list).await?;
                if let Some(source) = source {
                    list = cluster.sort_by_distance(&distances, &source, list, node).await;
                }
                Ok(json_array(ListBody::Whole(list), encode, pretty))
            };
            read.respond((request, options), read_error, show).await
        })
    }

    /// The node of `?near=`; `None` without one, for other datacenters, and if coordinates are disabled.
    fn near_node(&self) -> Option<Text> {
        let near = self.query.non_empty("near")?;
        let agent = &self.api.agent;
        let is_local = self
            .query
            .non_empty("dc")
            .is_none_or(|datacenter| datacenter == agent.datacenter().as_bytes());
        if self.api.config.disable_coordinates || !is_local {
            return None;
        }
        Some(if near == b"_agent" { agent.node().into() } else { near.into() })
    }
}
