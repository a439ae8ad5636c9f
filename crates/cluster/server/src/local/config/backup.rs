//! One server's own part of the settings of backups.

use std::fmt;
use std::path::PathBuf;
use std::sync::Arc;

use futures::future::BoxFuture;
use model::backup::Settings;
use serde::{Deserialize, Serialize};

/// Why this server can't use a store or a recipient.
pub type InvalidSetting = Box<dyn std::error::Error + Send + Sync>;

/// Checks an operator's settings before the leader accepts them.
pub trait CheckSetting: Send + Sync {
    /// Checks that this server may use a store. It sends no request.
    ///
    /// # Errors
    /// If it is malformed, or not allowed here. The error repeats no parameter.
    fn store(&self, store: &str) -> Result<(), InvalidSetting>;

    /// Lists a store and writes to it, within 15 s.
    ///
    /// # Errors
    /// If this server could not save a backup there.
    fn test(self: Arc<Self>, store: String) -> BoxFuture<'static, Result<(), InvalidSetting>>;

    /// Returns whether a store has nothing of any backup, within 15 s.
    ///
    /// # Errors
    /// If it can't be listed.
    fn is_empty(self: Arc<Self>, store: String)
    -> BoxFuture<'static, Result<bool, InvalidSetting>>;

    /// Returns a store without the symbolic links of its path, within 2 s.
    fn resolve(&self, store: String) -> BoxFuture<'static, String>;

    /// Returns whether two stores are one place, whatever their parameters. It follows no link.
    fn is_same(&self, one: &str, other: &str) -> bool;

    /// Returns whether a store is at or below a place. It follows no link.
    fn is_within(&self, store: &str, place: &str) -> bool;

    /// Checks a recipient.
    ///
    /// # Errors
    /// If it is no public key.
    fn recipient(&self, recipient: &str) -> Result<(), InvalidSetting>;
}

/// One server's own part of the settings of backups.
#[derive(Clone, Default)]
pub struct BackupConfig {
    /// The backup that the cluster begins with, if this server founds it.
    pub founding: Option<BackupFounding>,
    /// The stores of its configuration, which the cluster is expected to use.
    pub stores: Vec<String>,
    /// The valid public keys of its configuration.
    pub recipients: Vec<String>,
    /// Whether it has made its cluster with `-clone` or `-no-backup`.
    pub ignores_configured: bool,
    /// Checks new settings. Without it, all are accepted.
    pub check: Option<Arc<dyn CheckSetting>>,
    /// Where `-init` has written the key of the backup. It is a problem while that file exists.
    pub recovery_key: Option<PathBuf>,
    /// Whether this server, as the leader, shows the verdict as a check in the catalog.
    pub has_check: bool,
}

impl fmt::Debug for BackupConfig {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("BackupConfig").field("founding", &self.founding).finish_non_exhaustive()
    }
}

/// What the command line of `-init` says about backups.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct BackupFounding {
    /// The stores that the operator has given.
    pub stores: Vec<String>,
    /// The recipients that the operator has given.
    pub recipients: Vec<String>,
    /// The recipients for `stores` if none are given or inherited.
    pub default_recipients: Vec<String>,
    /// Whether the cluster takes the place of a lost one, and inherits its settings.
    pub is_rebuild: bool,
    /// The store that it was rebuilt from, unless that was a single snapshot.
    pub restored_from: Option<String>,
    /// Whether `stores` has all stores, so that none of the lost cluster is inherited.
    pub names_all_stores: bool,
    /// Whether its stores can have parameters. If not, a question mark is a part of the prefix.
    pub knows_parameters: bool,
    /// The settings of the lost cluster, if they are not those in the restored state.
    pub inherited: Option<Settings>,
}
