//! Finds the denial in the result of a request. Transactions and prepared queries have theirs within the response.

use model::{CommandResponse, Error, OperationResponse, ReadResponse, TxnError};
use rpc::{Response, RestoreSummary, ServerError, SnapshotStream, WithMeta};

/// A result or a response.
pub(crate) trait Outcome {
    /// Returns the error with which the request has failed.
    fn error(&self) -> Option<&Error> {
        None
    }

    /// Returns the errors of the operations of a transaction.
    fn txn_errors(&self) -> &[TxnError] {
        &[]
    }

    /// Returns whether the caller sends the request to another server.
    fn is_handed_back(&self) -> bool {
        false
    }

    /// Returns why the token doesn't allow the request; of a transaction, the first reason.
    fn denial(&self) -> Option<String> {
        if let Some(error) = self.error() {
            let is_denial = matches!(
                error.kind(),
                Error::PermissionDenied | Error::PermissionDeniedBecause(_) | Error::AclNotFound
            );
            return is_denial.then(|| error.to_string());
        }
        let is_denial = |error: &&TxnError| error.what.starts_with("Permission denied");
        self.txn_errors().iter().find(is_denial).map(|error| error.what.clone())
    }
}

impl<T: Outcome, E: Outcome> Outcome for Result<T, E> {
    fn error(&self) -> Option<&Error> {
        self.as_ref().map_or_else(E::error, T::error)
    }

    fn txn_errors(&self) -> &[TxnError] {
        self.as_ref().map_or_else(E::txn_errors, T::txn_errors)
    }

    fn is_handed_back(&self) -> bool {
        self.as_ref().is_err_and(E::is_handed_back)
    }
}

impl Outcome for Error {
    fn error(&self) -> Option<&Error> {
        Some(self)
    }
}

impl Outcome for ServerError {
    fn error(&self) -> Option<&Error> {
        match self {
            Self::Failed(error) => Some(error),
            Self::NotLeader => None,
        }
    }

    fn is_handed_back(&self) -> bool {
        *self == Self::NotLeader
    }
}

impl Outcome for WithMeta<ReadResponse> {
    fn error(&self) -> Option<&Error> {
        match &self.response {
            ReadResponse::QueryGet(Err(error))
            | ReadResponse::QueryExecute(Err(error))
            | ReadResponse::QueryExecuteRemote(Err(error))
            | ReadResponse::QueryExplain(Err(error)) => Some(error),
            _ => None,
        }
    }

    fn txn_errors(&self) -> &[TxnError] {
        match &self.response {
            ReadResponse::TxnRead(outcome) => &outcome.errors,
            ReadResponse::CatalogTxnRead(outcome) => &outcome.errors,
            _ => &[],
        }
    }
}

impl Outcome for CommandResponse {
    fn txn_errors(&self) -> &[TxnError] {
        match self {
            Self::Txn(outcome) => &outcome.errors,
            Self::CatalogTxn(outcome) => &outcome.errors,
            _ => &[],
        }
    }
}

impl Outcome for Response {
    fn error(&self) -> Option<&Error> {
        match self {
            Self::Read(result) => result.error(),
            Self::Write(_) | Self::Operate(_) | Self::Ping => None,
        }
    }

    fn txn_errors(&self) -> &[TxnError] {
        match self {
            Self::Read(result) => result.txn_errors(),
            Self::Write(response) => response.txn_errors(),
            Self::Operate(_) | Self::Ping => &[],
        }
    }
}

impl Outcome for OperationResponse {}
impl Outcome for SnapshotStream {}
impl Outcome for RestoreSummary {}
impl Outcome for () {}
