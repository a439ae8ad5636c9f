//! Removes the settings of prepared queries that members below level 4 can't decode.

use std::sync::Arc;

use model::{ExplainedQuery, PreparedQuery, ReadResponse};
use rpc::Response;

use super::catalog::each;

pub(super) async fn strip(response: &mut Response) {
    let Response::Read(read) = response else { return };
    match &mut read.response {
        ReadResponse::QueryGet(Ok(row)) | ReadResponse::QueryExplain(Ok(ExplainedQuery(row))) => {
            query(row)
        }
        ReadResponse::QueryList(rows) => each(rows, query).await,
        _ => {}
    }
}

fn query(row: &mut Arc<PreparedQuery>) {
    if row.service.details.is_some() {
        Arc::make_mut(row).service.details = None;
    }
}

#[cfg(test)]
mod tests {
    use model::{FeatureLevel, QueryDetails};
    use rpc::{Meta, WithMeta};

    use super::*;
    use crate::downgrade::for_level;

    #[tokio::test]
    async fn only_level_four_receives_details() {
        let mut row = PreparedQuery::default();
        row.service.details =
            QueryDetails { remove_empty_tags: true, ..QueryDetails::default() }.if_set();
        for (level, has_details) in [(FeatureLevel::Three, false), (FeatureLevel::Four, true)] {
            let response = ReadResponse::QueryList(vec![Arc::new(row.clone())]);
            let sent =
                for_level(Response::Read(WithMeta { response, meta: Meta::default() }), level)
                    .await;
            let Response::Read(WithMeta { response: ReadResponse::QueryList(rows), .. }) = sent
            else {
                panic!("{sent:?}")
            };
            assert_eq!(rows[0].service.details.is_some(), has_details);
        }
    }
}
