//! The interface to the servers: reads, writes, snapshots and operations, wherever the servers are.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use model::{
    Command, CommandResponse, Error, FeatureLevel, Index, Operation, OperationResponse, Peers,
    ReadRequest, ReadResponse, RestoreChanges, RestorePart, Text, TypedRead,
};
use serde::{Deserialize, Serialize, Serializer};

use crate::ByteStream;
use crate::overload::with_retry_after;

mod max_stale;

/// The consistency mode of a read.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
pub enum Consistency {
    /// The leader answers within its lease.
    #[default]
    Default,
    /// The leader confirms with a quorum that it still leads before it answers.
    Consistent,
    /// Any server answers from its own state, which may be stale.
    Stale,
}

/// Options of a read.
#[derive(Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct ReadOptions {
    /// The ACL token; empty for the anonymous token.
    pub token: Text,
    /// The datacenter to query; empty for the local one.
    pub datacenter: Text,
    /// The consistency mode.
    pub consistency: Consistency,
    /// Makes this a blocking query: wait until the result has changed since this index; 0 returns immediately.
    pub index: Index,
    /// The longest wait of a blocking query. The caller adds the jitter. Unused if `index` is 0.
    pub wait: Duration,
}

/// Options of a write.
#[derive(Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct WriteOptions {
    /// The ACL token; empty for the anonymous token.
    pub token: Text,
    /// The target datacenter; empty for the local one.
    pub datacenter: Text,
}

/// Options of saving a snapshot.
#[derive(Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct SaveOptions {
    /// The ACL token.
    pub token: Text,
    /// The datacenter; empty for the local one.
    pub datacenter: Text,
    /// Whether any server may answer from its own, possibly stale, state.
    pub stale: bool,
}

/// Options of restoring a snapshot.
#[derive(Clone, PartialEq, Eq, Default, Deserialize)]
pub struct RestoreOptions {
    /// The ACL token.
    pub token: Text,
    /// The datacenter; empty for the local one.
    pub datacenter: Text,
    /// Skip records of types that this program has no table for, instead of failing.
    pub skip_unknown: bool,
    /// The part to restore, and how; `None` restores everything. Servers that don't support partial restores fail to decode a request that has it.
    #[serde(default)]
    pub part: Option<RestorePart>,
    /// Change nothing, and return [`RestoreSummary::preview`]. Servers that don't support it fail to decode the request.
    #[serde(default)]
    pub dry_run: bool,
}

impl RestoreOptions {
    /// The level that a server must support to understand these options.
    pub fn level(&self) -> FeatureLevel {
        if self.dry_run { FeatureLevel::Three } else { FeatureLevel::One }
    }
}

/// Fields are known by position, so unset ones can be left out only at the end.
impl Serialize for RestoreOptions {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let Self { token, datacenter, skip_unknown, part, dry_run } = self;
        match (part, dry_run) {
            (None, false) => (token, datacenter, skip_unknown).serialize(serializer),
            (Some(_), false) => (token, datacenter, skip_unknown, part).serialize(serializer),
            (_, true) => (token, datacenter, skip_unknown, part, dry_run).serialize(serializer),
        }
    }
}

/// Metadata of a response, as in the `X-Consul-*` headers.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Meta {
    /// The index to pass to the next blocking query.
    pub index: Index,
    /// Time since the answering server last heard from the leader; zero on the leader.
    pub last_contact: Duration,
    /// Whether the answering server knows a leader.
    pub known_leader: bool,
    /// Whether ACLs may have removed results from a list. Only members of level 3 receive it.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_filtered: bool,
}

/// Options of an operation.
#[derive(Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct OperateOptions {
    /// The ACL token; empty for the anonymous token.
    pub token: Text,
    /// The datacenter; empty for the local one.
    pub datacenter: Text,
    /// Whether any server may answer from its own, possibly stale, state.
    pub stale: bool,
}

/// A response with its metadata.
#[derive(Debug, Serialize, Deserialize)]
pub struct WithMeta<A> {
    /// The response.
    pub response: A,
    /// Its metadata.
    pub meta: Meta,
}

/// The result of a restore.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct RestoreSummary {
    /// The types of skipped records, each with its count.
    ///
    /// An entry with the count 0 is the text of a warning: older members could not decode another field.
    pub skipped: Vec<(String, u64)>,
    /// What a dry run would change, by kind of object.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub preview: Option<Vec<RestoreChanges>>,
}

/// A snapshot that is being sent.
#[derive(Debug)]
pub struct SnapshotStream {
    /// Its metadata; the index is that of the snapshot.
    pub meta: Meta,
    /// The archive, as a stream.
    pub archive: ByteStream,
}

/// Implements `Debug` without the token, because debug output ends up in logs.
macro_rules! shown_without_token {
    ($($name:ident { $($field:ident),* })*) => {
        $(impl fmt::Debug for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                let Self { token: _, $($field),* } = self;
                f.debug_struct(stringify!($name))
                    $(.field(stringify!($field), $field))*
                    .finish_non_exhaustive()
            }
        })*
    };
}

shown_without_token! {
    ReadOptions { datacenter, consistency, index, wait }
    WriteOptions { datacenter }
    SaveOptions { datacenter, stale }
    RestoreOptions { datacenter, skip_unknown, part, dry_run }
    OperateOptions { datacenter, stale }
}

