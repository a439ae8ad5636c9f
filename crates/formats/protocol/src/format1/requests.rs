//! Removes from a request the fields that an older server can't decode, and without which it has its earlier effect.

use std::borrow::Cow;

use model::{BehaviorVersion, Command, QueryExecute, QueryExecuteRemote, ReadRequest};

use crate::Request;

/// Reduces a request to what servers below level 5 decode.
pub(super) fn reduce(request: &Request) -> Cow<'_, Request> {
    let is_decoded = match request {
        Request::Read(ReadRequest::QueryExecute(_) | ReadRequest::QueryExecuteRemote(_), _)
        | Request::Write(Command::SessionCreate(_), _) => false,
        Request::Read(_, options) => model::is_default(&options.behavior) && !options.accepts_pages,
        Request::Write(_, options) => model::is_default(&options.behavior),
        Request::Operate(..) | Request::Ping => true,
    };
    if is_decoded {
        return Cow::Borrowed(request);
    }
    let mut request = request.clone();
    match &mut request {
        Request::Read(read, options) => {
            (options.behavior, options.accepts_pages) = Default::default();
            if let ReadRequest::QueryExecute(QueryExecute { options, .. })
            | ReadRequest::QueryExecuteRemote(QueryExecuteRemote { options, .. }) = read
            {
                options.source.client = None;
            }
        }
        Request::Write(command, options) => {
            options.behavior = BehaviorVersion::default();
            if let Command::SessionCreate(session) = command {
                session.merge_lists();
            }
        }
        Request::Operate(..) | Request::Ping => {}
    }
    Cow::Owned(request)
}

#[cfg(test)]
mod tests {
    use model::{CheckLists, ExecuteOptions, QuerySource, ResultDetail, Session};

    use super::*;
    use crate::{Call, FeatureLevel, Hop, Leveled as _, ReadOptions, WriteOptions};

    fn requests(is_new: bool) -> [Request; 2] {
        let behavior = if is_new { BehaviorVersion::V1_22 } else { BehaviorVersion::V0_7 };
        let session = Session {
            checks: vec!["a".into(); if is_new { 2 } else { 1 }],
            lists: is_new.then_some(CheckLists { checks: 1, node_checks: 1 }),
            ..Session::default()
        };
        let client = is_new.then(|| [10, 0, 0, 1].into());
        let options = ExecuteOptions {
            datacenter: "dc1".into(),
            source: QuerySource { client, ..QuerySource::default() },
            limit: 0,
            detail: ResultDetail::Full,
            seed: 1,
        };
        [
            Request::Write(
                Command::SessionCreate(session.into()),
                WriteOptions { behavior, ..WriteOptions::default() },
            ),
            Request::Read(
                QueryExecute { query: "q".into(), options }.into(),
                ReadOptions { behavior, ..ReadOptions::default() },
            ),
        ]
    }

    #[test]
    fn only_level_five_receives_the_later_fields() {
        for (server, is_new) in [(FeatureLevel::Four, false), (FeatureLevel::Five, true)] {
            for (sent, expected) in requests(true).into_iter().zip(requests(is_new)) {
                assert_eq!(sent.level(), FeatureLevel::One);
                let bytes = Call::new(Hop::First, sent).encode(server).unwrap();
                assert_eq!(Call::decode(&bytes, server.format()).unwrap().0.request, expected);
            }
        }
    }
}
