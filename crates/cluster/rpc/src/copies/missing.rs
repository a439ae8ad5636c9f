//! Why a read has no copy. In an outage its error says that, and what would give it one.

use model::{Error, ReadRequest};

use super::{Copies, Interface, keys, subject};

/// The reason why a read that accepts old data gets none.
#[derive(Debug, Clone, Copy, thiserror::Error)]
pub(crate) enum NoCopy {
    #[error("acl.down_policy is \"deny\", which turns all copies off; remove that setting")]
    Off,
    #[error(
        "this kind of read never has one; only plain reads of the catalog, of health and of the folders in offline.key_prefixes do"
    )]
    NeverCopied,
    #[error(
        "only the folders in offline.key_prefixes have one, in the agent's own datacenter; add the folder there"
    )]
    OutsideFolders,
    #[error(
        "the rights of this token are unknown; the agent learns them from the same read while a server answers"
    )]
    UnknownToken,
    #[error(
        "none is kept for this token; the same read leaves one while a server answers, within the limits of the copies"
    )]
    NotKept,
    #[error(
        "this folder is not kept for this token; read a key in it while a server answers, and check 'consul doctor'"
    )]
    FolderNotKept,
    #[error("the one that it has is too old; raise max_stale or stale-if-error")]
    TooOld,
    #[error(
        "the one that it has is too old; raise max_stale or stale-if-error, or set offline.services to keep lists current"
    )]
    NotFollowed,
    #[error(
        "the rights of this token have changed; the same read leaves a new one while a server answers"
    )]
    ChangedRights,
    #[error(
        "a session holds a key of this read, and only a server knows whether it still does; read the other keys alone"
    )]
    HeldKey,
    #[error(
        "it knows only matches on this machine, and those have failed or changed; mend them, or wait for the servers"
    )]
    NothingLeft,
}

impl NoCopy {
    /// Appends the reason to the error of an outage. That error stays the beginning, since scripts match Consul's texts.
    pub(crate) fn explain(self, error: Error, interface: Interface) -> Error {
        // An unknown datacenter is more often a typing error than an outage.
        let lacks_servers = interface.falls_back_after(&error) && *error.kind() != Error::NoPath;
        if lacks_servers && interface == Interface::Http {
            Error::Unavailable(format!("{error}; this agent has no copy for this read: {self}"))
        } else {
            error
        }
    }
}

impl Copies {
    /// Returns why the copies don't [concern](Self::concern) a stale read over HTTP.
    pub(crate) fn exclusion(&self, request: &ReadRequest) -> NoCopy {
        let is_of_keys = keys::path(request).is_some();
        if self.settings().is_off && (is_of_keys || subject::is_of_catalog(request)) {
            NoCopy::Off
        } else if is_of_keys {
            NoCopy::OutsideFolders
        } else {
            NoCopy::NeverCopied
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_an_outage_is_explained_and_its_text_stays_the_beginning() {
        for outage in [Error::NoServers, Error::NoLeader, Error::NoLeader.into_remote()] {
            let text = NoCopy::Off.explain(outage.clone(), Interface::Http).to_string();
            assert!(text.starts_with(&format!("{outage}; this agent has no copy")), "{text}");
            assert_eq!(NoCopy::Off.explain(outage.clone(), Interface::Dns), outage);
        }
        for other in [Error::NoPath, Error::AclNotFound, Error::Busy("too many".to_owned())] {
            assert_eq!(NoCopy::Off.explain(other.clone(), Interface::Http), other);
        }
    }
}
