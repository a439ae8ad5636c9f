//! What a server's own flags and files say about backups. The rest is replicated.

use model::Secret;

use crate::keys::Values;

/// The settings of backups. The server checks the stores and the keys when it starts.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct BackupConfig {
    /// The stores that a cluster without a backup begins with.
    pub stores: Vec<String>,
    /// The recipients that it begins with.
    pub recipients: Vec<Secret>,
    /// The places that this server may use beside `stores`.
    pub allowed: Vec<String>,
    /// The URL of a dead man's switch; empty for none.
    pub heartbeat_url: Secret,
}

pub(super) fn read(
    values: &Values<'_>,
    is_server: bool,
    warnings: &mut Vec<String>,
) -> BackupConfig {
    let config = BackupConfig {
        stores: values.backup_stores.strings().map(str::to_owned).collect(),
        recipients: values.backup_encrypt_to.strings().map(|it| Secret(it.into())).collect(),
        allowed: values.backup_allow.strings().map(str::to_owned).collect(),
        heartbeat_url: Secret(values.backup_heartbeat_url.get().into()),
    };
    if !is_server && !config.stores.is_empty() {
        warnings.push("backup.stores has no effect on a client agent".to_owned());
    }
    config
}
