//! Errors as they are sent, which a receiver understands even if it lacks their kind.

use model::Error;
use serde::{Deserialize, Serialize};
use serde_bytes::ByteBuf;

use crate::format::receive;
use crate::{Format, ServerError};

/// An error as it is sent.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Failure {
    /// The error as one of the kinds that every release has, with the same text.
    general: ServerError,
    /// The error itself, if it has a later kind. It is encoded apart, so that its decoding can fail alone.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    exact: Option<ByteBuf>,
}

/// Returns the error as one of the kinds that every release has, with the same text.
pub(crate) fn generalize(error: Error) -> Error {
    match error {
        Error::Busy(_)
        | Error::Overloaded { .. }
        | Error::NotServing(_)
        | Error::Unsupported(_) => Error::Unavailable(error.to_string()),
        Error::AclsDisabled | Error::Unenrolled(_) | Error::Conflict(_) | Error::Full(_) => {
            Error::Invalid(error.to_string())
        }
        Error::Remote(inner) => generalize(*inner).into_remote(),
        Error::NoLeader
        | Error::NoServers
        | Error::NoPath
        | Error::PermissionDenied
        | Error::PermissionDeniedBecause(_)
        | Error::AclNotFound
        | Error::NotFound(_)
        | Error::Invalid(_)
        | Error::Restored
        | Error::OutcomeUnknown
        | Error::Unavailable(_)
        | Error::Internal(_) => error,
    }
}

impl From<ServerError> for Failure {
    fn from(error: ServerError) -> Self {
        let general = error.clone().map(generalize);
        let exact = (general != error).then(|| Format::Two.encode(&error).ok()).flatten();
        Self { general, exact: exact.map(ByteBuf::from) }
    }
}

impl From<Failure> for ServerError {
    fn from(failure: Failure) -> Self {
        failure.exact.and_then(|bytes| receive(&bytes).ok()).unwrap_or(failure.general)
    }
}

#[cfg(test)]
mod tests {
    use model::{KvGet, Node, ReadResponse};

    use super::*;
    use crate::{Call, Hop, Meta, ReadOptions, Reply, Request, Response};

    /// The messages of a later release, with further fields and a further kind of error.
    mod later {
        use serde::Serialize;
        use serde_bytes::ByteBuf;

        #[derive(Serialize)]
        pub(super) struct Call<R> {
            pub(super) hop: crate::Hop,
            pub(super) deadline_ms: u64,
            pub(super) request: R,
        }

        #[derive(Serialize)]
        pub(super) struct Node {
            #[serde(rename = "1")]
            pub(super) name: model::Text,
            #[serde(rename = "2")]
            pub(super) address: model::Text,
            #[serde(rename = "8")]
            pub(super) locality: Vec<(&'static str, &'static str)>,
            #[serde(rename = "3")]
            pub(super) tagged_addresses: Option<model::TextMap>,
            #[serde(rename = "4")]
            pub(super) id: model::Text,
            #[serde(rename = "5")]
            pub(super) meta: model::TextMap,
            #[serde(rename = "6")]
            pub(super) create_index: u64,
            #[serde(rename = "7")]
            pub(super) modify_index: u64,
        }

        #[derive(Serialize)]
        pub(super) enum Response {
            Read { response: ReadResponse, meta: crate::Meta, is_cached: bool },
        }

        #[derive(Serialize)]
        pub(super) enum ReadResponse {
            CatalogNodes(Vec<Node>),
        }

        #[derive(Serialize)]
        pub(super) enum Error {
            Failed(Box<Self>),
            HistoryTrimmed { oldest: u64 },
            Overloaded { retry_seconds: u16, lane: u8, cause: &'static str },
        }

        #[derive(Serialize)]
        pub(super) struct Failure {
            pub(super) general: crate::ServerError,
            pub(super) exact: ByteBuf,
        }
    }

    fn sent(value: &impl Serialize) -> Vec<u8> {
        Format::Two.encode(value).unwrap()
    }

    #[test]
    fn fields_of_a_later_release_are_skipped() {
        let request = Request::Read(KvGet { key: "k".into() }.into(), ReadOptions::default());
        let call = later::Call { hop: Hop::Wan, deadline_ms: 5, request: &request };
        let received = Call::decode(&sent(&call)).unwrap();
        assert_eq!(received, Call::new(Hop::Wan, request));

        let node = |name: &str| later::Node {
            name: name.into(),
            address: "10.0.0.1".into(),
            locality: vec![("zone", "a")],
            tagged_addresses: None,
            id: "id".into(),
            meta: model::TextMap::new(),
            create_index: 3,
            modify_index: 4,
        };
        let response = later::ReadResponse::CatalogNodes(vec![node("a"), node("b")]);
        let meta = Meta { index: 9, ..Meta::default() };
        let reply = Ok::<_, ()>(later::Response::Read { response, meta, is_cached: true });
        let Ok(Response::Read(read)) = Reply::decode(&sent(&reply)).unwrap() else {
            panic!("the response is no read")
        };
        let ReadResponse::CatalogNodes(nodes) = read.response else { panic!("{read:?}") };
        let (name, address, id) = ("b".into(), "10.0.0.1".into(), "id".into());
        let last = Node { name, address, id, create_index: 3, modify_index: 4, ..Node::default() };
        assert_eq!((nodes.len(), &*nodes[1], read.meta), (2, &last, meta));
    }

    #[test]
    fn an_error_of_a_later_release_keeps_what_this_one_knows() {
        let general = Error::NotFound("history begins at index 7".to_owned());
        for (exact, expected) in [
            (later::Error::HistoryTrimmed { oldest: 7 }, general.clone()),
            (
                later::Error::Overloaded { retry_seconds: 3, lane: 1, cause: "why" },
                Error::Overloaded { retry_seconds: 3, cause: "why".to_owned() },
            ),
        ] {
            let exact = sent(&later::Error::Failed(Box::new(exact))).into();
            let failure = later::Failure { general: ServerError::Failed(general.clone()), exact };
            let reply = Reply::<Response>::decode(&sent(&Err::<(), _>(failure)));
            assert_eq!(reply.unwrap().unwrap_err(), ServerError::Failed(expected));
        }
    }

    #[test]
    fn a_text_is_never_taken_for_a_kind() {
        let text = Error::Overloaded { retry_seconds: 3, cause: "why".to_owned() }.to_string();
        let error = ServerError::Failed(Error::Unavailable(text));
        assert_eq!(ServerError::from(Failure::from(error.clone())), error);
    }
}