/// The implementation behind a [`Cluster`]: servers in this process, remote servers, or a fake in a test.
pub trait Backend: Send + Sync + 'static {
    /// Reads state; blocks as the options say.
    fn read(
        &self,
        request: ReadRequest,
        options: ReadOptions,
    ) -> BoxFuture<'static, Result<WithMeta<ReadResponse>, Error>>;

    /// Applies a command; when it returns, the effect is durable.
    fn write(
        &self,
        command: Command,
        options: WriteOptions,
    ) -> BoxFuture<'static, Result<CommandResponse, Error>>;

    /// Takes a snapshot of the whole state.
    fn save(&self, options: SaveOptions) -> BoxFuture<'static, Result<SnapshotStream, Error>>;

    /// Replaces the state, or a part of it, by a snapshot.
    fn restore(
        &self,
        options: RestoreOptions,
        archive: ByteStream,
    ) -> BoxFuture<'static, Result<RestoreSummary, Error>>;

    /// Runs an operation outside of the replicated state.
    fn operate(
        &self,
        operation: Operation,
        options: OperateOptions,
    ) -> BoxFuture<'static, Result<OperationResponse, Error>>;
}

/// A handle to the servers; all layers above use it.
#[derive(Clone)]
pub struct Cluster(Arc<dyn Backend>);

impl fmt::Debug for Cluster {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Cluster")
    }
}

impl Cluster {
    /// Creates a handle to this backend.
    pub fn new(backend: impl Backend) -> Self {
        Self(Arc::new(backend))
    }

    /// Reads state.
    ///
    /// # Errors
    /// The servers' errors; see [`Error`].
    pub async fn read<Q: TypedRead>(
        &self,
        request: Q,
        options: ReadOptions,
    ) -> Result<WithMeta<Q::Response>, Error> {
        let WithMeta { response, meta } = self.0.read(request.into(), options).await?;
        match Q::from_response(response) {
            Some(response) => Ok(WithMeta { response, meta }),
            None => Err(Error::Internal("a server sent a response of the wrong type".to_owned())),
        }
    }

    /// Applies a command; when it returns, the effect is durable.
    ///
    /// # Errors
    /// The servers' errors. After [`Error::OutcomeUnknown`] the command may have been applied.
    pub async fn write(
        &self,
        command: Command,
        options: WriteOptions,
    ) -> Result<CommandResponse, Error> {
        let feature = command.feature();
        let result = self.0.write(command, options).await;
        result.map_err(|error| FeatureLevel::name_feature(with_retry_after(error), feature))
    }

    /// Takes a snapshot of the whole state.
    ///
    /// # Errors
    /// The servers' errors. A failure after the first bytes ends the stream with an error.
    pub async fn save(&self, options: SaveOptions) -> Result<SnapshotStream, Error> {
        self.0.save(options).await
    }

    /// Replaces the state, or a part of it, by a snapshot.
    ///
    /// # Errors
    /// An invalid archive, in which case nothing was changed, or the servers' errors.
    pub async fn restore(
        &self,
        options: RestoreOptions,
        archive: ByteStream,
    ) -> Result<RestoreSummary, Error> {
        self.0.restore(options, archive).await
    }

    /// Runs an operation outside of the replicated state.
    ///
    /// # Errors
    /// The servers' errors.
    pub async fn operate(
        &self,
        operation: Operation,
        options: OperateOptions,
    ) -> Result<OperationResponse, Error> {
        self.0.operate(operation, options).await
    }

    /// Returns the leader and the voters, without a request to the leader.
    ///
    /// # Errors
    /// If no server can be reached.
    pub async fn peers(&self) -> Result<Peers, Error> {
        match self.operate(Operation::Peers, OperateOptions::default()).await? {
            OperationResponse::Peers(peers) => Ok(peers),
            _ => Err(Error::Internal("a server sent a response of the wrong type".to_owned())),
        }
    }
}

#[cfg(test)]
mod tests {
    use model::{RestoreMode, Section};
    use wire::compact;

    use super::*;

    /// Servers without partial restores still accept whole ones, and never decode a partial restore as a whole one.
    #[test]
    fn a_full_restore_keeps_its_wire_format() {
        let whole = RestoreOptions {
            token: Text::from("t"),
            skip_unknown: true,
            ..RestoreOptions::default()
        };
        let recorded = b"\x93\xc4\x01t\xc4\x00\xc3";
        assert_eq!(compact::to_vec(&whole).unwrap(), recorded);
        assert!(compact::from_slice::<RestoreOptions>(recorded).unwrap() == whole);
        let part = RestorePart::new([Section::Kv].into(), Vec::new(), None, RestoreMode::Merge);
        let part = RestoreOptions { part: Some(part.unwrap()), ..whole };
        let written = compact::to_vec(&part).unwrap();
        assert!(compact::from_slice::<(Text, Text, bool)>(&written).is_err());
        assert!(compact::from_slice::<RestoreOptions>(&written).unwrap() == part);
    }

    #[test]
    fn older_servers_never_decode_a_dry_run_as_a_restore() {
        #[derive(Debug, Deserialize)]
        struct Released {
            _token: Text,
            _datacenter: Text,
            _skip_unknown: bool,
            #[serde(default)]
            _part: Option<RestorePart>,
        }
        for dry_run in [false, true] {
            let options = RestoreOptions { dry_run, ..RestoreOptions::default() };
            let written = compact::to_vec(&options).unwrap();
            assert_eq!(compact::from_slice::<Released>(&written).is_err(), dry_run);
            assert_eq!(compact::from_slice::<RestoreOptions>(&written).unwrap(), options);
        }
    }
}
