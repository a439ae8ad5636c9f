//! Errors, whose later kinds older members recognize by their text.
//!
//! So the texts of these kinds never change. A kind that is new in format 2 needs only its line in [`generalize`].

use model::{Error, Lacks, OlderServer};

const TOO_MANY_REQUESTS: &str = "this server has too many concurrent requests";
const TOO_MANY_BYTES: &str = "the concurrent requests of this server are too large";
const CALLS_PENDING: &str = "calls to this server are already pending";
const BYTES_QUEUED: &str = "bytes are already queued for this server";

/// A limit on pending requests.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Limit {
    /// The number of a server's running requests.
    Requests,
    /// Their size.
    RequestBytes,
    /// This number of a connection's pending calls.
    Calls(usize),
    /// This size of its unsent calls.
    QueuedBytes(usize),
}

impl Limit {
    /// Returns the error of a call that meets it, with the text that older members know.
    pub fn error(self) -> Error {
        Error::Busy(match self {
            Self::Requests => TOO_MANY_REQUESTS.to_owned(),
            Self::RequestBytes => TOO_MANY_BYTES.to_owned(),
            Self::Calls(count) => format!("{count} {CALLS_PENDING}"),
            Self::QueuedBytes(size) => format!("{size} {BYTES_QUEUED}"),
        })
    }
}

/// Returns the error as one of the kinds that every release has, with the same text.
pub(crate) fn generalize(error: Error) -> Error {
    match error {
        Error::Busy(_)
        | Error::Overloaded { .. }
        | Error::NotServing(_)
        | Error::ServerTooOld(_) => Error::Unavailable(error.to_string()),
        Error::AclsDisabled => Error::Invalid(error.to_string()),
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

/// Finds the kind in the text of an older member's error.
pub(crate) fn recognize(error: Error) -> Error {
    match error {
        Error::Unavailable(text) => (overloaded(&text).or_else(|| too_old(&text)))
            .or_else(|| busy(&text))
            .unwrap_or(Error::Unavailable(text)),
        Error::Invalid(text) if text == "ACL support disabled" => Error::AclsDisabled,
        Error::Remote(inner) => recognize(*inner).into_remote(),
        error => error,
    }
}

fn overloaded(text: &str) -> Option<Error> {
    let rest = text.strip_prefix("rate limit exceeded, retry in ")?;
    let (seconds, cause) = rest.strip_suffix("; nothing was changed")?.split_once("s: ")?;
    Some(Error::Overloaded { retry_seconds: seconds.parse().ok()?, cause: cause.to_owned() })
}

fn too_old(text: &str) -> Option<Error> {
    let (need, server) = text.split_once("; ")?;
    let lacks = match need.strip_prefix("this needs all servers on release ") {
        Some(release) => Lacks::Release(release.to_owned()),
        None => Lacks::Feature(need.strip_suffix(" need all servers on this release")?.to_owned()),
    };
    let (name, has_reported) = match server.strip_suffix(" is older") {
        Some(name) => (name, true),
        None => (server.strip_suffix(" has not reported its release yet")?, false),
    };
    Some(Error::ServerTooOld(Box::new(OlderServer { name: name.to_owned(), lacks, has_reported })))
}

fn busy(text: &str) -> Option<Error> {
    let endings = [TOO_MANY_REQUESTS, TOO_MANY_BYTES, CALLS_PENDING, BYTES_QUEUED];
    endings.iter().any(|ending| text.ends_with(ending)).then(|| Error::Busy(text.to_owned()))
}

#[cfg(test)]
mod tests {
    use model::Lane;

    use super::*;
    use crate::FeatureLevel;

    #[test]
    fn later_kinds_keep_the_texts_of_older_releases() {
        let too_old = |level| FeatureLevel::Three.require([("s; 2", level)]).unwrap_err();
        let budget = "rate limit exceeded, retry in 3s: the keys lane has a budget of 5/s \
                      (see consul operator limits); nothing was changed";
        for (error, text) in [
            (Error::over_budget(Lane::Keys, 5, 3), budget),
            (Limit::Requests.error(), "this server has too many concurrent requests"),
            (Limit::RequestBytes.error(), "the concurrent requests of this server are too large"),
            (Limit::Calls(7).error(), "7 calls to this server are already pending"),
            (Limit::QueuedBytes(8).error(), "8 bytes are already queued for this server"),
            (
                too_old(Some(FeatureLevel::One)),
                "this needs all servers on release 0.2.0; s; 2 is older",
            ),
            (
                too_old(None).for_feature(Some("roles")),
                "roles need all servers on this release; s; 2 has not reported its release yet",
            ),
        ] {
            let sent = generalize(error.clone().into_remote());
            assert_eq!(sent, Error::Unavailable(text.to_owned()).into_remote());
            assert_eq!(recognize(sent), error.into_remote());
        }
        assert_eq!(generalize(Error::AclsDisabled), Error::invalid("ACL support disabled"));
        assert_eq!(recognize(generalize(Error::AclsDisabled)), Error::AclsDisabled);
    }

    #[test]
    fn other_texts_keep_their_kind() {
        for error in [
            Error::Unavailable("connection refused; nothing was changed".to_owned()),
            Error::Unavailable(
                "rate limit exceeded, retry in 99999s: x; nothing was changed".into(),
            ),
            Error::invalid(Limit::Requests.error().to_string()),
        ] {
            assert_eq!(recognize(error.clone()), error);
        }
    }
}
