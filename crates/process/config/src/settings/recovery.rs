//! Whether servers recover a lost cluster without a person.

use std::path::PathBuf;
use std::time::Duration;

use crate::keys::Values;
use crate::location::Problem;

/// The shortest `recovery.after`: three heartbeats in a store.
const AFTER_MIN: Duration = Duration::from_secs(60);

/// The settings of a recovery without a person.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RecoveryConfig {
    /// For how long the cluster must have shown no sign of life.
    pub after: Duration,
    /// The file with the key of the backup.
    pub identity_file: Option<PathBuf>,
}

pub(super) fn read(
    values: &Values<'_>,
    is_server: bool,
    warnings: &mut Vec<String>,
) -> Result<Option<RecoveryConfig>, Problem> {
    let identity_file = values.recovery_identity_file.to_path();
    if values.recovery_identity_file.get().contains("AGE-SECRET-KEY-") {
        return Err(values
            .recovery_identity_file
            .problem("recovery.identity_file has a key instead of the name of a file"));
    }
    if !values.recovery_after.is_set() {
        if identity_file.is_some() {
            return Err(values
                .recovery_identity_file
                .problem("recovery.identity_file needs recovery.after, such as \"2m\""));
        }
        return Ok(None);
    }
    let after = values.recovery_after.get();
    if after < AFTER_MIN {
        return Err(values.recovery_after.problem("recovery.after must be at least 60s"));
    }
    if !is_server {
        warnings.push("recovery has no effect on a client agent".to_owned());
        return Ok(None);
    }
    Ok(Some(RecoveryConfig { after, identity_file }))
}
